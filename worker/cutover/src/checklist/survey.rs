//! Reads the facts about one server on which the checks and the plan are based.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Flavor;
use dm_proto::pb::StopWrites;
use dm_schema::TableName;
use dm_worker_core::checkpoint::lookalikes::read_lookalikes;
use dm_worker_db::{
    catalog,
    failure::Failure,
    server::{Capability, ServerInfo},
};
use dm_worker_objects::{
    EventState,
    accounts::{Account, Login, read_logins},
    read_event_states,
};
use mysql_async::{Conn, Error};

use crate::{
    gate::Link,
    sessions::WriterSessions,
    topology::{Server, Side, Topology},
};

/// Represents a table that is created later.
pub const NEW_TABLE: &str = "\u{1}";
/// The error numbers for a missing privilege on a database, a table or a column.
const ACCESS_DENIED: [u16; 3] = [1044, 1142, 1143];
/// The counters of the statements that change who can write, or which objects the new side needs.
const CATALOG_STATEMENTS: &str =
    "^Com_((create|alter|drop|rename)_(user|role|view|trigger|event|procedure|function)|grant.*)$";
const XA_PREPARE: &str = "Com_xa_prepare";

/// The state of a server before the switch.
pub struct Survey {
    pub server: Server,
    pub info: ServerInfo,

    /// The task's account on this server.
    pub account: Account,

    /// All visible tables outside the system databases and the meta schema.
    pub all_tables: Vec<TableName>,
    /// The migrated tables, databases and sequences, by their names on this server.
    pub tables: Vec<TableName>,
    pub schemas: BTreeSet<String>,
    pub sequences: Vec<TableName>,
    /// `None` if the switch locks no accounts, or if the task's account may not read them.
    pub logins: Option<Vec<Login>>,
    /// The enabled events that can change migrated tables.
    pub events: Vec<EventState>,
    /// The definers of the triggers of migrated tables.
    pub trigger_definers: BTreeSet<Account>,
    pub writers: WriterSessions,
    /// An XA transaction has been prepared since the server started.
    pub uses_xa: bool,
    /// The counts from before anything else was read. `None` if the switch itself would change them.
    pub statement_counts: Option<StatementCounts>,
}

impl Survey {
    /// Surveys a server. For the new side, `surveyed` must have the old side.
    pub async fn read(
        server: &Server,
        topology: &Topology,
        surveyed: &BTreeMap<String, Self>,
    ) -> Result<(Link, Self), Failure> {
        let (link, info) = Link::open(server).await?;
        let counts = StatementCounts::read(&link).await?;
        let account: Vec<String> = link.rows("read the current account", "SELECT CURRENT_USER()").await?;

        let mut survey = Self {
            server: server.clone(),
            info,

            account: Account::parse(&account.concat()),

            all_tables: link
                .call("list the tables", |conn| Box::pin(catalog::list_user_tables(conn)))
                .await?,
            tables: Vec::new(),
            schemas: BTreeSet::new(),
            sequences: Vec::new(),
            logins: None,
            events: Vec::new(),
            trigger_definers: BTreeSet::new(),
            writers: WriterSessions::default(),
            uses_xa: counts.has_prepared_xa(),
            statement_counts: Some(counts),
        };
        survey.all_tables.retain(|table| table.schema != topology.meta_schema());
        match server.side {
            Side::Old => survey.read_migrated(&link, topology).await?,
            Side::New => survey.derive_migrated(topology, surveyed)?,
        }
        if !survey.info.is_tidb() {
            survey.read_programs(&link).await?;
        }
        if topology.options.stop_writes() == StopWrites::Accounts {
            let objects: Vec<TableName> = survey
                .tables
                .iter()
                .chain(&survey.sequences)
                .cloned()
                .chain(survey.schemas.iter().map(TableName::schema_only))
                .collect();
            survey.logins = link
                .call("read the accounts", |conn| Box::pin(read_logins_if_allowed(conn, objects)))
                .await?;
        }
        Ok((link, survey))
    }

    async fn read_migrated(&mut self, link: &Link, topology: &Topology) -> Result<(), Failure> {
        let channels = topology.channels_from(&self.server.key);
        for channel in &channels {
            read_lookalikes(&channel.rules, &channel.subtask, &self.all_tables).await?;
        }
        let migrates = |name: &TableName| {
            name.schema != topology.meta_schema()
                && channels.iter().any(|channel| channel.rules.migrates(name))
        };
        self.tables = self.all_tables.iter().filter(|table| migrates(table)).cloned().collect();
        let mut schemas =
            link.call("list the databases", |conn| Box::pin(catalog::list_user_databases(conn))).await?;
        schemas.retain(|schema| migrates(&TableName::new(schema, NEW_TABLE)));
        self.schemas =
            schemas.into_iter().chain(self.tables.iter().map(|table| table.schema.clone())).collect();
        if self.info.flavor == Flavor::MariaDb {
            self.sequences =
                link.call("list the sequences", |conn| Box::pin(catalog::list_sequences(conn))).await?;
            self.sequences.retain(migrates);
        }
        self.events = self.read_events(link).await?.into_iter().filter(|event| event.enabled).collect();
        Ok(())
    }

    fn derive_migrated(
        &mut self,
        topology: &Topology,
        surveyed: &BTreeMap<String, Self>,
    ) -> Result<(), Failure> {
        for channel in topology.channels().iter().filter(|channel| channel.to == self.server.key) {
            let Some(old) = surveyed.get(&channel.from) else { continue };
            let new_tables = old.schemas.iter().map(|schema| TableName::new(schema, NEW_TABLE));
            for table in old.tables.iter().cloned().chain(new_tables) {
                let Some(target) = channel.rules.target_of(&table)?.map(|target| self.stored_name(target))
                else {
                    continue;
                };
                self.schemas.insert(target.schema.clone());
                self.tables.extend((table.table != NEW_TABLE).then_some(target));
            }
        }
        Ok(())
    }

    /// Reads the definers of the stored programs, and finds a managed service's procedure for killing sessions.
    async fn read_programs(&mut self, link: &Link) -> Result<(), Failure> {
        let routines = "SELECT DEFINER, ROUTINE_SCHEMA, ROUTINE_NAME FROM information_schema.ROUTINES";
        let routines: Vec<(String, String, String)> = link.rows("list the stored routines", routines).await?;
        let kills = routines
            .iter()
            .find(|(_, schema, name)| schema == "mysql" && ["rds_kill", "az_kill"].contains(&name.as_str()));
        self.writers.kill_procedure = kills
            .filter(|_| !self.info.can(Capability::KillSessions))
            .map(|(_, _, name)| format!("mysql.{name}"));
        let triggers =
            "SELECT DEFINER, EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE FROM information_schema.TRIGGERS";
        let triggers: Vec<(String, String, String)> = link.rows("list the triggers", triggers).await?;
        let migrated =
            triggers.iter().filter(|(_, schema, table)| self.tables.contains(&TableName::new(schema, table)));
        self.trigger_definers = migrated.map(|(definer, ..)| Account::parse(definer)).collect();
        let programs = routines
            .into_iter()
            .chain(triggers)
            .map(|(definer, schema, _)| (Account::parse(&definer).user, schema));
        let events = self.events.iter().map(|event| (event.definer.user.clone(), event.name.schema.clone()));
        self.writers.programs = programs.chain(events).collect();
        Ok(())
    }

    /// Reads the events that belong to or mention the migrated databases.
    pub async fn read_events(&self, link: &Link) -> Result<Vec<EventState>, Failure> {
        let schemas = self.schemas.clone();
        link.call("list the events", |conn| Box::pin(async move { read_event_states(conn, &schemas).await }))
            .await
    }

    /// Returns a name as this server stores it.
    pub fn stored_name(&self, name: TableName) -> TableName {
        TableName::new(self.info.stored_name(&name.schema), self.info.stored_name(&name.table))
    }

    /// Returns whether the server has nothing but the migrated tables, so that it can be closed as a whole.
    pub fn is_dedicated(&self) -> bool {
        self.all_tables.len() == self.tables.len() && self.info.grants.has_on_schema(NEW_TABLE, &["SELECT"])
    }
}

/// Returns `None` if a grant table is not readable. The checks of the privileges report that, with all else that is missing.
async fn read_logins_if_allowed(
    conn: &mut Conn,
    objects: Vec<TableName>,
) -> mysql_async::Result<Option<Vec<Login>>> {
    match read_logins(conn, &objects).await {
        Err(Error::Server(error)) if ACCESS_DENIED.contains(&error.code) => Ok(None),
        result => result.map(Some),
    }
}

/// How often the server has run certain statements. Reading the counts takes the same time for any number of objects.
pub struct StatementCounts(BTreeMap<String, u64>);

impl StatementCounts {
    pub async fn read(link: &Link) -> Result<Self, Failure> {
        let sql = format!(
            "SHOW GLOBAL STATUS WHERE Variable_name REGEXP '{CATALOG_STATEMENTS}' OR Variable_name = '{XA_PREPARE}'"
        );
        Ok(Self(BTreeMap::from_iter(link.rows("read the status counters", sql).await?)))
    }

    pub fn has_prepared_xa(&self) -> bool {
        self.0.get(XA_PREPARE).is_some_and(|count| *count > 0)
    }

    /// Returns a statement about accounts or stored objects, such as `CREATE USER`, that has run since `before`.
    pub fn catalog_change_since(&self, before: &Self, ignored: &[&str]) -> Option<String> {
        let mut counts =
            self.0.iter().filter(|(name, _)| *name != XA_PREPARE && !ignored.contains(&name.as_str()));
        let (name, _) = counts.find(|(name, count)| before.0.get(*name) != Some(count))?;
        Some(name.trim_start_matches("Com_").replace('_', " ").to_uppercase())
    }
}
