//! Databases and tables at the target.
use std::collections::HashSet;

use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::{TableName, extract_misfits};
use dm_target::{Attachment, DdlClass, DdlObject, DdlStep, DdlTracking, TargetError, Verdict};

use super::{
    deadline::{SCAN, within},
    dialect::SESSION,
    dialect::{self, as_made, existing_tables},
    late_keys::without_late,
    plan::Plan,
    sequences,
    sequences::{no_sequences, takes_values},
};
use crate::{
    context::SubtaskContext,
    failure::{Failure, from_mysql},
    rules::Rules,
    target::TargetDefinitions,
    translation::no_extract_target,
    unit::target_failure,
};

/// Statements that share one record, and so its round trips and commits; and their bytes, about.
const TOGETHER: usize = 100;
const TOGETHER_BYTES: usize = 128 << 10;
/// ER_DBACCESS_DENIED_ERROR and ER_TABLEACCESS_DENIED_ERROR, which say nothing about a definition.
const ACCESS_DENIED: [u16; 2] = [1044, 1142];

/// Creates what is missing at the target; what is there stays as it is. The keys of some tables come later. `told` hears
/// how many of the plan's first tables are there.
pub async fn create(
    context: &SubtaskContext,
    attachment: &Attachment,
    plan: &Plan,
    rules: &Rules,
    told: impl Fn(usize) + Sync,
) -> Result<(), Failure> {
    let target = dialect::between(context.identity.flavor, &context.profile);
    // Even with IF NOT EXISTS, the target rejects a definition that it cannot parse, so a table that the user has
    // created in its place gets no statement.
    let mut done = existing(context, plan).await?;
    // Even with IF NOT EXISTS, MySQL lets CREATE DATABASE wait for open transactions in that database.
    if !context.profile.mariadb {
        let databases = attachment.databases().await.map_err(|e| {
            target_failure(&context.process, &context.task, &context.source_id, &e)
                .context("list the databases of the target")
        })?;
        done.extend(databases.into_iter().map(TableName::schema_only));
    }
    let mut creating =
        Creating { context, attachment, ordinal: 0, waiting: Vec::new(), passed: 0, told: &told };
    let databases = plan.databases.iter().map(|(source, name, create)| {
        (create, TableName::schema_only(source.clone()), TableName::schema_only(name.clone()), None)
    });
    let tables = plan.tables.iter().enumerate().filter(|(_, t)| t.extracted.is_empty());
    let tables = tables.map(|(place, t)| (&t.create, t.source.clone(), t.target.clone(), Some((place, t))));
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
            sql = without_late(&sql, &table.model);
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

async fn existing(context: &SubtaskContext, plan: &Plan) -> Result<HashSet<TableName>, Failure> {
    let doing = "list the tables of the target";
    let listing = async {
        let found = existing_tables(&mut context.reading.clone(), &context.profile, &plan.targets()).await;
        found.map_err(|e| from_mysql(&e, Scope::Downstream, doing))
    };
    within(doing, SCAN, listing).await.map_err(|failure| failure.scope(Scope::Downstream))
}

fn create_manually(table: &TableName) -> String {
    format!(
        "Please create {table} on the target with a definition that the target supports, then execute `resume-task`. The load \
         keeps a table that exists."
    )
}

/// Executes statements in their order.
struct Creating<'a> {
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    ordinal: u32,
    /// Statements that may be repeated, each with what it makes.
    waiting: Vec<(TableName, String)>,
    /// So many of the plan's first tables are there, or among those that wait.
    passed: usize,
    told: &'a (dyn Fn(usize) + Sync),
}

impl Creating<'_> {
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
            let failure = target_failure(&context.process, &context.task, &context.source_id, &e)
                .context(format!("create {} at the target", name.map(TableName::quoted).unwrap_or_default()));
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

/// Tables to which a route adds columns are made by a person: their keys usually hold these columns.
pub async fn has_extracted(context: &SubtaskContext, plan: &Plan) -> Result<(), Failure> {
    let mut definitions = TargetDefinitions::new(context);
    for table in plan.tables.iter().filter(|t| !t.extracted.is_empty()) {
        let Some(there) = definitions.model(&table.target).await? else {
            return Err(no_extract_target(&table.source, &table.target, &table.extracted));
        };
        if let Some(error) = extract_misfits(&table.model, &there, &table.extracted).into_iter().next() {
            return Err(crate::unit::sync::unwritable(&table.source, &table.target, error));
        }
    }
    Ok(())
}
