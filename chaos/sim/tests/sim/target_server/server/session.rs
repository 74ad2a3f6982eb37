//! Executes the statements of one session, with transactions and lock waits.
use std::time::Duration;

use super::{
    Database,
    clauses::{expect_end, lock_name, parse_final_condition, primary_key_columns, require_table},
    database,
};
use crate::extra_connections::{BUILD_TIME, extra_connections};
use crate::target_server::{
    SqlError,
    sql::{Reader, Row, Token, Value, statements},
    tables::{RowLocked, Tables},
    wire::WireReply,
};

#[derive(Default)]
struct Outcome {
    affected: u64,
    rows: Vec<Vec<Value>>,
}

pub struct Session {
    id: u64,
    in_transaction: bool,
    row_count: u64,
}

enum StatementError {
    Failed(SqlError),
    Busy,
}

impl From<SqlError> for StatementError {
    fn from(failed: SqlError) -> Self {
        Self::Failed(failed)
    }
}

impl From<RowLocked> for StatementError {
    fn from(_: RowLocked) -> Self {
        Self::Busy
    }
}

impl Session {
    pub fn new(id: u64) -> Self {
        Self { id, in_transaction: false, row_count: 0 }
    }

    pub fn rollback(&mut self) {
        self.in_transaction = false;
        database().rollback(self.id);
    }

    /// Executes a multi-statement request, and stops at the first error.
    pub async fn execute_request(&mut self, text: &[u8]) -> WireReply {
        let mut response = WireReply::default();
        let all = match statements(text) {
            Ok(all) => all,
            Err(failed) => {
                response.error = Some((failed.code, failed.message));
                return response;
            }
        };
        for statement in all {
            match self.execute_statement(&statement).await {
                Ok(outcome) => {
                    self.row_count = outcome.affected;
                    response.answers.push((outcome.affected, 0));
                    response.rows.push(outcome.rows);
                }
                Err(failed) => {
                    response.error = Some((failed.code, failed.message));
                    break;
                }
            }
        }
        response
    }

    /// Executes one statement, waiting for row locks up to the simulated `innodb_lock_wait_timeout`.
    async fn execute_statement(&mut self, tokens: &[Token]) -> Result<Outcome, SqlError> {
        let mut reader = Reader::new(tokens);
        if reader.take("ALTER TABLE") {
            return build_index(&mut reader).await;
        }
        let deadline = tokio::time::Instant::now() + Duration::from_secs(2);
        loop {
            let changed = database().changed.clone();
            let changed = changed.notified();
            let tried = self.try_execute(tokens);
            if !self.in_transaction {
                let failed = tried.is_err();
                let mut database = database();
                if failed {
                    database.rollback(self.id)
                } else {
                    database.tables.end_transaction(self.id, true)
                }
            }
            match tried {
                Ok(outcome) => return Ok(outcome),
                Err(StatementError::Failed(failed)) => return Err(failed),
                Err(StatementError::Busy) => {
                    if tokio::time::timeout_at(deadline, changed).await.is_err() {
                        let message = "Lock wait timeout exceeded; try restarting transaction".to_owned();
                        return Err(SqlError { code: 1205, message });
                    }
                }
            }
        }
    }

    fn try_execute(&mut self, tokens: &[Token]) -> Result<Outcome, StatementError> {
        let mut reader = Reader::new(tokens);
        let done = |affected| Ok(Outcome { affected, rows: Vec::new() });
        if reader.take("PING") || reader.take("CREATE DATABASE") {
            return done(0);
        }
        if reader.take("BEGIN") {
            self.in_transaction = true;
            return done(0);
        }
        if reader.take("ROLLBACK") {
            self.rollback();
            return done(0);
        }
        if reader.take("COMMIT") {
            self.in_transaction = false;
            database().commit(self.id);
            return done(0);
        }
        if reader.take("SET @dm") {
            return self.guard(&mut reader).and_then(|()| done(0));
        }
        if reader.take("SET") || reader.take("USE") {
            return done(0);
        }
        if reader.take("SHOW GLOBAL STATUS LIKE") {
            // One read is always pending, which keeps the read-ahead running.
            return Ok(Outcome { affected: 0, rows: vec![vec![reader.literal()?, Value::Number(1)]] });
        }
        let mut guard = database();
        let database = &mut *guard;
        if reader.take("KILL CONNECTION") {
            let Value::Number(id) = reader.literal()? else { return Err(SqlError::syntax("KILL").into()) };
            return match database.sessions.get(&u64::try_from(id).unwrap_or(0)) {
                Some(session) => {
                    session.cancel();
                    done(0)
                }
                None => Err(SqlError { code: 1094, message: "Unknown thread id".to_owned() }.into()),
            };
        }
        if reader.take("SHOW CREATE TABLE") {
            let table = reader.table()?;
            let source = Value::Text(table.trim_start_matches("db.").as_bytes().to_vec());
            let definition = crate::ddl::definition(database, &source);
            return Ok(Outcome { affected: 0, rows: vec![vec![source, definition]] });
        }
        if reader.take("CREATE INDEX") {
            let values = [("source", reader.literal()?), ("n", reader.literal()?), ("ddl", Value::Number(1))];
            let row = Row::from_iter(values.map(|(column, value)| (column.to_owned(), value)));
            database.tables.insert(self.id, "db.ledger", row, false)?;
            database.tables.end_transaction(self.id, true);
            // Real servers flush their log after a DDL.
            database.flush();
            return done(0);
        }
        if reader.take("SELECT") {
            return self.select(database, &mut reader);
        }
        if reader.take("CREATE TABLE IF NOT EXISTS") {
            let table = reader.table()?;
            database.tables.create(&table, primary_key_columns(tokens));
            // Real servers flush their log after a DDL.
            database.flush();
            return done(0);
        }
        let tables = &mut database.tables;
        if reader.take("UPDATE") {
            let table = require_table(tables, reader.table()?)?;
            reader.expect("SET")?;
            let mut sets = Vec::new();
            loop {
                let column = reader.name()?;
                reader.expect_symbol(b'=')?;
                sets.push((column, reader.expression()?));
                if !reader.take_symbol(b',') {
                    break;
                }
            }
            let condition = parse_final_condition(&mut reader)?;
            return done(tables.update(self.id, &table, &condition, &sets)?);
        }
        if reader.take("DELETE FROM") {
            let table = require_table(tables, reader.table()?)?;
            let condition = parse_final_condition(&mut reader)?;
            return done(tables.delete(self.id, &table, &condition)?);
        }
        let ignore = reader.take("INSERT IGNORE INTO");
        let replace = !ignore && reader.take("REPLACE INTO");
        if ignore || replace || reader.take("INSERT INTO") {
            return done(self.insert(tables, &mut reader, ignore, replace)?);
        }
        Err(SqlError::syntax(&format!("{tokens:?}")).into())
    }

    /// Evaluates the row-count guard `= IF(ROW_COUNT() = n, 1, (SELECT 1 UNION ALL SELECT 2))`, which fails
    /// with error 1242 on a mismatch.
    fn guard(&self, reader: &mut Reader<'_>) -> Result<(), StatementError> {
        reader.expect_symbol(b'=')?;
        reader.expect("IF")?;
        reader.expect_symbol(b'(')?;
        reader.expect("ROW_COUNT")?;
        reader.expect_symbol(b'(')?;
        reader.expect_symbol(b')')?;
        reader.expect_symbol(b'=')?;
        if reader.literal()? == Value::Number(self.row_count.into()) {
            return Ok(());
        }
        Err(SqlError { code: 1242, message: "Subquery returns more than 1 row".to_owned() }.into())
    }

    /// Evaluates `SELECT 1 UNION ALL SELECT 1 FROM t WHERE source_id = s AND ((…) OR (…)))`, which fails with error 1242
    /// if a row matches.
    fn lost_commits_guard(&self, database: &Database, reader: &mut Reader<'_>) -> Result<(), StatementError> {
        for words in ["SELECT", "UNION ALL SELECT"] {
            reader.expect(words)?;
            reader.literal()?;
        }
        reader.expect("FROM")?;
        let table = require_table(&database.tables, reader.table()?)?;
        reader.expect("WHERE")?;
        let rows = database.tables.select(self.id, &table, &reader.comparisons()?);

        reader.expect_symbol(b'(')?;
        while reader.take_symbol(b'(') {
            let is_behind = reader.comparisons()?;
            if rows.iter().any(|row| is_behind.holds(row)) {
                return Err(
                    SqlError { code: 1242, message: "Subquery returns more than 1 row".to_owned() }.into()
                );
            }
            reader.expect_symbol(b')')?;
            reader.take("OR");
        }
        Ok(())
    }

    fn select(&self, database: &mut Database, reader: &mut Reader<'_>) -> Result<Outcome, StatementError> {
        let text = |text: &str| Value::Text(text.as_bytes().to_vec());
        let one = |row: Vec<Value>| Ok(Outcome { affected: 0, rows: vec![row] });
        if reader.take_symbol(b'(') {
            self.lost_commits_guard(database, reader)?;
            return one(vec![Value::Number(1)]);
        }
        if reader.take("GET_LOCK") {
            reader.expect_symbol(b'(')?;
            let name = lock_name(reader)?;
            let holder = *database.locks.entry(name).or_insert(self.id);
            return one(vec![Value::Number((holder == self.id).into())]);
        }
        if reader.take("IS_USED_LOCK") {
            reader.expect_symbol(b'(')?;
            let name = lock_name(reader)?;
            let holder =
                database.locks.get(&name).filter(|_| !extra_connections().hidden_locks.contains(&name));
            return one(vec![holder.map_or(Value::Null, |id| Value::Number((*id).into()))]);
        }
        if reader.take("VERSION") {
            return one(vec![text("9.7.0"), text("target|3306|1|/data"), Value::Number(64 << 20)]);
        }
        if reader.take("engine FROM information_schema") {
            reader.expect_symbol(b'.')?;
            reader.expect("tables")?;
            let condition = parse_final_condition(reader)?;
            let part = |column: &str| match condition.literal_for(column) {
                Some(Value::Text(name)) => String::from_utf8_lossy(name).into_owned(),
                _ => String::new(),
            };
            let name = format!("{}.{}", part("table_schema"), part("table_name"));
            let rows = if database.tables.exists(&name) { vec![vec![text("InnoDB")]] } else { Vec::new() };
            return Ok(Outcome { affected: 0, rows });
        }
        if reader.take("@@max_connections") {
            // A quarter of the free connections may read ahead.
            return one([9, 0, 1].map(Value::Number).into());
        }
        if let Ok(literal) = reader.literal() {
            extra_connections().reads += u64::from(literal == text("page"));
            return one(vec![literal]);
        }
        let columns = reader.names()?;
        reader.expect("FROM")?;
        let table = require_table(&database.tables, reader.table()?)?;
        let condition = reader.condition()?;
        let order = if reader.take("ORDER BY") { reader.names()? } else { Vec::new() };
        let lock = reader.take("FOR UPDATE");
        expect_end(reader)?;
        if lock {
            database.tables.lock(self.id, &table, &condition)?;
        }
        let mut rows = database.tables.select(self.id, &table, &condition);
        let key = |row: &Row| order.iter().map(|c| row.get(c).cloned()).collect::<Vec<_>>();
        rows.sort_by_key(key);
        let values = |row: Row| columns.iter().map(|c| row.get(c).cloned().unwrap_or(Value::Null)).collect();
        Ok(Outcome { affected: 0, rows: rows.into_iter().map(values).collect() })
    }

    fn insert(
        &self,
        tables: &mut Tables,
        reader: &mut Reader<'_>,
        ignore: bool,
        replace: bool,
    ) -> Result<u64, StatementError> {
        let table = require_table(tables, reader.table()?)?;
        reader.expect_symbol(b'(')?;
        let columns = reader.names()?;
        reader.expect_symbol(b')')?;
        reader.expect("VALUES")?;
        let mut inserted = 0;
        loop {
            reader.expect_symbol(b'(')?;
            let mut row = Row::new();
            for (n, column) in columns.iter().enumerate() {
                if n > 0 {
                    reader.expect_symbol(b',')?;
                }
                row.insert(column.clone(), reader.literal()?);
            }
            reader.expect_symbol(b')')?;
            let existed = tables.insert(self.id, &table, row, replace)?;
            if existed && !ignore && !replace {
                return Err(SqlError { code: 1062, message: "Duplicate entry".to_owned() }.into());
            }
            inserted += u64::from(!existed || replace);
            if !reader.take_symbol(b',') {
                expect_end(reader)?;
                return Ok(inserted);
            }
        }
    }
}

/// Executes `ALTER TABLE 'source' epoch`. As on a real server, only KILL ends it early; a closed connection does not.
async fn build_index(reader: &mut Reader<'_>) -> Result<Outcome, SqlError> {
    let (Value::Text(source), Value::Number(epoch)) = (reader.literal()?, reader.literal()?) else {
        return Err(SqlError::syntax("ALTER TABLE"));
    };
    tokio::time::sleep(BUILD_TIME).await;
    let violation = extra_connections().complete_build(&source, epoch);
    database().violations.extend(violation);
    Ok(Outcome::default())
}
