//! Every tool shows what a skip discards.

use anyhow::Result;
use dm_tests::Server;

use super::incident::{TASK, assert_contains, counts, provoke, run_remedy, start, view};

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_skip_reports_all_that_it_discards() -> Result<()> {
        let setup = [
            "CREATE TABLE customers (id INT PRIMARY KEY, name TEXT)",
            "CREATE TABLE orders (id INT PRIMARY KEY, c INT, FOREIGN KEY (c) REFERENCES customers (id) ON DELETE CASCADE)",
            "CREATE TABLE notes (id INT PRIMARY KEY, text TEXT)",
            "CREATE DATABASE other",
            "CREATE TABLE other.t (id INT)",
        ];
        let f = start([Server::MySql80, Server::MariaDb], &setup, |_| {}).await?;
        let transaction = [
            "SET binlog_transaction_compression = ON",
            "INSERT INTO customers VALUES (1, 'private source')",
            "INSERT INTO orders VALUES (1, 1), (2, 1)",
            "INSERT INTO other.t VALUES (1)",
        ];
        let failed =
            provoke(&f, &["INSERT INTO customers VALUES (1, 'private \x1b[2J')"], &transaction).await?;
        assert_eq!(counts(&failed), ["`shop`.`customers` 1/0/0", "`shop`.`orders` 2/0/0"]);
        assert_eq!(failed["countsComplete"], true);
        let shown = view(&f, &["binlog", "show", TASK]).await?;
        assert_contains(
            &shown,
            &["index PRIMARY of `shop`.`customers`", r"name *  'private source'  'private \u{1b}[2J'"],
        );
        for command in ["query-status", "doctor"] {
            let summary = "discards the whole transaction: `shop`.`customers` (1 inserted), `shop`.`orders` (2 inserted)\n";
            assert_contains(&view(&f, &[command]).await?, &[summary]);
        }
        let status = f.cluster.dmctl(&["query-status", TASK]).await?.stdout;
        assert_contains(
            &status,
            &["discards the whole transaction (3 row changes)", "dmctl binlog overwrite shop"],
        );
        for text in [status, f.cluster.dmctl(&["doctor"]).await?.stdout, f.cluster.member("w1")?.log_text()?]
        {
            assert!(!text.contains("private source"), "{text}");
        }
        assert_contains(
            &run_remedy(&f, "skip").await?,
            &["discards the whole transaction", "`shop`.`orders` (2 inserted"],
        );
        assert_eq!(f.target.value::<String>("SELECT COUNT(*) FROM shop.orders").await?, "0");

        // The binlog lacks the orders that the foreign key deletes.
        let note = "INSERT INTO notes VALUES (1, '')";
        let failed = provoke(&f, &[note], &[note, "DELETE FROM customers"]).await?;
        assert_eq!(counts(&failed), ["`shop`.`customers` 0/0/1", "`shop`.`notes` 1/0/0"]);
        assert_contains(&run_remedy(&f, "skip").await?, &["possibly changes that could not be counted"]);

        // The task fails at the statement, before it has read the last rows.
        let mixed = [
            "SET binlog_format = MIXED",
            "INSERT INTO notes VALUES (2, UUID())",
            "INSERT INTO notes VALUES (3, 'a statement')",
            "INSERT INTO notes VALUES (4, UUID()), (5, UUID())",
        ];
        let failed = provoke(&f, &[], &mixed).await?;
        assert_eq!(counts(&failed), ["`shop`.`notes` 3/0/0"]);
        assert!(failed["countsComplete"] == false && failed["statement"] == "", "{failed}");
        assert_contains(
            &f.cluster.dmctl(&["binlog", "overwrite", TASK]).await?.stdout,
            &["no conflicting row"],
        );
        run_remedy(&f, "skip").await.map(drop)
    }
}
