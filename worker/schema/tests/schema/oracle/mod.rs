//! Runs the corpus on real servers. Every statement that a server accepts must parse, have the same effect
//! under rewritten names, and produce a model that matches SHOW CREATE TABLE.

mod collations;
mod compare;
mod expression_computed;
mod expression_corpus;
mod expression_draw;
mod expressions;
mod reserved;
mod transcoding;
mod weights;

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result};
use dm_schema::ddl::{DdlKind, DdlStatement, SequenceUse, parse, quote_names, references_clauses};
use dm_schema::{Key, SqlMode, TableDefaults, TableModel, TableName, repair_show_create};
use dm_tests::{Database, DatabaseOptions, Flavor, Server};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Row};

use crate::corpus::{Case, corpus};
use compare::difference;

/// The number of concurrent connections. The first also runs all statements that name a database,
/// sequentially.
const CONNECTIONS: usize = 6;

/// Schemas that statements of the corpus name.
const SCHEMAS: [&str; 5] = ["d", "x", "o", "y", "nope"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mysql_80_agrees_with_us() -> Result<()> {
    let options = DatabaseOptions { gtid: false, binlog: false, ..DatabaseOptions::default() };
    let mysql = Database::start(Server::MySql80, options).await?;
    let Outcome { accepted, wrong } = run_corpus(&mysql, &Arc::new(corpus())).await?;
    assert!(accepted.len() >= 300, "the server accepted only {} statements", accepted.len());
    assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
    Ok(())
}

#[derive(Default)]
struct Outcome {
    accepted: BTreeSet<usize>,
    wrong: Vec<String>,
}

async fn run_corpus(database: &Database, cases: &Arc<Vec<Case>>) -> Result<Outcome> {
    let mut workers = Vec::new();
    for number in 0..CONNECTIONS {
        let mut judge =
            DdlOracle { conn: database.conn().await?, flavor: database.flavor(), server: database.server() };
        let cases = cases.clone();
        workers.push(tokio::spawn(async move {
            let mut outcome = Outcome::default();
            for (index, case) in cases.iter().enumerate() {
                if (if names_schemas(case) { 0 } else { index % CONNECTIONS }) != number {
                    continue;
                }
                match judge.verify_case(index, case).await {
                    Ok(true) => drop(outcome.accepted.insert(index)),
                    Ok(false) => {}
                    Err(error) => {
                        outcome.accepted.insert(index);
                        let what = format!("{} {:?}: {}", case.place, judge.flavor, case.sql);
                        outcome.wrong.push(format!("{what}\n    {error:#}"));
                    }
                }
            }
            anyhow::Ok(outcome)
        }));
    }
    let mut all = Outcome::default();
    for worker in workers {
        let outcome = worker.await??;
        all.accepted.extend(outcome.accepted);
        all.wrong.extend(outcome.wrong);
    }
    Ok(all)
}

/// Returns whether the statement or its setup names a database, so that it cannot run in a private database.
fn names_schemas(case: &Case) -> bool {
    case.names.iter().flatten().any(|n| !n.starts_with("d."))
        || case.sql.contains("`d`")
        || case.setup.iter().any(|s| s.contains("x."))
}

/// Returns the name under which the rewritten copy of a statement runs.
fn moved_name(name: &TableName) -> TableName {
    let add = |part: &str| if part.is_empty() { String::new() } else { format!("{part}_moved") };
    TableName::new(add(&name.schema), add(&name.table))
}

fn original_name(name: &TableName) -> TableName {
    let cut = |part: &str| part.strip_suffix("_moved").unwrap_or(part).to_owned();
    TableName::new(cut(&name.schema), cut(&name.table))
}

struct DdlOracle {
    conn: Conn,
    flavor: Flavor,
    server: Server,
}

impl DdlOracle {
    /// Runs and verifies one corpus case. Returns whether the server accepted the statement.
    async fn verify_case(&mut self, index: usize, case: &Case) -> Result<bool> {
        // A private database needs no clean-up before the next case.
        let shared = names_schemas(case);
        let schema = if shared { "d".to_owned() } else { format!("c{index}") };
        let parsed = parse(&case.sql, case.mode, &schema);
        never_panics(case);
        // CREATE TABLE ... START TRANSACTION would leave a transaction open.
        if !parsed.as_ref().map_or(true, |all| all.iter().all(|s| s.kind.is_ddl() && !s.rows_follow)) {
            return Ok(false);
        }
        self.execute("SET sql_mode = 'NO_ENGINE_SUBSTITUTION'").await?;
        for name in if shared { &SCHEMAS[..] } else { &[] } {
            self.execute(&format!("DROP DATABASE IF EXISTS {name}")).await?;
            self.execute(&format!("DROP DATABASE IF EXISTS {name}_moved")).await?;
        }
        let own = [schema.as_str()];
        for name in if shared { &["d", "x", "o"][..] } else { &own } {
            self.execute(&format!("CREATE DATABASE {name}")).await?;
            self.execute(&format!("CREATE DATABASE {name}_moved")).await?;
        }
        self.execute(&format!("USE {schema}")).await?;
        for sql in &case.setup {
            if let Err(error) = self.execute(sql).await {
                // The setup uses syntax of the other server family, which tests this case.
                return if case.demanded { Ok(false) } else { Err(error) };
            }
            for statement in parse(sql, SqlMode::default(), &schema)? {
                self.execute(&statement.rewrite(moved_name)).await?;
            }
        }
        let before = match parsed.as_deref() {
            Ok([statement]) => self.show_create(statement.subject()).await?,
            _ => None,
        };
        let mode = format!(
            "SET sql_mode = 'NO_ENGINE_SUBSTITUTION{}{}'",
            if case.mode.ansi_quotes() { ",ANSI_QUOTES" } else { "" },
            if case.mode.no_backslash_escapes() { ",NO_BACKSLASH_ESCAPES" } else { "" }
        );
        self.execute(&mode).await?;
        let accepted = self.execute(&case.sql).await.is_ok();
        self.execute("SET sql_mode = 'NO_ENGINE_SUBSTITUTION'").await?;
        if !accepted {
            return Ok(false);
        }
        let statements = parsed.context("the server accepts the statement, but the parser rejects it")?;
        for statement in &statements {
            let sql = quote_names(&statement.rewrite(moved_name)).into_owned();
            self.execute(&sql)
                .await
                .with_context(|| format!("the server rejects the rewritten statement: {sql}"))?;
        }
        for name in statements.iter().flat_map(|s| &s.tables) {
            self.verify_renamed_copy(name).await?;
        }
        if let [statement] = statements.as_slice()
            && statement.sequences != SequenceUse::Subject
        {
            self.verify_model(&self.as_executed(statement), before, case).await?;
        }
        Ok(true)
    }

    /// MySQL before 9.0 ignores `REFERENCES` in a column definition. The worker removes the clause for such a source before
    /// the model sees the statement.
    fn as_executed(&self, statement: &DdlStatement) -> DdlStatement {
        let mut executed = statement.clone();
        if self.server == Server::MySql80 {
            for clause in
                references_clauses(statement.canonical()).iter().rev().filter(|clause| clause.is_inline)
            {
                executed.remove_text(clause.start..clause.end);
            }
        }
        executed
    }

    async fn execute(&mut self, sql: &str) -> Result<()> {
        let mut result = self.conn.query_drop(sql).await;
        // NOWAIT occasionally conflicts with the server's background threads.
        for _ in 0..50 {
            match &result {
                Err(mysql_async::Error::Server(e)) if e.code == 1205 => {
                    result = self.conn.query_drop(sql).await;
                }
                _ => break,
            }
        }
        result.with_context(|| sql.to_owned())
    }

    /// Returns the SHOW CREATE output of a table or database, or `None` if it does not exist.
    async fn show_create(&mut self, name: Option<&TableName>) -> Result<Option<String>> {
        let Some(name) = name else { return Ok(None) };
        let what = if name.is_schema() { "DATABASE" } else { "TABLE" };
        match self.conn.query_first::<Row, _>(format!("SHOW CREATE {what} {name}")).await {
            Ok(row) => Ok(row.and_then(|r| r.get(1))),
            // The table or database does not exist.
            Err(mysql_async::Error::Server(e)) if [1146, 1049].contains(&e.code) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("SHOW CREATE {what} {name}")),
        }
    }

    /// Verifies that an object and its renamed copy differ only in their names.
    async fn verify_renamed_copy(&mut self, name: &TableName) -> Result<()> {
        let stayed = self.show_create(Some(name)).await?;
        let moved_one = self.show_create(Some(&moved_name(name))).await?;
        let plain = |sql: Option<String>, schema: &str| -> Result<Option<String>> {
            let Some(sql) = sql else { return Ok(None) };
            let all = parse(&sql, SqlMode::default(), schema)?;
            // The server derives these constraint names from the table name.
            let text = all[0]
                .rewrite(original_name)
                .replace("_moved_ibfk_", "_ibfk_")
                .replace("_moved_chk_", "_chk_");
            Ok(Some(text))
        };
        let (one, two) = (plain(stayed, &name.schema)?, plain(moved_one, &moved_name(name).schema)?);
        anyhow::ensure!(one == two, "under another name it became\n{two:?}\nnot\n{one:?}");
        Ok(())
    }

    /// Verifies that the model after the statement matches the server's definition. The model starts once
    /// from the earlier SHOW CREATE TABLE and once from the setup statements.
    async fn verify_model(
        &mut self,
        statement: &DdlStatement,
        before: Option<String>,
        case: &Case,
    ) -> Result<()> {
        let subject = statement.subject().context("no subject")?;
        let row: Option<(String, String)> =
            self.conn.query_first("SELECT @@character_set_database, @@collation_database").await?;
        let (charset, collation) = row.context("no answer")?;
        let defaults = TableDefaults { charset: Some(charset), collation: Some(collation) };
        let mode = SqlMode::default().with_mariadb(self.flavor == Flavor::MariaDb);
        let models = match (statement.kind, before) {
            (DdlKind::CreateTable, None) => {
                vec![self.parse_model(statement.canonical(), subject, &defaults)?]
            }
            (DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex, Some(before)) => {
                let before =
                    self.parse_model(&repair_show_create(&before), subject, &TableDefaults::default())?;
                let mut models = vec![before];
                models.extend(self.model_from_setup(subject, case, &defaults)?);
                for model in &mut models {
                    model
                        .apply_alter(statement.canonical(), mode)
                        .context("cannot apply the statement to the model")?;
                }
                models
            }
            _ => return Ok(()),
        };
        let name = models.first().context("no model")?.name.clone();
        let after =
            self.show_create(Some(&name)).await?.context("the table does not exist after the statement")?;
        let shown = self.parse_model(&repair_show_create(&after), &name, &TableDefaults::default())?;
        for (followed, mut ours) in models.into_iter().enumerate() {
            self.verify_round_trip(&ours)?;
            let mut shown = shown.clone();
            if followed == 0 && statement.kind != DdlKind::CreateTable {
                // SHOW CREATE TABLE does not reveal which indexes the server created for foreign keys and may
                // drop implicitly.
                let certain = |k: &Key| k.unique || k.special;
                ours.keys.retain(certain);
                shown.keys.retain(certain);
            }
            if let Some(what) = difference(&ours, &shown, self.flavor) {
                anyhow::bail!("{what}\n    {after}");
            }
        }
        self.verify_round_trip(&shown)
    }

    /// Verifies that a model is unchanged after it is printed and parsed again.
    fn verify_round_trip(&self, model: &TableModel) -> Result<()> {
        let text = model.to_create();
        let again = self.parse_model(&text, &model.name, &TableDefaults::default())?;
        if let Some(what) = difference(model, &again, self.flavor) {
            anyhow::bail!("{what}\n    {text}");
        }
        anyhow::ensure!(again.to_create() == text, "{text}\n    becomes {}", again.to_create());
        Ok(())
    }

    fn parse_model(&self, sql: &str, name: &TableName, defaults: &TableDefaults) -> Result<TableModel> {
        let mode = SqlMode::default().with_mariadb(self.flavor == Flavor::MariaDb);
        TableModel::parse_create(sql, mode, &name.schema, defaults).with_context(|| sql.to_owned())
    }

    /// Builds a table's model from the setup statements. Returns `None` if they use more than CREATE TABLE,
    /// ALTER TABLE and index DDL on it.
    fn model_from_setup(
        &self,
        name: &TableName,
        case: &Case,
        defaults: &TableDefaults,
    ) -> Result<Option<TableModel>> {
        let mode = SqlMode::default().with_mariadb(self.flavor == Flavor::MariaDb);
        let mut model: Option<TableModel> = None;
        for sql in &case.setup {
            for statement in parse(sql, mode, &name.schema)? {
                match (statement.kind, &mut model) {
                    _ if statement.subject() != Some(name) => {}
                    (DdlKind::CreateTable, _) => {
                        model = Some(self.parse_model(statement.canonical(), name, defaults)?);
                    }
                    (DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex, Some(model)) => {
                        model.apply_alter(statement.canonical(), mode).with_context(|| sql.clone())?;
                    }
                    _ => return Ok(None),
                }
            }
        }
        Ok(model)
    }
}

/// Checks that the model parsers do not panic on a statement, even if the servers reject it.
fn never_panics(case: &Case) {
    let defaults = TableDefaults::default();
    let _ = TableModel::parse_create(&case.sql, case.mode, "d", &defaults);
    let table = "CREATE TABLE t (id INT PRIMARY KEY, a INT, b TEXT, KEY i (a))";
    let mut model = TableModel::parse_create(table, SqlMode::default(), "d", &defaults).unwrap();
    let _ = model.apply_alter(&case.sql, case.mode);
}

mod extended {
    use super::*;

    /// Together these two servers accept every statement that the corpus demands.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn mysql_97_and_mariadb_agree_with_us() -> Result<()> {
        let options = DatabaseOptions { gtid: false, binlog: false, ..DatabaseOptions::default() };
        let (mysql, mariadb) = tokio::try_join!(
            Database::start(Server::MySql97, options.clone()),
            Database::start(Flavor::MariaDb, options)
        )?;
        let cases = Arc::new(corpus());
        assert!(cases.len() >= 400, "{}", cases.len());
        let (one, two) = tokio::try_join!(run_corpus(&mysql, &cases), run_corpus(&mariadb, &cases))?;
        let mut wrong = one.wrong;
        wrong.extend(two.wrong);
        for (index, case) in cases.iter().enumerate().filter(|(_, c)| c.demanded) {
            if !one.accepted.contains(&index) && !two.accepted.contains(&index) {
                wrong.push(format!("{} no server accepts: {}", case.place, case.sql));
            }
        }
        println!(
            "{} statements, MySQL took {}, MariaDB {}",
            cases.len(),
            one.accepted.len(),
            two.accepted.len()
        );
        assert!(wrong.is_empty(), "{} wrong:\n{}", wrong.len(), wrong.join("\n"));
        Ok(())
    }
}
