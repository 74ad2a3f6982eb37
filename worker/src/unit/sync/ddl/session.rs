//! The session in which a statement is executed at the target.
use dm_schema::SqlMode;

use crate::unit::sync::transaction::assembler::Statement;

/// What a table gets whose statement names no engine, or one that the source did not know either.
pub const INNODB: &str = "SET default_storage_engine = InnoDB";

/// The session that the statement ran in, as far as it changes its outcome. Text is canonical, so that quoting modes
/// do not matter.
pub fn session(statement: &Statement) -> Vec<String> {
    let mut session = vec![
        "SET NAMES utf8mb4".to_owned(),
        format!("SET timestamp = {}.{:06}", statement.timestamp, statement.microseconds),
        set_modes(statement.sql_mode),
        INNODB.to_owned(),
    ];
    if let Some(zone) = &statement.time_zone
        && zone.starts_with(['+', '-'])
    {
        session.push(format!("SET time_zone = '{}'", zone.replace('\'', "")));
    }
    session
}

/// Modes that change what a definition means, what it does to the rows that are there, or whether it is refused. Quoting
/// modes are not among them.
fn set_modes(mode: SqlMode) -> String {
    const KEPT: [(u64, &str); 13] = [
        (1, "REAL_AS_FLOAT"),
        (1 << 1, "PIPES_AS_CONCAT"),
        (1 << 3, "IGNORE_SPACE"),
        (1 << 6, "NO_UNSIGNED_SUBTRACTION"),
        (1 << 19, "NO_AUTO_VALUE_ON_ZERO"),
        (1 << 21, "STRICT_TRANS_TABLES"),
        (1 << 22, "STRICT_ALL_TABLES"),
        (1 << 23, "NO_ZERO_IN_DATE"),
        (1 << 24, "NO_ZERO_DATE"),
        (1 << 25, "ALLOW_INVALID_DATES"),
        (1 << 26, "ERROR_FOR_DIVISION_BY_ZERO"),
        (1 << 29, "HIGH_NOT_PRECEDENCE"),
        // Without it an unknown engine becomes the default one, as at the source.
        (1 << 30, "NO_ENGINE_SUBSTITUTION"),
    ];
    let names = KEPT.iter().filter(|(bit, _)| mode.bits() & bit != 0).map(|(_, name)| *name);
    let names = names.collect::<Vec<_>>().join(",");
    if mode.is_mariadb() && mode.is_oracle() {
        // For expressions, in which `||` takes NULL for an empty string: at MariaDB only, others read a comment.
        return format!("SET sql_mode = CONCAT('{names}' /*M!100300 , ',ORACLE' */)");
    }
    format!("SET sql_mode = '{names}'")
}
