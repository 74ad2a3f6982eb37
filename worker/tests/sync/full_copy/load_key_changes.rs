//! A table keeps its copied ranges through DDL only if the key's values and their order stay.
use anyhow::{Context, Result};
use dm_tests::Flavor;

use crate::{
    full_copy::{
        load_resume::{TIMEOUT, load_fixture},
        load_rounds::{finish_and_compare, log_count, start_slow_load},
    },
    harness::{fixture::WorkerFixture, leader::Leader},
    repair::healing::AUTO_REPAIR,
};

const RESTART: &str = "copying a table again";

/// Changes a partly copied table, whose `new_id` has the opposite order of `id`. Returns when the servers are equal.
async fn load_with_ddl(key_type: &str, ddl: &str, heals: bool) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 0, 0).await?;
    if heals {
        fixture.add_rules("", &format!("{AUTO_REPAIR}\n"));
    }
    let create = format!(
        "CREATE TABLE shop.t (id {key_type} PRIMARY KEY, new_id {key_type} NOT NULL, v TEXT) \
         SELECT seq AS id, 4001 - seq AS new_id, REPEAT('x', 500) AS v FROM shop.seq_1_to_4000"
    );
    fixture.source.run(&["DROP TABLE shop.k, shop.n", &create, "ANALYZE TABLE shop.t"]).await?;
    let leader = start_slow_load(&fixture).await?;
    fixture.source.run(&[&format!("ALTER TABLE shop.t {ddl}"), "CREATE TABLE shop.later (id INT)"]).await?;
    fixture.target.wait_for_row("SHOW TABLES FROM shop LIKE 'later'").await?;
    finish_and_compare(&fixture, &leader).await.with_context(|| ddl.to_owned())?;
    Ok((fixture, leader))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_gets_other_values_restarts_the_table() -> Result<()> {
    for (key_type, ddl) in [
        (
            "INT",
            "DROP PRIMARY KEY, CHANGE id old_id INT, CHANGE new_id id BIGINT NOT NULL, ADD PRIMARY KEY (id)",
        ),
        ("INT", "DROP id, CHANGE new_id id INT NOT NULL, ADD PRIMARY KEY (id)"),
    ] {
        let (fixture, _leader) = load_with_ddl(key_type, ddl, false).await?;
        assert_eq!(log_count(&fixture, RESTART)?, 1, "{ddl}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_widened_key_keeps_its_ranges_and_is_named_as_unverified() -> Result<()> {
    let (fixture, leader) = load_with_ddl("VARCHAR(8)", "MODIFY id VARCHAR(20) NOT NULL", false).await?;
    assert_eq!(log_count(&fixture, RESTART)?, 0);
    let named = leader.wait_for_subtask("an outdated table", TIMEOUT, |report| {
        let mut tables = report.verification.iter().flat_map(|verification| &verification.tables);
        tables.any(|table| table.table == "shop.t" && table.state == "outdated")
    });
    named.await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_key_keeps_its_ranges_and_is_verified() -> Result<()> {
    let (fixture, leader) = load_with_ddl("INT", "CHANGE id number INT NOT NULL", true).await?;
    assert_eq!(log_count(&fixture, RESTART)?, 0);
    let verification = leader.wait_until_healed().await?.verification.context("no verification")?;
    assert!(verification.verified > 0 && verification.outdated == 0, "{verification:?}");
    Ok(())
}
