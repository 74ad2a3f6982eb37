//! Conflict tokens: equal keys always have equal tokens.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::equality::{KeyColumn, NoKeyColumn};
use crate::model::TableModel;

/// Why a table's changes are ordered as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableTokenReason {
    /// No unique key of whole NOT NULL columns.
    NoKey,
    /// A unique key of expressions, or of prefixes whose characters we can't count; its name.
    PrefixOrExpression(String),
    /// A unique key over a column whose equality is not among those that we have proved; key and column.
    Equality(String, String),
    /// A unique key over a column that the source does not have, or has with another type; key and column.
    ColumnDiffers(String, String),
    /// The caller asked for it.
    Asked(&'static str),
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
        /// Why.
        reason: TableTokenReason,
    },
}

/// Promises that a test can break, to prove that the checkers would notice.
#[cfg(feature = "broken")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokenTokens {
    /// Only the first unique key gives tokens.
    PrimaryOnly,
    /// Text is equal only when its bytes are, whatever the collation.
    Bytes,
}

/// A unique key of the target.
#[derive(Debug, Clone)]
pub(super) struct KeyTokens {
    pub seed: u64,
    pub columns: Vec<KeyColumn>,
}

/// Computes tokens for one table.
#[derive(Debug, Clone)]
pub(super) struct Tokens {
    mode: TokenMode,
    table: u64,
    pub(super) keys: Vec<KeyTokens>,
}

impl Tokens {
    pub fn new(source: &TableModel, target: &TableModel, has_identity: bool) -> Self {
        let name = format!("{}\0{}", target.name.schema.to_lowercase(), target.name.table.to_lowercase());
        let table = xxh3_64(name.as_bytes());
        let mut tokens = Tokens { mode: TokenMode::Keys, table, keys: Vec::new() };
        let keys = target.unique_keys().map(|key| key_tokens(source, target, key, table)).collect();
        let keys = if has_identity { keys } else { Err(TableTokenReason::NoKey) };
        match keys {
            Ok(keys) => tokens.keys = keys,
            Err(reason) => tokens.use_table(reason, None),
        }
        tokens
    }

    pub fn mode(&self) -> &TokenMode {
        &self.mode
    }

    pub fn use_table(&mut self, reason: TableTokenReason, shared: Option<u64>) {
        self.mode = TokenMode::Table { token: shared.unwrap_or(self.table), reason };
        self.keys.clear();
    }

    /// Breaks the promise that equal keys share a token.
    #[cfg(feature = "broken")]
    pub fn break_promise(&mut self, broken: BrokenTokens) {
        match broken {
            BrokenTokens::PrimaryOnly => self.keys.truncate(1),
            BrokenTokens::Bytes => {
                self.keys.iter_mut().flat_map(|k| &mut k.columns).for_each(KeyColumn::compare_bytes);
            }
        }
    }

    /// Whether every column of every key is one of these.
    pub fn all_columns(&self, has: impl Fn(usize) -> bool) -> bool {
        self.keys.iter().flat_map(|k| &k.columns).all(|c| has(c.index))
    }
}

fn key_tokens(
    source: &TableModel,
    target: &TableModel,
    key: &crate::model::Key,
    table: u64,
) -> Result<KeyTokens, TableTokenReason> {
    let columns = key
        .parts
        .iter()
        .map(|part| {
            let plain = part.column.as_ref().and_then(|name| target.column(name));
            let to = plain.ok_or_else(|| TableTokenReason::PrefixOrExpression(key.name.clone()))?;
            let reason = |why| match why {
                NoKeyColumn::Equality => TableTokenReason::Equality(key.name.clone(), to.name.clone()),
                NoKeyColumn::Prefix => TableTokenReason::PrefixOrExpression(key.name.clone()),
                NoKeyColumn::Differs => TableTokenReason::ColumnDiffers(key.name.clone(), to.name.clone()),
            };
            let index = source.column_index(&to.name).ok_or_else(|| reason(NoKeyColumn::Differs))?;
            KeyColumn::new(index, &source.columns[index], to, part.prefix).map_err(reason)
        })
        .collect::<Result<Vec<_>, TableTokenReason>>()?;
    Ok(KeyTokens { seed: xxh3_64_with_seed(key.name.to_lowercase().as_bytes(), table), columns })
}
