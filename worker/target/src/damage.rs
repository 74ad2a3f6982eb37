//! The record that rows on the target may be wrong. It outlives the worker, until the task is started again.

use crate::error::{ConnectionRole, TargetError};
use crate::link::Link;
use crate::literal::text_string;
use crate::names::Names;
use crate::rows::store_beside;
use crate::spec::{DAMAGE_ROW, TargetSpec};

/// Stores why rows on the target may be wrong. Every later takeover returns the description in
/// [`crate::ResumeState::damage`].
///
/// The write is not fenced, because what a previous owner has observed still holds.
pub async fn record_damage(spec: &TargetSpec, description: &[u8]) -> Result<(), TargetError> {
    run(spec, &store_beside(spec, &Names::new(spec), DAMAGE_ROW, description)).await
}

/// Deletes the description that [`record_damage`] stored.
pub(crate) async fn clear_damage(spec: &TargetSpec) -> Result<(), TargetError> {
    let (table, source) = (Names::new(spec).checkpoint, text_string(&spec.source_id));
    run(
        spec,
        format!("DELETE FROM {table} WHERE `source_id` = {source} AND `stream` = {DAMAGE_ROW}").as_bytes(),
    )
    .await
}

async fn run(spec: &TargetSpec, statement: &[u8]) -> Result<(), TargetError> {
    let mut link = Link::open(spec, ConnectionRole::Meta).await?;
    let outcome = link.run(statement, spec.limits.packet).await;
    link.close().await;
    outcome.map(drop)
}
