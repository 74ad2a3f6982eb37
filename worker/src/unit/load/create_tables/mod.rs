//! Databases and tables at the target.
mod sequences;

use std::collections::HashSet;

use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_target::{Attachment, DdlClass, DdlObject, DdlStep, DdlTracking, TargetError, Verdict};

use self::sequences::{no_sequences, takes_values};
use super::{
    deferred_indexes::without_late,
    errors::{ddl_error, target_error},
    overwrite::TARGET_SCAN_TIMEOUT,
    plan::LoadPlan,
};
use crate::{
    catalog,
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    translation::{self, SESSION, as_made},
};

/// Statements that share one record, and so its round trips and commits; and their bytes, about.
const TOGETHER: usize = 100;
const TOGETHER_BYTES: usize = 128 << 10;
/// ER_DBACCESS_DENIED_ERROR and ER_TABLEACCESS_DENIED_ERROR, which say nothing about a definition.
const ACCESS_DENIED: [u16; 2] = [1044, 1142];

/// Creates what is missing at the target; what is there stays as it is. The keys of some tables come later. `told` hears
/// how many of the plan's first tables are there.
pub async fn create_tables(
    context: &SubtaskContext,
    attachment: &Attachment,
    plan: &LoadPlan,
    rules: &Rules,
    told: impl Fn(usize) + Sync,
) -> Result<(), Failure> {
    let target = translation::between(context.identity.flavor, &context.profile);
    // Even with IF NOT EXISTS, the target rejects a definition that it cannot parse, so a table that the user has
    // created in its place gets no statement.
    let mut done = existing(context, plan).await?;
    // Even with IF NOT EXISTS, MySQL lets CREATE DATABASE wait for open transactions in that database.
    if !context.profile.mariadb {
        let databases = attachment
            .databases()
            .await
            .map_err(|e| target_error(context, &e).context("list the databases of the target"))?;
        done.extend(databases.into_iter().map(TableName::schema_only));
    }
    let mut creating =
        DdlBatcher { context, attachment, ordinal: 0, waiting: Vec::new(), passed: 0, told: &told };
    let databases = plan.databases.iter().map(|database| {
        (
            &database.create,
            TableName::schema_only(&database.source),
            TableName::schema_only(&database.target),
            None,
        )
    });
    let tables = plan.tables.iter().enumerate().filter(|(_, t)| t.extracted.is_empty());
    let tables =
        tables.map(|(place, t)| (&t.definition.create, t.source.clone(), t.target.clone(), Some((place, t))));
    let mut sequences = match context.identity.flavor == Flavor::MariaDb && target.is_same() {
        true => sequences::steps(context, rules).await?,
        false => Vec::new(),
    };
    for (create, source, to, table) in databases.chain(tables) {
        let (place, table) = table.unzip();
        if let Some(place) = place {
            creating.passed = place;
            // A column may take its values from one.
            creating.steps(std::mem::take(&mut sequences)).await?;
        }
        if !done.insert(to.clone()) {
            continue;
        }
        if table.is_some() && !target.is_same() && takes_values(create, &source) {
            return Err(no_sequences(&source, &to));
        }
        let mut sql = as_made(create, &source, &to, rules, &target)?;
        if let Some(why) = target.refusal(&sql) {
            let failure = Failure::new(Code::DefinitionRejected, format!("cannot create {to}: {why}"));
            return Err(failure.scope(Scope::Downstream).workaround(create_manually(&to)));
        }
        if let Some(table) = table.filter(|t| t.keys_later) {
            sql = without_late(&sql, table.model());
        }
        let head = if table.is_some() { "CREATE TABLE " } else { "CREATE DATABASE " };
        let sql = sql.replacen(head, &format!("{head}IF NOT EXISTS "), 1);
        creating.add(to, sql).await?;
    }
    creating.steps(sequences).await?;
    creating.flush().await?;
    told(plan.tables.len());
    Ok(())
}

async fn existing(context: &SubtaskContext, plan: &LoadPlan) -> Result<HashSet<TableName>, Failure> {
    let doing = "list the tables of the target";
    let (mut conn, targets) = (context.reading.clone(), plan.targets());
    TARGET_SCAN_TIMEOUT
        .query(doing, catalog::existing_tables(&mut conn, &targets, context.profile.folds_names))
        .await
}

fn create_manually(table: &TableName) -> String {
    format!(
        "Please create {table} on the target with a definition that the target supports, then execute `resume-task`. The load \
         keeps a table that exists."
    )
}

/// Executes statements in their order.
struct DdlBatcher<'a> {
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    ordinal: u32,
    /// Statements that may be repeated, each with what it makes.
    waiting: Vec<(TableName, String)>,
    /// So many of the plan's first tables are there, or among those that wait.
    passed: usize,
    told: &'a (dyn Fn(usize) + Sync),
}

impl DdlBatcher<'_> {
    async fn add(&mut self, name: TableName, sql: String) -> Result<(), Failure> {
        // A job is found by the record of its own statement.
        let most = if self.context.profile.ddl == DdlTracking::Jobs { 1 } else { TOGETHER };
        let bytes: usize = self.waiting.iter().map(|(_, sql)| sql.len()).sum();
        if self.waiting.len() >= most || bytes + sql.len() > TOGETHER_BYTES {
            self.flush().await?;
        }
        self.waiting.push((name, sql));
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let (names, statements): (Vec<TableName>, Vec<String>) = self.waiting.drain(..).unzip();
        let Some((first, more)) = statements.split_first() else { return Ok(()) };
        let step = DdlStep {
            txn: None,
            ordinal: 0,
            last: true,
            sql: first.clone().into_bytes(),
            class: DdlClass::Repeatable,
            objects: Vec::new(),
            session: SESSION.iter().map(|&s| s.to_owned()).collect(),
            beside: false,
        };
        self.execute(step, more, &names).await?;
        (self.told)(self.passed);
        Ok(())
    }

    async fn steps(&mut self, steps: Vec<DdlStep>) -> Result<(), Failure> {
        for step in steps {
            self.flush().await?;
            let name = |o: &DdlObject| TableName::new(&o.schema, o.table.clone().unwrap_or_default());
            let names: Vec<TableName> = step.objects.iter().map(name).collect();
            self.execute(step, &[], &names).await?;
        }
        Ok(())
    }

    /// `names`: what each of its statements makes.
    async fn execute(&mut self, step: DdlStep, more: &[String], names: &[TableName]) -> Result<(), Failure> {
        let (context, attachment, ordinal) = (self.context, self.attachment, self.ordinal);
        self.ordinal += 1;
        attachment.ddl_beside(DdlStep { ordinal, ..step }, more).await.map_err(|e| {
            let name = names.get(attachment.refused_statement()).or(names.first());
            let object = name.map(TableName::quoted).unwrap_or_default();
            let failure = ddl_error(context, &e, format!("cannot create {object} on the target"));
            match (name, &e) {
                (Some(table), TargetError::Sql { code, .. })
                    if !table.is_schema()
                        && e.verdict() == Verdict::NeedsPerson
                        && !ACCESS_DENIED.contains(code) =>
                {
                    failure.workaround(create_manually(table))
                }
                _ => failure,
            }
        })
    }
}
