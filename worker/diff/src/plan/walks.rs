//! Chooses how a table is divided into chunks that cover every row on every server.
use std::collections::BTreeMap;

use dm_schema::{
    TableModel,
    diff::{ShardDefinition, Side, TableComparison},
};
use dm_worker_scan::{KeyRange, SplitKey};

/// One pass over a table's key, or one chunk of such a pass.
#[derive(Debug, Clone)]
pub(crate) enum Chunk {
    /// All rows on all servers, for a table that has no suitable index.
    WholeTable,
    /// The same key range on all servers. The rows of `side` determine the bounds.
    Range { side: Side, range: KeyRange },
    /// A key range on `side`, and the rows with the same keys on the opposite side. The servers may sort the keys
    /// differently. With `all_shards`, the keys of a shard are also looked up in the other shards.
    Lookup { side: Side, range: KeyRange, all_shards: bool },
    /// The rows with certain keys, as a condition for each side.
    Keys(BTreeMap<Side, String>),
}

impl Chunk {
    /// Returns the table that determines the bounds, and the key range.
    pub(crate) fn range(&self) -> Option<(Side, &KeyRange)> {
        match self {
            Self::WholeTable | Self::Keys(_) => None,
            Self::Range { side, range } | Self::Lookup { side, range, .. } => Some((*side, range)),
        }
    }

    /// Returns a chunk of the same kind with another key range.
    pub(crate) fn with_range(&self, range: KeyRange) -> Self {
        match *self {
            Self::WholeTable | Self::Keys(_) => self.clone(),
            Self::Range { side, .. } => Self::Range { side, range },
            Self::Lookup { side, all_shards, .. } => Self::Lookup { side, range, all_shards },
        }
    }

    /// Returns the chunk for an inspection, which must notice if a row on the target belongs to another shard.
    pub(crate) fn with_all_shards(&self) -> Self {
        match self.clone() {
            Self::Lookup { side, range, .. } => Self::Lookup { side, range, all_shards: true },
            other => other,
        }
    }

    /// Returns the condition that selects the chunk on one side, or `None` for all rows.
    pub(crate) fn condition(&self, side: Side) -> Option<String> {
        match self {
            Self::Keys(conditions) => conditions.get(&side).cloned(),
            _ => self.range().and_then(|(_, range)| range.condition()),
        }
    }

    /// Returns the key range that is read on one side, unless that side is read completely or by lookups.
    pub(crate) fn range_on(&self, side: Side) -> Option<&KeyRange> {
        match self {
            Self::Range { range, .. } => Some(range),
            Self::Lookup { side: walked, range, .. } if *walked == side => Some(range),
            _ => None,
        }
    }

    /// Returns whether the number of rows in the chunk is limited.
    pub(crate) fn is_bounded(&self) -> bool {
        match self {
            Self::WholeTable => false,
            Self::Keys(_) => true,
            Self::Range { range, .. } | Self::Lookup { range, .. } => range.key().is_unique,
        }
    }

    /// Returns whether this chunk, rather than another, reports the missing and changed rows of a shard.
    pub(crate) fn reports_rows_of(&self, shard: usize) -> bool {
        match self {
            Self::Lookup { side, .. } => *side == Side::Shard(shard),
            _ => true,
        }
    }

    /// Returns whether the chunk serves only to find extra rows, because other chunks cover its source rows.
    pub(crate) fn finds_only_extra_rows(&self) -> bool {
        matches!(self, Self::Lookup { side: Side::Target, .. })
    }
}

/// Returns the passes that cover the rows of `own_shards` and, if `finds_extra_rows` is set, all rows of the target.
pub(super) fn plan_walks(
    comparison: &TableComparison,
    shards: &[ShardDefinition],
    target: &TableModel,
    own_shards: &[usize],
    finds_extra_rows: bool,
) -> Vec<Chunk> {
    let by_range = || {
        let side = if shards.len() == 1 { Side::Shard(0) } else { Side::Target };
        let range = KeyRange::full(common_split_key(comparison, shards, target)?);
        Some(vec![Chunk::Range { side, range }])
    };
    let by_lookup = || {
        if !comparison.is_unique() || !comparison.supports_lookup() {
            return None;
        }

        let own = own_shards.iter().map(|shard| (Side::Shard(*shard), &shards[*shard].model));
        let tables = own.chain(finds_extra_rows.then_some((Side::Target, target)));
        let walks = tables.map(|(side, model)| {
            Some(Chunk::Lookup { side, range: KeyRange::full(unique_split_key(model)?), all_shards: false })
        });
        walks.collect::<Option<Vec<_>>>()
    };

    // A range reads the rows of all sources, which only the search for extra rows needs. Without that search, lookups
    // of this subtask's own rows are preferred.
    let walks = if finds_extra_rows { by_range().or_else(by_lookup) } else { by_lookup().or_else(by_range) };
    walks.unwrap_or_else(|| vec![Chunk::WholeTable])
}

/// Returns indexed columns by which a row falls into the same range on every server.
fn common_split_key(
    comparison: &TableComparison,
    shards: &[ShardDefinition],
    target: &TableModel,
) -> Option<SplitKey> {
    let first = &shards.first()?.model;
    let names = comparison.column_names();
    let key = comparison.key_columns();

    // Only the columns of the comparison's key may split the table. A difference in any other column would move the two
    // versions of a row into different chunks.
    let identifies_rows =
        |column: &str| key.is_empty() || key.iter().any(|index| names[*index].eq_ignore_ascii_case(column));

    let indexes =
        first.unique_keys().chain(first.keys.iter().filter(|index| !index.unique && !index.special));
    indexes.filter_map(|index| SplitKey::from_key(first, index)).find(|split| {
        split.column_names().all(|column| identifies_rows(column) && comparison.sorts_alike(column))
            && shards.iter().map(|shard| &shard.model).chain([target]).all(|model| split.is_indexed_in(model))
    })
}

/// Returns a split key whose values are unique, so that the size of a chunk is bounded.
fn unique_split_key(model: &TableModel) -> Option<SplitKey> {
    let (key, _) = model.identity_key()?;
    SplitKey::from_key(model, key).filter(|split| split.is_unique)
}
