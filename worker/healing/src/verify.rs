//! Works through the ledger's suspicions while the sync unit runs.
mod repair;

use std::{collections::BTreeMap, time::Duration};

use dm_proto::{error::Code, pb::DiffTable};
use dm_schema::TableName;
use dm_table_state::{Consent, Ledger, Obstacle, TableFacts, action::DropTable};
use dm_worker_core::{
    checkpoint::{StoredTable, StoredTables},
    context::{Backoff, SubtaskContext},
    metrics::HealingAction,
    rules::Rules,
    tables::{TableRegistry, compare_definition, printed_definition},
    target_server::TargetCatalog,
    verification::{self, Outcome, RowEffect, Suspicion, TableResult},
};
use dm_worker_db::{
    catalog::ForeignKeyEdge,
    failure::{Failure, RetryPolicy, TableFault},
};
use dm_worker_diff::{SettledTable, TableVerifier};
use dm_worker_scan::TableGraph;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{info, warn};

use super::{decision::MAX_ATTEMPTS, definition::ExpectedTable};

/// Statements often come in bursts, which one pass can verify together.
const GATHER_DELAY: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(5);
const DDL_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Limits the size of a pass, because the definitions of its tables are in memory together.
const MAX_TABLES_PER_PASS: usize = 200;
/// The name of the finding that a pass has failed.
const PASS_FAILED: &str = "healing";

/// Verifies and repairs tables until the unit must end, either for a rebuild or because healing has failed.
pub async fn verify_suspected_tables(context: &SubtaskContext) -> Failure {
    let status = &context.status;
    let mut healer = Healer {
        context,
        incomplete_comparisons: BTreeMap::new(),
        has_progressed: false,
        next_pass: Instant::now(),
        pass_began_at_ms: 0,
    };
    let mut backoff = Backoff::default();
    let mut failures_in_a_row = 0;

    let end = loop {
        status.verification.wait_until(|ledger| ledger.healing_tables().next().is_some()).await;
        status.notify_change();
        sleep_until(healer.next_pass.max(Instant::now() + GATHER_DELAY)).await;

        let started = Instant::now();
        healer.has_progressed = false;
        match Box::pin(healer.run_pass()).await {
            Ok(Next::EndUnit(failure)) => break failure,
            Ok(Next::Continue) => {
                failures_in_a_row = 0;
                status.set_findings(PASS_FAILED, &[]);
            }
            Err(failure) => {
                warn!(%failure, "cannot verify the changed tables; retrying");
                // A single failure is usually a reconnect, which the user need not hear of.
                failures_in_a_row += 1;
                if failures_in_a_row > 1 {
                    status.set_findings(PASS_FAILED, &[failure.context("cannot verify the changed tables")]);
                }
            }
        }

        // Without progress, the next pass would only repeat the same queries.
        if healer.has_progressed {
            status.notify_change();
            backoff = Backoff::default();
        } else {
            sleep(backoff.next_delay(started.elapsed())).await;
        }
    };
    status.set_findings(PASS_FAILED, &[]);

    // Ending the unit would restart a statement that may have run for hours.
    while status.sync.is_running_ddl() {
        sleep(DDL_POLL_INTERVAL).await;
    }
    end
}

/// What follows a step of the healing.
enum Next {
    Continue,
    /// The unit must end with this failure, either for a rebuild or because healing has failed.
    EndUnit(Failure),
}

struct Healer<'a> {
    context: &'a SubtaskContext,
    /// How often the rows of each table could not all be compared.
    incomplete_comparisons: BTreeMap<TableName, u32>,
    /// Whether the current pass has changed the ledger.
    has_progressed: bool,
    next_pass: Instant,
    /// The Unix time at which the current pass began.
    pass_began_at_ms: u64,
}

/// A table of one pass.
struct Suspect<'a> {
    /// The key of the table in the ledger.
    name: &'a TableName,
    table: &'a SettledTable,
    /// The suspicion from before the definitions were read.
    suspicion: &'a Suspicion,
}

impl Healer<'_> {
    /// Handles the oldest suspicions once.
    async fn run_pass(&mut self) -> Result<Next, Failure> {
        let started = Instant::now();
        self.pass_began_at_ms = verification::unix_time_ms();
        self.suspect_children().await?;
        let suspicions = self.oldest_suspicions();

        let verifier = TableVerifier::open(self.context).await?;
        let names: Vec<TableName> = suspicions.iter().map(|(name, _)| name.clone()).collect();
        let needs_rows = suspicions.iter().any(|(_, suspicion)| suspicion.rows > RowEffect::None);
        let settled = verifier.settle(&names, needs_rows).await?;
        // Listing many tables is slow, and constant DDL must not keep the servers busy with it. So the next pass waits
        // for as long as this listing has taken.
        self.next_pass = Instant::now() + started.elapsed().min(MAX_PAUSE);

        let mut suspects = Vec::new();
        for (name, suspicion) in &suspicions {
            match settled.get(name) {
                Some(Some(table)) => suspects.push(Suspect { name, table, suspicion }),
                // The table no longer exists, or the task no longer migrates it.
                Some(None) => {
                    verification::update(&self.context.status, |ledger| {
                        ledger.forget_suspicion(name, suspicion.serial)
                    });
                    self.has_progressed = true;
                }
                None => {}
            }
        }

        // The tables that are quickest to verify come first.
        suspects.sort_by_key(|suspect| {
            (suspect.suspicion.rows > RowEffect::None, suspect.table.estimated_rows())
        });
        tokio::select! {
            next = self.verify_all(&verifier, &suspects) => next,
            failure = verifier.throttle() => Err(failure),
        }
    }

    /// Returns the suspicions of one pass. Those that have yet to be extended to a table's children must wait.
    fn oldest_suspicions(&self) -> Vec<(TableName, Suspicion)> {
        let mut suspicions: Vec<(TableName, Suspicion)> = self.context.status.verification.read(|ledger| {
            ledger.healing_tables().map(|(table, suspicion)| (table.clone(), suspicion.clone())).collect()
        });
        suspicions.retain(|(_, suspicion)| !suspicion.concerns_references && !suspicion.concerns_cascades);
        suspicions.sort_by_key(|(_, suspicion)| suspicion.serial);
        suspicions.truncate(MAX_TABLES_PER_PASS);
        suspicions
    }

    /// Verifies the tables of a pass. The error of one table does not keep the others from being verified.
    async fn verify_all(
        &mut self,
        verifier: &TableVerifier,
        suspects: &[Suspect<'_>],
    ) -> Result<Next, Failure> {
        let mut result = Ok(Next::Continue);
        for suspect in suspects {
            match Box::pin(self.verify(verifier, suspect)).await {
                Ok(Next::Continue) => {}
                Ok(Next::EndUnit(failure)) => return Ok(Next::EndUnit(failure)),
                Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => return Err(failure),
                Err(failure) => result = Err(failure),
            }
        }
        result
    }

    /// Extends the suspicions to the tables whose foreign keys refer to a suspected table.
    async fn suspect_children(&self) -> Result<(), Failure> {
        let status = &self.context.status;
        let concerns_children =
            |suspicion: &Suspicion| suspicion.concerns_references || suspicion.concerns_cascades;
        let has_parents = status
            .verification
            .read(|ledger| ledger.healing_tables().any(|(_, found)| concerns_children(found)));
        if !has_parents {
            return Ok(());
        }

        let keys = TargetCatalog::new(self.context).foreign_keys().await?;
        let cascades =
            TableGraph::new(keys.iter().filter(|key| key.cascades).map(|key| (&key.parent, &key.child)));

        verification::update(status, |ledger| {
            let parents = ledger.healing_tables().filter(|(_, suspicion)| concerns_children(suspicion));
            let parents = Vec::from_iter(parents.map(|(table, found)| (table.clone(), found.clone())));
            for (table, suspicion) in parents {
                let descendants = cascades.reachable(&table);
                for ForeignKeyEdge { child, parent, .. } in &keys {
                    if !ledger.facts(child).may_heal() {
                        continue;
                    }
                    if suspicion.concerns_references && parent.folded() == table.folded() && *child != table {
                        ledger.suspect(
                            child,
                            &Suspicion::of_definition(format!("its parent {table} has changed")),
                        );
                    }
                    if suspicion.concerns_cascades && descendants.contains(&child.folded()) {
                        let reason = format!("it may have missed cascades from {table}");
                        ledger.suspect(child, &Suspicion::of_rows(reason, RowEffect::Keys));
                    }
                }

                ledger.edit_suspicion(&table, |suspicion| {
                    suspicion.concerns_references = false;
                    suspicion.concerns_cascades = false;
                });
            }
        });
        Ok(())
    }

    /// Compares a table's definition, and then its rows, as far as its suspicion concerns them.
    async fn verify(&mut self, verifier: &TableVerifier, suspect: &Suspect<'_>) -> Result<Next, Failure> {
        let Suspect { name, table, suspicion } = *suspect;
        if !self.check_ownership(suspect) {
            return Ok(Next::Continue);
        }

        let mut needs_rows = suspicion.rows > RowEffect::None;
        if suspicion.concerns_definition {
            match self.compare_definition(suspect).await? {
                DefinitionState::Equal => {}
                DefinitionState::Differs(deviation) if suspicion.attempts >= MAX_ATTEMPTS => {
                    return Ok(Next::EndUnit(self.give_up(suspect, &deviation)));
                }
                DefinitionState::Differs(deviation) => {
                    return Ok(Next::EndUnit(rebuild_request(table, &deviation)));
                }
                DefinitionState::LeftToUser => needs_rows = true,
            }
        }

        if !needs_rows {
            self.clear(name, suspicion, None);
            return Ok(Next::Continue);
        }
        if suspicion.rows == RowEffect::None {
            // The next pass reads the table's size, without which a comparison cannot plan its chunks.
            self.edit(name, |suspicion| suspicion.rows = suspicion.rows.max(RowEffect::Values));
            return Ok(Next::Continue);
        }

        match verifier.compare(table).await? {
            None => {}
            Some((Outcome::Different, report)) => return self.correct_rows(verifier, suspect, &report).await,
            Some((Outcome::NotCompared, report)) => self.count_incomplete_comparison(suspect, &report),
            Some((outcome, _)) => self.clear(name, suspicion, Some((&table.target, outcome))),
        }
        Ok(Next::Continue)
    }

    /// Decides whose definition a table has, if a crash has interrupted the record of a statement's result. Returns false
    /// while the stream has yet to record a result.
    fn check_ownership(&self, Suspect { name, table, suspicion }: &Suspect<'_>) -> bool {
        let status = &self.context.status;
        if status.verification.read(|ledger| ledger.has_interrupted_alteration(name)) {
            let source = StoredTable::from_create(&table.source, table.source_create.clone());
            let tracked = ((*name).clone(), Some(&source));
            verification::update(status, |ledger| {
                if is_current(ledger, name, suspicion) {
                    compare_definition(self.context, ledger, &tracked, table.target_create.as_deref());
                }
            });
        }
        !status.verification.read(|ledger| ledger.is_being_altered(name))
    }

    /// Returns the facts of a table, as of the last `read_provenance`.
    fn facts(&self, suspect: &Suspect<'_>) -> Result<TableFacts, Failure> {
        let catalog = TableRegistry::new(self.context, StoredTables::default())?.tracker;
        let mut facts = catalog.table_facts(&self.context.status, &suspect.table.source, suspect.name)?;
        facts.add_if(suspect.table.is_shared(), Obstacle::SeveralWriters);
        Ok(facts)
    }

    fn may_rebuild(&self, suspect: &Suspect<'_>) -> Result<bool, Failure> {
        Ok(self.facts(suspect)?.permit::<DropTable>(Consent::AutoRepair).is_ok())
    }

    async fn compare_definition(&self, suspect: &Suspect<'_>) -> Result<DefinitionState, Failure> {
        let context = self.context;
        let Suspect { name, table, suspicion } = *suspect;
        let SettledTable { source, target, source_create, target_create, .. } = table;

        let may_rebuild = self.may_rebuild(suspect)?;
        let is_marked = context.status.verification.read(|ledger| ledger.foreign_definition(name).is_some());
        // Under a rule, a table with the source's definition may lack the rule's results.
        if target_create.as_ref() == Some(source_create)
            && !is_marked
            && Rules::for_attempt(context)?.transform.rule_for(source).is_identity()
        {
            return Ok(DefinitionState::Equal);
        }

        if may_rebuild || (is_marked && context.switch_position().is_none()) {
            match (ExpectedTable::create(context, source, target, source_create).await, target_create) {
                (Ok(expected), Some(actual)) if may_rebuild => {
                    let deviation = expected.deviation(context, actual)?;
                    return Ok(deviation.map_or(DefinitionState::Equal, DefinitionState::Differs));
                }
                // The table is marked as changed by the user. The mark is removed if the definition is the expected
                // one: the user has undone their change, or has only applied a statement of the source in advance.
                (Ok(expected), Some(actual)) => {
                    let actual = printed_definition(context, actual, target);
                    verification::update(&context.status, |ledger| {
                        if is_current(ledger, name, suspicion) && expected.is_identical(context, &actual) {
                            ledger.record_own_definition(name, &actual);
                        }
                    });
                }
                (Ok(_), None) if may_rebuild => {
                    return Ok(DefinitionState::Differs("The target lacks the table".to_owned()));
                }
                (Ok(_), None) => {}
                // The user has created a substitute, or has not allowed scratch tables. There is no expected table
                // then, so only the diff's `lacks_part` below decides.
                (Err(failure), _)
                    if failure.error.is(Code::DefinitionRejected) || failure.lacks_privilege() => {}
                (Err(failure), _) => return Err(failure),
            }
        }

        let is_reported = context.status.verification.read(|ledger| ledger.has_equal_rows(name));
        if table.lacks_part && !is_reported {
            return Ok(DefinitionState::LeftToUser);
        }
        Ok(DefinitionState::Equal)
    }

    /// Counts a comparison that has not covered all rows. After more than `MAX_ATTEMPTS` of them, the table's suspicion
    /// becomes a risk, which only outdates the table. The suspicion would otherwise block the cutover for ever.
    fn count_incomplete_comparison(&mut self, suspect: &Suspect<'_>, report: &DiffTable) {
        let Suspect { name, suspicion, .. } = *suspect;
        let count = self.incomplete_comparisons.entry(name.clone()).or_default();
        *count += 1;
        warn!(table = %name, reason = report.reason, "cannot compare all rows of a changed table");

        if *count > MAX_ATTEMPTS {
            verification::update(&self.context.status, |ledger| {
                if ledger.clear_suspicion(name, suspicion.serial) {
                    ledger.add_risk(name, &format!("{}, and {}", suspicion.reason, report.reason));
                }
            });
        }
    }

    /// Ends a suspicion and records the `result` of comparing the rows, unless a later event has outdated both.
    fn clear(&mut self, name: &TableName, suspicion: &Suspicion, result: Option<(&TableName, Outcome)>) {
        let serial = suspicion.serial;
        let is_cleared = verification::update(&self.context.status, |ledger| {
            let is_cleared = ledger.clear_suspicion(name, serial);
            if is_cleared && let Some((table, outcome)) = result {
                ledger.add_result(&TableResult::new(table.clone(), outcome, serial, self.pass_began_at_ms));
            }
            is_cleared
        });

        if is_cleared {
            info!(table = %name, reason = suspicion.reason, compared_rows = result.is_some(), "verified a changed table");
            self.incomplete_comparisons.remove(name);
            self.count(HealingAction::Verify);
            self.has_progressed = true;
        }
    }

    /// Reports a table as different, and leaves it to the user.
    fn abandon(&mut self, suspect: &Suspect<'_>, reason: String) {
        warn!(table = %suspect.name, reason, "cannot heal a table");
        self.count(HealingAction::GiveUp);
        let table = suspect.table.target.clone();
        let result =
            TableResult::new(table, Outcome::Different, suspect.suspicion.serial, self.pass_began_at_ms);

        verification::update(&self.context.status, |ledger| {
            ledger.edit_suspicion(suspect.name, |suspicion| {
                suspicion.reason = reason;
                suspicion.is_abandoned = true;
            });
            ledger.add_result(&result);
        });
        self.has_progressed = true;
    }

    /// Abandons a table, and returns the failure that stops the task.
    fn give_up(&mut self, suspect: &Suspect<'_>, difference: &str) -> Failure {
        self.abandon(suspect, format!("healing has failed twice: {difference}"));
        let message = format!("table {} still differs after two attempts to heal it", suspect.name);
        Failure::new(Code::HealingFailed, message).cause(difference)
    }

    fn edit(&mut self, name: &TableName, edit: impl FnOnce(&mut Suspicion)) {
        verification::update(&self.context.status, |ledger| ledger.edit_suspicion(name, edit));
        self.has_progressed = true;
    }

    fn count(&self, action: HealingAction) {
        let SubtaskContext { process, task, source_id, .. } = self.context;
        process.metrics.count_healing(task, source_id, action);
    }
}

/// Returns whether the stream has begun no statement on a table since its `suspicion` was read.
fn is_current(ledger: &Ledger, name: &TableName, suspicion: &Suspicion) -> bool {
    !ledger.is_being_altered(name) && ledger.suspicion(name).is_some_and(|now| now.serial == suspicion.serial)
}

enum DefinitionState {
    /// The target has the expected definition, or a variant that the user has chosen.
    Equal,
    Differs(String),
    /// The target lacks a part of the definition, and the table cannot be rebuilt. A comparison reports that.
    LeftToUser,
}

/// Returns the failure that ends the unit, so that its attempt rebuilds the table.
fn rebuild_request(table: &SettledTable, difference: &str) -> Failure {
    Failure::new(Code::HealingFailed, format!("table {} differs from its source", table.target))
        .cause(difference)
        .concerning(TableFault::Difference, vec![table.source.clone()])
}
