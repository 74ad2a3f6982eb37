//! The expectations of a case with `transform` rules: the target's tables, and the stops that the source justifies.
use std::{collections::BTreeMap, sync::Arc};

use anyhow::Result;

use super::{
    columns::converted_collation,
    leaks::{find_leaks, has_marker},
    predictions::{Cause, Prediction, count_ruled_names, predict_from_change, predict_from_definitions},
    rules::{Rules, TableRules},
    scratch_copy::{RuleResult, ScratchCopy},
};
use crate::differential::{
    outcome::Outcome,
    servers::Servers,
    snapshot::{Observer, Property, Snapshot, Table, quote},
};

/// Without rules, the expected tables are the source's, and every stop is accepted.
#[derive(Default)]
pub(in crate::differential) struct Expectation {
    rules: Rules,
    /// The length of the worker's log at the first rule.
    log_offset: u64,
    /// The latest result for each table, because a step changes few tables.
    results: BTreeMap<(String, String), KnownResult>,
    /// The source's state at the previous step.
    previous_source: Snapshot,
    /// The predictions for the source's present state.
    present: Vec<Prediction>,
    /// The predictions for the states since the last comparison, at which a task with a backlog can still stop.
    earlier: Vec<Prediction>,
    /// The statement that the task must not pass.
    forbidden_statement: Option<Prediction>,
    accepts_any_stop: bool,
    /// A marked value is in a column that no rule excludes, so it may appear anywhere.
    copies_marker: bool,
}

struct KnownResult {
    source: Table,
    copy_name: String,
    result: RuleResult,
}

impl Expectation {
    /// Adds the rule in the rest of a `transform` line.
    pub(in crate::differential) fn add_rule(&mut self, line: &str, servers: &Servers) -> Result<()> {
        if self.rules.is_empty() {
            self.log_offset = std::fs::metadata(servers.fixture.log_path())?.len();
        }
        self.rules.add(line)
    }

    /// Returns the lines that the rules add to the task file. A case without rules has none.
    pub(in crate::differential) fn task_lines(&self) -> Vec<String> {
        if self.rules.is_empty() {
            return Vec::new();
        }

        let mut lines = vec![self.rules.to_task_line()];
        if self.rules.keeps_text_cascades() {
            lines.push("ignore-checking-items: [text_cascades]".to_owned());
        }
        lines
    }

    pub(in crate::differential) fn accept_any_stop(&mut self) {
        self.accepts_any_stop = true;
    }

    /// Requires a stop at a statement that has turned `before` into `after`, if a rule names what it has renamed.
    /// Returns whether it does.
    pub(in crate::differential) fn note_renaming(
        &mut self,
        statement: &str,
        before: &Snapshot,
        after: &Snapshot,
    ) -> bool {
        let is_ruled = count_ruled_names(&self.rules, after) < count_ruled_names(&self.rules, before);
        if is_ruled {
            self.forbidden_statement =
                Some(Prediction { cause: Cause::Renamed, subject: statement.to_owned() });
        }
        is_ruled
    }

    /// Returns the state that the target must have for `source`, which is the present state of `server`. Its second
    /// result has a comment for the script about each new prediction.
    pub(in crate::differential) async fn derive_state(
        &mut self,
        server: &mut Observer,
        source: &Snapshot,
    ) -> Result<(Snapshot, Vec<String>)> {
        let mut expected = source.clone();
        let mut comments = Vec::new();
        if self.rules.is_empty() {
            return Ok((expected, comments));
        }
        self.earlier.append(&mut self.present);
        self.earlier.extend(predict_from_change(&self.rules, &self.previous_source, source));
        self.previous_source = source.clone();

        // The tables of an online schema change never reach the target.
        expected.tables.retain(|(_, name), _| !name.starts_with('_'));
        if self.rules.converts_text {
            for collation in expected.databases.values_mut() {
                *collation = converted_collation(collation, self.rules.collation.as_deref());
            }
        }

        for (key, table) in &mut expected.tables {
            match self.result_for(server, key, table, &mut comments).await? {
                RuleResult::Table(result) => *table = result,
                RuleResult::Impossible(cause, _) => {
                    self.present.push(Prediction { cause, subject: format!("{}.{}", key.0, key.1) });
                    continue;
                }
            }
            self.copies_marker |= table.rows.iter().any(|row| has_marker(row));
        }

        // A table without a result keeps the source's types, which would look like mismatched foreign keys.
        let has_all_results = self.present.is_empty();
        let mut predictions = predict_from_definitions(&self.rules, source, &expected);
        predictions.retain(|prediction| has_all_results || prediction.cause != Cause::ForeignKeyMismatch);
        self.present.extend(predictions);
        Ok((expected, comments))
    }

    async fn result_for(
        &mut self,
        server: &mut Observer,
        key: &(String, String),
        table: &Table,
        comments: &mut Vec<String>,
    ) -> Result<RuleResult> {
        let (database, name) = key;
        let table_rules = self.rules.for_table(database, name);
        let is_sequence = table.definition.property("", Property::Kind) == Some("SEQUENCE");
        if is_sequence || (table_rules.is_none() && !self.rules.converts_text) {
            return Ok(RuleResult::Table(table.clone()));
        }

        let mut copy_name = format!("copy{}", self.results.len());
        let mut is_created = false;
        if let Some(known) = self.results.get(key) {
            let has_same_definition = Arc::ptr_eq(&known.source.definition, &table.definition);
            if has_same_definition && known.source.rows == table.rows {
                return Ok(known.result.clone());
            }
            copy_name.clone_from(&known.copy_name);
            is_created = has_same_definition && matches!(known.result, RuleResult::Table(_));
        }

        let no_rules = TableRules::default();
        let mut copy = ScratchCopy {
            server,
            rules: &self.rules,
            table_rules: table_rules.unwrap_or(&no_rules),
            name: format!("{database}.{}", quote(name)),
            source: &table.definition,
            copy_name: copy_name.clone(),
            is_created,
        };
        let result = copy.apply_rules().await?;
        if let RuleResult::Impossible(cause, evidence) = &result {
            comments
                .push(format!("-- expects {cause:?} in {database}.{name}: {}", evidence.replace('\n', " ")));
        }
        self.results
            .insert(key.clone(), KnownResult { source: table.clone(), copy_name, result: result.clone() });
        Ok(result)
    }

    /// Records that the task has passed all earlier states.
    pub(in crate::differential) fn forget_earlier_states(&mut self) {
        self.earlier.clear();
    }

    /// Returns whether a difference is in a table for which the rules had no correct result in some state. The oracle
    /// cannot know which of that table's rows a task has written before its stop.
    pub(in crate::differential) fn lacks_result(&self, difference: &str) -> bool {
        let is_in_table =
            |prediction: &Prediction| difference.starts_with(&format!("{}: ", prediction.subject));
        self.earlier
            .iter()
            .chain(&self.present)
            .any(|prediction| prediction.cause.requires_stop() && is_in_table(prediction))
    }

    /// Describes the reasons for which a task that has caught up should have stopped.
    pub(in crate::differential) fn missed_stops(&self) -> Vec<String> {
        let predictions = self.present.iter().chain(&self.forbidden_statement);
        let required = predictions.filter(|prediction| prediction.cause.requires_stop());
        required.map(|missed| format!("no stop for {:?}: {}", missed.cause, missed.subject)).collect()
    }

    /// Returns the outcome of the case, which is `Different` if a value has leaked or nothing justifies its stop.
    pub(in crate::differential) async fn judge(
        &self,
        servers: &mut Servers,
        outcome: Outcome,
        heals: bool,
    ) -> Result<Outcome> {
        if self.rules.is_empty() {
            return Ok(outcome);
        }
        let excludes_columns = self.rules.tables.values().any(|table| !table.excluded.is_empty());
        let mut faults = Vec::new();
        if excludes_columns && !self.copies_marker {
            faults = find_leaks(servers, self.log_offset).await?;
        }

        if let Outcome::Stopped(error) | Outcome::Refused(error) = &outcome {
            let predictions = self.earlier.iter().chain(&self.present).chain(&self.forbidden_statement);
            let mut codes = predictions.flat_map(|prediction| prediction.cause.codes(heals));
            if !self.accepts_any_stop && !codes.any(|code| code.number() == error.code) {
                faults.push("nothing justifies the stop".to_owned());
            }
        }

        if faults.is_empty() {
            return Ok(outcome);
        }
        faults.push(format!("the case has ended {outcome}"));
        Ok(Outcome::Different(faults))
    }
}
