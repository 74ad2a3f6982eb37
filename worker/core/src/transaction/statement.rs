//! Parses the statements in the binlog, together with the session state that determines their meaning.
use std::sync::Arc;

use dm_binlog::{EventHeader, Flavor, QueryEvent, StatusVars};
use dm_proto::error::Code;
use dm_schema::{
    DefaultCollations, SqlMode,
    ddl::{DdlError, DdlKind, DdlStatement, empty_strings_as_null, parse},
    lex::resolve_executable_comments,
    reset_early_collation, with_portable_types,
};
use dm_worker_db::{failure::Failure, server::ServerInfo};

use super::{
    memory_tables::truncate_after_restart,
    text::{
        Collations, abbreviate_sql, implicit_collations, introduced_strings_as_hex, printed_options,
        text_collation,
    },
};

/// `LOG_EVENT_THREAD_SPECIFIC_F`, a flag of the event header.
const USES_TEMPORARY_TABLE: u16 = 0x4;

/// The properties of the source server that affect how its statements are parsed.
#[derive(Debug, Clone, Default)]
pub struct SourceSyntax {
    /// MariaDB executes other versioned comments than MySQL does.
    pub mariadb: bool,
    /// Whether the server stores table names in lower case, however a statement spells them.
    pub lower_case: bool,
    /// The server's collations, which resolve the defaults of statements that name none.
    pub collations: Arc<Collations>,
}

impl SourceSyntax {
    /// Returns the syntax of a server, without its collations.
    pub(crate) fn of_server(server: &ServerInfo) -> Self {
        Self {
            mariadb: server.flavor == Flavor::MariaDb,
            lower_case: server.stores_lower_case_names(),
            collations: Arc::default(),
        }
    }
}

/// Session variables that an event carries and that the statement's text cannot express. The default is a session
/// that has changed none of them.
#[derive(Debug, Clone, Default)]
pub struct SessionVariables {
    /// `auto_increment_increment` and `auto_increment_offset`.
    pub auto_increment: Option<(u16, u16)>,
    /// The number of the locale.
    pub lc_time_names: Option<u16>,
    pub collation_connection: Option<String>,
    pub collation_server: Option<String>,
    pub foreign_key_checks_off: bool,
    pub check_constraint_checks_off: bool,
}

/// A statement with the session state that matters for running it again.
#[derive(Debug, Clone)]
pub struct Statement {
    pub sql: String,
    /// The default schema.
    pub schema: String,
    pub statements: Vec<DdlStatement>,
    pub sql_mode: SqlMode,
    pub timestamp: u32,
    pub microseconds: u32,
    pub time_zone: Option<String>,
    /// The value of `explicit_defaults_for_timestamp`, if the event has it.
    pub explicit_timestamps: Option<bool>,
    pub variables: SessionVariables,
    /// Whether the event shows that the statement had an effect. Not every source logs this.
    pub effective: bool,
    /// The error with which the statement ended on the source, or 0.
    pub error_code: u16,
    /// Whether the statement's character set could not be decoded, so that its non-ASCII bytes were replaced.
    pub garbled: bool,
    /// The server has printed the statement instead of logging the client's.
    pub printed: Option<PrintedDefinition>,
}

impl Statement {
    /// Returns whether the statement is a TRUNCATE. Within a transaction, only the server logs a TRUNCATE, for the
    /// MEMORY tables that a restart has emptied. The rows of that transaction may belong to any table.
    pub fn is_truncate(&self) -> bool {
        self.statements.first().is_some_and(|part| part.kind == DdlKind::TruncateTable)
    }
}

/// How complete the definition is that a server logs for `CREATE TABLE ... SELECT`, or for `LIKE` a temporary table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrintedDefinition {
    Complete,
    WithoutTableCharset,
    /// The columns lack their character sets and ON UPDATE.
    WithoutColumnAttributes,
}

impl PrintedDefinition {
    /// Determines from the table options and the SQL mode what the server has omitted from a printed
    /// definition.
    fn classify(options: &str, mode: SqlMode, uses_temporary_table: bool) -> Self {
        /// `POSTGRESQL`, `ORACLE`, `MSSQL`, `DB2`, `MAXDB`, `NO_TABLE_OPTIONS` and `ANSI`.
        const OMIT_TABLE_OPTIONS: u64 = (0b1_1111 << 8) | (1 << 14) | (1 << 18);
        /// `MYSQL323` and `MYSQL40`.
        const OMIT_COLUMN_ATTRIBUTES: u64 = 0b11 << 16;

        let copies_temporary_table = uses_temporary_table && options.starts_with(" ENGINE=");
        let may_omit_charset = copies_temporary_table || mode.bits() & OMIT_TABLE_OPTIONS != 0;
        if mode.bits() & OMIT_COLUMN_ATTRIBUTES != 0 {
            Self::WithoutColumnAttributes
        } else if may_omit_charset && !options.contains("CHARSET=") {
            Self::WithoutTableCharset
        } else {
            Self::Complete
        }
    }
}

/// Returns the `sql_mode` of the session that has run a statement.
pub(super) fn logged_sql_mode(query: &QueryEvent<'_>, syntax: &SourceSyntax) -> SqlMode {
    SqlMode::from_bits(query.vars.sql_mode.unwrap_or(0)).with_mariadb(syntax.mariadb)
}

/// Parses the text of a query event. `in_transaction` is true if a BEGIN precedes the event, and `garbled` if
/// undecodable bytes of `sql` were replaced.
pub(crate) fn parse_statement(
    query: &QueryEvent<'_>,
    sql: &str,
    garbled: bool,
    syntax: &SourceSyntax,
    header: &EventHeader,
    in_transaction: bool,
) -> Result<Statement, Failure> {
    let truncate = truncate_after_restart(query, sql, syntax.mariadb);
    let sql = truncate.as_deref().unwrap_or(sql);
    let vars: &StatusVars<'_> = &query.vars;
    let mut sql_mode = logged_sql_mode(query, syntax);
    let mut explicit_timestamps = vars.explicit_timestamps();

    let uses_temporary_table = header.flags & USES_TEMPORARY_TABLE != 0;
    let printed = printed_options(sql)
        .map(|options| PrintedDefinition::classify(options, sql_mode, uses_temporary_table));
    // A client can send a statement that looks printed, so the text alone proves nothing. Certainty needs a BEGIN or a
    // temporary table. MySQL 5.7 logs CREATE TABLE ... SELECT without a BEGIN, so its statement stays uncertain.
    let is_certainly_printed = printed.is_some() && (in_transaction || uses_temporary_table);
    if is_certainly_printed {
        // A server prints with backslash escapes and explicit TIMESTAMP attributes, whatever the session says.
        sql_mode = SqlMode::from_bits(sql_mode.bits() & !SqlMode::NO_BACKSLASH_ESCAPES);
        explicit_timestamps = Some(true);
    } else if printed.is_some() && !syntax.mariadb && explicit_timestamps.is_none() {
        // MySQL logs the variable with every TIMESTAMP column that a client has defined. Without the variable, any such
        // column was therefore printed by the server, with explicit attributes.
        explicit_timestamps = Some(true);
    }

    let schema = String::from_utf8_lossy(query.schema);
    let default_collations = implicit_collations(vars, &syntax.collations);
    let parsed = portable_text(query, sql, sql_mode, syntax, &default_collations)
        .and_then(|text| parse(&text, sql_mode, &schema));
    let mut statements = parsed.map_err(|e| {
        Failure::new(
            Code::DdlUnparseable,
            format!("origin SQL: [{}]: cannot parse the statement", abbreviate_sql(sql)),
        )
        .cause(e)
    })?;
    if syntax.lower_case {
        statements = statements.into_iter().map(DdlStatement::with_lower_case_names).collect();
    }

    Ok(Statement {
        sql: sql.to_owned(),
        schema: schema.into_owned(),
        statements,
        sql_mode,
        timestamp: header.timestamp,
        error_code: query.error_code,
        effective: vars.ddl_xid.is_some(),
        microseconds: vars.microseconds.unwrap_or(0).min(999_999),
        garbled,
        printed,
        time_zone: vars.time_zone.map(|z| String::from_utf8_lossy(z).into_owned()),
        explicit_timestamps,
        variables: SessionVariables {
            auto_increment: vars.auto_increment,
            lc_time_names: vars.lc_time_names,
            collation_connection: vars
                .collation_connection
                .and_then(|id| syntax.collations.get(&id).cloned()),
            collation_server: default_collations.database.map(str::to_owned),
            foreign_key_checks_off: vars.foreign_key_checks_off(),
            check_constraint_checks_off: vars.check_constraint_checks_off(),
        },
    })
}

/// Rewrites a statement so that its meaning depends neither on the source's defaults nor on the client's session.
fn portable_text(
    query: &QueryEvent<'_>,
    sql: &str,
    mode: SqlMode,
    syntax: &SourceSyntax,
    default_collations: &DefaultCollations<'_>,
) -> Result<String, DdlError> {
    let mut text = resolve_executable_comments(sql, mode, syntax.mariadb)?;

    let is_mysql_57 = !syntax.mariadb && query.vars.default_collation_for_utf8mb4.is_none();
    if is_mysql_57 && let Some(reset) = reset_early_collation(&text, mode) {
        text = reset.into();
    }

    // The target may have other default collations, under which other values compare equal.
    let text = default_collations.make_explicit(&text, mode);
    let text = with_portable_types(&text, mode);
    let text = empty_strings_as_null(&text, mode).into_owned();
    Ok(introduced_strings_as_hex(text, mode, text_collation(query)))
}
