//! `ListTables`, which feeds the web page's view of a task's tables.

use anyhow::{Result, ensure};
use dm_proto::pb::{
    ListTablesRequest, ListTablesResponse, TableOrder, TableStage, TableStatus, master_client::MasterClient,
};
use dm_tests::{FixtureOptions, Migration, pairs, wait_until_value};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);

async fn list(m: &Migration, request: ListTablesRequest) -> Result<ListTablesResponse> {
    let mut client = MasterClient::connect(format!("http://{}", m.cluster.master_addrs())).await?;
    Ok(client.list_tables(ListTablesRequest { task: "shop".to_owned(), ..request }).await?.into_inner())
}

async fn wait_for_list(
    m: &Migration,
    is_reached: impl Fn(&ListTablesResponse) -> bool,
) -> Result<ListTablesResponse> {
    wait_until_value(TIMEOUT, "the list of tables", async || {
        let response = list(m, ListTablesRequest::default()).await?;
        ensure!(is_reached(&response), "{response:?}");
        Ok(Some(response))
    })
    .await
}

/// Returns the stage, the copied rows, the inserts, the updates and the deletes of each table.
fn describe(response: &ListTablesResponse) -> Vec<String> {
    let line = |t: &TableStatus| {
        let rows = t.rows_copied.map_or("-".to_owned(), |rows| rows.to_string());
        format!(
            "{} {}: {} {rows} {} {} {}",
            t.source,
            t.table,
            t.stage().label(),
            t.inserts,
            t.updates,
            t.deletes
        )
    };
    response.tables.iter().map(line).collect()
}

async fn names(m: &Migration, request: ListTablesRequest) -> Result<Vec<String>> {
    Ok(list(m, request).await?.tables.into_iter().map(|table| table.table).collect())
}

async fn check_pages(m: &Migration) -> Result<()> {
    let page = |order: TableOrder, descending, offset| ListTablesRequest {
        order: order.into(),
        descending,
        offset,
        limit: 2,
        ..Default::default()
    };
    assert_eq!(names(m, page(TableOrder::TablesByName, false, 2)).await?, ["shop.later", "shop.merged"]);
    assert_eq!(names(m, page(TableOrder::TablesByRowsCopied, true, 0)).await?, ["shop.large", "shop.merged"]);
    assert_eq!(names(m, page(TableOrder::TablesByChanges, true, 0)).await?, ["shop.Orders", "shop.merged"]);
    assert!(names(m, page(TableOrder::TablesByName, false, u32::MAX)).await?.is_empty());

    let filtered = list(m, ListTablesRequest { filter: "P.or".to_owned(), ..Default::default() }).await?;
    assert_eq!((filtered.tables.len(), filtered.matching, filtered.total), (1, 1, 4));
    let refused = list(m, ListTablesRequest { limit: 1001, ..Default::default() }).await?;
    assert!(!refused.result && refused.msg.contains("at most 1000"), "{refused:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_merges_the_tables_of_all_sources() -> Result<()> {
    let mut options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
    options.extra_sources.push(options.source.clone());
    let migration = Migration::prepare(options, "shop", &["s1", "s2"], &["shop"]).await?;
    migration
        .run(async |m| {
            for (source, names) in m.sources().zip([["a", "c", "d"], ["b", "e", "f"]]) {
                source.run(&["CREATE DATABASE shop"]).await?;
                for name in names {
                    source.run(&[&format!("CREATE TABLE shop.{name} (id INT PRIMARY KEY)")]).await?;
                }
            }
            m.start_task().await?;
            wait_for_list(m, |list| list.total == 6).await?;

            let page =
                |descending| ListTablesRequest { descending, offset: 1, limit: 2, ..Default::default() };
            assert_eq!(names(m, page(false)).await?, ["shop.b", "shop.c"]);
            assert_eq!(names(m, page(true)).await?, ["shop.e", "shop.d"]);
            Ok(())
        })
        .await
}

mod extended {
    use super::*;

    /// Prints the time of a page. A limit on it would fail on a busy machine.
    #[tokio::test(flavor = "multi_thread")]
    async fn the_last_page_and_the_report_of_ten_thousand_tables_are_complete() -> Result<()> {
        let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
        let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
        migration
            .run(async |m| {
                m.source.run(&["CREATE DATABASE shop", "CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
                m.start_task().await?;

                // The list comes from the source's catalog, so the target need not spend minutes on these tables.
                for thousand in 0..10 {
                    let create = |n| format!("CREATE TABLE shop.t{thousand}{n:03} (id INT) ENGINE = MEMORY");
                    let statements = Vec::from_iter((0..1000).map(create)).join(";");
                    m.source.run(&["SET sql_log_bin = 0", &statements]).await?;
                }
                m.source.run(&["DROP TABLE shop.t"]).await?;
                wait_for_list(m, |list| list.total == 10_000).await?;

                for offset in [0, 0, 0, 9900, 9900, 9900] {
                    let began = std::time::Instant::now();
                    let page = names(m, ListTablesRequest { offset, ..Default::default() }).await?;
                    println!("the page at {offset} took {:?}", began.elapsed());
                    assert_eq!(page, Vec::from_iter((offset..offset + 100).map(|n| format!("shop.t{n:04}"))));
                }

                let report = m.cluster.dmctl(&["report", "shop", "--file", "-"]).await?;
                assert_eq!(report.stdout.matches("<tr><td>shop.t").count(), 10_000);
                Ok(())
            })
            .await
    }
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn tables_are_listed_through_the_load_the_sync_a_diff_and_a_restart() -> Result<()> {
        let options = FixtureOptions::between(pairs::MARIADB_TO_MARIADB, 1);
        let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
        migration
            .run(async |m| {
                let schema = [
                    "CREATE DATABASE shop",
                    "USE shop",
                    "CREATE TABLE Orders (id INT PRIMARY KEY, n INT) SELECT 1 AS id, 0 AS n",
                    "CREATE TABLE large (id INT PRIMARY KEY) SELECT seq AS id FROM seq_1_to_20000",
                    "CREATE TABLE part_1 (id INT PRIMARY KEY) SELECT 1 AS id",
                    "CREATE TABLE part_2 (id INT PRIMARY KEY) SELECT 2 AS id",
                ];
                m.source.run(&schema).await?;
                let route = "{schema-pattern: shop, table-pattern: 'part_*', target-schema: shop, target-table: merged}";
                m.task.extra.push(format!("routes: {{parts: {route}}}"));
                m.task.instance.push("route-rules: [parts]".to_owned());
                m.task.instance.push("loader: {max-rows-per-second: 1}".to_owned());
                m.cluster.start_task(&m.task).await?;

                let is_unfinished = |t: &TableStatus| {
                    matches!(t.stage(), TableStage::TableWaiting | TableStage::TableCopying) && t.estimated_rows.is_some()
                };
                wait_for_list(m, |list| list.total == 3 && list.tables.iter().any(is_unfinished)).await?;
                m.command(&["limit-load", "shop"]).await?;
                m.wait_replicated().await?;

                let changes = [
                    "USE shop",
                    "INSERT INTO Orders VALUES (2, 0), (3, 0), (4, 0)",
                    "UPDATE Orders SET n = 1 WHERE id < 3",
                    "DELETE FROM Orders WHERE id = 4",
                    "INSERT INTO part_1 VALUES (3)",
                    "INSERT INTO part_2 VALUES (4)",
                    "CREATE TABLE later (id INT PRIMARY KEY)",
                ];
                m.source.run(&changes).await?;
                let replicated = [
                    "s1 shop.Orders: not verified 1 3 2 1",
                    "s1 shop.large: not verified 20000 0 0 0",
                    "s1 shop.later: not verified - 0 0 0",
                    "s1 shop.merged: not verified 2 2 0 0",
                ];
                let before = wait_for_list(m, |list| describe(list) == replicated).await?;
                check_pages(m).await?;

                m.target.run(&["DELETE FROM shop.large WHERE id = 7"]).await?;
                assert_eq!(m.cluster.dmctl(&["diff", "shop"]).await?.code, 1);
                let by_stage = ListTablesRequest { order: TableOrder::TablesByStage.into(), ..Default::default() };
                let compared = list(m, by_stage).await?;
                assert_eq!(describe(&compared)[..2], ["s1 shop.large: different 20000 0 0 0", "s1 shop.Orders: verified 1 3 2 1"]);
                assert!(compared.tables[0].verified_at_ms == 0 && compared.tables[1].verified_at_ms >= before.now_ms);

                m.cluster.kill9("w1")?;
                let lost = list(m, ListTablesRequest::default()).await?;
                assert!(lost.result && lost.tables.is_empty() && !lost.sources[0].error.is_empty(), "{lost:?}");

                // The target stores the copied rows and the results, but not the counts of changes.
                m.cluster.restart("w1")?;
                let is_restored = |list: &ListTablesResponse| {
                    describe(list).first().is_some_and(|line| line == "s1 shop.Orders: verified 1 0 0 0")
                        && list.sources[0].counted_since_ms >= lost.now_ms
                };
                wait_for_list(m, is_restored).await.map(drop)
            })
            .await
    }
}
