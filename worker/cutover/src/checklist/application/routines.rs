//! Finds out whether a server has the routines that a statement calls.
//!
//! PREPARE does not show that. An account without EXECUTE is denied whether or not the routine exists, and MariaDB
//! looks for a procedure only when the CALL runs.
use std::collections::BTreeMap;

use dm_dial::error_number::{ER_FUNC_INEXISTENT_NAME_COLLISION, ER_PARSE_ERROR, ER_SP_DOES_NOT_EXIST};
use dm_schema::{TableName, lex::Token};
use dm_worker_db::failure::Failure;
use dm_worker_objects::ObjectKind;

use super::{
    session::{SessionStatement, TrialSession},
    text::is_any,
};
use crate::{checklist::survey::Survey, gate::ACCESS_DENIED};

pub(super) const MISSING_ROUTINE: [u16; 2] = [ER_SP_DOES_NOT_EXIST, ER_FUNC_INEXISTENT_NAME_COLLISION];

/// A name that appears to be called. A keyword before a parenthesis looks the same.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub kind: ObjectKind,
    schema: Option<String>,
    name: String,
}

impl Call {
    /// Returns the stored routine that the call means in `statement`'s default database.
    pub(super) fn routine_in(&self, statement: &SessionStatement) -> TableName {
        let schema = self.schema.as_ref().or(statement.database.as_ref());
        TableName::new(schema.map_or("", String::as_str), &self.name)
    }

    /// Returns whether a server's error `message` has this routine's name, as in `FUNCTION shop.f does not exist`.
    pub(super) fn is_named_in(&self, message: &str) -> bool {
        message.to_lowercase().contains(&format!(".{} ", self.name.to_lowercase()))
    }
}

/// Whether a server has a routine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Present,
    Absent,
    /// The account cannot list the routines of the database.
    Hidden,
    /// The name belongs to the server's grammar, so it may not be a routine at all.
    Keyword,
}

/// The results of the probes for built-in and loadable functions on one server, by their names in lower case.
pub(super) type NativeFunctions = BTreeMap<String, Presence>;

/// Returns the calls of a statement in their order.
pub(super) fn find_calls(tokens: &[Token<'_>]) -> Vec<Call> {
    let mut calls = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let Some(name) = token.identifier() else { continue };
        let (before, schema) = match &tokens[..at] {
            [before @ .., schema, dot] if dot.is_punct('.') => (before, schema.identifier()),
            before => (before, None),
        };

        let is_followed_by = |c: char| tokens.get(at + 1).is_some_and(|next| next.is_punct(c));
        let is_table_or_type =
            before.last().is_some_and(|word| is_any(word, &["INTO", "INSERT", "REPLACE", "IGNORE", "AS"]));
        let kind = match before {
            [verb] if verb.is_word("CALL") && !is_followed_by('.') => ObjectKind::Procedure,
            _ if is_followed_by('(') && !is_table_or_type => ObjectKind::Function,
            _ => continue,
        };
        calls.push(Call { kind, schema: schema.map(String::from), name: name.into_owned() });
    }
    calls
}

/// Returns whether the server of `session` and `survey` has what `call` means in `statement`.
pub(super) async fn find_routine(
    session: &mut TrialSession,
    survey: &Survey,
    statement: &SessionStatement,
    call: &Call,
) -> Result<Presence, Failure> {
    let routine = survey.stored_name(call.routine_in(statement));
    if survey.has_routine(call.kind, &routine) {
        return Ok(Presence::Present);
    }

    if call.kind == ObjectKind::Function && call.schema.is_none() {
        let native = find_native_function(session, &call.name).await?;
        if native != Presence::Absent {
            return Ok(native);
        }
    }
    Ok(if survey.info.grants.sees_routines(&routine.schema) { Presence::Absent } else { Presence::Hidden })
}

async fn find_native_function(session: &mut TrialSession, name: &str) -> Result<Presence, Failure> {
    let name = name.to_lowercase();
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return Ok(Presence::Absent);
    }
    if let Some(known) = session.native_functions.get(&name) {
        return Ok(*known);
    }

    // The default database has no stored functions, so a server that objects to the arguments knows the name.
    let error = session.prepare(&SessionStatement::plain(format!("SELECT {name}()"))).await?;
    let presence = match error.map(|error| error.code) {
        Some(ER_PARSE_ERROR) => Presence::Keyword,
        Some(code) if MISSING_ROUTINE.contains(&code) || ACCESS_DENIED.contains(&code) => Presence::Absent,
        _ => Presence::Present,
    };
    session.native_functions.insert(name, presence);
    Ok(presence)
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, lex::tokenize};

    use super::*;

    fn calls(sql: &str) -> String {
        let statement =
            SessionStatement { database: Some("d".to_owned()), ..SessionStatement::plain(String::new()) };
        let found = find_calls(&tokenize(sql, SqlMode::default()).unwrap());
        Vec::from_iter(found.iter().map(|call| format!("{:?} {}", call.kind, call.routine_in(&statement))))
            .join(", ")
    }

    #[test]
    fn tables_and_types_are_not_taken_for_routines() {
        assert_eq!(calls("CALL p"), "Procedure `d`.`p`");
        assert_eq!(calls("CALL a.`p`(f(1))"), "Procedure `a`.`p`, Function `d`.`f`");
        assert_eq!(calls("INSERT INTO a.log (n) SELECT a.f(1) AS x"), "Function `a`.`f`");
        assert_eq!(calls("SELECT CAST(n AS DATETIME(3))"), "Function `d`.`CAST`");
    }
}
