//! Opens SQL sessions whose results do not depend on the server's global variables or on `init_connect`.
//!
//! Servers differ in the variables that they have, and a proxy can report any version. So a new session reads its own
//! variables, and changes only those that exist and have an unsuitable value.

use std::sync::Arc;

use mysql_async::{Conn, Error, Opts, OptsBuilder, Row, ServerError};

use crate::{
    known_variables::{KnownVariables, VERSION, Variables},
    lockout::{AccountGate, MAX_PASSWORD_ERRORS, Policy, SHOW_ACCOUNT},
    login::log_in,
    multi_statement::{RowsOrError, query_until_error},
    password::{Account, PasswordSource},
    sql::connect_by,
    tls::Tls,
};

/// The settings on which `SHOW VARIABLES` itself depends. Every supported server has them.
const FIRST_SETTINGS: &str = "SET NAMES utf8mb4, SESSION sql_select_limit = 18446744073709551615, sql_big_selects = 1 \
     /*M!100101 , max_statement_time = 0 */";

/// The values of a variable with which raft-dm works correctly.
#[derive(Debug, Clone, Copy)]
enum AcceptedValues {
    /// Any of these values, as `SHOW VARIABLES` or SELECT prints them. The first replaces an unsuitable value.
    OneOf(&'static [&'static str]),
    /// This number or a larger number.
    AtLeast(u64),
}

use AcceptedValues::{AtLeast, OneOf};

const ON: AcceptedValues = OneOf(&["ON", "1"]);
const OFF: AcceptedValues = OneOf(&["OFF", "0"]);
const ISOLATION: AcceptedValues = OneOf(&["REPEATABLE-READ", "READ-COMMITTED"]);

/// The session variables of MySQL, MariaDB and TiDB that can change a result. The callers of [`open`] set the time
/// zone, `sql_mode` and the key checks, because reading and writing sessions need different values.
///
/// `default_week_format`, `div_precision_increment` and `lc_time_names` must not be pinned. A server binds them to the
/// generated columns of a table when a session opens it, and then gives the open table to other sessions. A session with
/// values of its own would change what the application writes to the source.
const PINNED_VARIABLES: &[(&str, AcceptedValues)] = &[
    // Transactions.
    ("autocommit", ON),
    ("completion_type", OneOf(&["NO_CHAIN"])),
    ("transaction_isolation", ISOLATION),
    ("tx_isolation", ISOLATION),
    ("transaction_read_only", OFF),
    ("tx_read_only", OFF),
    ("innodb_table_locks", ON),
    // The rows that a statement finds.
    ("sql_auto_is_null", OFF),
    ("sql_safe_updates", OFF),
    ("system_versioning_asof", OneOf(&["DEFAULT"])),
    ("tidb_enable_external_ts_read", OFF),
    ("max_sort_length", AtLeast(1024)),
    // The results of functions in filters, defaults and generated columns.
    ("block_encryption_mode", OneOf(&["aes-128-ecb"])),
    ("default_regex_flags", OneOf(&[""])),
    ("group_concat_max_len", AtLeast(1024)),
    // A rounded value causes only a note, and the guards of the target protocol count notes.
    ("sql_notes", ON),
    ("note_verbosity", OneOf(&["basic,explain", "basic", "basic,unusable_keys,explain"])),
    // Some errors differ only in their text.
    ("lc_messages", OneOf(&["en_US"])),
    // The definitions that a server prints.
    ("sql_quote_show_create", ON),
    ("show_create_table_verbosity", OFF),
    ("show_gipk_in_create_table_and_information_schema", ON),
    // The effect of DDL.
    ("alter_algorithm", OneOf(&["DEFAULT", "COPY"])),
    ("default_collation_for_utf8mb4", OneOf(&["utf8mb4_0900_ai_ci", "utf8mb4_bin"])),
    ("enforce_storage_engine", OneOf(&["InnoDB", ""])),
    ("restrict_fk_on_non_standard_key", OFF),
    ("sql_generate_invisible_primary_key", OFF),
    ("sql_if_exists", OFF),
    ("sql_require_primary_key", OFF),
    // Limits that would interrupt a snapshot or a long statement. Every wait of raft-dm has its own deadline.
    ("idle_readonly_transaction_timeout", OneOf(&["0"])),
    ("idle_transaction_timeout", OneOf(&["0"])),
    ("idle_write_transaction_timeout", OneOf(&["0"])),
    ("max_execution_time", OneOf(&["0"])),
    ("net_read_timeout", AtLeast(30)),
    ("net_write_timeout", AtLeast(60)),
    ("wait_timeout", AtLeast(60)),
];

impl AcceptedValues {
    /// Returns whether a variable can keep `value`.
    fn accepts(self, value: &str) -> bool {
        match self {
            OneOf(values) => values.iter().any(|suitable| suitable.eq_ignore_ascii_case(value)),
            AtLeast(minimum) => value.parse().is_ok_and(|number: u64| number >= minimum),
        }
    }

    /// Returns the SQL literal that replaces an unsuitable value.
    fn replacement_literal(self) -> String {
        match self {
            AtLeast(minimum) => minimum.to_string(),
            // MariaDB accepts this value only as a keyword, and then ignores the global value.
            OneOf(["DEFAULT"]) => "DEFAULT".to_owned(),
            OneOf([number, ..]) if number.parse::<u64>().is_ok() => (*number).to_owned(),
            OneOf(values) => format!("'{}'", values.first().copied().unwrap_or_default()),
        }
    }
}

/// Returns the SQL literal that [`open`] assigns to a session variable with an unsuitable value, or `None` if
/// the variable is not pinned.
pub fn pinned_value(variable: &str) -> Option<String> {
    PINNED_VARIABLES
        .iter()
        .find(|(name, _)| *name == variable)
        .map(|(_, suitable)| suitable.replacement_literal())
}

/// A variable that kept an unsuitable value, because the server refused to change it.
#[derive(Debug, Clone)]
pub struct UnpinnedVariable {
    /// The name of the variable.
    pub variable: &'static str,
    /// The value that the session has.
    pub value: String,
    /// The SQL literal of the value that it should have.
    pub wanted: String,
    /// The server's reason, usually a missing privilege.
    pub error: ServerError,
}

/// A new connection and the results of its initialisation.
#[derive(Debug)]
pub struct Session {
    pub conn: Conn,
    /// The rows of each of the caller's statements.
    pub results: Vec<Vec<Row>>,
    /// The variables that could not be pinned. The pre-check reports them.
    pub unpinned: Vec<UnpinnedVariable>,
}

/// Connects, corrects the session variables whose inherited values could change results, and then runs
/// `statements`, which can override them. The statements must be safe to repeat: they share the first
/// request, and run again if a variable had to change. A variable that the server refuses to change is
/// reported in [`Session::unpinned`], and is not an error.
///
/// # Errors
/// Returns the driver's error, or the server's error for one of `statements`. The caller must apply a
/// timeout.
pub async fn open(
    opts: impl Into<Opts>,
    password: &PasswordSource,
    tls: Option<&Tls>,
    statements: &[String],
) -> Result<Session, Error> {
    let opts: Opts = opts.into();
    let user = opts.user().unwrap_or_default();
    let account = Account { host: opts.ip_or_hostname(), port: opts.tcp_port(), user };
    let gate = AccountGate::of(account);
    let mut conn = log_in(account, password, |password| {
        let opts = OptsBuilder::from_opts(opts.clone()).pass(Some(password.expose()));
        let tls = tls.cloned();
        let gate = Arc::clone(&gate);
        async move { connect_by(gate.route(), opts.into(), tls.as_ref()).await }
    })
    .await?;

    let reads_policy = gate.is_policy_due();
    // It precedes the caller's statements, which may begin a transaction.
    let show_account = reads_policy.then(|| SHOW_ACCOUNT.to_owned());
    let further = Vec::from_iter(show_account.into_iter().chain(statements.iter().cloned()));
    let (inherited, mut replies) = read_variables(&mut conn, account, &further).await?;

    if reads_policy && !replies.is_empty() {
        let definition = replies.remove(0);
        gate.record_policy(definition.as_ref().ok().and_then(|rows| read_policy(rows, &inherited)));
        if definition.is_err() && !statements.is_empty() {
            // The error has ended the request before the caller's statements.
            replies = query_until_error(&mut conn, statements).await?;
        }
    }

    // A refused setting ends its request, so the loop sends the remaining settings again.
    let mut pending = unsuitable_variables(inherited);
    let mut unpinned = Vec::new();
    while !pending.is_empty() {
        let settings = pending
            .iter()
            .map(|PendingSetting { variable, wanted, .. }| format!("SET SESSION {variable} = {wanted}"));
        let request: Vec<String> = settings.chain(statements.iter().cloned()).collect();
        replies = query_until_error(&mut conn, &request).await?;

        let answered = replies.len().min(pending.len());
        for (setting, reply) in pending.drain(..answered).zip(replies.drain(..answered)) {
            if let Err(error) = reply {
                let PendingSetting { variable, value, wanted } = setting;
                unpinned.push(UnpinnedVariable { variable, value, wanted, error });
            }
        }
        if pending.is_empty() && replies.is_empty() {
            // The last setting was refused, so the server did not reach the caller's statements.
            replies = query_until_error(&mut conn, statements).await?;
        }
    }

    Ok(Session { conn, results: collect_rows(replies)?, unpinned })
}

/// Reads the pinned variables that the server has, and runs the `further` statements in the same request. Returns the
/// variables, and the replies to those statements. The request is repeated if the address has come to lead to another release.
async fn read_variables(
    conn: &mut Conn,
    account: Account<'_>,
    further: &[String],
) -> Result<(Variables, Vec<RowsOrError>), Error> {
    let address = (account.host.to_owned(), account.port);
    if let Some(known) = KnownVariables::of(&address) {
        match read_before(conn, known.select_sql(), further).await {
            Ok((rows, replies)) => {
                let values = rows.iter().flat_map(|row| (0..row.len()).map(|column| text(row, column)));
                if let Some(variables) = known.name_values(values) {
                    return Ok((variables, replies));
                }
            }
            // Another release may lack a variable. Any other cause fails the next request too.
            Err(Error::Server(_)) => {}
            Err(error) => return Err(error),
        }
    }

    let names = PINNED_VARIABLES.iter().map(|(name, _)| *name).chain([MAX_PASSWORD_ERRORS, VERSION]);
    let names: Vec<String> = names.map(|name| format!("'{name}'")).collect();
    let show = format!("SHOW SESSION VARIABLES WHERE Variable_name IN ({})", names.join(", "));
    let (rows, replies) = read_before(conn, show, further).await?;

    let variables = Vec::from_iter(rows.iter().filter_map(|row| Some((text(row, 0)?, text(row, 1)?))));
    KnownVariables::record(address, &variables);
    Ok((variables, replies))
}

/// Sends [`FIRST_SETTINGS`], `query` and the `further` statements in one request. Returns the rows of `query`, and the
/// replies to those statements.
async fn read_before(
    conn: &mut Conn,
    query: String,
    further: &[String],
) -> Result<(Vec<Row>, Vec<RowsOrError>), Error> {
    let request = [&[FIRST_SETTINGS.to_owned(), query], further].concat();
    let mut replies = query_until_error(conn, &request).await?;
    let rows = collect_rows(replies.drain(..replies.len().min(2)))?.pop().unwrap_or_default();
    Ok((rows, replies))
}

/// Returns the rows of each statement, or the first server error.
fn collect_rows(replies: impl IntoIterator<Item = RowsOrError>) -> Result<Vec<Vec<Row>>, Error> {
    Ok(replies.into_iter().collect::<Result<_, _>>()?)
}

fn text(row: &Row, index: usize) -> Option<String> {
    let bytes = row.get_opt::<Vec<u8>, usize>(index)?.ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the account's lockout policy, given the result of [`SHOW_ACCOUNT`].
fn read_policy(definition: &[Row], variables: &Variables) -> Option<Policy> {
    let limit = variables.iter().find(|(name, _)| name == MAX_PASSWORD_ERRORS);
    Some(Policy::parse(&text(definition.first()?, 0)?, limit.map(|(_, value)| value.as_str())))
}

/// A variable that the session has inherited with an unsuitable value.
struct PendingSetting {
    variable: &'static str,
    value: String,
    /// The SQL literal of the value that it should have.
    wanted: String,
}

/// Returns those of the `inherited` variables that have to change.
fn unsuitable_variables(inherited: Variables) -> Vec<PendingSetting> {
    let mut pending = Vec::new();
    for (name, value) in inherited {
        let pinned = PINNED_VARIABLES.iter().find(|(variable, _)| variable.eq_ignore_ascii_case(&name));
        if let Some(&(variable, accepted)) = pinned
            && !accepted.accepts(&value)
        {
            pending.push(PendingSetting { variable, value, wanted: accepted.replacement_literal() });
        }
    }
    pending
}
