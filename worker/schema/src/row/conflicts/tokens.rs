//! Conflict tokens: equal keys always have equal tokens.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::key_column::{KeyColumn, KeyColumnError};
use crate::model::{Key, TableModel};

/// The reason why all changes of a table share one conflict token, and so are applied in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableTokenReason {
    /// The table has no unique key on full NOT NULL columns.
    NoKey,
    /// The named unique key has an expression, or a prefix whose characters cannot be counted.
    PrefixOrExpression(String),
    /// A unique key has a column whose comparison is not implemented here. The fields name the key and the
    /// column.
    UnsupportedComparison(String, String),
    /// A unique key has a column that is missing or has a different type on the source. The fields name the
    /// key and the column.
    ColumnDiffers(String, String),
    /// Foreign keys connect the table to others, which share its token.
    ForeignKeys,
    /// The row images lack a column of a unique key.
    PartialImages,
    /// The caller has requested it for the given reason.
    Requested(&'static str),
}

/// How changes of a table are ordered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenMode {
    /// By the values of each unique key.
    Keys,
    /// One token for all changes.
    Table {
        /// The token.
        token: u64,
        /// The reason why key tokens are not used.
        reason: TableTokenReason,
    },
}

/// Deliberate faults, with which tests prove that the checkers detect wrong tokens.
#[cfg(feature = "broken")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokenTokens {
    /// Only the first unique key produces tokens.
    PrimaryOnly,
    /// Text is equal only when its bytes are, whatever the collation.
    Bytes,
}

/// A unique key of the target.
#[derive(Debug, Clone)]
pub(crate) struct KeyTokens {
    pub seed: u64,
    pub columns: Vec<KeyColumn>,
}

/// Computes tokens for one table.
#[derive(Debug, Clone)]
pub(crate) struct ConflictTokens {
    mode: TokenMode,
    pub(crate) table: u64,
    /// Empty if the tokens of some unique key cannot be computed.
    pub(crate) keys: Vec<KeyTokens>,
}

impl ConflictTokens {
    /// Uses key tokens if the table has an identity key and all unique keys support them, and otherwise one
    /// table token.
    pub(crate) fn new(source: &TableModel, target: &TableModel, has_identity: bool) -> Self {
        let name = format!("{}\0{}", target.name.schema.to_lowercase(), target.name.table.to_lowercase());
        let table = xxh3_64(name.as_bytes());

        let keys = if has_identity {
            target.unique_keys().map(|key| key_tokens(source, target, key, table)).collect()
        } else {
            Err(TableTokenReason::NoKey)
        };

        let mut tokens = ConflictTokens { mode: TokenMode::Keys, table, keys: Vec::new() };
        match keys {
            Ok(keys) => tokens.keys = keys,
            Err(reason) => tokens.use_table_token(reason, None),
        }
        tokens
    }

    pub(crate) fn mode(&self) -> &TokenMode {
        &self.mode
    }

    /// Switches to one token for all changes: `shared`, or else the table's own.
    pub(crate) fn use_table_token(&mut self, reason: TableTokenReason, shared: Option<u64>) {
        self.mode = TokenMode::Table { token: shared.unwrap_or(self.table), reason };
    }

    /// Deliberately breaks the guarantee that equal keys share a token.
    #[cfg(feature = "broken")]
    pub(crate) fn inject_fault(&mut self, broken: BrokenTokens) {
        match broken {
            BrokenTokens::PrimaryOnly => self.keys.truncate(1),
            BrokenTokens::Bytes => {
                for column in self.keys.iter_mut().flat_map(|key| &mut key.columns) {
                    column.compare_bytes();
                }
            }
        }
    }

    /// Returns whether `has` is true for the source position of every key column.
    pub(crate) fn all_key_columns(&self, has: impl Fn(usize) -> bool) -> bool {
        self.mode != TokenMode::Keys || self.keys.iter().flat_map(|k| &k.columns).all(|c| has(c.index))
    }
}

/// Prepares the token computation for a unique key of the target, or returns why the table needs a table
/// token.
fn key_tokens(
    source: &TableModel,
    target: &TableModel,
    key: &Key,
    table: u64,
) -> Result<KeyTokens, TableTokenReason> {
    let mut columns = Vec::new();
    for part in &key.parts {
        let column = part.column.as_ref().and_then(|name| target.column(name));
        let to = column.ok_or_else(|| TableTokenReason::PrefixOrExpression(key.name.clone()))?;
        let reason = |error| match error {
            KeyColumnError::UnsupportedComparison => {
                TableTokenReason::UnsupportedComparison(key.name.clone(), to.name.clone())
            }
            KeyColumnError::UncountablePrefix => TableTokenReason::PrefixOrExpression(key.name.clone()),
            KeyColumnError::DefinitionsDiffer => {
                TableTokenReason::ColumnDiffers(key.name.clone(), to.name.clone())
            }
        };
        let index = source.column_index(&to.name).ok_or_else(|| reason(KeyColumnError::DefinitionsDiffer))?;
        columns.push(KeyColumn::new(index, &source.columns[index], to, part.prefix).map_err(reason)?);
    }

    Ok(KeyTokens { seed: xxh3_64_with_seed(key.name.to_lowercase().as_bytes(), table), columns })
}
