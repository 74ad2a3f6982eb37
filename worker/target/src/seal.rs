//! The seal: a checkpoint row that says that a cutover has put the target in charge. It keeps any cluster from running
//! the subtask again, until `--remove-meta` deletes it.

use crate::{
    literal::{quote_identifier, text_literal},
    spec::SEAL_ROW,
};

/// The statements about one subtask's seal. A takeover returns the seal in [`crate::ResumeState::is_sealed`].
#[derive(Debug, Clone)]
pub struct SealSql {
    /// Writes the seal.
    pub insert: String,
    /// Returns a row if the seal exists.
    pub select: String,
    /// Removes the seal.
    pub delete: String,
}

impl SealSql {
    /// Builds the statements for the subtask of `task` on `source_id`.
    pub fn new(meta_schema: &str, task: &str, source_id: &str) -> Self {
        let table =
            format!("{}.{}", quote_identifier(meta_schema), quote_identifier(&format!("{task}_checkpoint")));
        let source = text_literal(source_id);
        let row = format!("FROM {table} WHERE `source_id` = {source} AND `stream` = {SEAL_ROW}");
        Self {
            insert: format!(
                "REPLACE INTO {table} (`source_id`, `stream`, `generation`, `executed`, `source_identity`, \
                 `position_proof`, `table_schemas`, `windows`) VALUES ({source}, {SEAL_ROW}, 0, '', '', '', '', '')"
            ),
            select: format!("SELECT 1 {row}"),
            delete: format!("DELETE {row}"),
        }
    }
}
