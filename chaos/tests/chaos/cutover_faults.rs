//! A few switches under faults, and negative controls for each check of `dm-chaos cutover`.
use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use dm_chaos::{
    bench::Servers,
    cutover::{
        Findings, Run,
        Violation::{self, *},
        schedule::{
            Action::*,
            FINISH_POINT, Failover, Fault, Healing, Moment, SWITCH_POINTS, UNDO_POINTS,
            Victim::{self, *},
        },
    },
};
use dm_failpoints::Failpoint;
use dm_tests::{Program, Scratch, bin_dir};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(480);
/// Limits the wait for a recovery that a control has made impossible.
const HOPELESS_TIMEOUT: Duration = Duration::from_secs(1);

#[tokio::test(flavor = "multi_thread")]
async fn switches_survive_faults_of_each_component() -> Result<()> {
    let fault = |action, victim, moment| Fault { action, victim, moment, healing: Healing::AfterRecovery };
    let faults = [
        Fault { healing: Healing::AfterLaterSwitch, ..fault(Freeze, Worker, Moment::At("closed")) },
        fault(Kill, Leader, Moment::At("opened")),
        fault(Kill, OldSide, Moment::InUndo { point: "before_reopen", after_restart: true }),
        fault(Kill, NewSide, Moment::At("before_open")),
    ];
    let mut run = Box::pin(Run::start(Servers::default(), true)).await?;
    let outcome =
        Box::pin(run.switch_and_finish(&faults, fault(Kill, Worker, Moment::At(FINISH_POINT)))).await;
    run.deployment.cluster.attach_logs(outcome)?;
    let totals = run.totals;
    ensure!((totals.faults, totals.switched, totals.late_thaws) == (4, 3, 1), "{totals:?}");
    Ok(())
}

fn violations(outcome: Result<()>) -> Result<BTreeSet<Violation>> {
    let findings: Findings = outcome.err().context("the check has found nothing")?.downcast()?;
    Ok(findings.0.into_iter().map(|(violation, _)| violation).collect())
}

fn failover(kind: Failover, victim: Victim, point: &'static str) -> Fault {
    Fault { action: FailOver(kind), victim, moment: Moment::At(point), healing: Healing::AfterRecovery }
}

#[tokio::test(flavor = "multi_thread")]
async fn switches_survive_failovers_of_both_sides() -> Result<()> {
    let faults = [
        failover(Failover::Detach, OldSide, "before_close"),
        failover(Failover::Swap, NewSide, "before_open"),
        failover(Failover::Crash, OldSide, "drained"),
    ];
    let mut run = Box::pin(Run::start_with_replicas(Servers::default(), "")).await?;
    let last = Fault {
        action: Kill,
        victim: Worker,
        moment: Moment::At(FINISH_POINT),
        healing: Healing::AfterRecovery,
    };
    let outcome = Box::pin(run.switch_and_finish(&faults, last)).await;
    run.deployment.cluster.attach_logs(outcome)?;
    ensure!((run.totals.faults, run.totals.failovers) == (3, 7), "{:?}", run.totals);

    // The control for the bystander's check.
    run.deployment.source.run(&["ALTER USER crm ACCOUNT LOCK"]).await?;
    assert_eq!(violations(run.check().await)?, [BystanderError].into());
    Ok(())
}

/// Each step leaves the servers as a defective switch would. The damage accumulates.
#[tokio::test(flavor = "multi_thread")]
async fn each_check_detects_its_damage() -> Result<()> {
    let mut run = Box::pin(Run::start(Servers::default(), false)).await?;
    Box::pin(run.switch(None)).await?;
    let mut expected = BTreeSet::new();
    let second_trigger = "CREATE TRIGGER shop.again AFTER INSERT ON shop.orders FOR EACH ROW \
                          INSERT INTO shop.history (order_id) VALUES (NEW.id)";
    for (statements, violation) in [
        (&["ALTER EVENT shop.tick DISABLE"][..], MisplacedObject),
        (&[second_trigger], TriggerRepeated),
        (&["DROP TRIGGER shop.again", "DROP TRIGGER shop.record"], TriggerSkipped),
        (&["UPDATE shop.orders SET token = NULL"], LostWrite),
    ] {
        run.deployment.target.run(statements).await?;
        expected.insert(violation);
        assert_eq!(violations(run.check().await)?, expected, "{statements:?}");
    }

    // The source is still read-only, which does not stop root's procedure.
    run.deployment.source.run(&["ALTER USER caller ACCOUNT UNLOCK"]).await?;
    assert!(violations(run.check().await)?.contains(&TwoWritableSides));
    run.wait_idle_side_watched().await?;
    assert!(violations(run.check().await)?.contains(&ForeignWriteReported));

    run.recovery_timeout = HOPELESS_TIMEOUT;
    assert_eq!(violations(Box::pin(run.compare_sides()).await)?, [SidesDiffer].into());
    run.deployment.target.run(&["SET GLOBAL read_only = ON"]).await?;
    assert!(violations(run.check().await)?.contains(&NoWritableSide));
    Ok(())
}

/// Runs `dm-chaos` with the programs in `programs`, and returns whether it succeeded, and its output.
async fn run_command(programs: &Path, args: &[&str]) -> Result<(bool, String)> {
    let scratch = Scratch::new("chaos-cutover")?;
    let printed = scratch.path().join("printed");
    let program = Program::new(dm_tests::program_path!("dm-chaos")).args(args).env("DM_BIN_DIR", programs);
    let status = program.output_to(&printed).start()?.wait_for_exit(COMMAND_TIMEOUT).await;
    let text = fs::read_to_string(&printed)?;
    Ok((status.with_context(|| text.clone())?.success(), text))
}

#[tokio::test]
async fn exit_code_0_after_an_undo_is_detected() -> Result<()> {
    let (real, programs) = (bin_dir()?, Scratch::new("lying-dmctl")?);
    for (name, link) in [("dm-master", "dm-master"), ("dm-worker", "dm-worker"), ("dmctl", "dmctl.real")] {
        std::os::unix::fs::symlink(real.join(name), programs.path().join(link))?;
    }
    let dmctl = programs.path().join("dmctl");
    fs::write(&dmctl, "#!/bin/sh\n\"$0.real\" \"$@\"\nexit 0\n")?;
    fs::set_permissions(&dmctl, fs::Permissions::from_mode(0o755))?;
    let args = ["cutover", "--seed=1", "--switches=1", "--only=kill worker at closed"];
    let (succeeded, text) = run_command(programs.path(), &args).await?;
    ensure!(!succeeded && text.contains("FalseSuccess"), "{text}");
    // The failed run has kept its logs.
    text.lines().filter_map(|line| line.strip_prefix("kept: ")).try_for_each(fs::remove_dir_all)?;
    Ok(())
}

#[test]
fn the_schedule_has_every_hold_point() {
    let points: BTreeSet<&str> =
        Failpoint::ALL.iter().filter_map(|point| point.short_name().strip_prefix("cutover_")).collect();
    assert_eq!(points, SWITCH_POINTS.into_iter().chain(UNDO_POINTS).chain([FINISH_POINT]).collect());
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn switch_without_confirmation_opens_the_demoted_server() -> Result<()> {
        let mut run = Box::pin(Run::start_with_replicas(Servers::default(), "switch_unconfirmed")).await?;
        run.recovery_timeout = Duration::from_secs(20);
        let found =
            violations(Box::pin(run.switch(Some(failover(Failover::Detach, NewSide, "drained")))).await)?;
        ensure!(found.contains(&NoWritableSide), "{found:?}");
        Ok(())
    }

    #[tokio::test]
    async fn benchmark_measures_pauses_and_recoveries() -> Result<()> {
        let args =
            ["bench-cutover", "--tps=50", "--tables=5", "--triggers=3", "--switches=2", "--failures=1"];
        let (succeeded, text) = run_command(&bin_dir()?, &args).await?;
        ensure!(
            succeeded
                && text.contains("application saw | 2 |")
                && text.matches("next write | 1 |").count() == 2,
            "{text}"
        );
        Ok(())
    }
}
