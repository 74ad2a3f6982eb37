//! Character sets that a statement does not name. Each server resolves `CHARACTER SET DEFAULT` differently, and MySQL 8
//! accepts it only after `CONVERT TO`.
use dm_binlog::Flavor;
use dm_schema::{
    SqlMode, TableName,
    charset::{charset_of_collation, default_collation},
    ddl::{DdlKind, DdlStatement},
    lex::{Cursor, tokenize_or_empty},
};
use dm_worker_core::transaction::Statement;

use crate::ddl::facts::{Facts, RuleError};

/// Replaces `DEFAULT` by the character set and collation that the source has used.
pub(crate) fn resolve_default_charset(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), RuleError> {
    let server_collation = statement.variables.collation_server.as_deref();
    for part in statement.statements.iter_mut().filter(|part| part.kind.is_ddl()) {
        let sql = part.canonical().to_owned();
        let tokens = tokenize_or_empty(&sql, SqlMode::default());
        // The text is edited from its end, so that the earlier offsets stay valid.
        for at in (1..tokens.len()).rev() {
            let mut c = Cursor::at(&tokens, at);
            if !c.eat_word("CHARSET") && !c.eat_words(&["CHARACTER", "SET"]) {
                continue;
            }
            c.eat_punct('=');
            let Some(word) = c.take().filter(|word| word.is_word("DEFAULT")) else { continue };

            let converts = tokens[at - 1].is_word("TO");
            let resolved = match default_database(facts, part, converts, &statement.schema) {
                Some(database) => database_charset(facts, database)?,
                None => server_collation
                    .and_then(|own| Some((charset_of_collation(own)?.to_owned(), Some(own.to_owned())))),
            };
            let Some((charset, collation)) = resolved else { continue };

            // MariaDB takes only the character set from the database.
            let inherited = if facts.source.flavor == Flavor::MySql { collation } else { None };
            let text = match inherited.as_deref().or(default_collation(&charset)) {
                Some(collation) if !c.is_word("COLLATE") => format!("{charset} COLLATE {collation}"),
                _ => charset,
            };

            part.remove_text(word.start..word.end);
            part.insert_text(&[(word.start, text)]);
        }
    }
    Ok(())
}

/// Returns the database whose character set `CHARACTER SET DEFAULT` means, or `None` if it means the
/// server's. `converts` is true after `CONVERT TO`, and `current` is the session's default database.
fn default_database<'a>(
    facts: &Facts<'_>,
    part: &'a DdlStatement,
    converts: bool,
    current: &'a str,
) -> Option<&'a str> {
    match part.kind {
        DdlKind::CreateDatabase | DdlKind::AlterDatabase => None,
        _ if converts && facts.source.flavor == Flavor::MySql => {
            if current.is_empty() {
                None
            } else {
                Some(current)
            }
        }
        _ => part.subject().map(|table| table.schema.as_str()),
    }
}

/// Returns the character set of a source database and, if known, its collation. The target's copy has them as they were at
/// this position of the binlog, unless the task converts character sets.
fn database_charset(facts: &Facts<'_>, name: &str) -> Result<Option<(String, Option<String>)>, RuleError> {
    let is_converted = facts.catalog.rules.transform.config().charset.is_some();
    let mut is_binary = false;
    if let Some(target) = facts.catalog.rules.target_databases(&TableName::schema_only(name))?.first()
        && let Some(copy) = facts.target_database(&target.schema)?
    {
        if !is_converted {
            return Ok(Some((copy.charset.clone(), Some(copy.collation.clone()))));
        }
        is_binary = copy.collation.ends_with("_bin");
    }

    // A conversion preserves only whether the collation is binary.
    if is_converted && let Some(charset) = facts.catalog.charset(name) {
        let collation = if is_binary { Some(format!("{charset}_bin")) } else { None };
        return Ok(Some((charset.to_owned(), collation)));
    }

    let present = facts.source_charsets()?.iter().find(|(schema, _)| schema == name);
    Ok(present.map(|(_, charset)| (charset.clone(), None)))
}
