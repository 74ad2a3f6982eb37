//! Rules that make explicit what the source's server and session have implied, because the target may have other
//! defaults. They work on the source's statement, before it is routed.
pub(super) mod default_charset;
pub(super) mod if_not_exists;
pub(super) mod printed_definitions;
pub(super) mod references;
pub(super) mod shortened_keys;
pub(super) mod source_engine;
pub(super) mod timestamps;
pub(super) mod utf8;
pub(super) mod view_renames;
