//! A load of the tables that are added to a task which has run. The stream stands still meanwhile, and goes on from where it stood.
use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_target::{AddedTables, CheckpointRow, LoadState, Resume, ResumePoint};

use super::{job::Load, note::Note};
use crate::{
    failure::Failure,
    rules::Rules,
    source::{ServerLocation, SourceProof},
    unit::{
        added::{AddedTo, Addition, Followed},
        copy_rules_text,
        packed::pack,
        rules_of, rules_text,
        sync::AtTarget,
    },
};

impl Load<'_> {
    /// Which tables it copies.
    pub(super) fn rules(&self) -> Result<Rules, Failure> {
        let rules = Rules::new(&self.context.subtask)?;
        Ok(match &self.added {
            Some(added) => rules.copying_beyond(rules_of(&added.rules)?),
            None => rules,
        })
    }

    /// Whether these are the records of this load, and not of an earlier one of the task.
    pub(super) fn goes_on_with(&self, state: &LoadState) -> bool {
        let own = |note: Note| {
            note.added == self.added && note.rules == Some(copy_rules_text(&self.context.subtask))
        };
        state.planned && !state.finished && (self.added.is_none() || Note::parse(&state.note).is_ok_and(own))
    }

    /// The binlog file from which on a stream that has begun needs the source's binlog.
    pub(super) fn stream_position(&self, resume: &Resume) -> Result<Option<ServerLocation>, Failure> {
        let Some(checkpoint) = &resume.checkpoint else { return Ok(None) };
        let position = match &resume.resume_point {
            ResumePoint::Position(position) => position.clone(),
            ResumePoint::Gtid(_) => SourceProof::parse(&checkpoint.position_proof)?.map(|proof| {
                BinlogPosition::new(proof.reached.map_or(proof.file, |reached| reached.file), 4)
            }),
        };
        let at = position.map(|position| BinlogLocation { position, gtids: String::new() });
        Ok(at.map(|at| ServerLocation { server: checkpoint.source_identity.clone(), at }))
    }

    /// One packet gives the stream the new rules, the definitions of the tables, and which of their changes it has to pass over.
    pub(super) async fn join_stream(
        &self,
        note: &Note,
        added: &AddedTo,
        checkpoint: &CheckpointRow,
    ) -> Result<(), Failure> {
        let subtask = &self.context.subtask;
        let addition = Addition::of(&added.rules, &rules_text(subtask))?;
        let (mut stored, _) = AtTarget::read(checkpoint)?;
        // From a time when the task had them before.
        stored.tables.retain(|table| !addition.has(&table.name()));
        for table in &note.tables {
            stored.add_created(&table.source(), table.create.clone());
        }
        let tables = AddedTables {
            schemas: pack(stored.encode(), self.attachment.max_packet()),
            windows: format!("{}\n{}", checkpoint.windows, note.loaded()).trim_start().to_owned(),
            rules: Followed::by(subtask).encode(),
        };
        self.attachment.finish_added_load(tables).await.map_err(|e| self.target(&e))
    }
}
