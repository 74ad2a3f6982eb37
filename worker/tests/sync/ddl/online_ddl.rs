//! Online schema changes, imitated with the statements that gh-ost and pt-online-schema-change execute.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result};
use dm_proto::worker::MetaStage;
use dm_tests::{Database, Flavor};
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use crate::harness::fixture::WorkerFixture;

/// Tables of the schema `shop`.
const TABLES: &str = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop'";

/// The column and key attributes that MySQL and MariaDB report identically.
const COLUMN_DEFINITIONS: &str = "SELECT COLUMN_NAME, ORDINAL_POSITION, COLUMN_TYPE, IS_NULLABLE, COLUMN_KEY FROM \
     information_schema.COLUMNS WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = 't'";

/// Waits for the target to catch up, and asserts that it equals the source but has none of the tools' tables.
pub(super) async fn assert_equal_without_shadow_tables(fixture: &WorkerFixture) -> Result<()> {
    fixture.wait_caught_up().await?;
    let diff = fixture.compare(&["shop"]).await?;
    assert!(diff.tables_compared > 0 && diff.only_in_target.is_empty() && diff.tables.is_empty(), "{diff}");
    assert!(diff.only_in_source.iter().all(|t| t.starts_with("shop._")), "{diff}");
    for table in fixture.target.rows(TABLES).await? {
        assert!(!table.starts_with("'_"), "{table}");
    }
    assert_eq!(
        fixture.source.rows(COLUMN_DEFINITIONS).await?,
        fixture.target.rows(COLUMN_DEFINITIONS).await?
    );
    Ok(())
}

/// Statements that create and fill the table to be altered.
pub(super) const SETUP: [&str; 3] = [
    "CREATE DATABASE shop",
    "CREATE TABLE shop.t (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(20), w INT)",
    "INSERT INTO shop.t (v, w) VALUES ('one', 1), ('two', 2), ('three', 3), ('four', 4)",
];

/// Runs gh-ost's statements up to the cut-over. gh-ost applies binlog changes as ordinary statements on the
/// ghost table.
pub(super) async fn run_ghost_copy(source: &Database, alter: &[&str], columns: &str) -> Result<()> {
    source
        .run(&[
            "drop /* gh-ost */ table if exists `shop`.`_t_gho`",
            "drop /* gh-ost */ table if exists `shop`.`_t_del`",
            "drop /* gh-ost */ table if exists `shop`.`_t_ghc`",
            "create /* gh-ost */ table `shop`.`_t_ghc` (id bigint unsigned auto_increment, last_update timestamp not null \
             DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, hint varchar(64) charset ascii not null, value \
             varchar(4096) charset ascii not null, primary key(id), unique key hint_uidx(hint)) auto_increment=256",
            "create /* gh-ost */ table `shop`.`_t_gho` like `shop`.`t`",
        ])
        .await?;
    source.run(alter).await?;
    let copy = |ignore: &str, which: &str| {
        format!(
            "insert /* gh-ost `shop`.`t` */ {ignore} into `shop`.`_t_gho` ({columns}) (select {columns} from `shop`.`t` force \
             index (`PRIMARY`) where {which} lock in share mode)"
        )
    };
    source
        .run(&[
            "insert /* gh-ost */ into `shop`.`_t_ghc` (id, hint, value) values (NULLIF(1, 0), 'heartbeat', 'now') on duplicate \
             key update last_update=NOW(), value=VALUES(value)",
            &copy("ignore", "id <= 2"),
            // gh-ost reads this application change from the binlog and repeats it on the ghost table.
            "update shop.t set v = 'changed' where id = 1",
            &copy("", "id = 1").replace("insert", "replace"),
            &copy("ignore", "id > 2"),
        ])
        .await
}

pub(super) const GHOST_SENTRY: [&str; 2] = [
    "create /* gh-ost */ table `shop`.`_t_del` (id int auto_increment primary key) engine=InnoDB comment='ghost-cut-over-sentry'",
    "drop /* gh-ost */ table if exists `shop`.`_t_del`",
];
pub(super) const GHOST_SWAP: &str =
    "rename /* gh-ost */ table `shop`.`t` to `shop`.`_t_del`, `shop`.`_t_gho` to `shop`.`t`";

pub(super) async fn run_ghost_cut_over(source: &Database) -> Result<()> {
    source.run(&GHOST_SENTRY).await?;
    source.run(&[GHOST_SWAP, "drop /* gh-ost */ table if exists `shop`.`_t_ghc`"]).await
}

async fn assert_ghost_changes_replicate(flavor: Flavor, gtid: bool) -> Result<()> {
    let fixture = WorkerFixture::start(flavor, flavor, gtid).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;
    let alter = [
        "alter /* gh-ost */ table `shop`.`_t_gho` ADD COLUMN added INT NOT NULL DEFAULT 7 AFTER id, ADD INDEX (v), MODIFY w BIGINT",
        "alter /* gh-ost */ table `shop`.`_t_gho` AUTO_INCREMENT=5",
    ];
    run_ghost_copy(&fixture.source, &alter, "id, v, w").await?;
    fixture.wait_caught_up().await?;
    // The target table is not altered before the cut-over.
    assert_eq!(fixture.target.rows(COLUMN_DEFINITIONS).await?.len(), 3);
    run_ghost_cut_over(&fixture.source).await?;
    fixture
        .source
        .run(&[
            "INSERT INTO shop.t (v, w, added) VALUES ('after', 5000000000, 8)",
            "UPDATE shop.t SET added = id",
        ])
        .await?;
    assert_equal_without_shadow_tables(&fixture).await?;
    // Clean up after the first change, abandon a second change, and complete a third.
    fixture.source.run(&["drop /* gh-ost */ table if exists `shop`.`_t_del`"]).await?;
    run_ghost_copy(
        &fixture.source,
        &["alter /* gh-ost */ table `shop`.`_t_gho` ADD COLUMN wrong INT"],
        "id, v, w",
    )
    .await?;
    run_ghost_copy(
        &fixture.source,
        &["alter /* gh-ost */ table `shop`.`_t_gho` DROP COLUMN added"],
        "id, v, w",
    )
    .await?;
    run_ghost_cut_over(&fixture.source).await?;
    fixture
        .source
        .run(&["DELETE FROM shop.t WHERE id = 2", "INSERT INTO shop.t (v) VALUES ('last')"])
        .await?;
    assert_equal_without_shadow_tables(&fixture).await
}

/// Starts a workload that writes to `shop.t` until `stop` is set and tolerates new columns.
pub(crate) fn spawn_writer(source: &Database, stop: &Arc<AtomicBool>) -> JoinHandle<Result<u32>> {
    let (stop, opts) = (Arc::clone(stop), source.opts());
    tokio::spawn(async move {
        let mut conn = mysql_async::Conn::new(opts).await?;
        let mut n = 0;
        let mut pace = crate::harness::pace::per_second(40);
        while !stop.load(Ordering::Relaxed) {
            pace.tick().await;
            for sql in [
                format!("INSERT INTO shop.t (v, w) VALUES ('w{n}', {n})"),
                format!("UPDATE shop.t SET w = w + 1 WHERE id % 5 = {}", n % 5),
                format!("DELETE FROM shop.t WHERE w > 20 AND id % 3 = {}", n % 3),
            ] {
                match conn.query_drop(sql).await {
                    // The triggers and the copy take locks in different orders.
                    Err(mysql_async::Error::Server(e)) if matches!(e.code, 1213 | 1205) => {}
                    done => done?,
                }
            }
            n += 1;
        }
        conn.disconnect().await?;
        Ok(n)
    })
}

/// Imitates pt-online-schema-change, including its triggers, under concurrent writes.
async fn assert_percona_change_replicates(flavor: Flavor) -> Result<()> {
    let fixture = WorkerFixture::start(flavor, flavor, true).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let writer = spawn_writer(&fixture.source, &stop);
    let source = &fixture.source;
    source
        .run(&[
            "CREATE TABLE `shop`.`_t_new` (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `v` varchar(20) DEFAULT NULL,\n  `w` int \
             DEFAULT NULL,\n  PRIMARY KEY (`id`)\n) ENGINE=InnoDB",
            "ALTER TABLE `shop`.`_t_new` ADD COLUMN added INT NOT NULL DEFAULT 7, ADD KEY by_w (w)",
            "CREATE TRIGGER `shop`.`pt_osc_shop_t_del` AFTER DELETE ON `shop`.`t` FOR EACH ROW DELETE IGNORE FROM \
             `shop`.`_t_new` WHERE `shop`.`_t_new`.`id` <=> OLD.`id`",
            "CREATE TRIGGER `shop`.`pt_osc_shop_t_upd` AFTER UPDATE ON `shop`.`t` FOR EACH ROW BEGIN DELETE IGNORE FROM \
             `shop`.`_t_new` WHERE !(OLD.`id` <=> NEW.`id`) AND `shop`.`_t_new`.`id` <=> OLD.`id`; REPLACE INTO \
             `shop`.`_t_new` (`id`, `v`, `w`) VALUES (NEW.`id`, NEW.`v`, NEW.`w`); END",
            "CREATE TRIGGER `shop`.`pt_osc_shop_t_ins` AFTER INSERT ON `shop`.`t` FOR EACH ROW REPLACE INTO \
             `shop`.`_t_new` (`id`, `v`, `w`) VALUES (NEW.`id`, NEW.`v`, NEW.`w`)",
            "INSERT LOW_PRIORITY IGNORE INTO `shop`.`_t_new` (`id`, `v`, `w`) SELECT `id`, `v`, `w` FROM `shop`.`t` LOCK IN \
             SHARE MODE /*pt-online-schema-change 4711 copy table*/",
            "ANALYZE TABLE `shop`.`_t_new` /* pt-online-schema-change */",
            "RENAME TABLE `shop`.`t` TO `shop`.`_t_old`, `shop`.`_t_new` TO `shop`.`t`",
        ])
        .await?;
    leader
        .wait_for_subtask("rows flow", Duration::from_secs(60), |s| {
            s.sync.as_ref().is_some_and(|p| p.transactions > 20)
        })
        .await?;
    source
        .run(&[
            "DROP TABLE IF EXISTS `shop`.`_t_old`",
            "DROP TRIGGER IF EXISTS `shop`.`pt_osc_shop_t_del`",
            "DROP TRIGGER IF EXISTS `shop`.`pt_osc_shop_t_upd`",
            "DROP TRIGGER IF EXISTS `shop`.`pt_osc_shop_t_ins`",
            "UPDATE shop.t SET added = id WHERE id < 3",
        ])
        .await?;
    stop.store(true, Ordering::Relaxed);
    assert!(tokio::time::timeout(Duration::from_secs(60), writer).await??? > 0);
    assert_equal_without_shadow_tables(&fixture).await
}

#[tokio::test(flavor = "multi_thread")]
async fn percona_on_mariadb() -> Result<()> {
    assert_percona_change_replicates(Flavor::MariaDb).await
}

/// Kills the worker at every step of an online schema change: while the change is recorded, and around each
/// of its statements.
async fn kill_at_every_step(flavor: Flavor, gtid: bool) -> Result<()> {
    let mut fixture = WorkerFixture::start(flavor, flavor, gtid).await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&SETUP).await?;
    fixture.wait_caught_up().await?;
    drop(leader);
    let points = [
        "before_checkpoint",
        "after_checkpoint",
        "before_intent",
        "after_intent",
        "before_ddl",
        "after_statement",
        "after_done",
    ];
    let mut columns = "id, v, w".to_owned();
    for (round, point) in (0u64..).zip(points) {
        let alters = [
            format!(
                "alter /* gh-ost */ table `shop`.`_t_gho` ADD COLUMN a{round} INT NOT NULL DEFAULT {round}"
            ),
            format!(
                "alter /* gh-ost */ table `shop`.`_t_gho` ADD COLUMN b{round} INT, ADD INDEX i{round} (a{round})"
            ),
        ];
        let epoch = 10 * (round + 1);
        let early = point.ends_with("checkpoint");
        let leader = fixture.start_sync(epoch, epoch, MetaStage::MetaCreated).await?;
        if early {
            fixture.hold(point)?;
        }
        run_ghost_copy(&fixture.source, &[&alters[0], &alters[1]], &columns).await?;
        if !early {
            fixture.wait_caught_up().await?;
            fixture.hold(point)?;
        }
        run_ghost_cut_over(&fixture.source).await?;
        fixture.kill_at(point).await?;
        drop(leader);
        fixture
            .source
            .run(&[&format!("INSERT INTO shop.t (v, w, b{round}) VALUES ('{point}', {round}, 1)")])
            .await?;
        let _leader = fixture.start_sync(epoch + 1, epoch + 1, MetaStage::MetaCreated).await?;
        assert_equal_without_shadow_tables(&fixture).await.with_context(|| point)?;
        columns.push_str(&format!(", a{round}, b{round}"));
    }
    assert_eq!(fixture.target.rows(COLUMN_DEFINITIONS).await?.len(), 3 + 2 * points.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_killed_at_every_step() -> Result<()> {
    kill_at_every_step(Flavor::MariaDb, true).await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn ghost_on_mariadb() -> Result<()> {
        assert_ghost_changes_replicate(Flavor::MariaDb, true).await
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_killed_at_every_step() -> Result<()> {
        kill_at_every_step(Flavor::MySql, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ghost_on_mysql() -> Result<()> {
        assert_ghost_changes_replicate(Flavor::MySql, true).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ghost_by_position() -> Result<()> {
        assert_ghost_changes_replicate(Flavor::MySql, false).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn percona_on_mysql() -> Result<()> {
        assert_percona_change_replicates(Flavor::MySql).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn killed_at_every_step_by_position() -> Result<()> {
        kill_at_every_step(Flavor::MariaDb, false).await
    }
}
