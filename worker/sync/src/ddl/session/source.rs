//! The source session of a statement, as SET statements. [`super::target`] adapts them to the target.
//!
//! | the event carries | how it reaches the target |
//! |---|---|
//! | time, `sql_mode`, `time_zone`, `auto_increment_*`, `lc_time_names`, `collation_connection`, `*_checks` | set here |
//! | `character_set_client` | the text is decoded |
//! | `collation_server`, `default_collation_for_utf8mb4`, `explicit_defaults_for_timestamp` | written into the text |
//! | `unique_checks`, `sql_auto_is_null`, `collation_database`, `sql_require_primary_key` | no effect on an accepted DDL |
use dm_schema::{
    SqlMode,
    ddl::DdlKind,
    lex::{TokenKind, tokenize_or_empty},
    quote_string,
};
use dm_worker_core::transaction::Statement;

use crate::ddl::tokens::is_any_keyword;

/// Selects InnoDB for a statement that names no engine, or an engine that the source did not know either.
pub(crate) const SET_DEFAULT_ENGINE: &str = "SET default_storage_engine = InnoDB";
/// MySQL rounds fractional seconds by default, and MariaDB truncates them. Each has a flag for the other behaviour.
pub(crate) const TRUNCATE_FRACTIONS: &str =
    "SET sql_mode = CONCAT(@@sql_mode /*!80000 , ',TIME_TRUNCATE_FRACTIONAL' */)";
pub(crate) const ROUND_FRACTIONS: &str =
    "SET sql_mode = CONCAT(@@sql_mode /*M!100400 , ',TIME_ROUND_FRACTIONAL' */)";

/// A session variable that later rules read or replace. A session is a list of SET statements, because that is the form
/// in which the checkpoint stores it; this type is the only place that parses them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionVariable {
    TimeZone,
    LcTimeNames,
    CollationConnection,
}

impl SessionVariable {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::TimeZone => "time_zone",
            Self::LcTimeNames => "lc_time_names",
            Self::CollationConnection => "collation_connection",
        }
    }

    /// Returns the SET statement that assigns a string to the variable.
    pub(crate) fn set_string(self, value: &str) -> String {
        format!("SET {} = {}", self.name(), quote_string(value))
    }

    /// Returns the SET statement that assigns a number to the variable.
    pub(crate) fn set_number(self, value: u16) -> String {
        format!("SET {} = {value}", self.name())
    }

    /// Returns the first of the SET statements in `session` that assigns this variable.
    pub(crate) fn find_statement(self, session: &[String]) -> Option<&str> {
        session.iter().map(String::as_str).find(|statement| self.assigned_value(statement).is_some())
    }

    /// Removes the first of the SET statements in `session` that assigns this variable, and returns the value
    /// without quotes.
    pub(crate) fn take_value(self, session: &mut Vec<String>) -> Option<String> {
        let index = session.iter().position(|statement| self.assigned_value(statement).is_some())?;
        self.assigned_value(&session.remove(index)).map(str::to_owned)
    }

    /// Returns the unquoted value of a SET statement, or `None` if the statement sets another variable.
    fn assigned_value(self, statement: &str) -> Option<&str> {
        let value = statement.strip_prefix("SET ")?.strip_prefix(self.name())?.strip_prefix(" = ")?;
        Some(value.trim_matches('\''))
    }
}

const NO_ZERO_IN_DATE: u64 = 1 << 23;
const NO_ZERO_DATE: u64 = 1 << 24;
const ALLOW_INVALID_DATES: u64 = 1 << 25;
/// MariaDB only.
const IGNORE_BAD_TABLE_OPTIONS: u64 = 1 << 4;

/// The flags that change what a definition means or what it does to existing rows, and that all servers have.
///
/// The other flags need no replay. The canonical text does not depend on `ANSI_QUOTES`, `NO_BACKSLASH_ESCAPES`, `MAXDB`
/// and `EMPTY_STRING_IS_NULL`. Combination modes such as `ANSI` and `TRADITIONAL` are logged with their members.
/// `ONLY_FULL_GROUP_BY`, `SIMULTANEOUS_ASSIGNMENT`, `NO_AUTO_CREATE_USER` and `NO_*_OPTIONS` concern other statements.
const REPLAYED_MODES: [(u64, &str); 15] = [
    (1, "REAL_AS_FLOAT"),
    (1 << 1, "PIPES_AS_CONCAT"),
    (1 << 3, "IGNORE_SPACE"),
    (1 << 6, "NO_UNSIGNED_SUBTRACTION"),
    (1 << 7, "NO_DIR_IN_CREATE"),
    (1 << 19, "NO_AUTO_VALUE_ON_ZERO"),
    (1 << 21, "STRICT_TRANS_TABLES"),
    (1 << 22, "STRICT_ALL_TABLES"),
    (NO_ZERO_IN_DATE, "NO_ZERO_IN_DATE"),
    (NO_ZERO_DATE, "NO_ZERO_DATE"),
    (ALLOW_INVALID_DATES, "ALLOW_INVALID_DATES"),
    (1 << 26, "ERROR_FOR_DIVISION_BY_ZERO"),
    (1 << 29, "HIGH_NOT_PRECEDENCE"),
    // Without this flag, an unknown engine falls back to the default engine, as on the source.
    (1 << 30, "NO_ENGINE_SUBSTITUTION"),
    (1 << 31, "PAD_CHAR_TO_FULL_LENGTH"),
];

/// Returns the statements that recreate the source's session, as far as it affects the result.
pub(crate) fn source_session(statement: &Statement) -> Vec<String> {
    let mode = statement.sql_mode;
    let variables = &statement.variables;
    let part = statement.statements.first();
    let text = part.map(|part| part.canonical()).unwrap_or_default();
    let tokens = tokenize_or_empty(text, SqlMode::default());

    let alters = part.is_some_and(|part| part.kind == DdlKind::AlterTable);
    let has_call = |words: &[&str]| {
        tokens.windows(2).any(|pair| is_any_keyword(&pair[0], words) && pair[1].is_punct('('))
    };
    let computes_values = has_call(&["AS", "DEFAULT"]);
    let stores_values =
        has_call(&["DEFAULT"]) || tokens.iter().any(|t| is_any_keyword(t, &["STORED", "PERSISTENT"]));
    let ignores = part.is_some_and(|part| part.ignores_duplicates());

    // Where a date mode can only reject a statement, it is relaxed, because the source has accepted this one: it may not
    // have rebuilt the table, and MySQL 5.7 logs zero defaults of its own for CREATE TABLE ... SELECT.
    let bits = if alters && stores_values {
        mode.bits()
    } else if mode.is_strict() && !ignores {
        (mode.bits() & !(NO_ZERO_DATE | NO_ZERO_IN_DATE)) | ALLOW_INVALID_DATES
    } else {
        mode.bits() & !NO_ZERO_DATE
    };

    let mut session = vec![
        "SET NAMES utf8mb4".to_owned(),
        format!("SET timestamp = {}.{:06}", statement.timestamp, statement.microseconds),
        set_sql_mode(SqlMode::from_bits(bits)),
        if mode.truncates_fractions() { TRUNCATE_FRACTIONS } else { ROUND_FRACTIONS }.to_owned(),
        SET_DEFAULT_ENGINE.to_owned(),
    ];
    session.extend(statement.time_zone.as_deref().map(|zone| SessionVariable::TimeZone.set_string(zone)));

    // An event omits these variables if they have their defaults, but the target's global values can differ. So a
    // statement that numbers rows sets the defaults explicitly.
    let numbers_rows = alters && tokens.iter().any(|t| is_any_keyword(t, &["AUTO_INCREMENT", "SERIAL"]));
    let default_numbering = if numbers_rows { Some((1, 1)) } else { None };
    if let Some((increment, offset)) = variables.auto_increment.or(default_numbering) {
        session.push(format!("SET auto_increment_increment = {increment}, auto_increment_offset = {offset}"));
    }
    session.extend(variables.lc_time_names.map(|locale| SessionVariable::LcTimeNames.set_number(locale)));

    let has_strings = tokens.iter().any(|t| matches!(t.kind, TokenKind::Str { .. }));
    if let Some(collation) = &variables.collation_connection
        && has_strings
        // The literals of a definition that the server has printed are already converted.
        && statement.printed.is_none()
        && (computes_values || has_call(&["CHECK"]) || !text.is_ascii())
        // A utf8mb3 session passes four-byte characters on unconverted; a conversion from utf8mb4 would lose them.
        && text.chars().all(|c| c.len_utf8() < 4)
    {
        session.push(SessionVariable::CollationConnection.set_string(collation));
    }

    if variables.foreign_key_checks_off {
        session.push("SET foreign_key_checks = 0".to_owned());
    }
    // ALTER IGNORE deletes the rows that violate a CHECK constraint. The target's sessions normally do not evaluate
    // those constraints, so they are enabled for this statement.
    if ignores && mode.is_mariadb() && !variables.check_constraint_checks_off {
        session.push("SET autocommit = 1 /*M!100201 , check_constraint_checks = 1 */".to_owned());
    }
    session
}

/// Builds the SET statement for the `sql_mode` flags that affect DDL.
fn set_sql_mode(mode: SqlMode) -> String {
    let names = REPLAYED_MODES.iter().filter(|(bit, _)| mode.bits() & bit != 0).map(|(_, name)| *name);
    let names = names.collect::<Vec<_>>().join(",");

    // Only MariaDB has these flags. ORACLE affects values, because `||` takes NULL for an empty string in that mode.
    let own = [(SqlMode::ORACLE, ",ORACLE"), (IGNORE_BAD_TABLE_OPTIONS, ",IGNORE_BAD_TABLE_OPTIONS")];
    let own = own.iter().filter(|(bit, _)| mode.is_mariadb() && mode.bits() & bit != 0);
    match own.map(|(_, name)| *name).collect::<String>().as_str() {
        "" => format!("SET sql_mode = '{names}'"),
        // Servers other than MariaDB ignore the executable comment.
        own => format!("SET sql_mode = CONCAT('{names}' /*M!100300 , '{own}' */)"),
    }
}

/// Returns the `sql_mode` bits that this version does not know.
pub(crate) fn unknown_modes(mode: SqlMode) -> u64 {
    let known_flags = if mode.is_mariadb() { 35 } else { 33 };
    mode.with_mariadb(false).bits() >> known_flags << known_flags
}
