//! Removing what a source's former life has left in the meta schema (`start-task --remove-meta`).

use dm_failpoints::{Failpoint, hold};

use crate::error::{ConnectionRole, TargetError};
use crate::link::Link;
use crate::literal::{ident, text_string};
use crate::names::{CONTROL_LANE, Names};
use crate::rows;
use crate::spec::{ANEW_ROW, MAIN_STREAM, TargetSpec};

/// DM's tables and those of our validation, by what follows the task's name, with the column that names the source.
const OTHERS: [(&str, &str); 11] = [
    ("validation", "source_id"),
    ("validation_error", "source_id"),
    ("syncer_checkpoint", "id"),
    ("syncer_sharding_meta", "source_id"),
    ("onlineddl", "id"),
    ("loader_checkpoint", "id"),
    ("lightning_checkpoint_list", "source_name"),
    ("validator_checkpoint", "source"),
    ("validator_pending_change", "source"),
    ("validator_error_change", "source"),
    ("validator_table_status", "source"),
];

/// Meta stage CREATING, after [`crate::create_meta`]: removes all rows of this source, ours and DM's, and leaves a bare lane
/// -1 row, and one that says so. Repeating it is harmless.
///
/// That row carries our epoch. So an attempt of a former owner that comes late removes nothing (it finds a higher epoch),
/// and a packet of one matches no row.
pub async fn remove_meta(spec: &TargetSpec) -> Result<(), TargetError> {
    if !spec.may_create {
        return Err(TargetError::Misuse {
            message: "the meta rows may only be removed in stage CREATING".to_owned(),
        });
    }
    let names = Names::new(spec);
    let mut link = Link::open(spec, ConnectionRole::Meta).await?;
    let tables = format!(
        "SELECT table_name FROM information_schema.tables WHERE table_schema = {}",
        text_string(&spec.meta_schema)
    );
    let present: Vec<String> = link.rows(&tables, spec.limits.packet).await?;
    let outcome = remove(&mut link, spec, &names, &present).await;
    // An open transaction ends with its connection.
    link.close().await;
    outcome
}

async fn remove(
    link: &mut Link,
    spec: &TargetSpec,
    names: &Names,
    present: &[String],
) -> Result<(), TargetError> {
    let source = text_string(&spec.source_id);
    link.run(spec.profile.begin.as_bytes(), spec.limits.packet).await?;
    // The rows are locked: a former owner's packet on its way commits before this, or is refused after it.
    for row in rows::lanes(link, spec, names, true).await? {
        spec.check_owner(&row.cluster_id)?;
        if row.epoch > spec.epoch {
            return Err(TargetError::Fenced { epoch: spec.epoch, epoch_found: row.epoch });
        }
    }
    let mut statements = vec![
        // Not one that a later owner has put in since it was looked.
        format!("DELETE FROM {} WHERE `source_id` = {source} AND `epoch` <= {}", names.lane, spec.epoch),
        format!(
            "INSERT INTO {} (`source_id`, `stream`, `lane`, `cluster_id`, `epoch`, `attempt`, `seq`, `generation`, \
             `low`, `done`) VALUES ({source}, {MAIN_STREAM}, {CONTROL_LANE}, {}, {}, 0, 0, 0, '', '')",
            names.lane,
            text_string(&spec.cluster_id),
            spec.epoch
        ),
    ];
    for table in [&names.checkpoint, &names.ddl, &names.load, &names.definition] {
        statements.push(format!("DELETE FROM {table} WHERE `source_id` = {source}"));
    }
    // What was copied in that life is still there: whoever loads it again has to know.
    statements.push(format!(
        "INSERT INTO {} (`source_id`, `stream`, `generation`, `executed`, `source_identity`, `position_proof`, \
         `table_schemas`, `windows`) VALUES ({source}, {ANEW_ROW}, 0, '', '', '', '', '')",
        names.checkpoint
    ));
    for (suffix, column) in OTHERS {
        let name = format!("{}_{suffix}", spec.task);
        if present.contains(&name) {
            statements.push(format!(
                "DELETE FROM {}.{} WHERE `{column}` = {source}",
                names.schema,
                ident(&name)
            ));
        }
    }
    statements.push("COMMIT".to_owned());
    hold(Failpoint::BeforeRemove);
    link.run(statements.join(";").as_bytes(), spec.limits.packet).await?;
    hold(Failpoint::AfterRemove);
    tracing::info!(source = %spec.source_id, task = %spec.task, "the stored progress of the task is removed from the target");
    Ok(())
}
