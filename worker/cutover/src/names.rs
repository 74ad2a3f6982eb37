//! Formats the lists of names in messages.
use dm_worker_core::guards::format_name_list;

/// Joins the names of accounts, tables or other objects, and abbreviates a long list.
pub(crate) fn format_list(names: impl IntoIterator<Item = impl ToString>) -> String {
    format_name_list(&names.into_iter().map(|name| name.to_string()).collect::<Vec<_>>())
}
