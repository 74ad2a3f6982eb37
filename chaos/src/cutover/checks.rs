//! Compares what the application was told with what the servers and the masters show.
use std::{collections::HashSet, fmt, time::Instant};

use anyhow::{Result, ensure};
use dm_proto::pb::{Cutover, CutoverStage, ForeignWrite};
use dm_tests::{compare_databases, wait_until, within};
use mysql_async::prelude::{FromRow, Queryable as _};

use super::{
    Run, STEP_TIMEOUT, Side, WritableSide,
    application::{SCHEMA, Write},
};

/// A broken guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    LostWrite,
    TriggerSkipped,
    TriggerRepeated,
    TwoWritableSides,
    NoWritableSide,
    /// The trigger or the enabled event is missing on one side, or present where it must not be.
    MisplacedObject,
    ForeignWriteReported,
    SidesDiffer,
    FalseSuccess,
    BystanderError,
}

/// The violations that a check has found, each with its evidence.
#[derive(Debug, Default)]
pub struct Findings(pub Vec<(Violation, String)>);

impl Findings {
    /// Adds a violation unless `cases` is empty.
    fn add<T: fmt::Debug>(&mut self, violation: Violation, cases: impl IntoIterator<Item = T>) {
        let mut cases = cases.into_iter();
        if let Some(first) = cases.next() {
            self.0.push((violation, format!("{first:?}, and {} more", cases.count())));
        }
    }

    fn add_error(&mut self, violation: Violation, outcome: Result<()>) {
        if let Err(error) = outcome {
            self.0.push((violation, format!("{error:#}")));
        }
    }

    fn into_result(self) -> Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(self.into()) }
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(violation, evidence)| write!(f, "\n  {violation:?}: {evidence}"))
    }
}

impl std::error::Error for Findings {}

/// Fails if a switch's command has exited with 0 although the side in charge has not changed.
pub(super) fn check_exit_code(code: i32, before: &Cutover, after: &Cutover) -> Result<()> {
    if code == 0 && Side::in_charge(before) == Side::in_charge(after) {
        let evidence = format!("dmctl exited with 0, but {} is still in charge", Side::in_charge(after));
        return Findings(vec![(Violation::FalseSuccess, evidence)]).into_result();
    }
    Ok(())
}

fn is_canary(write: &ForeignWrite) -> bool {
    write.tables == ["`shop`.`canary`"]
}

impl Run {
    /// Checks the guarantees that hold between two switches, while the application writes. Violations are returned as
    /// an error of the type [`Findings`].
    pub async fn check(&mut self) -> Result<()> {
        let side = Side::in_charge(&self.settled);
        let mut findings = Findings::default();

        // A writer's next success shows that the XA branches among these writes are committed.
        let committed = self.application.writes();
        let since = Instant::now();
        findings.add_error(Violation::NoWritableSide, self.wait_for_writes(None).await);

        wait_until(STEP_TIMEOUT, "the writers to try the idle side", || async {
            Ok(self.application.has_tried(side.other(), since))
        })
        .await?;
        findings.add(Violation::TwoWritableSides, self.writes_on_idle_side(side));

        self.check_rows(side, &committed, &mut findings).await?;
        self.check_objects(side, &mut findings).await?;
        for (side, replicas) in &self.replicas {
            findings.add_error(
                Violation::BystanderError,
                replicas.check_bystander(side.server(&self.deployment)).await,
            );
        }

        let reported = self.operator.status().await?.foreign_writes;
        findings.add(Violation::ForeignWriteReported, reported.iter().filter(|write| !is_canary(write)));
        findings.into_result()
    }

    /// Returns the writes that started on the other side after `side` had acknowledged its first write of this turn.
    fn writes_on_idle_side(&mut self, side: Side) -> Vec<Write> {
        let mut writes = self.application.writes();
        let previous = self.writable;
        if side != previous.side
            && let Some(first) =
                writes.iter().find(|write| write.side == side && write.started > previous.since)
        {
            self.writable = WritableSide { side, since: first.acknowledged };
        }

        writes.retain(|write| write.side != self.writable.side && write.started > self.writable.since);
        writes
    }

    async fn check_rows(&self, side: Side, committed: &[Write], findings: &mut Findings) -> Result<()> {
        let tokens = self.query(side, "SELECT token FROM shop.orders WHERE token IS NOT NULL").await?;
        let tokens: HashSet<u64> = tokens.into_iter().collect();
        findings.add(Violation::LostWrite, committed.iter().filter(|write| !tokens.contains(&write.token)));

        let sql = "SELECT o.id, COUNT(h.id) AS fired FROM shop.orders o LEFT JOIN shop.history h ON h.order_id = o.id \
                   GROUP BY o.id HAVING fired <> 1";
        let wrong: Vec<(u64, u64)> = self.query(side, sql).await?;
        let describe = |(id, fired): &(u64, u64)| format!("order {id} has {fired} rows of history");
        findings.add(Violation::TriggerSkipped, wrong.iter().filter(|(_, fired)| *fired == 0).map(describe));
        findings.add(Violation::TriggerRepeated, wrong.iter().filter(|(_, fired)| *fired > 1).map(describe));
        Ok(())
    }

    async fn check_objects(&self, in_charge: Side, findings: &mut Findings) -> Result<()> {
        let sql = "SELECT (SELECT COUNT(*) FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = 'shop' \
                   AND TRIGGER_NAME NOT LIKE 'raft_dm_%'), \
                   (SELECT COUNT(*) FROM information_schema.EVENTS WHERE EVENT_SCHEMA = 'shop' AND STATUS = 'ENABLED')";
        let restored_triggers = u32::from(self.settled.stage() == CutoverStage::CutoverFinished);

        for (side, expected) in [(in_charge, (1, 1)), (in_charge.other(), (restored_triggers, 0))] {
            let wrong =
                self.query::<(u32, u32)>(side, sql).await?.into_iter().filter(|found| *found != expected);
            let describe =
                |(triggers, events)| format!("{side} has {triggers} triggers and {events} enabled events");
            findings.add(Violation::MisplacedObject, wrong.map(describe));

            let excluded = "SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_NAME = 'legacy' \
                            UNION ALL SELECT TABLE_NAME FROM information_schema.VIEWS WHERE TABLE_NAME = 'legacy'";
            let count = self.query::<String>(side, excluded).await?.len();
            let expected = if side == Side::Source { 2 } else { 0 };
            findings.add(
                Violation::MisplacedObject,
                (count != expected).then(|| format!("{side} has {count} excluded objects")),
            );
        }
        Ok(())
    }

    /// Writes on the idle side, and waits until the cutover reports that. The coordinator has then read all earlier
    /// events of that binlog, so the next [`Self::check`] sees any false report.
    pub async fn wait_idle_side_watched(&self) -> Result<()> {
        let last_report = || async {
            let writes = self.operator.status().await?.foreign_writes;
            anyhow::Ok(writes.last().map(|write| write.found_at_ms))
        };
        let before = last_report().await?;

        let idle = Side::in_charge(&self.settled).other();
        let canary = ["BEGIN", "INSERT INTO shop.canary VALUES (1)", "DELETE FROM shop.canary", "COMMIT"];
        // A write barrier lets only DDL pass.
        let canary = if self.replicas.is_empty() { &canary[..] } else { &["TRUNCATE shop.canary"] };
        idle.server(&self.deployment).run(canary).await?;

        wait_until(self.recovery_timeout, "the report of a foreign write", || async {
            Ok(last_report().await? > before)
        })
        .await
    }

    /// Pauses the application and the event, and fails with [`Findings`] unless both sides become equal.
    pub async fn compare_sides(&self) -> Result<()> {
        let side = Side::in_charge(&self.settled);
        let mut findings = Findings::default();
        wait_until(STEP_TIMEOUT, "a row from the event", || async {
            let rows: Vec<u64> =
                self.query(side, "SELECT id FROM shop.orders WHERE token IS NULL LIMIT 1").await?;
            Ok(!rows.is_empty())
        })
        .await?;

        self.application.set_paused(true);
        side.server(&self.deployment).run(&["SET GLOBAL event_scheduler = OFF"]).await?;
        let equal = wait_until(self.recovery_timeout, "both sides to be equal", || async {
            let diff = compare_databases(&self.deployment.source, &self.deployment.target, &[SCHEMA]).await?;
            ensure!(diff.is_equal(), "{diff}");
            Ok(true)
        });
        findings.add_error(Violation::SidesDiffer, equal.await);

        side.server(&self.deployment).run(&["SET GLOBAL event_scheduler = ON"]).await?;
        self.application.set_paused(false);
        findings.into_result()
    }

    async fn query<T: FromRow + Send + 'static>(&self, side: Side, sql: &str) -> Result<Vec<T>> {
        let mut conn = side.server(&self.deployment).conn().await?;
        within(STEP_TIMEOUT, format!("on {side}: {sql}"), conn.query(sql)).await
    }
}
