//! Targets other than MySQL and MariaDB: the stand-in for TiDB, or the server that `RAFT_DM_TARGET` names.
mod any_server;
mod commands;
mod ddl_jobs;
mod limits;
mod switches;
