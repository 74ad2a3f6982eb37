//! `dm-chaos run` must test what the status promises, and must notice a promise that does not hold.

mod extended {
    use anyhow::{Result, ensure};
    use dm_failpoints::Safeguard;
    use serde_json::Value as Json;

    use crate::run::{run, run_with_variable};

    #[tokio::test(flavor = "multi_thread")]
    async fn the_status_keeps_its_promises_under_partial_partitions() -> Result<()> {
        let scenario = "masters-followers-apart,masters-leader-follower-apart,masters-one-way,leader-kill,\
                        leader-freeze,target-slow,source-slow";
        let (code, text, report) = run(scenario, 1, 0, &["--each-once"], "").await?;
        println!("{text}");
        ensure!(code == Some(0) && report["findings"] == Json::Array(Vec::new()), "{text}");
        ensure!(report["summary"]["health_checks"]["spare_masters_tested"].as_u64() > Some(0), "{text}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_promised_standby_worker_takes_over() -> Result<()> {
        let scenario = "ops-worker-without-target,worker-kill,worker-freeze,worker-alone";
        let (code, text, report) = run(scenario, 1, 0, &["--each-once"], "").await?;
        println!("{text}");
        ensure!(code == Some(0) && report["findings"] == Json::Array(Vec::new()), "{text}");
        ensure!(report["summary"]["health_checks"]["standby_workers_tested"].as_u64() > Some(0), "{text}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_status_that_only_counts_the_workers_is_caught() -> Result<()> {
        let disabled = format!("{:?}", Safeguard::StandbyLogins);
        let (code, text, report) =
            run_with_variable("ops-worker-without-target", 1, 3, &[], (Safeguard::VARIABLE, &disabled))
                .await?;
        println!("{text}");
        let findings = report["findings"].to_string();
        ensure!(code == Some(1) && findings.contains("the status promised a standby worker"), "{text}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_tolerance_that_only_counts_the_masters_is_caught() -> Result<()> {
        let disabled = format!("{:?}", Safeguard::AllPairs);
        // The run ends at the first broken promise. On a busy machine, the status may lapse during an attempt.
        let (code, text, report) =
            run_with_variable("masters-followers-apart", 1, 5, &[], (Safeguard::VARIABLE, &disabled)).await?;
        println!("{text}");
        let findings = report["findings"].to_string();
        ensure!(code == Some(1) && findings.contains("the status promised to tolerate"), "{text}");
        Ok(())
    }
}
