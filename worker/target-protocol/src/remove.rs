//! Deletes a source's stored progress from the meta schema (`start-task --remove-meta`).

use dm_failpoints::{Failpoint, hold};

use crate::{
    error::{ConnectionRole, TargetError},
    link::Link,
    literal::{quote_identifier, text_literal},
    meta_rows::{self, RowLock},
    meta_table::MetaTable,
    names::{CONTROL_LANE, MetaNames},
    spec::{MAIN_STREAM, META_REMOVED_ROW, TargetSpec},
};

/// The optional tables and DM's tables, as (suffix after the task name, column with the source id).
const OTHER_META_TABLES: [(&str, &str); 14] = [
    (MetaTable::Diff.suffix(), "source_id"),
    (MetaTable::DiffSql.suffix(), "source_id"),
    (MetaTable::Verification.suffix(), "source_id"),
    (MetaTable::Validation.suffix(), "source_id"),
    (MetaTable::ValidationError.suffix(), "source_id"),
    (MetaTable::SyncerCheckpoint.suffix(), "id"),
    ("_syncer_sharding_meta", "source_id"),
    ("_onlineddl", "id"),
    ("_loader_checkpoint", "id"),
    ("_lightning_checkpoint_list", "source_name"),
    ("_validator_checkpoint", "source"),
    ("_validator_pending_change", "source"),
    ("_validator_error_change", "source"),
    ("_validator_table_status", "source"),
];

/// Deletes all meta rows of the source, including DM's. Leaves an empty control row and a row that records
/// the removal. Must be called in stage CREATING, after [`crate::create_meta`], and is idempotent.
///
/// The control row carries this worker's epoch. A delayed removal by a previous owner therefore fails, and
/// that owner's other requests match no row.
pub async fn remove_meta(spec: &TargetSpec) -> Result<(), TargetError> {
    if !spec.may_create {
        return Err(TargetError::Misuse {
            message: "the meta rows may only be removed in stage CREATING".to_owned(),
        });
    }

    let names = MetaNames::new(spec);
    let mut link = Link::open(spec, ConnectionRole::Meta).await?;
    let tables = format!(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = {}",
        text_literal(&spec.meta_schema)
    );
    let present: Vec<String> = link.rows(&tables, spec.limits.statement).await?;

    let outcome = delete_source_rows(&mut link, spec, &names, &present).await;
    // An open transaction ends with its connection.
    link.close().await;
    outcome
}

/// Checks the owner and deletes the source's rows in one transaction. `present` lists the tables of the meta
/// schema.
async fn delete_source_rows(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
    present: &[String],
) -> Result<(), TargetError> {
    let source = text_literal(&spec.source_id);
    link.execute(spec.profile.begin.as_bytes(), spec.limits.statement).await?;
    // The row locks make a previous owner's request either commit before the removal or fail after it.
    for row in meta_rows::read_lane_rows(link, spec, names, RowLock::ForUpdate).await? {
        spec.check_owner(&row.cluster_id)?;
        if row.epoch > spec.epoch {
            return Err(TargetError::Fenced { epoch: spec.epoch, epoch_found: row.epoch });
        }
    }

    let mut statements = vec![
        // Keep any row that a later owner has inserted since the check.
        format!("DELETE FROM {} WHERE `source_id` = {source} AND `epoch` <= {}", names.lane, spec.epoch),
        format!(
            "INSERT INTO {} (`source_id`, `stream`, `lane`, `cluster_id`, `epoch`, `attempt`, `seq`, `generation`, \
             `low`, `done`) VALUES ({source}, {MAIN_STREAM}, {CONTROL_LANE}, {}, {}, 0, 0, 0, '', '')",
            names.lane,
            text_literal(&spec.cluster_id),
            spec.epoch
        ),
    ];
    for table in [&names.checkpoint, &names.ddl, &names.load, &names.definition] {
        statements.push(format!("DELETE FROM {table} WHERE `source_id` = {source}"));
    }
    // The next load must know that the target may still hold rows from the previous run.
    statements.push(format!(
        "INSERT INTO {} (`source_id`, `stream`, `generation`, `executed`, `source_identity`, `position_proof`, \
         `table_schemas`, `windows`) VALUES ({source}, {META_REMOVED_ROW}, 0, '', '', '', '', '')",
        names.checkpoint
    ));

    for (suffix, column) in OTHER_META_TABLES {
        let name = format!("{}{suffix}", spec.task);
        if present.contains(&name) {
            statements.push(format!(
                "DELETE FROM {}.{} WHERE `{column}` = {source}",
                names.schema,
                quote_identifier(&name)
            ));
        }
    }
    statements.push("COMMIT".to_owned());

    hold(Failpoint::BeforeRemove);
    link.execute(statements.join(";").as_bytes(), spec.limits.statement).await?;
    hold(Failpoint::AfterRemove);
    tracing::info!(source = %spec.source_id, task = %spec.task, "removed the task's checkpoint from the target");
    Ok(())
}
