//! Handles QUERY and XA events for the assembler.
use dm_binlog::{BinlogPosition, EventHeader, QueryEvent, XaPrepare};
use dm_proto::error::Code;
use dm_schema::ddl::{DdlKind, XaVerb};
use dm_worker_db::failure::Failure;

use super::Assembler;
use crate::transaction::{
    ExcludedTables, Transaction,
    row_values::without_row_values,
    statement::{Statement, logged_sql_mode, parse_statement},
    text::{self, abbreviate_sql},
    xid::{XaStep, parse_xa_resolution},
};

impl Assembler {
    /// Returns whether the changes that were logged as statements must lose their values.
    pub(super) fn hides_row_values(&self) -> bool {
        self.excluded.as_ref().is_some_and(ExcludedTables::has_excluded_columns)
    }

    /// Handles a QUERY event (transaction control, DDL or statement-format DML), and returns the transaction
    /// if the event ends it.
    pub(super) fn handle_query(
        &mut self,
        header: &EventHeader,
        query: &QueryEvent<'_>,
        start: BinlogPosition,
    ) -> Result<Option<Transaction>, Failure> {
        let (mut text, garbled) = text::decode_query(query);
        match text.trim() {
            "BEGIN" => {
                self.current_transaction(header, start).begun = true;
                return Ok(None);
            }
            "COMMIT" => return self.finish_transaction().map(Some),
            "ROLLBACK" => {
                if let Some(open) = &mut self.open {
                    open.is_noop = true;
                }
                return self.finish_transaction().map(Some);
            }
            _ => {}
        }

        if self.hides_row_values() {
            text = without_row_values(text, logged_sql_mode(query, &self.author));
        }

        let author = self.author.clone();
        let current = self.current_transaction(header, start);
        let statement = parse_statement(query, &text, garbled, &author, header, current.begun)?;
        let kind = statement.statements.first().map(|s| s.kind);
        match kind {
            Some(DdlKind::Savepoint) => {
                // Servers write the name in UTF-8, whatever the client's character set is.
                let logged = std::str::from_utf8(&query.query).unwrap_or(text.as_ref());
                if current.savepoints.apply_statement(logged, statement.sql_mode, &mut current.events)? {
                    return Ok(None);
                }
                return Err(self.unsupported_event_error(
                    header,
                    &format!("a reference to an unknown savepoint: {}", abbreviate_sql(&text)),
                ));
            }
            Some(DdlKind::Xa(verb)) => return self.handle_xa_statement(header, verb, &text),
            Some(DdlKind::StatementDml) => return self.handle_statement_dml(&statement),
            _ => {}
        }

        if current.begun && statement.is_truncate() {
            return self.add_emptied_memory_table(header, statement).map(|()| None);
        }

        let is_first = current.ddl.is_none() && current.events.is_empty();
        if is_first && !current.begun {
            current.ddl = Some(statement);
            return self.finish_transaction().map(Some);
        }

        // CREATE TABLE ... SELECT is logged as one transaction: the definition, then the rows.
        let creates_table =
            statement.statements.iter().all(|s| s.rows_follow || s.kind == DdlKind::CreateTable);
        if is_first && creates_table {
            current.ddl = Some(statement);
            return Ok(None);
        }

        // Any other statement inside a transaction must have no effect on data.
        if matches!(kind, Some(DdlKind::Skip(_))) {
            return Ok(None);
        }
        Err(self.nested_ddl_error(header, &text))
    }

    /// Makes the TRUNCATE of a MEMORY table the open transaction's statement, which runs before the transaction's rows.
    /// That order is safe: the transaction is the first to open the table since a restart, so none of its earlier rows
    /// belongs to that table.
    fn add_emptied_memory_table(&mut self, header: &EventHeader, truncate: Statement) -> Result<(), Failure> {
        let is_excluded = self.excluded.as_ref().is_some_and(|excluded| {
            !truncate.garbled && truncate.statements.iter().all(|part| excluded.contains_all(&part.tables))
        });
        if is_excluded {
            return Ok(());
        }

        let Some(open) = &mut self.open else { return Ok(()) };
        match &mut open.ddl {
            None => open.ddl = Some(truncate),
            Some(earlier) if earlier.is_truncate() => {
                earlier.sql = format!("{}; {}", earlier.sql, truncate.sql);
                earlier.statements.extend(truncate.statements);
            }
            Some(_) => return Err(self.nested_ddl_error(header, &truncate.sql)),
        }
        Ok(())
    }

    fn nested_ddl_error(&self, header: &EventHeader, sql: &str) -> Failure {
        self.unsupported_event_error(
            header,
            &format!("a DDL statement inside a transaction: {}", abbreviate_sql(sql)),
        )
    }

    /// Skips statement-format DML if the rules exclude all its tables, and fails otherwise. Records the
    /// statement for a later check of its side effects, and returns the transaction if the statement ends it.
    fn handle_statement_dml(&mut self, statement: &Statement) -> Result<Option<Transaction>, Failure> {
        if let Some(open) = &mut self.open
            && self.skips_statements_before.as_ref().is_some_and(|end| end.is_after(&open.start))
        {
            open.has_skipped_statements = true;
            return if open.begun { Ok(None) } else { self.finish_transaction().map(Some) };
        }

        let tables = statement.statements.first().map(|s| s.tables.as_slice()).unwrap_or_default();
        let are_names_decoded = !tables.iter().any(|t| t.to_string().contains(char::REPLACEMENT_CHARACTER));
        let is_skippable =
            are_names_decoded && self.excluded.as_ref().is_some_and(|excluded| excluded.contains_all(tables));
        let open = match &mut self.open {
            Some(open) if is_skippable => open,
            _ => return Err(statement_format_error(statement)),
        };

        open.statement_changes.add(tables, &statement.schema, &statement.sql, statement.sql_mode);
        if open.begun { Ok(None) } else { self.finish_transaction().map(Some) }
    }

    /// Handles XA START, END, COMMIT or ROLLBACK. Fails if the statement is out of place in the open
    /// transaction.
    fn handle_xa_statement(
        &mut self,
        header: &EventHeader,
        verb: XaVerb,
        text: &str,
    ) -> Result<Option<Transaction>, Failure> {
        let begun = self.open.as_ref().is_some_and(|open| open.begun);
        let without_changes = self.open.as_mut().filter(|open| open.ddl.is_none() && open.events.is_empty());

        match (verb, without_changes) {
            (XaVerb::Start, Some(open)) => {
                open.begun = true;
                return Ok(None);
            }
            // The XA_PREPARE event that follows ends the transaction.
            (XaVerb::End, _) if begun => {
                // Only the rows of a prepared transaction are kept until its commit. A statement would be lost, so it
                // is an error.
                return match self.open.as_ref().and_then(|open| open.ddl.as_ref()) {
                    Some(ddl) => Err(self.nested_ddl_error(header, &ddl.sql)),
                    None => Ok(None),
                };
            }
            (XaVerb::Commit | XaVerb::Rollback, Some(open)) => {
                if let Some(xa) = parse_xa_resolution(text) {
                    open.xa = Some(xa);
                    return self.finish_transaction().map(Some);
                }
            }
            _ => {}
        }
        Err(self.unsupported_event_error(
            header,
            &format!("an unexpected XA statement: {}", abbreviate_sql(text)),
        ))
    }

    /// Ends the open transaction at an XA_PREPARE event, and marks it as prepared unless it commits in one
    /// phase.
    pub(super) fn handle_xa_prepare(
        &mut self,
        event: &XaPrepare<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        let mut transaction = self.finish_transaction()?;
        if !event.one_phase {
            transaction.xa = Some(XaStep::Prepare(event.into()));
        }
        Ok(Some(transaction))
    }
}

fn statement_format_error(statement: &Statement) -> Failure {
    Failure::new(
        Code::DmlStatement,
        format!(
            "cannot replicate a change that was logged as a statement instead of rows, origin SQL: [{}]",
            abbreviate_sql(&statement.sql)
        ),
    )
    .workaround(
        "Set `binlog_format=ROW` on the source, including in sessions that are already open. This \
         affects only later transactions, so skip this transaction with `binlog skip`, then run \
         `dmctl diff --repair` to write its changes.",
    )
}
