//! Tables that become one at the target with others: what the masters are told of them.
use std::collections::HashMap;

use dm_binlog::{BinlogPosition, GtidSet};
use dm_proto::worker::{ShardDdl, ShardReport, ShardTable};
use dm_target::ExecutedSet;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    failure::Failure,
    unit::sync::{
        applier::Applier,
        tables::{catalog::Catalog, stored::StoredTable},
    },
};

impl Applier<'_> {
    /// Before the first event: from now on the others' DDL take this source's shards into account. A DDL at which the source stood
    /// before is met again, unless it is applied.
    pub async fn register_shards(&mut self) -> Result<(), Failure> {
        if !self.tables.catalog.merges_shards {
            return Ok(());
        }
        for name in self.tables.source().tables().await? {
            if self.context.drain.is_cancelled() {
                return Ok(());
            }
            let target = self.tables.catalog.rules.target_of(&name)?;
            if target.is_some_and(|t| self.tables.catalog.is_merged(&t))
                && self.tables.catalog.get(&name).is_none()
                && let Some(mut stored) = self.tables.servers.at_source(&name).await?
            {
                stored.merge.unchecked = true;
                self.tables.catalog.insert(stored);
            }
        }
        self.store_changed_definitions().await;
        let executed = self.target.executed();
        let stood = self
            .context
            .desired
            .borrow()
            .as_ref()
            .and_then(|d| d.shards.as_ref()?.turn.as_ref()?.ddl.clone());
        let open = stood.filter(|ddl| !executed.contains_text(&ddl.transaction));
        self.publish_shards(open.map(|ddl| ShardDdl { waits: true, ..ddl }))
    }

    /// Tells the masters of all merged tables, and of the DDL at which the stream stands.
    pub fn publish_shards(&mut self, ddl: Option<ShardDdl>) -> Result<(), Failure> {
        if !self.tables.catalog.merges_shards {
            return Ok(());
        }
        let (_, applied) = self.context.status.sync.places();
        let (report, older_until) = self.tables.catalog.shards(&applied, &self.target.executed())?;
        self.ddl.set_older_until(older_until);
        self.context.status.set_shards(ShardReport { ddl, ..report });
        Ok(())
    }

    /// Definitions that were read at the source hold for its rows once the stream has come to where they were read.
    pub fn look_at_shards(&mut self) -> Result<(), Failure> {
        let (_, applied) = self.context.status.sync.places();
        if !self.ddl.has_passed_older(&applied) || self.tables.has_running_ddl() {
            return Ok(());
        }
        self.publish_shards(self.context.status.shard_ddl())
    }
}

impl Catalog {
    /// All merged tables, and up to where some of their definitions may be newer than the rows that come.
    fn shards(
        &self,
        applied: &BinlogPosition,
        executed: &ExecutedSet,
    ) -> Result<(ShardReport, Option<BinlogPosition>), Failure> {
        let mut report = ShardReport { whole: true, ..ShardReport::default() };
        let mut numbers: HashMap<String, u32> = HashMap::new();
        let mut number = |texts: &mut Vec<String>, text: String| {
            if text.is_empty() {
                return 0;
            }
            *numbers.entry(text).or_insert_with_key(|text| {
                texts.push(text.clone());
                u32::try_from(texts.len()).unwrap_or(0)
            })
        };
        let mut older_until: Option<BinlogPosition> = None;
        for name in self.names().cloned() {
            let Some(target) = self.rules.target_of(&name)?.filter(|t| self.is_merged(t)) else { continue };
            let Some(stored) = self.get(&name) else { continue };
            let known = BinlogPosition { file: stored.known_file.clone(), pos: stored.known_pos };
            let newer = is_newer(stored, applied, executed);
            if newer && older_until.as_ref().is_none_or(|until| *until < known) {
                older_until = Some(known);
            }
            let shape = if newer { String::new() } else { shape_of(stored) };
            report.tables.push(ShardTable {
                schema: name.schema,
                table: name.table,
                target_schema: target.schema,
                target_table: target.table,
                shape: number(&mut report.texts, shape),
                ddl: number(&mut report.texts, stored.merge.ddl.clone()),
                ddls: stored.merge.ddls,
                made: stored.merge.made.clone(),
            });
        }
        report.digest = xxh3_64(format!("{:?}{:?}", report.texts, report.tables).as_bytes()).max(1);
        Ok((report, older_until))
    }
}

/// What the masters are told of a definition; empty for one that can't be understood, which stops the task when its rows come.
fn shape_of(stored: &StoredTable) -> String {
    stored.written().map(|model| model.shape()).unwrap_or_default()
}

/// The definition may be of a later time than the next rows.
pub fn is_newer(stored: &StoredTable, applied: &BinlogPosition, executed: &ExecutedSet) -> bool {
    let known = BinlogPosition { file: stored.known_file.clone(), pos: stored.known_pos };
    if known.file.is_empty() || *applied >= known {
        return false;
    }
    // Another server has other places.
    let executed = match executed {
        ExecutedSet::MySql(set) => set.clone(),
        ExecutedSet::MariaDb(set) => GtidSet::MariaDb(set.low().clone()),
        ExecutedSet::Position(_) => return true,
    };
    let known = GtidSet::parse(executed.flavor(), &stored.known_gtids);
    !known.is_ok_and(|known| !known.is_empty() && known.is_subset_of(&executed))
}
