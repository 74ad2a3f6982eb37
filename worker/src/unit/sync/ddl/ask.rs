//! Asks the servers for what the rules of a DDL have to know.
use super::facts::{Answers, Facts, Question, Stop};
use crate::{
    downstream,
    failure::Failure,
    unit::{
        load::{Found, look},
        sync::applier::Applier,
    },
};

impl Applier<'_> {
    /// Calls a rule until it has all answers that it needs.
    pub async fn decide<T>(&mut self, rule: impl Fn(&Facts<'_>) -> Result<T, Stop>) -> Result<T, Failure> {
        let mut answers = Answers::default();
        loop {
            let facts = Facts {
                catalog: &self.tables.catalog,
                source: &self.context.identity,
                dialect: &self.ddl.dialect,
                answers: &answers,
            };
            match rule(&facts) {
                Ok(decision) => return Ok(decision),
                Err(Stop::Refuse(failure)) => return Err(*failure),
                Err(Stop::Ask(question)) => self.ask(question, &mut answers).await?,
            }
        }
    }

    async fn ask(&mut self, question: Question, answers: &mut Answers) -> Result<(), Failure> {
        let servers = &mut self.tables.servers;
        match question {
            Question::SourceTable(name) => {
                let model = servers.source_model(&name).await?;
                answers.source_tables.insert(name, model);
            }
            Question::SourceTableNames => answers.source_table_names = Some(servers.source.tables().await?),
            Question::SourceCharsets => {
                answers.source_charsets = Some(servers.source.schema_charsets().await?);
            }
            Question::TimeZone { name, timestamp } => {
                let offset = servers.source.zone_offset(&name, timestamp).await?;
                answers.time_zones.insert((name, timestamp), offset);
            }
            Question::TargetTable(name) => {
                let model = servers.target.model(&name).await?;
                answers.target_tables.insert(name, model);
            }
            Question::TargetText { table, zone } => {
                let text = servers.target.read_in(&table, zone.as_deref()).await?;
                answers.target_texts.insert((table, zone), text);
            }
            Question::TargetDatabase(schema) => {
                let contents = servers.target.contents(&schema).await?;
                answers.target_databases.insert(schema, contents);
            }
            Question::TargetRows(name) => {
                // Rows from before the statement may be on their way.
                self.batches.flush().await?;
                self.target.drain().await?;
                let mut conn = downstream::connect(&self.context.subtask).await?;
                let found = look(&mut conn, &name.quoted()).await?;
                // It was only read from.
                drop(conn.disconnect().await);
                answers.target_rows.insert(name, found == Found::Rows);
            }
            Question::OtherSources => answers.other_sources = Some(servers.others.now().await?),
        }
        Ok(())
    }
}
