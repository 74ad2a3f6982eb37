//! Withholds `synced` from a task whose rows a hazard may have changed, on this worker and on its successors.
use dm_proto::error::Code;
use dm_target::TargetError;
use dm_worker_db::failure::Failure;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{
    context::{SubtaskContext, target_spec},
    status::SubtaskStatus,
    verification::{self, ALL_TABLES, DAMAGE_FINDING, DAMAGE_REASON},
};

const REPAIR_ADVICE: &str = "Rows on the target may already be wrong: after removing the cause, run `resume-task` and \
     `dmctl diff --repair`. The task reports `synced` again when a diff has found all tables equal. If you have \
     verified the rows in another way, run `stop-task` and `start-task` instead.";

/// The hazard's error, as the target stores it in JSON.
#[derive(Serialize, Deserialize)]
struct DamageRecord {
    code: i32,
    message: String,
}

/// Records in the status and on the target that rows may be wrong, which keeps `synced` false. A failed write
/// to the target is only logged. Returns `hazard` with advice to repair the rows.
pub(crate) async fn record_damage(context: &SubtaskContext, hazard: Failure) -> Failure {
    if let Err(error) = store_damage(context, &hazard).await {
        warn!(%error, "cannot record on the target that rows may be wrong; the finding will be lost when this worker stops");
    }

    let remedy = format!("{} {REPAIR_ADVICE}", hazard.error.workaround);
    hazard.workaround(remedy)
}

/// Works like [`record_damage`], but fails if the target has not stored the record.
pub(super) async fn store_damage(context: &SubtaskContext, hazard: &Failure) -> Result<(), TargetError> {
    let record = DamageRecord { code: hazard.error.code, message: hazard.error.message.clone() };
    let json = serde_json::json!(record).to_string();
    verification::add_risk(&context.status, &ALL_TABLES, DAMAGE_REASON);
    report_damage(&context.status, record);

    verification::flush(context).await;
    dm_target::record_damage(&target_spec(context), json.as_bytes()).await
}

/// Reports the stored finding that rows may be wrong, which a takeover has read from the target, and keeps
/// `synced` false. If `json` does not parse, its text becomes the message.
pub fn restore_damage(status: &SubtaskStatus, json: &[u8]) {
    let as_text = |_| DamageRecord { code: 0, message: String::from_utf8_lossy(json).into_owned() };
    report_damage(status, serde_json::from_slice(json).unwrap_or_else(as_text));
}

/// Adds the finding that rows may be wrong, and keeps the subtask from reporting `synced`.
fn report_damage(status: &SubtaskStatus, DamageRecord { code, message }: DamageRecord) {
    let finding = Failure::new(Code::from_number(code).unwrap_or(Code::TargetAutomation), message)
        .context("rows on the target may be wrong, so `synced` stays false");
    status.set_findings(DAMAGE_FINDING, &[finding.workaround(REPAIR_ADVICE)]);
    status.sync.set_synced_withheld(true);
}
