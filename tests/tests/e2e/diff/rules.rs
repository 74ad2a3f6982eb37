//! Tests tasks with routes, filters and merged shards.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{FixtureOptions, Migration};
use serde_json::json;

use super::commands::{DiffCommands as _, METHODS, SOURCES, TASK, any_servers, with_migration};
use super::sql::{count, execute, fill, keyed, sorted_rows};

#[tokio::test]
async fn routed_tables_are_selected_by_either_name() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, "CREATE DATABASE excluded").await?;
        execute(&m.source, &["orders", "users", "excluded.t"].map(|table| keyed(table, 20)).concat()).await?;
        m.task.instance.push("route-rules: [r]".to_owned());
        let route = "schema-pattern: shop, table-pattern: orders, target-schema: store, target-table: sales";
        m.task.extra.push(format!("routes: {{r: {{{route}}}}}"));
        m.start_task().await?;
        execute(&m.target, "DELETE FROM store.sales WHERE id = 1; UPDATE users SET v = 0 WHERE id < 3")
            .await?;
        let (sales, users) = (("store.sales", [1, 0, 0]), ("users", [0, 0, 2]));

        let all = m.diff(&["-s", SOURCES[0]]).await?;
        all.assert_damage(&[sales, users])?;
        all.assert_field("store.sales", "sourceTables", json!(["shop.orders"]))?;
        ensure!(all.names() == ["users", "store.sales"] && all.json["rows"] == 40, "{all}");
        for name in ["shop.orders", "store.sales", "store.*"] {
            m.diff(&["--tables", name]).await?.assert_damage(&[sales]).context(name)?;
        }
        // A typing error must not look like a successful verification.
        for (args, named) in [
            (&["diff", "unknown"][..], "unknown"),
            (&["diff", TASK, "-s", "unknown"], "unknown"),
            (&["diff", TASK, "--tables", "shop.users,shop.unknown"], "shop.unknown"),
            (&["diff", TASK, "--tables", "excluded.t"], "excluded.t"),
        ] {
            let output = m.cluster.dmctl(args).await?;
            let is_named = output.stdout.contains(named) || output.stderr.contains(named);
            ensure!(output.code == 2 && is_named, "{args:?}: {output:?}");
        }
        m.diff(&["--tables", "shop.orders", "--repair", "--yes"]).await?.assert_repaired(&[sales])?;
        ensure!(
            count(&m.target, "store.sales WHERE id = v").await? == 20,
            "the routed table is not repaired"
        );
        m.diff(&[]).await?.assert_damage(&[users])
    })
    .await
}

const FILTERS: &str = "
filters:
  keep: {schema-pattern: shop, table-pattern: archived, events: [delete], action: Ignore}
expression-filter:
  odd: {schema: shop, table: evens, insert-value-expr: 'v % 2 = 1'}
  negative: {schema: shop, table: positive, update-new-value-expr: 'v < 0'}";

#[tokio::test]
async fn filtered_rows_are_neither_reported_nor_repaired() -> Result<()> {
    with_migration(any_servers(), async |m| {
        let tables = ["recent", "evens", "archived", "positive"];
        execute(&m.source, &tables.map(|table| keyed(table, 40)).concat()).await?;
        let rules =
            ["mydumper: {where: 'id > 10'}", "filter-rules: [keep]", "expression-filters: [odd, negative]"];
        m.task.instance.extend(rules.map(str::to_owned));
        m.task.extra.push(FILTERS.to_owned());
        m.start_task().await?;
        // `where` does not apply to the binlog, so the target receives row 0.
        execute(&m.source, "INSERT INTO recent VALUES (0, 0); INSERT INTO evens VALUES (41, 41), (42, 42)")
            .await?;
        m.wait_synced().await?;
        m.diff(&[]).await?.assert_equal()?;

        let migrated = "SELECT 1, id, v FROM recent UNION ALL SELECT 2, id, v FROM evens";
        let before = sorted_rows(&m.target, migrated).await?;
        let script = "DELETE FROM recent WHERE id = 20; UPDATE recent SET v = 9 WHERE id = 0;
                      INSERT INTO recent VALUES (-1, 0); DELETE FROM evens WHERE id = 20;
                      UPDATE evens SET v = 1 WHERE id = 22";
        execute(&m.target, script).await?;
        m.find_and_repair(&[("recent", [1, 1, 1]), ("evens", [1, 0, 1])]).await?;
        ensure!(
            sorted_rows(&m.target, migrated).await? == before,
            "the repair did not restore the migrated rows"
        );

        execute(&m.source, "DELETE FROM archived WHERE id > 37; UPDATE positive SET v = -1 WHERE id > 38")
            .await?;
        // A filter on deletes cannot explain a missing row.
        execute(&m.target, "DELETE FROM archived WHERE id = 20").await?;
        for (report, missing) in [(m.diff(&[]).await?, 1), (m.repair().await?, 0)] {
            report.assert_table("archived", [missing, 0, 0], 3)?;
            report.assert_table("positive", [0; 3], 2)?;
            report.assert_code(2)?;
        }
        for table in ["archived", "positive"] {
            let rows = count(&m.target, &format!("{table} WHERE id = v")).await?;
            ensure!(rows == 30, "table {table} has {rows} of its 30 loaded rows");
        }
        Ok(())
    })
    .await
}

const SHARD_ROWS: u64 = 2_500;
const EXTRACT: &str = "extract-table: {table-regexp: '.*_(.*)', target-column: shard}, \
                       extract-source: {source-regexp: 'source-0(.*)', target-column: origin}";
/// The shards' ids alternate, so that no key range belongs to one shard. `id % 4` is 0 or 1 on the first source.
const DISTINCT_IDS: &str = "n * 4 + @shard, n";
const SAME_IDS: &str = "n, n";

fn two_sources() -> FixtureOptions {
    let mut options = any_servers();
    options.extra_sources.push(options.source.clone());
    options
}

/// Creates two shards of `table` on each of the first `sources` sources.
async fn create_shards(m: &Migration, table: &str, sources: usize, key: &str, values: &str) -> Result<()> {
    for (number, server) in [&m.source, &m.extra_sources[0]].into_iter().take(sources).enumerate() {
        for shard in 0..2 {
            let name = format!("{table}_{shard}");
            let (overall, rows) = (number * 2 + shard, fill(&name, SHARD_ROWS, values));
            execute(
                server,
                &format!("SET @shard = {overall}; CREATE TABLE {name} (id INT {key}, v INT); {rows}"),
            )
            .await?;
        }
    }
    Ok(())
}

/// Routes the shards of each table to that table, with further settings of the route.
fn merge_shards(m: &mut Migration, tables: [(&str, &str); 3]) {
    m.task.instance.push(format!("route-rules: [{}]", tables.map(|(table, _)| table).join(", ")));
    m.task.extra.push("shard-mode: optimistic\nroutes:".to_owned());
    m.task.extra.extend(tables.map(|(table, more)| {
        format!("  {table}: {{schema-pattern: shop, table-pattern: '{table}_*', target-schema: shop, target-table: {table}, {more}}}")
    }));
}

async fn target_rows(m: &Migration, tables: [(&str, &str); 3]) -> Result<Vec<Vec<String>>> {
    let mut rows = Vec::new();
    for (table, _) in tables {
        rows.push(sorted_rows(&m.target, &format!("SELECT * FROM {table}")).await?);
    }
    Ok(rows)
}

#[tokio::test]
async fn merged_shards_without_a_unique_key_are_compared() -> Result<()> {
    with_migration(two_sources(), async |m| {
        create_shards(m, "single", 1, "PRIMARY KEY", SAME_IDS).await?;
        create_shards(m, "merged", 2, "", SAME_IDS).await?;
        create_shards(m, "tagged", 2, "", SAME_IDS).await?;
        let script = "CREATE TABLE single (id INT NOT NULL, v INT, KEY (id));
                      CREATE TABLE tagged (id INT, v INT, shard VARCHAR(4), origin INT)";
        execute(&m.target, script).await?;
        let tables = [("single", ""), ("merged", ""), ("tagged", EXTRACT)];
        merge_shards(m, tables);
        m.start_task().await?;
        m.diff(&[]).await?.assert_equal()?;
        let loaded = target_rows(m, tables).await?;
        for (table, _) in tables {
            let script = format!(
                "DELETE FROM {table} WHERE id = 7 LIMIT 1; INSERT INTO {table} (id, v) VALUES (0, 0);
                 INSERT INTO {table} SELECT * FROM {table} WHERE id = 2400 LIMIT 1"
            );
            execute(&m.target, &script).await?;
        }
        m.find_and_repair(&tables.map(|(table, _)| (table, [1, 2, 0]))).await?;
        ensure!(target_rows(m, tables).await? == loaded, "the repair did not restore the loaded rows");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_repair_keeps_the_rows_of_other_shards() -> Result<()> {
    with_migration(two_sources(), async |m| {
        let tables = [("busy", ""), ("conflict", ""), ("archive", "")];
        for (table, _) in tables {
            create_shards(m, table, 2, "PRIMARY KEY", DISTINCT_IDS).await?;
        }
        merge_shards(m, tables);
        m.start_task().await?;
        // The first source's worker searches for extra rows, and cannot hold the second source's stream.
        let churn = async {
            let mut conn = super::writers::connect(&m.extra_sources[0]).await?;
            for id in (20_002..).step_by(4) {
                let sql = format!("INSERT INTO busy_0 VALUES ({id}, 0); DELETE FROM busy_0 WHERE id = {id} - 4; DO SLEEP(0.005)");
                super::writers::commit(&mut conn, &sql).await?;
            }
            anyhow::Ok(())
        };
        let rounds = async {
            for _ in 0..5 {
                execute(&m.target, "INSERT INTO busy VALUES (0, 0); DELETE FROM busy WHERE id IN (4, 6)").await?;
                m.find_and_repair(&[("busy", [2, 1, 0])]).await?;
            }
            anyhow::Ok(())
        };
        tokio::select! {
            failed = churn => failed?,
            compared = rounds => compared?,
        }

        // Both sources now have the id 4, and the target keeps the rows of a truncated shard.
        execute(&m.extra_sources[0], "TRUNCATE archive_1; SET sql_log_bin = 0; INSERT INTO conflict_0 VALUES (4, -1)").await?;
        m.wait_synced().await?;
        let before = target_rows(m, tables).await?;
        m.detach(&["--repair", "--yes"]).await?;
        let report = m.wait_result().await?;
        report.assert_table("conflict", [1, 0, 0], 0)?;
        report.assert_table("archive", [0, 0, 0], SHARD_ROWS)?;
        ensure!(target_rows(m, tables).await?[1..] == before[1..], "the repair changed rows: {report}");
        Ok(())
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn merged_shards_with_a_unique_key_are_compared() -> Result<()> {
        with_migration(two_sources(), async |m| {
            create_shards(m, "single", 1, "PRIMARY KEY", DISTINCT_IDS).await?;
            create_shards(m, "merged", 2, "PRIMARY KEY", DISTINCT_IDS).await?;
            create_shards(m, "tagged", 2, "PRIMARY KEY", SAME_IDS).await?;
            let tagged = "CREATE TABLE tagged (id INT, v INT, shard VARCHAR(4), origin INT, PRIMARY KEY (origin, shard, id))";
            execute(&m.target, tagged).await?;
            let tables = [("single", ""), ("merged", ""), ("tagged", EXTRACT)];
            merge_shards(m, tables);
            for method in METHODS {
                m.start_task_with(&format!("method: {method}")).await?;
                let (report, loaded) = (m.diff(&[]).await?, target_rows(m, tables).await?);
                report.assert_equal().context(method)?;
                report.assert_field("merged", "sources", json!(SOURCES))?;
                ensure!(report.json["rows"] == 10 * SHARD_ROWS, "{report}");
                // The last two extra rows have extracted values that belong to no shard.
                let script = "DELETE FROM single WHERE v = 7; UPDATE single SET v = 0 WHERE id = 9001;
                          INSERT INTO single VALUES (6, 1);
                          DELETE FROM merged WHERE v = 7; UPDATE merged SET v = 0 WHERE id IN (9001, 9002);
                          INSERT INTO merged VALUES (0, 0), (99999, 0);
                          DELETE FROM tagged WHERE id = 7 AND shard = '1';
                          UPDATE tagged SET v = 0 WHERE id = 2400 AND origin = 2;
                          INSERT INTO tagged VALUES (0, 0, '0', 2), (1, 1, '9', 1), (1, 1, '0', 9)";
                execute(&m.target, script).await?;
                let damage = [("single", [2, 1, 1]), ("merged", [4, 2, 2]), ("tagged", [2, 3, 2])];
                m.find_and_repair(&damage).await.context(method)?;
                ensure!(target_rows(m, tables).await? == loaded, "method {method} did not restore the loaded rows");
            }

            // One script has the statements of both sources.
            let loaded = target_rows(m, tables).await?;
            let script = "DELETE FROM merged WHERE v = 7; UPDATE merged SET v = 0 WHERE id IN (9001, 9002);
                      INSERT INTO merged VALUES (0, 0)";
            execute(&m.target, script).await?;
            m.apply_script(&m.write_script("shards", &[("merged", [4, 1, 2])]).await?).await?;
            ensure!(target_rows(m, tables).await? == loaded, "the script did not restore the loaded rows");

            // A repair of one source must not take the other source's rows for extra rows.
            execute(&m.target, "UPDATE merged SET v = 0 WHERE id IN (9001, 9002, 9003)").await?;
            let report = m.diff(&["-s", SOURCES[1], "--repair", "--yes"]).await?;
            ensure!(report.names() == ["merged", "tagged"] && report.json["repaired"] == 2, "{report}");
            m.diff(&[]).await?.assert_damage(&[("merged", [0, 0, 1])])
        })
        .await
    }
}
