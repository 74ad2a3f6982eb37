//! Tests that missing meta rows, or those of another cluster, stop a takeover.

use dm_target::{Attachment, TargetError, TargetSpec, create_meta, remove_meta};
use dm_tests::{Database, DatabaseOptions, Flavor};
use mysql_async::prelude::Queryable as _;

use crate::lanes::empty_start_point;
use crate::support::{gtid_mode, prepare, spec, start_target};

async fn meta_stages(flavor: Flavor) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    let mut plain = spec(&db, "stages", 1, mode);
    assert!(matches!(create_meta(&plain).await, Err(TargetError::Misuse { .. })));
    // In stage CREATED, the meta tables must exist.
    let error = Attachment::take_over(plain.clone()).await.unwrap_err();
    assert!(matches!(error, TargetError::MetaMissing { .. }), "{error:?}");
    prepare(&db, "stages", mode).await;
    // Creating again changes nothing.
    let mut creating = plain.clone();
    creating.may_create = true;
    create_meta(&creating).await.unwrap();

    let (attachment, _) = Attachment::take_over(plain.clone()).await.unwrap();
    attachment.begin(empty_start_point(&plain)).await.unwrap();
    attachment.close().await.unwrap();

    // Another cluster.
    let mut foreign = plain.clone();
    foreign.cluster_id = "cluster-b".to_owned();
    foreign.epoch = 9;
    let expected = TargetError::Foreign { found: "cluster-a".to_owned(), ours: "cluster-b".to_owned() };
    assert_eq!(Attachment::take_over(foreign.clone()).await.unwrap_err(), expected);
    foreign.may_create = true;
    assert_eq!(create_meta(&foreign).await.unwrap_err(), expected);
    foreign.adopt = true;
    create_meta(&foreign).await.unwrap();
    foreign.adopt = false;
    let (attachment, resume) = Attachment::take_over(foreign.clone()).await.unwrap();
    assert_eq!(resume.checkpoint.unwrap().source_identity, "synthetic");
    attachment.close().await.unwrap();
    plain.epoch = 10;
    plain.adopt = true;
    assert!(matches!(Attachment::take_over(plain).await, Err(TargetError::Foreign { .. })), "only once");
    // A recovered cluster owns the rows of the cluster that it was recovered from.
    foreign.former_clusters = vec!["cluster-0".to_owned(), foreign.cluster_id];
    foreign.cluster_id = "cluster-c".to_owned();
    foreign.epoch = 10;
    create_meta(&foreign).await.unwrap();
    let (attachment, _) = Attachment::take_over(foreign.clone()).await.unwrap();
    attachment.close().await.unwrap();
    foreign.former_clusters.clear();

    // Deleting a lane row loses the progress in its `done` column.
    foreign.epoch = 11;
    let mut conn = db.conn().await.unwrap();
    for (sql, missing) in [
        ("DELETE FROM dm_meta.stages_lane WHERE lane = 2", "lane 2"),
        ("DELETE FROM dm_meta.stages_lane WHERE lane = -1", "lane -1"),
        ("DROP TABLE dm_meta.stages_ddl", "stages_ddl"),
    ] {
        conn.query_drop(sql).await.unwrap();
        match Attachment::take_over(foreign.clone()).await {
            Err(TargetError::MetaMissing { what }) => assert!(what.contains(missing), "{what}"),
            other => panic!("{sql}: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_or_foreign_meta_stops_on_mariadb() {
    meta_stages(Flavor::MariaDb).await;
}

/// MySQL 5.6, and tables in the format COMPACT, allow keys of 767 bytes a column.
#[tokio::test(flavor = "multi_thread")]
async fn meta_tables_fit_the_767_byte_key_limit() {
    let options = DatabaseOptions::default().line("innodb-default-row-format=compact");
    let db = Database::start(Flavor::MariaDb, options).await.unwrap();
    let mode = gtid_mode(Flavor::MariaDb);
    prepare(&db, "short", mode).await;
    let spec = spec(&db, "short", 1, mode);
    let (attachment, _) = Attachment::take_over(spec.clone()).await.unwrap();
    attachment.begin(empty_start_point(&spec)).await.unwrap();
    attachment.close().await.unwrap();
}

/// Checks that `remove_meta` deletes the previous run's rows, including DM's, and that the previous owner can
/// neither write nor remove anything afterwards.
async fn check_remove_meta(flavor: Flavor) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    prepare(&db, "gone", mode).await;
    let first = spec(&db, "gone", 5, mode);
    let (zombie, _) = Attachment::take_over(first.clone()).await.unwrap();
    zombie.begin(empty_start_point(&first)).await.unwrap();
    let mut conn = db.conn().await.unwrap();
    let rows = "INSERT INTO dm_meta.gone_syncer_checkpoint (id, cp_schema, cp_table, table_info) VALUES \
                ('source-1', '', '', 'null'), ('source-2', '', '', 'null')";
    conn.query_drop(rows).await.unwrap();
    let mut second = spec(&db, "gone", 6, mode);
    assert!(matches!(remove_meta(&second).await, Err(TargetError::Misuse { .. })), "not in stage CREATED");
    second.may_create = true;
    for _ in 0..2 {
        create_meta(&second).await.unwrap();
        remove_meta(&second).await.unwrap();
    }
    let left: Vec<String> = conn.query("SELECT id FROM dm_meta.gone_syncer_checkpoint").await.unwrap();
    assert_eq!(left, ["source-2"], "other sources' progress stays");
    let definitions: Option<u64> =
        conn.query_first("SELECT COUNT(*) FROM dm_meta.gone_definition").await.unwrap();
    assert_eq!(definitions, Some(0));
    // The previous owner cannot write.
    let rejected = zombie.checkpoint(dm_target::CheckpointUpdate {
        source_identity: Some("late".to_owned()),
        ..Default::default()
    });
    let error = rejected.await.unwrap_err();
    assert!(matches!(error, TargetError::Fenced { .. } | TargetError::Refused1242 { .. }), "{error:?}");
    // The previous owner cannot remove the new owner's rows.
    let (attachment, resume) = Attachment::take_over(second.clone()).await.unwrap();
    assert!(resume.checkpoint.is_none() && resume.generation == 0);
    attachment.begin(empty_start_point(&second)).await.unwrap();
    let late = TargetSpec { may_create: true, ..first };
    assert!(matches!(remove_meta(&late).await, Err(TargetError::Fenced { epoch_found: 6, .. })));
    let mut foreign = TargetSpec { cluster_id: "cluster-b".to_owned(), epoch: 9, ..late };
    assert!(matches!(remove_meta(&foreign).await, Err(TargetError::Foreign { .. })));
    attachment.checkpoint(dm_target::CheckpointUpdate::default()).await.unwrap();
    attachment.close().await.unwrap();
    // `--adopt-meta` adopts the rows before they are removed.
    foreign.adopt = true;
    create_meta(&foreign).await.unwrap();
    remove_meta(&foreign).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn previous_progress_is_removed_on_mariadb() {
    check_remove_meta(Flavor::MariaDb).await;
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn missing_or_foreign_meta_stops_on_mysql() {
        meta_stages(Flavor::MySql).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn previous_progress_is_removed_on_mysql() {
        check_remove_meta(Flavor::MySql).await;
    }
}
