//! The source and the target of a case, which supply the facts that the rules request.
use std::collections::BTreeMap;

use dm_schema::{SqlMode, TableDefaults, TableModel, TableName};
use dm_target::{DdlTracking, Profile};
use dm_worker_core::target_server::DatabaseContents;
use dm_worker_db::server::ServerInfo;

use crate::ddl::{
    facts::{FactCache, FactRequest, Side},
    zone_rules::ZoneRules,
};

/// The only database of both servers.
pub(super) const DATABASE: &str = "d";
const CHARSET: &str = "latin1";
const COLLATION: &str = "latin1_bin";

/// The CREATE TABLE statement of each table.
pub(super) type Tables = BTreeMap<TableName, String>;

#[derive(Default)]
pub(super) struct Servers {
    pub source_variables: Vec<(String, String)>,
    pub target: Profile,
    /// The source's current tables, which are newer than the statement.
    pub source_tables: Tables,
    pub target_tables: Tables,
    /// The result of every scan. The target's tables are empty if this is.
    pub scanned_rows: Vec<(i64, i64)>,
    /// Whether the target knows the zone `Europe/Berlin`, as the source does.
    pub target_has_zones: bool,
}

impl Servers {
    pub(super) fn set_versions(&mut self, source: &str, target: &str) {
        self.source_variables.push(("version".to_owned(), full_version(source)));
        self.target.version = full_version(target);
        self.target.mariadb = target == "mariadb";
        if target == "tidb" {
            self.target.ddl = DdlTracking::Jobs;
        }
    }

    pub(super) fn source(&self) -> ServerInfo {
        ServerInfo::from_variables(self.source_variables.clone())
    }

    /// Stores the requested fact in `cache`.
    pub(super) fn fetch_fact(&self, request: FactRequest, cache: &mut FactCache) {
        match request {
            FactRequest::SourceTable(name) => {
                let model = self.source_tables.get(&name).map(|create| parse_table(create));
                cache.source_tables.insert(name, model);
            }
            FactRequest::SourceTableNames => {
                cache.source_table_names = Some(self.source_tables.keys().cloned().collect())
            }
            FactRequest::SourceCharsets => {
                cache.source_charsets = Some(vec![(DATABASE.to_owned(), CHARSET.to_owned())])
            }
            FactRequest::SourceCreateTable(name) => {
                cache.source_create_tables.insert(name.clone(), self.source_tables.get(&name).cloned());
            }
            FactRequest::LaterDdl(name) => {
                cache.later_ddl.insert(name, Some(Vec::new()));
            }
            FactRequest::SourceGlobal(variable) => {
                let found = self.source_variables.iter().find(|(name, _)| name == variable);
                cache.source_globals.insert(variable, found.map(|(_, value)| value.clone()));
            }
            FactRequest::TimeZone(side, name) => {
                let rules = self.zone_rules(side, &name);
                cache.time_zones.insert((side, name), rules);
            }
            FactRequest::TargetTable(name) => {
                let model = self.target_tables.get(&name).map(|create| parse_table(create));
                cache.target_tables.insert(name, model);
            }
            FactRequest::TargetCreateTable { table, zone } => {
                let create = self.target_tables.get(&table).cloned();
                cache.target_create_tables.insert((table, zone), create);
            }
            FactRequest::TargetDatabase(name) => {
                let contents = (name == DATABASE).then(|| self.target_database());
                cache.target_databases.insert(name, contents);
            }
            FactRequest::TargetHasRows(name) => {
                cache.target_has_rows.insert(name, !self.scanned_rows.is_empty());
            }
            FactRequest::TargetScan(scan) => {
                cache.target_scans.insert(scan, self.scanned_rows.clone());
            }
            FactRequest::OtherSources => cache.other_sources = Some(BTreeMap::new()),
            FactRequest::TargetOnlyRows(tables) => {
                let facts =
                    tables.iter().map(|table| (table.clone(), dm_table_state::TableFacts::new(table)));
                cache.table_facts.extend(facts);
            }
        }
    }

    fn target_database(&self) -> DatabaseContents {
        DatabaseContents {
            create: format!("CREATE DATABASE {DATABASE} CHARACTER SET {CHARSET} COLLATE {COLLATION}"),
            charset: CHARSET.to_owned(),
            collation: COLLATION.to_owned(),
            tables: self.target_tables.keys().map(|name| name.table.clone()).collect(),
            ..DatabaseContents::default()
        }
    }

    fn zone_rules(&self, side: Side, name: &str) -> Option<ZoneRules> {
        match name {
            "SYSTEM" => Some(ZoneRules::fixed(0)),
            // The zone has only the summer time of 2025.
            "Europe/Berlin" if side == Side::Source || self.target_has_zones => Some(ZoneRules {
                initial_offset: 3600,
                transitions: vec![(1_743_296_400, 7200), (1_761_440_400, 3600)],
            }),
            offset => Some(ZoneRules::fixed(3600 * offset.strip_suffix(":00")?.parse::<i64>().ok()?)),
        }
    }
}

pub(super) fn parse_table(create: &str) -> TableModel {
    TableModel::parse_create(create, SqlMode::default(), DATABASE, &TableDefaults::default()).unwrap()
}

fn full_version(server: &str) -> String {
    match server {
        "5.7" => "5.7.44",
        "8.0" => "8.0.36",
        "8.4" => "8.4.2",
        "9.1" => "9.1.0",
        "mariadb" => "10.11.6-MariaDB",
        "tidb" => "8.0.11-TiDB-v8.5.0",
        _ => panic!("unknown server {server}"),
    }
    .to_owned()
}
