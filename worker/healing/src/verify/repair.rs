//! Responds to the rows that a comparison has found different.
use dm_failpoints::{Failpoint, hold_task};
use dm_proto::pb::DiffTable;
use dm_schema::quote_identifier;
use dm_table_state::{Consent, Obstacle, Permit, action::Repair};
use dm_worker_core::{
    guards::has_no_foreign_write,
    metrics::HealingAction,
    rules::Rules,
    tables::{foreign_column, parse_definition, read_provenance},
    verification::{self, Outcome},
};
use dm_worker_db::failure::Failure;
use dm_worker_diff::{SettledTable, TableVerifier};
use tracing::warn;

use super::{Healer, Next, Suspect, rebuild_request};
use crate::decision::{MAX_ATTEMPTS, Remedy, remedy_for_rows};

impl Healer<'_> {
    /// Responds to rows that differ.
    pub(super) async fn correct_rows(
        &mut self,
        verifier: &TableVerifier,
        suspect: &Suspect<'_>,
        report: &DiffTable,
    ) -> Result<Next, Failure> {
        let context = self.context;
        let Suspect { name, table, .. } = *suspect;
        // DDL during the comparison may explain more than the suspicion with which the pass began, so the suspicion is
        // read again.
        let Some(current) = context.status.verification.read(|ledger| ledger.suspicion(name).cloned()) else {
            return Ok(Next::Continue);
        };
        let difference = describe_rows(report);
        let permit = self.repair_permit(suspect, report).await?;

        let obstacle = match (permit, remedy_for_rows(&current, report, self.may_rebuild(suspect)?)) {
            (Err(obstacle), _) => obstacle.to_string(),
            (Ok(_), Remedy::Leave) => "another client may have inserted the extra rows".to_owned(),
            (Ok(_), Remedy::Stop) => return Ok(Next::EndUnit(self.give_up(suspect, &difference))),
            (Ok(_), Remedy::Rebuild) => return Ok(Next::EndUnit(rebuild_request(table, &difference))),
            (Ok(permit), Remedy::Repair) => {
                warn!(table = %name, reason = current.reason, difference, "repairing rows");
                return self.repair_rows(verifier, suspect, &permit, current.attempts).await;
            }
        };

        let reason = format!("{difference}, and the task does not repair the table, because {obstacle}");
        self.abandon(suspect, reason);
        Ok(Next::Continue)
    }

    /// Repairs the rows of a table, and records what the comparison after the repair has found.
    async fn repair_rows(
        &mut self,
        verifier: &TableVerifier,
        suspect: &Suspect<'_>,
        permit: &Permit<Repair>,
        earlier_attempts: u32,
    ) -> Result<Next, Failure> {
        let Suspect { name, table, suspicion } = *suspect;

        // After a repair, the next pass must compare the table's children. That is stored first, because after a crash
        // nothing else would show that they need a comparison.
        verification::update_and_save(self.context, |ledger| {
            ledger.edit_suspicion(name, |suspicion| suspicion.concerns_cascades = true)
        })
        .await?;

        hold_task(Failpoint::HealingRepair).await;
        let repaired = verifier.repair(table, permit).await?;
        self.count(HealingAction::Repair);
        self.suspect_children().await?;

        match repaired {
            Some((outcome @ (Outcome::Equal | Outcome::OnlyDefinitionDiffers), _)) => {
                self.clear(name, suspicion, Some((&table.target, outcome)));
                self.has_progressed = true;
            }
            Some((Outcome::Different, report)) => {
                let difference = describe_rows(&report);
                if earlier_attempts + 1 >= MAX_ATTEMPTS {
                    return Ok(Next::EndUnit(self.give_up(suspect, &difference)));
                }
                warn!(table = %name, difference, "the repair has left differences");
                self.edit(name, |suspicion| suspicion.attempts += 1);
            }
            Some((Outcome::NotCompared, _)) | None => {}
        }
        Ok(Next::Continue)
    }

    /// Returns the permit to change the rows of a table, or why the task must not.
    async fn repair_permit(
        &self,
        suspect: &Suspect<'_>,
        report: &DiffTable,
    ) -> Result<Result<Permit<Repair>, Obstacle>, Failure> {
        let has_foreign_writes = !has_no_foreign_write(self.context).await?;
        read_provenance(self.context).await?;
        let mut facts = self.facts(suspect)?;
        facts.add_if(has_foreign_writes, Obstacle::ForeignWrites);

        let SettledTable { source, source_create, target, target_create, .. } = suspect.table;
        if report.missing > 0
            && report.extra > 0
            && let Some(target_create) = target_create
        {
            let found = parse_definition(target_create, target)?;
            let rules = Rules::for_attempt(self.context)?;
            let expected = rules.transform.rule_for(source).apply(&parse_definition(source_create, source)?);
            let column = foreign_column(&expected, &found);
            facts.extend(column.map(|column| Obstacle::UnpairedRows(quote_identifier(&column.name))));
        }
        Ok(facts.permit(Consent::AutoRepair))
    }
}

/// Counts the differing rows, and names their columns without any values.
fn describe_rows(report: &DiffTable) -> String {
    let DiffTable { missing, extra, different, reason, samples, .. } = report;
    if missing + extra + different == 0
        && let Some(sentence) = report.definition_differences.first()
    {
        return sentence.trim_end_matches('.').to_owned();
    }

    let differing = samples.iter().flat_map(|row| &row.columns).find(|column| column.differs);

    let column = differing
        .map(|column| format!(", for example in column {}", quote_identifier(&column.name)))
        .unwrap_or_default();
    let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
    format!("the rows differ ({missing} missing, {extra} extra, {different} different){column}{reason}")
}
