//! Checks that the benchmarks of sync run to their end, which includes a comparison of the rows.
mod extended {
    use anyhow::{Result, ensure};
    use dm_tests::{Program, Scratch};

    use crate::fixture::{WAIT_TIMEOUT, dm_chaos};

    #[tokio::test(flavor = "multi_thread")]
    async fn every_workload_and_statement_form_is_measured() -> Result<()> {
        for (args, last_row) in [
            (&["bench-workloads", "--shrink=50", "--repeat=1"][..], "ten times the size"),
            (&["bench-updates"], "scattered"),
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
