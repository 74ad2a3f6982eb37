//! Splits and checks the statements of `binlog replace` and `binlog inject` before they are stored.
use dm_proto::{
    error::{Code, Error},
    masking::mask_passwords,
    pb::FailedTransaction,
};
use dm_schema::{
    ModelError, SqlMode, check_ddl_syntax,
    ddl::{DdlKind, parse},
    lex::{editable_statement, split_statements},
};

const MAX_QUOTED_CHARS: usize = 200;
/// Each byte of a statement can be a token, which takes far more memory than the request's budget expects.
const MAX_SQL_BYTES: usize = 1 << 20;
/// Represents the default database of an event that the master does not know.
const UNKNOWN_SCHEMA: &str = "unknown";
const ANSI_QUOTES: SqlMode = SqlMode::from_bits(SqlMode::ANSI_QUOTES);

/// Returns the single statements in `texts`. `failed` is the transaction that they apply to, if it is known.
pub(super) fn checked_statements(
    texts: &[String],
    failed: Option<&FailedTransaction>,
) -> Result<Vec<String>, Error> {
    check_sql_size(texts.iter().map(String::len).sum())?;

    let mut statements = Vec::new();
    for text in texts {
        let parts =
            split_statements(text).map_err(|error| rejection(format!("the SQL text is invalid {error}")))?;
        statements.extend(parts.into_iter().map(str::to_owned));
    }
    if statements.is_empty() {
        return Err(rejection("the SQL text has no statement".to_owned()));
    }

    for (index, sql) in statements.iter().enumerate() {
        check_for_event(sql, failed).map_err(|reason| {
            let quoted: String = mask_passwords(sql).chars().take(MAX_QUOTED_CHARS).collect();
            rejection(format!("statement {} [{quoted}] is invalid: {reason}", index + 1))
        })?;
    }
    Ok(statements)
}

/// Rejects SQL text that is too long to parse.
pub(super) fn check_sql_size(bytes: usize) -> Result<(), Error> {
    if bytes > MAX_SQL_BYTES {
        return Err(
            Code::RequestTooLarge.error(format!("the SQL text is larger than {} MiB", MAX_SQL_BYTES >> 20))
        );
    }
    Ok(())
}

fn rejection(message: String) -> Error {
    Code::InvalidOperation.error(message).with_workaround(
        "Nothing was changed. Repeat the command with DDL statements for tables, indexes or databases, separated \
         by semicolons.",
    )
}

fn check_for_event(sql: &str, failed: Option<&FailedTransaction>) -> Result<(), String> {
    let is_known = |failed: &&FailedTransaction| failed.counts_complete || !failed.statement.is_empty();
    let Some(FailedTransaction { statement, statement_schema, .. }) = failed.filter(is_known) else {
        // The text may be a copy of the event's statement, which the worker parses in the event's `sql_mode`. That
        // mode is unknown here, so the text is accepted if it is valid with or without `ANSI_QUOTES`.
        return check_statement(sql, ANSI_QUOTES, UNKNOWN_SCHEMA)
            .or_else(|_| check_statement(sql, SqlMode::default(), UNKNOWN_SCHEMA));
    };

    let is_copy = |mode| editable_statement(sql, mode).is_ok_and(|text| text == *statement);
    if [SqlMode::default(), ANSI_QUOTES].into_iter().any(is_copy) {
        // The text is a copy of a statement that the source has accepted, so the strict syntax check is skipped.
        return parse(statement, SqlMode::default(), statement_schema)
            .map(drop)
            .map_err(|error| error.to_string());
    }
    check_statement(sql, SqlMode::default(), statement_schema)
}

fn check_statement(sql: &str, mode: SqlMode, schema: &str) -> Result<(), String> {
    let parts = parse(sql, mode, schema).map_err(|error| error.to_string())?;
    if let Some(other) = parts.iter().find(|part| !part.kind.is_ddl()) {
        return Err(match other.kind {
            DdlKind::Unsupported(feature) => feature.to_string(),
            DdlKind::Unknown => "it is not a known DDL statement".to_owned(),
            _ => {
                "a task does not execute this kind of statement, so run it on the target yourself".to_owned()
            }
        });
    }

    if parts.iter().flat_map(|part| &part.tables).any(|table| table.schema.is_empty()) {
        return Err("the event has no default database, so every table name needs its database".to_owned());
    }
    check_ddl_syntax(sql, mode).map_err(|error| match error {
        ModelError::Syntax { near, reason, .. } if near.is_empty() => format!("{reason} at its end"),
        ModelError::Syntax { near, reason, .. } => format!("{reason} near {near:?}"),
        other => other.to_string(),
    })
}
