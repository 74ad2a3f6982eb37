//! Plans the comparison of one target table with its source tables.
pub(crate) mod definitions;
pub(crate) mod filters;
pub(crate) mod listing;
mod walks;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use dm_proto::{pb::DiffMode, worker::DesiredDiff};
use dm_schema::{
    TableModel, TableName,
    diff::{DefinitionReport, RowRepair, ShardDefinition, Side, TableComparison},
    is_transactional,
};
use dm_worker_scan::TruncationRisk;

use self::filters::RowFilters;
pub(crate) use self::{definitions::Definitions, listing::TableGroup, walks::Chunk};
use super::{
    error::{Interruption, TableResult},
    servers::Servers,
    session::Values,
};

/// How the rows of one table are read, compared and repaired. A plan is valid until a definition changes.
pub(crate) struct TablePlan {
    pub group: TableGroup,
    pub definitions: Definitions,
    pub definition_report: DefinitionReport,
    pub shards: Vec<ShardDefinition>,
    pub comparison: Arc<TableComparison>,
    /// Builds the statements of a repair, or says why there can be none. `None` if the diff only compares.
    pub repair: Option<Result<RowRepair, String>>,
    pub filters: RowFilters,
    pub walks: Vec<Chunk>,
    /// Whether this subtask reports the table's extra rows. Of several sources, the first one does.
    pub finds_extra_rows: bool,
    /// Whether snapshots cover the table on all servers.
    pub is_transactional: bool,
    /// The average size of a row: first the source's estimate, then the measured value.
    row_bytes: AtomicU64,
}

impl TablePlan {
    /// Plans the comparison of a table that exists on all its servers.
    pub(crate) async fn new(
        servers: &Servers,
        diff: &DesiredDiff,
        group: TableGroup,
        printed: Definitions,
    ) -> TableResult<Self> {
        let mut shards = Vec::new();
        for (shard, create) in group.shards.iter().zip(&printed.shards) {
            let source = &servers.sources[shard.source];
            let create = create.as_ref().ok_or(Interruption::Ddl)?;
            let create = definitions::with_exact_members(&source.server, &shard.name, create).await?;
            let values = source.rules.value_rules(&shard.name)?;
            shards.push(ShardDefinition { model: definitions::parse(&create, &shard.name)?, values });
        }

        let create = printed.target.as_ref().ok_or(Interruption::Ddl)?;
        let target = definitions::parse_on_target(servers, create, &group.target)?;

        // DDL that the target has not applied yet can make the definitions incomparable for a while. The error is
        // therefore `Rejected`, after which the table is planned again.
        let comparison = Arc::new(
            TableComparison::new(&shards, &target)
                .map_err(|error| Interruption::Rejected(error.to_string()))?,
        );
        let repair = if diff.mode() == DiffMode::DiffCompare {
            None
        } else {
            Some(RowRepair::new(Arc::clone(&comparison), &shards, &target).map_err(|error| error.to_string()))
        };

        let takes_part = |source: usize| diff.sources.contains(&servers.sources[source].config.source_id);
        let finds_extra_rows = !group.ignores_extra_rows
            && !group.shards.iter().any(|shard| shard.source < servers.own && takes_part(shard.source));
        let own_shards: Vec<usize> =
            (0..shards.len()).filter(|shard| group.shards[*shard].source == servers.own).collect();

        let has_snapshots = |model: &TableModel| model.engine.as_deref().is_none_or(is_transactional);
        let definition_report =
            definitions::compare_with_target(servers, &group, &printed, &shards, &target)?;
        let mut filters = RowFilters::new(servers, &group, &shards)
            .map_err(|failure| Interruption::Incomparable(failure.message_with_cause()))?;
        filters.avoid_truncated_scans(servers, &group).await?;

        Ok(Self {
            definition_report,
            filters,
            walks: walks::plan_walks(&comparison, &shards, &target, &own_shards, finds_extra_rows),
            is_transactional: has_snapshots(&target)
                && shards.iter().all(|shard| has_snapshots(&shard.model)),
            row_bytes: AtomicU64::new(group.estimated_row_bytes),
            definitions: printed,
            group,
            shards,
            comparison,
            repair,
            finds_extra_rows,
        })
    }

    /// Returns the name of the table on one side.
    pub(crate) fn table(&self, side: Side) -> &TableName {
        match side {
            Side::Shard(shard) => &self.group.shards[shard].name,
            Side::Target => &self.group.target,
        }
    }

    /// Returns the index of a shard's source, or `None` for the target.
    pub(crate) fn source_of(&self, side: Side) -> Option<usize> {
        match side {
            Side::Shard(shard) => Some(self.group.shards[shard].source),
            Side::Target => None,
        }
    }

    /// Returns the tables from which a chunk is read, with the target last.
    pub(crate) fn sides(&self, chunk: &Chunk) -> Vec<Side> {
        match chunk {
            Chunk::Lookup { side: shard @ Side::Shard(_), all_shards: false, .. } => {
                vec![*shard, Side::Target]
            }
            _ => (0..self.shards.len()).map(Side::Shard).chain([Side::Target]).collect(),
        }
    }

    /// Returns the indexes of the sources from which a chunk is read.
    pub(crate) fn sources(&self, chunk: &Chunk) -> Vec<usize> {
        let mut sources: Vec<usize> =
            self.sides(chunk).into_iter().filter_map(|side| self.source_of(side)).collect();
        sources.dedup();
        sources
    }

    /// Returns a copy of a row that has only the values of the key.
    pub(crate) fn key_of(&self, row: &Values) -> Values {
        let mut key = vec![None; row.len()];
        for &column in self.comparison.key_columns() {
            key[column].clone_from(&row[column]);
        }
        key
    }

    /// Builds the query for `items` of the rows on one side that meet all `conditions`.
    pub(crate) fn select(&self, side: Side, items: &str, conditions: &[String]) -> String {
        format!("SELECT {items} FROM {}", self.table_and_conditions(side, conditions))
    }

    /// Returns what follows `FROM` in [`Self::select`].
    pub(crate) fn table_and_conditions(&self, side: Side, conditions: &[String]) -> String {
        let keyword = if conditions.is_empty() { "" } else { " WHERE " };
        format!("{}{keyword}{}", self.table(side), conditions.join(" AND "))
    }

    fn printed_definition(&self, side: Side) -> Option<&str> {
        match side {
            Side::Shard(shard) => self.definitions.shards[shard].as_deref(),
            Side::Target => self.definitions.target.as_deref(),
        }
    }

    /// Returns which results of one side's table its server may have truncated.
    pub(crate) fn truncation_risk(&self, servers: &Servers, side: Side) -> TruncationRisk {
        if !servers.server(self.source_of(side)).truncates_scans() {
            return TruncationRisk::None;
        }
        TruncationRisk::of_definition(self.printed_definition(side).unwrap_or_default())
    }

    /// Returns a hash of everything on which a stored cursor and the results before it depend. Other DDL need not
    /// restart the table.
    pub(crate) fn walks_hash(&self) -> u64 {
        let skipped = (self.comparison.uncompared_columns(), &self.definition_report.differences);
        let mut text = format!("{:?}{:?}{skipped:?}", self.group.shards, self.walks);
        if self.group.ignores_extra_rows {
            text.push_str("without extra rows");
        }

        for (side, range) in self.walks.iter().filter_map(Chunk::range) {
            if let Some(Ok(model)) =
                self.printed_definition(side).map(|create| definitions::parse(create, self.table(side)))
            {
                text.extend(range.key().column_names().map(|name| format!("{:?}", model.column(name))));
            }
        }
        xxhash_rust::xxh3::xxh3_64(text.as_bytes())
    }

    /// Returns the average size of a row in bytes, which is at least 1.
    pub(crate) fn row_bytes(&self) -> u64 {
        self.row_bytes.load(Ordering::Relaxed).max(1)
    }

    /// Replaces the estimated size of a row with a measured one.
    pub(crate) fn set_row_bytes(&self, bytes: u64) {
        self.row_bytes.store(bytes, Ordering::Relaxed);
    }
}
