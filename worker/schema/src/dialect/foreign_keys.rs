//! Renames the numbered foreign keys of MariaDB 12.1 for a target whose constraint names are unique in the database.
use super::{
    edits::Edits,
    outline::Outline,
    servers::{Servers, Syntax},
};
use crate::quote::quote_identifier;

/// Gives each numbered foreign key a name of the form that the target generates, which follows RENAME TABLE.
pub(super) fn rename_numbered_keys(edits: &mut Edits<'_, '_>, servers: &Servers, outline: &Outline) {
    if servers.target.supports(Syntax::ForeignKeyNamesPerTable) {
        return;
    }

    let is_named_key =
        |at: &usize| edits.is_words(*at, &["CONSTRAINT"]) && edits.is_words(at + 2, &["FOREIGN", "KEY"]);
    let keys =
        Vec::from_iter((0..edits.tokens.len()).filter(is_named_key).map(|at| (at, edits.name(at + 1))));

    // The new numbers start after the highest one that the statement's other keys use.
    let prefix = format!("{}_ibfk_", outline.table);
    let generated = keys.iter().filter_map(|(_, name)| name.strip_prefix(&prefix)?.parse::<u64>().ok());
    let highest = generated.max().unwrap_or(0);

    for (at, name) in keys {
        let Ok(number) = name.parse::<u32>() else { continue };
        if outline.is_create {
            let name = format!("{prefix}{}", highest.saturating_add(number.into()));
            edits.replace(at + 1..at + 2, quote_identifier(&name));
        } else {
            // Only the target knows which names the table already uses, so the name is removed and the target
            // generates one.
            edits.remove(at..at + 2);
        }
    }
}
