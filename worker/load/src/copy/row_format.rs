//! Chooses how the rows of a table are selected and written.
use dm_binlog::Flavor;
use dm_proto::error::Code;
use dm_schema::{LoadWriter, quote_identifier};
use dm_worker_core::{
    context::SubtaskContext, rules::Rules, tables::check_replicable, target_server::TargetCatalog,
};
use dm_worker_db::failure::Failure;
use dm_worker_scan::{KeyBound, RowQuery, SplitKey, TruncationRisk};
use mysql_async::Row;

use super::batches::RowWriters;
use crate::{
    plan::{LoadTable, table_write_error},
    switches::uses_tiny_rounds,
};

pub(crate) struct RowFormat {
    pub writers: RowWriters,
    /// The SQL conditions that select the rows to copy.
    conditions: Vec<String>,
    /// The key's columns that are selected before all others, because the target generates them.
    pub extra_key_columns: Vec<String>,
    /// The positions of the key's columns in a selected row.
    key_positions: Vec<usize>,
    truncation_risk: TruncationRisk,
}

impl RowFormat {
    /// Checks that a table is compatible with its target table, and chooses how to write its rows.
    pub(crate) async fn new(
        context: &SubtaskContext,
        rules: &Rules,
        table: &LoadTable,
        has_concurrent_writers: bool,
        definitions: &mut TargetCatalog,
    ) -> Result<Self, Failure> {
        let target = definitions.read_existing_model(&table.target).await?;
        check_replicable(table.model(), &target)?;

        let mut writer = LoadWriter::with_rules(table.model(), &target, &table.values)
            .map_err(|e| table_write_error(table, &e))?;
        writer.respell_numbers();
        if writer.has_auto_datetimes() {
            let wanted = context.subtask.timezone.as_deref();
            writer = writer.with_time_zone(&definitions.resolve_time_zone(wanted).await?);
        }
        if table.keeps_rows {
            writer = writer.keeping_existing_rows();
        }

        // Concurrent LOAD DATA statements would be serialised by the table's AUTO-INC lock, so such a table uses
        // INSERT.
        let contends = context.profile.load_data_locks
            && has_concurrent_writers
            && target.columns.iter().any(|column| column.auto_increment);
        // LOAD DATA costs the target less than INSERT, so it is preferred unless an earlier attempt has ruled it out.
        let use_load_data =
            context.profile.load_data == Some(true) && !context.retry_hints.loads_with_inserts();

        let key_columns: Vec<String> =
            table.order().into_iter().flat_map(SplitKey::column_names).map(str::to_owned).collect();
        let (key_positions, extra_key_columns) =
            match key_columns.iter().map(|name| writer.position_of(name)).collect() {
                Some(positions) => (positions, Vec::new()),
                None => ((0..key_columns.len()).collect(), key_columns),
            };

        let leaves_gaps = has_concurrent_writers && table.has_long_rows();
        let suits_load_data = use_load_data && !contends && !table.has_long_rows() && !table.is_tiny();
        let writers = RowWriters {
            replacing: table.replacing(context.subtask.loader.on_duplicate).map(|_permit| writer.replacing()),
            load_data: if suits_load_data { writer.load_data_writer() } else { None },
            inserting: writer,
            reorders_rows: table.order().is_some() && (leaves_gaps || uses_tiny_rounds()),
        };

        Ok(Self {
            writers,
            conditions: rules.load_conditions(table.model())?,
            extra_key_columns,
            key_positions,
            truncation_risk: TruncationRisk::of_table(
                &context.identity,
                table.model(),
                &table.definition.create,
            ),
        })
    }

    /// Returns the query for the rows that a ` WHERE ...` clause selects.
    pub(crate) fn query<'a>(&'a self, flavor: Flavor, table: &'a LoadTable, range: &'a str) -> RowQuery<'a> {
        let writer = &self.writers.inserting;
        let keys: String = self.extra_key_columns.iter().map(|name| quote_identifier(name) + ",").collect();
        RowQuery {
            flavor,
            table: &table.source,
            select_list: format!("{keys}{}{}", writer.select_list(), writer.extra_select_items()),
            range,
            intervals: &[],
            filters: &self.conditions,
            key: table.key.as_ref(),
            key_positions: &self.key_positions,
            truncation_risk: self.truncation_risk,
            limit: None,
            timeout_code: Code::LoadFailed,
        }
    }

    /// Returns the key of a selected row, or `None` if the table is not read in key order.
    pub(crate) fn key_of(&self, table: &LoadTable, row: &Row) -> Result<Option<KeyBound>, Failure> {
        let Some(key) = table.order() else { return Ok(None) };
        key.bound_of_row(row, &self.key_positions, &table.source).map(Some)
    }
}
