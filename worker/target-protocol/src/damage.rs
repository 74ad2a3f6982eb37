//! The record that rows on the target may be wrong. It outlives the worker, until a diff finds all
//! tables equal or the task is started again.

use crate::{
    error::{ConnectionRole, TargetError},
    link::Link,
    literal::text_literal,
    meta_rows::extra_row_sql,
    names::MetaNames,
    spec::{DAMAGE_ROW, TargetSpec},
};

/// Stores why rows on the target may be wrong. Every later takeover returns the description in
/// [`crate::ResumeState::damage`].
///
/// The write is not fenced, because what a previous owner has observed still holds.
pub async fn record_damage(spec: &TargetSpec, description: &[u8]) -> Result<(), TargetError> {
    execute_unfenced(spec, &extra_row_sql(spec, &MetaNames::new(spec), DAMAGE_ROW, description)).await
}

/// Deletes the description that [`record_damage`] stored.
pub(crate) async fn clear_damage(spec: &TargetSpec) -> Result<(), TargetError> {
    execute_unfenced(spec, clear_damage_sql(spec).as_bytes()).await
}

pub(crate) fn clear_damage_sql(spec: &TargetSpec) -> String {
    let table = MetaNames::new(spec).checkpoint;
    let source = text_literal(&spec.source_id);
    format!("DELETE FROM {table} WHERE `source_id` = {source} AND `stream` = {DAMAGE_ROW}")
}

async fn execute_unfenced(spec: &TargetSpec, statement: &[u8]) -> Result<(), TargetError> {
    let mut link = Link::open(spec, ConnectionRole::Meta).await?;
    let outcome = link.execute(statement, spec.limits.statement).await;
    link.close().await;
    outcome.map(drop)
}
