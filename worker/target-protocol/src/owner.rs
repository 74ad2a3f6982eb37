//! SQL for writes to the meta schema that must be fenced although the worker has no attachment.

use crate::damage::clear_damage_sql;
use crate::literal::text_literal;
use crate::names::{CONTROL_LANE, MetaNames};
use crate::spec::{MAIN_STREAM, TargetSpec};

/// SQL that tests whether a worker still owns its source.
#[derive(Debug, Clone)]
pub struct OwnerSql {
    /// A query for the epoch of the last takeover. It returns no row if another cluster owns the source.
    pub epoch_query: String,
    /// A condition that holds from the worker's takeover until a takeover in another epoch.
    pub condition: String,
    /// A statement that deletes the record of [`crate::record_damage`] if the condition holds.
    pub clear_damage: String,
}

impl OwnerSql {
    /// Builds the SQL for the source, cluster and epoch of `spec`.
    pub fn new(spec: &TargetSpec) -> Self {
        let clusters: Vec<String> =
            spec.former_clusters.iter().chain([&spec.cluster_id]).map(|id| text_literal(id)).collect();
        let epoch_query = format!(
            "SELECT `epoch` FROM {} WHERE `source_id` = {} AND `stream` = {MAIN_STREAM} AND `lane` = {CONTROL_LANE} \
             AND `cluster_id` IN ({})",
            MetaNames::new(spec).lane,
            text_literal(&spec.source_id),
            clusters.join(", ")
        );

        let condition = format!("({epoch_query}) = {}", spec.epoch);
        Self { clear_damage: format!("{} AND {condition}", clear_damage_sql(spec)), epoch_query, condition }
    }
}
