//! Verifies that a server has stored the clauses of a header. A server can accept a clause and ignore it, and an object
//! without its clause has another effect.
//!
//! Bodies are not compared, because each server prints them in its own way.
use dm_dial::error_number::ER_NOT_SUPPORTED_YET;
use mysql_async::{Conn, Result};

use super::{
    definition::Definition,
    problem::Rejection,
    read::{ListedObject, show_definitions},
};

/// The words of the headers that every server keeps. A server may choose another ALGORITHM, which changes no result.
const PLAIN_WORDS: [&str; 8] =
    ["SQL", "SECURITY", "DEFINER", "BEFORE", "AFTER", "INSERT", "UPDATE", "DELETE"];

/// Returns the words of a header, without the definer, the names and the ALGORITHM.
fn header_words(definition: &Definition) -> Vec<&str> {
    let action = definition.firing.as_ref().map_or("", |firing| &firing.action);
    let clauses = [definition.algorithm.as_str(), &definition.modifier, action];
    clauses
        .into_iter()
        .flat_map(str::split_whitespace)
        .filter(|word| !word.starts_with("ALGORITHM="))
        .collect()
}

/// Returns the rejection of `wanted` if the server has `stored` it with another header.
pub(crate) fn compare_headers(wanted: &Definition, stored: &Definition) -> Option<Rejection> {
    let wanted = header_words(wanted).join(" ");
    let stored = header_words(stored).join(" ");
    let unquoted = |header: &str| header.replace(['`', '"'], "").to_lowercase();
    if unquoted(&wanted) == unquoted(&stored) {
        return None;
    }
    Some(Rejection {
        code: ER_NOT_SUPPORTED_YET,
        message: format!("the server stores '{wanted}' as '{stored}'"),
    })
}

/// Reads back objects that were just created, and returns a rejection for each whose header has changed. Plain headers
/// need no query, so they add nothing to the pause of a switch.
pub(crate) async fn find_lost_clauses(
    conn: &mut Conn,
    created: &[&Definition],
) -> Result<Vec<Option<Rejection>>> {
    let mut listed = Vec::new();
    for definition in created {
        if header_words(definition).iter().any(|word| !PLAIN_WORDS.contains(word)) {
            listed.push(ListedObject::of(definition));
        }
    }
    let shown = show_definitions(conn, listed).await?;

    let verify = |wanted: &&Definition| {
        let (_, stored) = shown.iter().find(|(object, _)| object.key == wanted.key)?;
        // The account may lack the privilege to read a scratch view, which is then not verified. The task reports the
        // missing privilege for the real view.
        compare_headers(wanted, stored.as_ref().ok()?)
    };
    Ok(created.iter().map(verify).collect())
}
