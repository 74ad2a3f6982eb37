//! Decides whether one statement works on the new side as it does on the old side.
//!
//! The old side is the control: a statement that it rejects too is stale or was restored wrongly, and is not reported.
use std::time::Duration;

use dm_dial::error_number::{
    ER_BAD_DB_ERROR, ER_BAD_FIELD_ERROR, ER_CANT_AGGREGATE_2COLLATIONS, ER_CANT_AGGREGATE_3COLLATIONS,
    ER_CANT_AGGREGATE_NCOLLATIONS, ER_FIELD_IN_ORDER_NOT_SELECT, ER_FT_MATCHING_KEY_NOT_FOUND,
    ER_FUNC_INEXISTENT_NAME_COLLISION, ER_LOCK_DEADLOCK, ER_LOCK_WAIT_TIMEOUT,
    ER_MAX_PREPARED_STMT_COUNT_REACHED, ER_MIX_OF_GROUP_FUNC_AND_FIELDS, ER_NO_SUCH_TABLE,
    ER_NON_INSERTABLE_TABLE, ER_NON_UNIQ_ERROR, ER_NON_UPDATABLE_TABLE, ER_NOT_SUPPORTED_YET,
    ER_OPTION_PREVENTS_STATEMENT, ER_PARSE_ERROR, ER_READ_ONLY_MODE, ER_SP_DOES_NOT_EXIST,
    ER_UNKNOWN_COLLATION, ER_UNKNOWN_SYSTEM_VARIABLE, ER_UNSUPPORTED_PS, ER_WRONG_FIELD_WITH_GROUP,
    ER_WRONG_PARAMCOUNT_TO_NATIVE_FCT,
};
use dm_schema::{TableName, lex::tokenize};
use dm_worker_db::{connection::is_missing_object_code, failure::Failure};
use dm_worker_objects::ObjectKind;
use mysql_async::ServerError;

use super::{
    routines::{Call, MISSING_ROUTINE, Presence, find_calls, find_routine},
    session::{SessionStatement, TableAccess, TrialSession},
    sides::Sides,
    text::{
        DefinedResult, defined_result, fill_placeholders, is_repeatable_query, lookup_query, named_tables,
    },
    workload::{Origin, Statement},
};
use crate::gate::ACCESS_DENIED;

/// The errors about a missing database, table, variable, collation or routine, about mixed collations, and about a view
/// that cannot be updated. Their messages quote only names.
const NAME_ERRORS: [u16; 11] = [
    ER_BAD_DB_ERROR,
    ER_NO_SUCH_TABLE,
    ER_UNKNOWN_SYSTEM_VARIABLE,
    ER_CANT_AGGREGATE_2COLLATIONS,
    ER_CANT_AGGREGATE_3COLLATIONS,
    ER_CANT_AGGREGATE_NCOLLATIONS,
    ER_UNKNOWN_COLLATION,
    ER_NON_UPDATABLE_TABLE,
    ER_SP_DOES_NOT_EXIST,
    ER_NON_INSERTABLE_TABLE,
    ER_FUNC_INEXISTENT_NAME_COLLISION,
];
const MIXED_COLLATIONS: [u16; 3] =
    [ER_CANT_AGGREGATE_2COLLATIONS, ER_CANT_AGGREGATE_3COLLATIONS, ER_CANT_AGGREGATE_NCOLLATIONS];
/// The errors about columns, indexes, grouping and arguments. Their messages quote only names too. An obsolete
/// statement can cause them, so they count only if the old side has prepared the statement.
const USAGE_ERRORS: [u16; 8] = [
    ER_NON_UNIQ_ERROR,
    ER_BAD_FIELD_ERROR,
    ER_WRONG_FIELD_WITH_GROUP,
    ER_MIX_OF_GROUP_FUNC_AND_FIELDS,
    ER_FT_MATCHING_KEY_NOT_FOUND,
    ER_NOT_SUPPORTED_YET,
    ER_WRONG_PARAMCOUNT_TO_NATIVE_FCT,
    ER_FIELD_IN_ORDER_NOT_SELECT,
];
/// Lock conflicts, `read_only`, and the limits of prepared statements say nothing about the statement.
const UNRELATED_ERRORS: [u16; 6] = [
    ER_LOCK_WAIT_TIMEOUT,
    ER_LOCK_DEADLOCK,
    ER_OPTION_PREVENTS_STATEMENT,
    ER_UNSUPPORTED_PS,
    ER_MAX_PREPARED_STMT_COUNT_REACHED,
    ER_READ_ONLY_MODE,
];
const ER_WRONG_VALUE_COUNT_ON_ROW: u16 = 1136;
/// A server reports these errors before it looks for tables or checks privileges.
const PARSER_ERRORS: [u16; 3] = [ER_PARSE_ERROR, ER_UNKNOWN_SYSTEM_VARIABLE, ER_UNKNOWN_COLLATION];
/// An optimizer may prefer a scan of a small table to a usable index, so that choice is reported only from this many
/// rows on.
const MIN_COSTLY_ROWS: u64 = 10_000;
/// The waits for replication before each further comparison of two results.
const RECHECK_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(800)];

pub(super) enum TrialVerdict {
    Works,
    HasEqualResult,
    /// The trial proves nothing, for example because the account may not run the statement.
    Unknown,
    /// The statement fails on the old side too.
    Stale,
    /// Only the new side rejects the statement, with this error number and description.
    Fails(u16, String),
    /// Only the new side scans this table.
    LosesIndex(String),
    /// The numbers of rows on the old side and on the new side.
    HasOtherResult(usize, usize),
    /// The rows are equal, but the new side does not sort them by the columns of GROUP BY.
    HasOtherOrder,
    /// The account on the new side cannot see whether this table exists.
    NamesHiddenTable(TableName),
    /// The account on the new side cannot see whether this routine exists.
    CallsHiddenRoutine(TableName),
}

pub(super) struct Trial {
    pub old: TrialSession,
    pub new: TrialSession,
    pub compares_results: bool,
}

impl Trial {
    /// Judges as much of a statement as does not depend on the tables and routines that the task will create.
    pub(super) async fn judge_before_copy(
        &mut self,
        sides: &Sides<'_>,
        statement: &Statement,
    ) -> Result<TrialVerdict, Failure> {
        let without_database = SessionStatement { database: None, ..statement.new.clone() };
        if let Some(error) = self.new.prepare(&without_database).await?
            && PARSER_ERRORS.contains(&error.code)
        {
            // The pre-check reports a stored program with invalid syntax, together with its definition.
            if error.code == ER_PARSE_ERROR && !matches!(statement.origin, Origin::Executions(_)) {
                return Ok(TrialVerdict::Unknown);
            }
            return self.judge_error(sides, statement, &error).await;
        }
        self.judge_names(sides, statement, |table| !sides.channel.rules.migrates(table)).await
    }

    /// Returns a verdict if a statement that the new side has prepared calls a procedure which that side lacks.
    pub(super) async fn judge_procedure(
        &mut self,
        sides: &Sides<'_>,
        statement: &Statement,
    ) -> Result<Option<TrialVerdict>, Failure> {
        let mut calls = find_calls(&statement.tokens());
        calls.retain(|call| call.kind == ObjectKind::Procedure);
        self.judge_calls(sides, statement, calls).await
    }

    /// Judges a statement that the new side has prepared.
    pub(super) async fn judge_prepared(&mut self, statement: &Statement) -> Result<TrialVerdict, Failure> {
        let tokens = statement.tokens();
        let mut verdict = TrialVerdict::Works;
        if self.compares_results && statement.is_verbatim && is_repeatable_query(&statement.old.sql, &tokens)
        {
            let sorts_groups = !self.old.info.is_mysql_since([8]);
            verdict = self.compare_results(statement, defined_result(&tokens, sorts_groups)).await?;
        }

        if let Some(sql) = lookup_query(&tokens)
            && !matches!(verdict, TrialVerdict::HasOtherResult(..) | TrialVerdict::HasOtherOrder)
            && let Some(new) =
                self.new.explain(&SessionStatement { sql: sql.clone(), ..statement.new.clone() }).await?
            && new.iter().any(|access| access.is_scan)
            && let Some(old) = self.old.explain(&SessionStatement { sql, ..statement.old.clone() }).await?
            && let Some(access) = lost_index(&old, &new)
        {
            verdict = TrialVerdict::LosesIndex(access.table.clone());
        }
        Ok(verdict)
    }

    /// Checks only that the new side has the statement's routines, and those of its tables that `is_relevant` selects.
    async fn judge_names(
        &mut self,
        sides: &Sides<'_>,
        statement: &Statement,
        is_relevant: impl Fn(&TableName) -> bool,
    ) -> Result<TrialVerdict, Failure> {
        for (old, new) in
            tables_of(statement, &statement.old).iter().zip(tables_of(statement, &statement.new))
        {
            if !is_relevant(old) {
                continue;
            }
            let Some(code) = self.new.probe_table(&new).await? else { continue };
            match self.old.probe_table(old).await? {
                Some(code) if !ACCESS_DENIED.contains(&code) => {}
                _ if is_missing_object_code(code) => {
                    return Ok(TrialVerdict::Fails(code, format!("table {new} does not exist")));
                }
                _ if ACCESS_DENIED.contains(&code) => return Ok(TrialVerdict::NamesHiddenTable(new)),
                _ => {}
            }
        }

        let verdict = self.judge_calls(sides, statement, find_calls(&statement.tokens())).await?;
        Ok(verdict.unwrap_or(TrialVerdict::Unknown))
    }

    /// Returns a verdict about the first of `calls` that works on the old side, and may not work on the new side.
    async fn judge_calls(
        &mut self,
        sides: &Sides<'_>,
        statement: &Statement,
        calls: Vec<Call>,
    ) -> Result<Option<TrialVerdict>, Failure> {
        for call in calls {
            let routine = call.routine_in(&statement.old);
            if sides.old.has_routine(call.kind, &routine) && sides.migrates_routine(&routine) {
                continue;
            }

            // What looks like a function may be part of the syntax, so only a procedure counts while it is hidden.
            match find_routine(&mut self.old, sides.old, &statement.old, &call).await? {
                Presence::Present => {}
                Presence::Hidden
                    if call.kind == ObjectKind::Procedure && !sides.migrates_routine(&routine) => {}
                _ => continue,
            }

            let routine = call.routine_in(&statement.new);
            match find_routine(&mut self.new, sides.new, &statement.new, &call).await? {
                Presence::Absent => {
                    let error = format!("{} {routine} does not exist", call.kind.keyword().to_lowercase());
                    return Ok(Some(TrialVerdict::Fails(ER_SP_DOES_NOT_EXIST, error)));
                }
                Presence::Hidden => return Ok(Some(TrialVerdict::CallsHiddenRoutine(routine))),
                Presence::Present | Presence::Keyword => {}
            }
        }
        Ok(None)
    }

    /// Judges a statement that the new side has rejected.
    pub(super) async fn judge_error(
        &mut self,
        sides: &Sides<'_>,
        statement: &Statement,
        error: &ServerError,
    ) -> Result<TrialVerdict, Failure> {
        let code = error.code;
        if ACCESS_DENIED.contains(&code) {
            return self.judge_names(sides, statement, |_| true).await;
        }

        // A server converts a literal to a column's character set, but not always a placeholder. The placeholders may
        // therefore have caused this error, so the statement is tried again with literals.
        if MIXED_COLLATIONS.contains(&code)
            && let Ok(tokens) = tokenize(&statement.new.sql, statement.lexer_mode)
        {
            let with_literals = SessionStatement { sql: fill_placeholders(&tokens), ..statement.new.clone() };
            match self.new.prepare(&with_literals).await? {
                None => return Ok(TrialVerdict::Works),
                Some(error) if !MIXED_COLLATIONS.contains(&error.code) => return Ok(TrialVerdict::Unknown),
                Some(_) => {}
            }
        }

        let is_certain = code == ER_PARSE_ERROR || NAME_ERRORS.contains(&code);
        let on_old_side = self.old.prepare(&statement.old).await?;
        let may_fail = match &on_old_side {
            None => {
                is_certain
                    || USAGE_ERRORS.contains(&code)
                    || (statement.is_verbatim && !UNRELATED_ERRORS.contains(&code))
            }
            // The task's account usually cannot write to the old side. That server has at least accepted the syntax.
            Some(denial) if ACCESS_DENIED.contains(&denial.code) => is_certain,
            // A restored digest can have a wrong number of values, but an error about those proves its syntax too.
            Some(other) if other.code == ER_WRONG_VALUE_COUNT_ON_ROW => code == ER_PARSE_ERROR,
            Some(other) if UNRELATED_ERRORS.contains(&other.code) => false,
            Some(_) => return Ok(TrialVerdict::Stale),
        };

        Ok(if !may_fail {
            TrialVerdict::Unknown
        } else if self.has_cause_on_old_side(sides, statement, error, on_old_side.is_some()).await? {
            TrialVerdict::Stale
        } else {
            TrialVerdict::Fails(code, describe_error(statement, error))
        })
    }

    /// Returns whether the cause of the new side's `error` exists on the old side too. Neither a denial nor a successful
    /// PREPARE rules that out, because a server resolves some names only after the privileges, or at the execution.
    async fn has_cause_on_old_side(
        &mut self,
        sides: &Sides<'_>,
        statement: &Statement,
        error: &ServerError,
        is_denied: bool,
    ) -> Result<bool, Failure> {
        let tokens = statement.tokens();
        if MISSING_ROUTINE.contains(&error.code)
            && let Some(call) = find_calls(&tokens).iter().find(|call| call.is_named_in(&error.message))
        {
            return Ok(
                find_routine(&mut self.old, sides.old, &statement.old, call).await? == Presence::Absent
            );
        }

        if !is_denied {
            return Ok(false);
        }

        // A temporary table, or a table that was dropped after the statement ran, is missing on both sides.
        for table in tables_of(statement, &statement.old) {
            if self.old.probe_table(&table).await?.is_some_and(is_missing_object_code) {
                return Ok(true);
            }
        }

        // The account may prepare a query with the same tables and conditions.
        let Some(sql) = lookup_query(&tokens) else { return Ok(false) };
        let control = self.old.prepare(&SessionStatement { sql, ..statement.old.clone() }).await?;
        Ok(error.code != ER_PARSE_ERROR && control.is_some_and(|control| control.code == error.code))
    }

    /// Reports a difference in the `defined` part of the results, if it lasts while neither result changes.
    async fn compare_results(
        &mut self,
        statement: &Statement,
        defined: DefinedResult,
    ) -> Result<TrialVerdict, Failure> {
        let mut previous = None;
        for delay in [Duration::ZERO].into_iter().chain(RECHECK_DELAYS) {
            tokio::time::sleep(delay).await;
            let Some(mut old) = self.old.hash_rows(&statement.old).await? else {
                return Ok(TrialVerdict::Works);
            };
            let Some(mut new) = self.new.hash_rows(&statement.new).await? else {
                return Ok(TrialVerdict::Works);
            };

            let has_same_order = old == new;
            old.sort_unstable();
            new.sort_unstable();
            if old == new && !has_same_order && defined == DefinedResult::RowsAndOrder {
                return Ok(TrialVerdict::HasOtherOrder);
            }
            if old == new || (defined == DefinedResult::RowCount && old.len() == new.len()) {
                return Ok(TrialVerdict::HasEqualResult);
            }

            // If a result changes between two attempts, writes are under way, and the difference proves nothing.
            let results = Some((old, new));
            if previous.is_some() && previous != results {
                return Ok(TrialVerdict::Works);
            }
            previous = results;
        }
        Ok(previous
            .map_or(TrialVerdict::Works, |(old, new)| TrialVerdict::HasOtherResult(old.len(), new.len())))
    }
}

fn tables_of(statement: &Statement, side: &SessionStatement) -> Vec<TableName> {
    named_tables(&statement.tokens(), side.database.as_deref().unwrap_or_default())
}

/// Returns a table that only the new side scans. Another join order scans another table, but not more tables.
fn lost_index<'p>(old: &[TableAccess], new: &'p [TableAccess]) -> Option<&'p TableAccess> {
    // A name in angle brackets belongs to a derived table, whose scan does not count.
    let is_scan = |access: &&TableAccess| access.is_scan && !access.table.starts_with('<');
    if new.iter().filter(is_scan).count() <= old.iter().filter(is_scan).count() {
        return None;
    }

    new.iter().filter(is_scan).find(|scan| {
        let had_index = old.iter().any(|access| {
            !access.is_scan
                && access.has_usable_index
                && (access.table == scan.table || access.table.is_empty())
        });
        had_index && (!scan.has_usable_index || scan.rows >= MIN_COSTLY_ROWS)
    })
}

/// Describes an error without any literal of the statement.
fn describe_error(statement: &Statement, ServerError { code, message, .. }: &ServerError) -> String {
    // Under ANSI_QUOTES, the new side takes a string in double quotes for a name. Its message could then reveal that
    // string, so the message is omitted.
    let may_quote_string = statement.tokens().iter().any(|token| token.text.starts_with('"'));
    match *code {
        ER_PARSE_ERROR => format!("error {code}: invalid syntax"),
        _ if (NAME_ERRORS.contains(code) || USAGE_ERRORS.contains(code)) && !may_quote_string => {
            format!("error {code}: {message}")
        }
        _ => format!("error {code}"),
    }
}
