//! Tests the release files that `deploy/release.sh` wrote to `RAFT_DM_DIST`.

mod cgroups;
mod databases;
mod dist;
mod high_availability;
mod host;
mod image;
mod kubernetes;
mod migrate;
mod package;
mod page;
mod readme;
mod release;
mod tarball;
