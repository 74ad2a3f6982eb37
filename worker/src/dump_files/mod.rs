//! The location and format of a dump directory.
