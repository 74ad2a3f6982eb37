//! Rewrites or rejects statements, and rewrites their responses, so that MySQL behaves like TiDB.

use super::{
    alter, charsets, enum_columns, generated_columns, numbers,
    state::{SqlError, State, Table},
    statement::{Statement, find_bytes, hex_literal},
    switch::Switch,
    wire::Response,
};

const MAX_ROW_BYTES: usize = 6 << 20;
const MAX_TRANSACTION_BYTES: usize = 1 << 20;
const EXPLICIT_RANDOM: &str = "allow_auto_random_explicit_insert";
const STATISTICS_WAIT: &str = "tidb_stats_load_sync_wait";
const VARIABLES: [(&str, &str); 5] = [
    (STATISTICS_WAIT, "100"),
    ("tidb_txn_mode", "optimistic"),
    ("tidb_dml_batch_size", "0"),
    ("tidb_constraint_check_in_place_pessimistic", "ON"),
    (EXPLICIT_RANDOM, "OFF"),
];

/// The session state that determines how one connection's statements are rewritten.
#[derive(Default)]
pub(super) struct Rewriter {
    /// The connection id on the MySQL server.
    pub id: u64,
    pub has_locks: bool,
    optimistic: bool,
    /// The size in bytes of the open transaction, if there is one.
    written: Option<usize>,
    explicit_random: bool,
    skips_statistics: bool,
    /// The previous statement has one more warning than MySQL counts.
    warned: bool,
    /// The session has turned `foreign_key_checks` off.
    pub skips_foreign_keys: bool,
}

impl Rewriter {
    pub(super) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// Applies the enabled TiDB behaviours to a statement. Returns TiDB's error if TiDB would reject the
    /// statement.
    pub(super) fn rewrite_statement(
        &mut self,
        sql: &mut Statement<'_>,
        state: &mut State,
    ) -> Result<(), SqlError> {
        self.apply_table_rules(sql, state)?;
        charsets::rewrite_introducers(sql, state)?;
        self.imitate_statistics_warning(sql, state);
        if sql.is_any(0, &["BEGIN", "COMMIT", "ROLLBACK"]) {
            self.written = sql.is(0, "BEGIN").then_some(0);
            self.optimistic = sql.is(0, "BEGIN") && find_bytes(sql.text, b"PESSIMISTIC").is_none();
        }
        let locks = || sql.writes_rows() || !sql.positions("FOR UPDATE").is_empty();
        if self.optimistic && locks() && state.applies(Switch::OptimisticBegin) {
            return Err((1105, "an optimistic transaction takes no locks".to_owned()));
        }
        if sql.writes_rows() {
            numbers::drop_signs_of_zeros(sql, state);
            return self.check_size_limits(sql, state);
        }
        if let Some(refusal) =
            alter::multi_change_error(sql).filter(|_| state.applies(Switch::SeparateChanges))
        {
            return Err(refusal);
        }
        let hides = sql.positions("INVISIBLE").into_iter().any(|at| at > 0 && !sql.is(at - 1, ")"));
        if hides && sql.is(0, "CREATE TABLE") && state.applies(Switch::VisibleColumns) {
            return Err((1064, "syntax error near INVISIBLE".to_owned()));
        }
        if sql.is(0, "CREATE FULLTEXT INDEX") && state.applies(Switch::NoFulltextIndex) {
            return Err((8200, "FULLTEXT and SPATIAL index is not supported".to_owned()));
        }
        if sql.is(0, "ALTER USER")
            && sql.positions("REQUIRE").is_empty()
            && let [at] = sql.positions("ACCOUNT")[..]
            && state.applies(Switch::ForgottenTls)
        {
            sql.replace(at, at, "REQUIRE NONE ACCOUNT");
        }
        let lists_options = sql.is(0, "START TRANSACTION") && !sql.positions(",").is_empty();
        if lists_options && state.applies(Switch::SingleTransactionOption) {
            return Err((1064, "syntax error near the comma".to_owned()));
        }
        if !sql.positions("@@datadir").is_empty() && state.applies(Switch::NoDatadir) {
            return Err((1193, "Unknown system variable 'datadir'".to_owned()));
        }
        if sql.is_ddl() {
            state.has_foreign_keys |= !sql.positions("REFERENCES").is_empty();
            rewrite_partitioning(sql, state);
            numbers::store_nearest_doubles(sql, state);
        }
        if sql.is_ddl() || sql.is(0, "SET") {
            charsets::rewrite_charset_names(sql, state)?;
        }
        if sql.is(0, "SET") {
            self.rewrite_set(sql, state);
        }
        if sql.is(0, "KILL") {
            return execute_kill(sql, state);
        }
        self.rewrite_functions(sql, state);
        rewrite_information_schema(sql, state);
        Ok(())
    }

    /// Tracks created and dropped tables, and imitates AUTO_RANDOM, ENUM assignment and case-insensitive
    /// names. The first qualified name is taken as the statement's table.
    fn apply_table_rules(&self, sql: &mut Statement<'_>, state: &mut State) -> Result<(), SqlError> {
        let Some(dot) = (1..sql.token_count()).find(|at| sql.token(*at) == b".") else { return Ok(()) };
        let (key, name) = ((sql.name(dot - 1), sql.name(dot + 1)), sql.unquoted(dot + 1));
        let Some(table) = state.tables.get_mut(&key) else {
            if sql.is(0, "CREATE TABLE") {
                let auto_random = find_bytes(sql.text, b"AUTO_RANDOM").is_some();
                let member_columns = enum_columns::defined_columns(sql);
                let required_columns = generated_columns::required_columns(sql);
                state.tables.insert(key, Table { name, auto_random, member_columns, required_columns });
            }
            return Ok(());
        };
        if sql.is(0, "ALTER TABLE") {
            table.member_columns.extend(enum_columns::defined_columns(sql));
        }
        if sql.is(0, "ALTER") && !table.auto_random && find_bytes(sql.text, b"AUTO_RANDOM_BASE").is_some() {
            let is_rejected = state.applies(Switch::AutoRandom);
            return if is_rejected {
                Err((8216, "the table has no AUTO_RANDOM column".to_owned()))
            } else {
                Ok(())
            };
        }
        let member_columns = table.member_columns.clone();
        let required_columns = table.required_columns.clone();
        let (created_as, inserts_auto_random) =
            (table.name.clone(), table.auto_random && sql.is_any(0, &["INSERT", "REPLACE"]));
        if inserts_auto_random && !self.explicit_random && state.applies(Switch::AutoRandom) {
            return Err((8216, "Explicit insertion on auto_random column is disabled".to_owned()));
        }
        if !required_columns.is_empty() {
            generated_columns::reject_default(sql, &required_columns, state)?;
        }
        if !member_columns.is_empty() {
            enum_columns::quote_numbers(sql, &member_columns, state);
        }
        if created_as != name && state.applies(Switch::FoldedNames) {
            sql.replace(dot + 1, dot + 1, format!("`{created_as}`"));
        }
        if sql.is_any(0, &["DROP TABLE", "RENAME TABLE"]) {
            state.tables.remove(&key);
        }
        Ok(())
    }

    /// Adds TiDB's statistics timeout warning to `@@warning_count` after an UPDATE or DELETE.
    fn imitate_statistics_warning(&mut self, sql: &mut Statement<'_>, state: &mut State) {
        if self.warned {
            for at in sql.positions("@@warning_count") {
                sql.replace(at, at, "(@@warning_count + 1)");
            }
        }
        self.warned = sql.is_any(0, &["UPDATE", "DELETE"])
            && !self.skips_statistics
            && state.applies(Switch::StatisticsTimeouts);
    }

    /// Rejects a write that exceeds the row size limit or the transaction size limit.
    fn check_size_limits(&mut self, sql: &Statement<'_>, state: &mut State) -> Result<(), SqlError> {
        let repeated = sql.positions("REPEAT (").into_iter().filter_map(|at| sql.name(at + 4).parse().ok());
        let mut largest: usize = repeated.max().unwrap_or(0);
        if sql.text.len() > MAX_ROW_BYTES {
            let rows =
                sql.positions("(").into_iter().map(|at| sql.between(at, sql.closing_parenthesis(at)).len());
            largest = rows.chain((0..sql.token_count()).map(|at| sql.token(at).len())).max().unwrap_or(0);
        }
        if largest > MAX_ROW_BYTES && state.applies(Switch::RowLimit) {
            return Err((
                8025,
                format!(
                    "entry too large, the max entry size is {MAX_ROW_BYTES}, the size of data is {largest}"
                ),
            ));
        }
        self.written = self.written.map(|bytes| bytes + sql.text.len());
        if self.written > Some(MAX_TRANSACTION_BYTES) && state.applies(Switch::TransactionLimit) {
            return Err((8004, "Transaction is too large".to_owned()));
        }
        Ok(())
    }

    /// Tracks the session variables that a SET changes, turns TiDB-only settings into no-ops, and evaluates
    /// subqueries eagerly.
    fn rewrite_set(&mut self, sql: &mut Statement<'_>, state: &mut State) {
        for at in sql.positions("foreign_key_checks =") {
            self.skips_foreign_keys = sql.is_any(at + 2, &["0", "OFF"]);
        }
        if sql.is(1, "SESSION") && (sql.name(2).starts_with("tidb_") || sql.is(2, EXPLICIT_RANDOM)) {
            self.explicit_random |= sql.is(2, EXPLICIT_RANDOM) && sql.is(4, "1");
            self.skips_statistics |= sql.is(2, STATISTICS_WAIT) && sql.is(4, "0");
            return sql.replace(0, sql.token_count(), "DO 0");
        }
        let mut head = b"SET".to_vec();
        for at in sql.positions(", ( SELECT").into_iter().filter(|_| state.applies(Switch::EagerSubqueries)) {
            head.extend(
                [b" @planned = ", sql.between(at + 1, sql.closing_parenthesis(at + 1)), b","].concat(),
            );
        }
        sql.replace(0, 0, head);
    }

    /// Rewrites the functions and system variables whose results differ on TiDB, such as `CONNECTION_ID()`
    /// and the locking functions.
    fn rewrite_functions(&mut self, sql: &mut Statement<'_>, state: &mut State) {
        for at in sql.positions("@@hostname").into_iter().filter(|_| state.applies(Switch::SeveralServers)) {
            sql.replace(at, at, format!("'tidb-{}'", self.id));
        }
        for at in sql.positions("CONNECTION_ID ( )") {
            sql.replace(at, at + 2, (state.id_base() + self.id).to_string());
        }
        for at in
            sql.positions("IS_USED_LOCK (").into_iter().filter(|_| state.applies(Switch::AnonymousLocks))
        {
            sql.replace(at, at, "1 + 0 * IS_USED_LOCK");
        }
        for at in sql.positions("GET_LOCK (").into_iter().filter(|_| state.applies(Switch::FadingLocks)) {
            self.has_locks = true;
            let wait = sql.closing_parenthesis(at + 1) - 1;
            sql.replace(wait, wait, format!("GREATEST({}, 1)", sql.name(wait)));
        }
        for at in sql.positions("@@GLOBAL . tidb_enable_foreign_key") {
            sql.replace(at, at + 2, if state.applies(Switch::NoForeignKeys) { "0" } else { "1" });
        }
    }
}

/// Changes the partitioning method, so that rows go to other partitions than on MySQL. TiDB ignores LINEAR,
/// and LINEAR KEY stands in for its different KEY hash function.
fn rewrite_partitioning(sql: &mut Statement<'_>, state: &mut State) {
    for at in
        sql.positions("PARTITION BY LINEAR").into_iter().filter(|_| state.applies(Switch::OtherPartitions))
    {
        sql.replace(at + 2, at + 2, "");
    }
    for at in sql.positions("PARTITION BY KEY").into_iter().filter(|_| state.applies(Switch::OtherPartitions))
    {
        sql.replace(at + 2, at + 2, "LINEAR KEY");
    }
}

/// Kills the stand-in session that a KILL statement names, and replaces the statement with a no-op.
fn execute_kill(sql: &mut Statement<'_>, state: &mut State) -> Result<(), SqlError> {
    let id =
        sql.name(sql.token_count() - 1).parse::<u64>().ok().and_then(|id| id.checked_sub(state.id_base()));
    if let Some(killed) = id.and_then(|id| state.sessions.get(&id)) {
        killed.send_replace(true);
    } else if !state.applies(Switch::SilentKill) {
        return Err((1094, "Unknown thread id".to_owned()));
    }
    sql.replace(0, sql.token_count(), "DO 0");
    Ok(())
}

/// Rewrites references to `information_schema`, so that queries see TiDB's DDL jobs, sessions, collations and
/// foreign keys.
fn rewrite_information_schema(sql: &mut Statement<'_>, state: &mut State) {
    for (parents, own) in
        [("UNIQUE_CONSTRAINT_SCHEMA", "CONSTRAINT_SCHEMA"), ("REFERENCED_TABLE_SCHEMA", "TABLE_SCHEMA")]
    {
        for at in sql.positions(parents).into_iter().filter(|_| state.applies(Switch::MislistedParents)) {
            sql.replace(at, at, own);
        }
    }
    for at in sql.positions("information_schema .") {
        let query = match sql.name(at + 2).as_str() {
            "ddl_jobs" if state.applies(Switch::JobList) => {
                let jobs = state
                    .jobs
                    .iter()
                    .enumerate()
                    .rev()
                    .map(|(id, job)| serde_json::json!([id, job.state, job.text]));
                let jobs = hex_literal(jobs.collect::<serde_json::Value>().to_string().as_bytes());
                let columns = "JOB_ID BIGINT PATH _utf8mb4'$[0]', STATE TEXT PATH _utf8mb4'$[1]', QUERY LONGTEXT CHARSET utf8mb4 PATH _utf8mb4'$[2]'";
                Some(format!(
                    "SELECT * FROM JSON_TABLE(_utf8mb4 {jobs}, _utf8mb4'$[*]' COLUMNS ({columns})) jobs"
                ))
            }
            "processlist" | "cluster_processlist" => {
                let ids = state.sessions.keys().map(u64::to_string).collect::<Vec<_>>().join(",");
                let id = format!("n + {} ID, CONCAT('client:', n) HOST", state.id_base());
                Some(format!(
                    "SELECT {id} FROM JSON_TABLE(_utf8mb4'[{ids}]', _utf8mb4'$[*]' COLUMNS (n BIGINT PATH _utf8mb4'$')) ids"
                ))
            }
            other => charsets::information_schema_query(other, state),
        };
        if let Some(query) = query {
            sql.replace(at, at + 2, format!("({query}) listed"));
        }
    }
}

/// Rewrites MySQL's response to a successful query for variables or definitions into what TiDB would return.
pub(super) fn rewrite_response(sql: &Statement<'_>, response: &mut Response, state: &State) {
    if sql.is_any(0, &["SHOW VARIABLES", "SHOW GLOBAL VARIABLES"]) {
        response.change_rows(|rows| {
            for row in rows
                .iter_mut()
                .filter(|row| row[0] == "lower_case_table_names" && state.has(Switch::FoldedNames))
            {
                row[1] = "2".to_owned();
            }
            let requested =
                VARIABLES.into_iter().filter(|(name, _)| find_bytes(sql.text, name.as_bytes()).is_some());
            rows.extend(requested.map(|(name, value)| vec![name.to_owned(), value.to_owned()]));
        });
    } else if sql.is(0, "SELECT @@character_set_database , @@collation_database") {
        response.change_rows(|rows| {
            rows[0][1] = charsets::with_tidb_names(&rows[0][1]);
            rows[0][0] = rows[0][1].split('_').next().unwrap_or_default().to_owned();
        });
    } else if sql.is(0, "SHOW CREATE") && !sql.is(0, "SHOW CREATE USER") {
        let clustered = |line: &str| match line.rsplit_once(')').filter(|_| line.starts_with("  PRIMARY KEY"))
        {
            Some((key, rest)) => format!("{key}) /*T![clustered_index] CLUSTERED */{rest}"),
            None => line.to_owned(),
        };
        response.change_rows(|rows| {
            let create = numbers::with_double_columns(&rows[0][1], state);
            rows[0][1] = charsets::with_tidb_names(&create).split_inclusive('\n').map(clustered).collect()
        });
    }
}
