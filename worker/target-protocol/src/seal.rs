//! The seal: a checkpoint row that says that a cutover has put the target in charge. It keeps any cluster from running
//! the subtask again, until `--remove-meta` deletes it.

use crate::{literal::text_literal, meta_table::MetaTable, spec::SEAL_ROW};

/// The statements about one subtask's seal. A takeover returns the seal in [`crate::ResumeState::is_sealed`].
#[derive(Debug, Clone)]
pub struct SealSql {
    /// Writes the seal, and then invalidates the requests of every earlier takeover.
    pub begin: [String; 2],
    /// Returns a row if the seal is complete.
    pub select: String,
    /// Removes the seal.
    pub delete: String,
    checkpoint: String,
    row: String,
}

impl SealSql {
    /// Builds the statements for the subtask of `task` on `source_id`.
    pub fn new(meta_schema: &str, task: &str, source_id: &str) -> Self {
        let table = |table: MetaTable| table.quoted(meta_schema, task);
        let checkpoint = table(MetaTable::Checkpoint);
        let lane = table(MetaTable::Lane);
        let source = text_literal(source_id);
        let row = format!("WHERE `source_id` = {source} AND `stream` = {SEAL_ROW}");

        Self {
            begin: [
                format!(
                    "REPLACE INTO {checkpoint} (`source_id`, `stream`, `generation`, `executed`, `source_identity`, \
                     `position_proof`, `table_schemas`, `windows`) VALUES ({source}, {SEAL_ROW}, 0, '', '', '', '', '')"
                ),
                format!("UPDATE {lane} SET `seq` = `seq` + 1 WHERE `source_id` = {source}"),
            ],
            select: format!("SELECT 1 FROM {checkpoint} {row} AND `generation` = 1"),
            delete: format!("DELETE FROM {checkpoint} {row}"),
            checkpoint,
            row,
        }
    }

    /// Returns the statement that records that the switch `switch_id` has made these quoted tables ready for the
    /// application. Earlier releases leave `position_proof` empty, and ignore it.
    pub fn complete(&self, switch_id: u64, tables: &[String]) -> String {
        format!(
            "UPDATE {} SET `generation` = 1, `position_proof` = '{switch_id}', `windows` = {} {}",
            self.checkpoint,
            text_literal(&tables.join("\n")),
            self.row
        )
    }
}
