//! Stored data of earlier and later releases, and DM's checkpoint.

mod dm_checkpoint;
mod earlier_releases;
mod first_version_meta;
mod later_formats;
