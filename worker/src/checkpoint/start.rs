//! The point from which the main stream starts.
use dm_binlog::{BinlogLocation, GtidSet};
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{Attachment, ExecutedSet, StartPoint};
use tracing::info;

use crate::{
    checkpoint::{StoredTables, followed::Followed, packed::pack},
    context::SubtaskContext,
    failure::Failure,
    source::SourceProof,
};

/// What proves later that the source still has this file. A task that ends with its copy needs no proof, and its account may not be
/// allowed to read the binlog.
pub async fn proof_of(context: &SubtaskContext, file: &str) -> Result<String, Failure> {
    if file.is_empty() {
        return Ok(String::new());
    }
    match SourceProof::read(&context.source, &context.identity, file).await {
        Err(failure) if !context.subtask.task_mode.syncs() => {
            info!(%failure, "the binlog can't be read, and is not needed");
            Ok(String::new())
        }
        proof => proof.map(|proof| proof.to_text()),
    }
}

/// Everything up to this point of the source counts as applied; `tables` are `SHOW CREATE TABLE` texts as of it.
///
/// The GTIDs are used where the source names transactions by GTID, the position elsewhere.
pub async fn start_point(
    context: &SubtaskContext,
    attachment: &Attachment,
    at: &BinlogLocation,
    tables: impl IntoIterator<Item = (TableName, String)> + Send,
) -> Result<StartPoint, Failure> {
    // A GTID set given by a person needs no file.
    let proof = proof_of(context, &at.position.file).await?;
    let executed = if context.gtid_mode() {
        let set = GtidSet::parse(context.identity.flavor, &at.gtids).map_err(|e| {
            Failure::new(Code::GtidUnparseable, format!("the start {:?} is not a GTID set", at.gtids))
                .cause(e)
        })?;
        ExecutedSet::from_gtid_set(set)
    } else {
        // The generation is given by the target when the stream begins; it numbers the set itself.
        ExecutedSet::up_to_position(0, at.position.clone())
    };
    let mut stored = StoredTables::default();
    for (name, create) in tables {
        stored.add_created(&name, create);
    }
    Ok(StartPoint {
        executed,
        source_identity: context.identity.text(),
        position_proof: proof,
        schemas: pack(stored.encode(), attachment.max_packet()),
        windows: String::new(),
        rules: Followed::by(&context.subtask).encode(),
        beside: Vec::new(),
    })
}
