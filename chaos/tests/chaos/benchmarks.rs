//! Checks the benchmarks' help, and that they run to their end, which includes a comparison of the rows.
use anyhow::{Context as _, Result, ensure};

use crate::fixture::dm_chaos;

#[test]
fn the_help_lists_the_benchmarks_after_the_other_commands() -> Result<()> {
    let help = |args: &[&str]| {
        anyhow::Ok(String::from_utf8(std::process::Command::new(dm_chaos()).args(args).output()?.stdout)?)
    };
    let text = help(&["--help"])?;
    let (commands, benchmarks) =
        text.split_once("\nBenchmarks").context("the help has no section for them")?;
    ensure!(commands.contains("\n  attack ") && !commands.contains("bench-"), "{text}");
    ensure!(benchmarks.contains("bench-load") && benchmarks.lines().count() < 6, "{text}");
    ensure!(help(&["help", "bench-load"])?.contains("--shape"));
    Ok(())
}

mod extended {
    use dm_tests::{Program, Scratch};

    use super::*;
    use crate::fixture::WAIT_TIMEOUT;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_benchmark_prints_its_last_row() -> Result<()> {
        for (args, last_row) in [
            (&["bench-workloads", "--shrink=50", "--repeat=1"][..], "ten times the size"),
            (&["bench-updates"], "scattered"),
            (&["bench-load", "--rows=100", "--rivals=mariadb-dump", "--repeat=2"], "median of MariadbDump"),
            (&["bench-load", "--rows=100", "--variants=compress,no-target-binlog"], "with NoTargetBinlog"),
            (&["bench-load", "--rows=100", "--convert"], "goal 0.8"),
            (&["bench-sync", "--rows=1000", "--only=40 columns", "--no-rivals", "--repeat=2"], "relaxed"),
        ] {
            let scratch = Scratch::new("bench")?;
            let printed = scratch.path().join("printed");
            let mut process = Program::new(dm_chaos()).args(args).output_to(&printed).start()?;
            let ended = process.wait_for_exit(3 * WAIT_TIMEOUT).await;
            let text = std::fs::read_to_string(&printed)?;
            ensure!(
                ended.as_ref().is_ok_and(|status| status.success()) && text.contains(last_row),
                "{ended:?}: {text}"
            );
        }
        Ok(())
    }
}
