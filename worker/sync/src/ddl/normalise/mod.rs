//! Rules that make explicit what the source's server and session have implied, because the target may have other
//! defaults. They work on the source's statement, before it is routed.
pub mod default_charset;
pub mod if_not_exists;
pub mod printed_definitions;
pub mod references;
pub mod shortened_keys;
pub mod source_engine;
pub mod timestamps;
pub mod utf8;
pub mod view_renames;
