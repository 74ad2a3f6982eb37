//! Runs the `dm-chaos run` command. It must report no findings for the product, and must detect the damage
//! when safeguards are disabled.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Program, Scratch};
use serde_json::Value as Json;

use crate::fixture::dm_chaos;

const RUN_TIMEOUT: Duration = Duration::from_secs(9 * 60);

/// Injects a number of faults, and returns the exit code, the output and the report.
pub(crate) async fn run(
    scenario: &str,
    seed: u64,
    faults: usize,
    extra_args: &[&str],
    broken: &str,
) -> Result<(Option<i32>, String, Json)> {
    run_with_variable(scenario, seed, faults, extra_args, ("RAFT_DM_BROKEN", broken)).await
}

/// Like [`run`], with an environment variable that the cluster's processes inherit.
pub(crate) async fn run_with_variable(
    scenario: &str,
    seed: u64,
    faults: usize,
    extra_args: &[&str],
    (variable, value): (&str, &str),
) -> Result<(Option<i32>, String, Json)> {
    let scratch = Scratch::new("chaos-run")?;
    let (printed, out) = (scratch.path().join("printed"), scratch.path().join("report"));
    let mut process = Program::new(dm_chaos())
        .args([
            "run",
            "--scenario",
            scenario,
            "--seed",
            &seed.to_string(),
            "--minutes=0",
            "--faults",
            &faults.to_string(),
            "--out",
        ])
        .arg(&out)
        .args(extra_args)
        .env(variable, value)
        .output_to(&printed)
        .start()?;
    let ended = process.wait_for_exit(RUN_TIMEOUT).await;
    let text = String::from_utf8_lossy(&std::fs::read(&printed)?).into_owned();
    let ended = ended.with_context(|| text.clone())?;
    ensure!(!text.contains("NOT TESTED"), "this machine cannot inject every kind of fault: {text}");
    let report = std::fs::read(out.join("report.json")).with_context(|| text.clone())?;
    let page = std::fs::read_to_string(out.join("report.html"))?;
    ensure!(page.contains("<svg") && page.contains(scenario), "the page is empty");
    let report: Json = serde_json::from_slice(&report)?;
    let verdict = if ended.success() { "OK" } else { "FAILED" };
    ensure!(report["verdict"] == verdict && page.contains(&format!("<strong>{verdict}<")), "{text}");
    if ended.success() {
        let count = |what: &str| report["summary"]["diffs"][what].as_u64().unwrap_or(0);
        ensure!(
            count("tables_equal") > 0 && count("final_tables") > 0,
            "dmctl diff compared nothing: {text}"
        );
    }
    Ok((ended.code(), text, report))
}

/// The first faults of `extended::mixed_faults_find_nothing`.
#[tokio::test(flavor = "multi_thread")]
async fn a_short_run_finds_nothing() -> Result<()> {
    let (code, text, report) = run("mixed", 20_261_125, 3, &[], "").await?;
    println!("{text}");
    ensure!(code == Some(0) && report["findings"] == Json::Array(Vec::new()), "{text}");
    let injected = report["injected"].as_array().context("no faults")?;
    ensure!(injected.len() >= 3 && injected.iter().all(|i| i["first_row"].is_number()), "{injected:#?}");
    for counter in ["transactions", "rows", "lane_writes", "ddls"] {
        ensure!(report["summary"][counter].as_u64() > Some(0), "no {counter}: {text}");
    }
    Ok(())
}

/// Only the target's fence stops a thawed worker from repeating its successor's writes, so a run without the
/// fence must find duplicates.
#[tokio::test(flavor = "multi_thread")]
async fn duplicate_rows_are_found_without_the_fence() -> Result<()> {
    let broken = "no_epoch,no_seq,no_kill,no_ddl_kill,no_ddl_wait";
    let (code, text, report) = run("worker-asleep", 6, 0, &["--force-duplicate"], broken).await?;
    println!("{text}");
    // The checker itself must find the damage, and `dmctl diff` must agree with it.
    ensure!(code == Some(1) && report["findings"].to_string().contains("duplicated"), "{text}");
    ensure!(report["summary"]["diffs"]["disagreements"] == Json::Array(Vec::new()), "{text}");
    Ok(())
}

/// Imitates a package's user: no checkout, no servers but the machine's MariaDB, and a shell that is set up for production.
#[tokio::test(flavor = "multi_thread")]
async fn a_run_outside_a_checkout_uses_the_installed_server_and_no_profile() -> Result<()> {
    let scratch = Scratch::new("packaged")?;
    let run_packaged = async |name: &str, args: &[&str]| {
        let printed = scratch.path().join(name);
        let mut process = Program::new("env")
            .arg("--chdir")
            .arg(scratch.path())
            .arg(dm_chaos())
            .args(["run", "--scenario=leader-kill", "--seed=1", "--minutes=0", "--faults=1"])
            .args(args)
            .env("RAFT_DM_CACHE", scratch.path().join("cache"))
            // Every dmctl that reads one of these files fails.
            .env("DM_PROFILE", "/nonexistent/profile.toml")
            .env("DM_JOIN_TOKEN_PATH", scratch.path())
            .output_to(&printed)
            .start()?;
        let ended = process.wait_for_exit(RUN_TIMEOUT).await;
        let text = std::fs::read_to_string(&printed)?;
        anyhow::Ok((ended.with_context(|| text.clone())?.code(), text))
    };

    let (code, text) = run_packaged("missing", &["--target=mysql-8.4"]).await?;
    ensure!(code == Some(1) && text.contains("`--target mariadb`") && !text.contains("deploy/"), "{text}");

    let (code, text) = run_packaged("default", &[]).await?;
    println!("{text}");
    ensure!(code == Some(0) && text.contains("--sources mariadb,mariadb"), "{text}");
    ensure!(text.contains("`dmctl diff` agrees with the checker"), "{text}");
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_worker_without_access_to_the_target_finds_nothing() -> Result<()> {
        let (code, text, report) = run("ops-worker-without-target", 1, 2, &[], "").await?;
        println!("{text}");
        ensure!(code == Some(0) && report["summary"]["health_checks"]["incidents_survived"] == 2, "{text}");
        Ok(())
    }

    /// Two faults between masters at each of three distances. For all kinds of fault: `dm-chaos run --scenario masters --minutes 6`.
    #[tokio::test(flavor = "multi_thread")]
    async fn faults_between_masters_find_nothing() -> Result<()> {
        let (code, text, report) = run(
            "masters",
            4,
            6,
            &["--distances=0,30,200", "--sources=mysql-5.7,mariadb", "--target=mysql-8.0"],
            "",
        )
        .await?;
        println!("{text}");
        ensure!(code == Some(0) && report["findings"] == Json::Array(Vec::new()), "{text}");
        ensure!(
            text.contains("--sources mysql-5.7,mariadb --target mysql-8.0")
                && text.contains("are 200 ms apart"),
            "{text}"
        );
        let injected = report["injected"].as_array().context("no faults")?;
        ensure!(injected.len() >= 6, "only {} faults", injected.len());
        ensure!(injected.iter().all(|i| i["first_row"].is_number()), "{injected:#?}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn worker_faults_find_nothing_on_the_tidb_stand_in() -> Result<()> {
        let (code, text, report) = run("worker", 4000, 4, &["--target=tidb-stand-in"], "").await?;
        ensure!(code == Some(0) && report["findings"] == Json::Array(Vec::new()), "{text}");
        ensure!(report["injected"][1].is_object() && report["summary"]["ddls"].as_u64() > Some(10), "{text}");
        Ok(())
    }

    /// Injects faults into every component. For a longer run, use `dm-chaos run --minutes 30`.
    #[tokio::test(flavor = "multi_thread")]
    async fn mixed_faults_find_nothing() -> Result<()> {
        let (code, text, report) = run("mixed", 20_261_125, 15, &[], "").await?;
        println!("{text}");
        ensure!(code == Some(0) && report["findings"] == Json::Array(Vec::new()), "{text}");
        let injected = report["injected"].as_array().context("no faults")?;
        ensure!(injected.len() >= 15, "only {} faults", injected.len());
        ensure!(injected.iter().all(|i| i["first_row"].is_number()), "{injected:#?}");
        let between_masters =
            injected.iter().filter(|i| i["fault"].as_str().is_some_and(|f| f.starts_with("masters-")));
        ensure!(between_masters.count() >= 1, "nothing between masters: {text}");
        let count = |what: &str| report["summary"][what].as_u64().unwrap_or(0);
        ensure!(
            count("transactions") > 10_000
                && count("rows") > 10_000
                && count("lane_writes") > 1_000
                && count("ddls") > 50
                && count("silences") > 0
                && count("transfers") > 0
                && report["summary"]["operations"][0].as_u64().is_some_and(|answered| answered > 200),
            "{text}"
        );
        Ok(())
    }
}
