//! Reads the facts about one server on which the checks and the plan are based.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Flavor;
use dm_schema::{TableName, is_system_schema, quote_string};
use dm_worker_core::{checkpoint::read_lookalikes, guards::visibility::named_schemas};
use dm_worker_db::{
    catalog,
    failure::Failure,
    server::{Capability, ServerInfo},
};
use dm_worker_objects::{
    EventState, ObjectKind,
    accounts::{Account, Login},
    read_event_states,
};

use super::method::{Clients, Method};
use crate::{
    gate::{ACCESS_DENIED, Link},
    logins::{is_admin, read_logins_if_allowed},
    schedule::Schedule,
    sessions::{Session, WriterSessions, list_sessions},
    statement_counts::StatementCounts,
    topology::{Channel, Server, Side, Topology},
};

/// A placeholder name for a table that is created later. Passing it to the task's rules shows what they would do with
/// any new table of a database.
pub(super) const NEW_TABLE: &str = "\u{1}";

/// The state of a server before the switch.
pub(crate) struct Survey {
    pub server: Server,
    pub info: ServerInfo,
    /// The description without the privileges of a MariaDB role, which the account's triggers would not have.
    pub info_without_role: Option<ServerInfo>,

    /// The task's account on this server.
    pub account: Account,

    /// All visible tables outside the system databases and the meta schema.
    pub all_tables: Vec<TableName>,
    /// The migrated tables, databases and sequences, by their names on this server.
    pub tables: Vec<TableName>,
    pub schemas: BTreeSet<String>,
    pub sequences: Vec<TableName>,
    /// Those of the old side's `tables` whose engine is not InnoDB.
    pub non_transactional: Vec<TableName>,
    /// Those of `schemas` whose new tables are migrated too.
    whole_schemas: BTreeSet<String>,
    /// `None` if the switch locks no accounts, or if the task's account may not read them.
    pub logins: Option<Vec<Login>>,
    /// The enabled events that can change migrated tables.
    pub events: Vec<EventState>,
    /// The enabled events of other databases that name a migrated database.
    pub foreign_events: Vec<TableName>,
    /// The tables of the migrated databases that stay on the server, if the switch locks accounts.
    pub excluded_tables: Vec<TableName>,
    /// All global variables; set by [`Self::read_behaviour`].
    pub variables: BTreeMap<String, String>,
    /// Those of `non_transactional` that have a FULLTEXT index; set by `read_behaviour`.
    pub full_text_tables: Vec<TableName>,
    /// The definers of the triggers of migrated tables.
    pub trigger_definers: BTreeSet<Account>,
    pub writers: WriterSessions,
    /// The schedules of all visible events.
    pub schedules: BTreeMap<TableName, Schedule>,
    /// The visible stored routines with their ROUTINE_TYPE. Their own names are in lower case.
    routines: BTreeSet<(String, TableName)>,
    /// The databases that have stored routines.
    routine_schemas: BTreeSet<String>,
    /// The other sessions.
    pub sessions: Vec<Session>,
    pub clients: Clients,
    /// How the server is closed; set by `plan_closing`.
    pub method: Method,
    /// An XA transaction has been prepared since the server started.
    pub uses_xa: bool,
    /// The counts from before anything else was read. `None` if the switch itself would change them.
    pub statement_counts: Option<StatementCounts>,
}

impl Survey {
    /// Surveys a server. For the new side, `surveyed` must have the old side.
    pub(crate) async fn read(
        server: &Server,
        topology: &Topology,
        surveyed: &BTreeMap<String, Self>,
    ) -> Result<(Link, Self), Failure> {
        let (link, mut info) = Link::open(server).await?;
        if topology.is_before_copy && server.side == Side::Old {
            info.assume_binlog();
        }
        let counts = StatementCounts::read(&link).await?;
        let account: Vec<String> = link.rows("read the current account", "SELECT CURRENT_USER()").await?;

        let mut survey = Self {
            server: server.clone(),
            info,
            info_without_role: None,

            account: Account::parse(&account.concat()),

            all_tables: link
                .call("list the tables", |conn| Box::pin(catalog::list_user_tables(conn)))
                .await?,
            tables: Vec::new(),
            schemas: BTreeSet::new(),
            sequences: Vec::new(),
            non_transactional: Vec::new(),
            whole_schemas: BTreeSet::new(),
            logins: None,
            events: Vec::new(),
            foreign_events: Vec::new(),
            excluded_tables: Vec::new(),
            variables: BTreeMap::new(),
            full_text_tables: Vec::new(),
            trigger_definers: BTreeSet::new(),
            writers: WriterSessions::default(),
            schedules: BTreeMap::new(),
            routines: BTreeSet::new(),
            routine_schemas: BTreeSet::new(),
            sessions: Vec::new(),
            clients: Clients::default(),
            method: Method::default(),
            uses_xa: counts.has_prepared_xa(),
            statement_counts: Some(counts),
        };
        survey.all_tables.retain(|table| table.schema != topology.meta_schema());

        if topology.channels_to(&server.key).iter().any(|channel| surveyed.contains_key(&channel.from)) {
            survey.derive_migrated(topology, surveyed)?;
        } else {
            survey.read_migrated(&link, topology).await?;
        }

        if server.side == Side::Old {
            survey.events = survey.read_events(&link).await?;
            survey.events.retain(|event| event.enabled);
            let names = survey.events.iter().map(|event| &event.name);
            survey.foreign_events =
                names.filter(|name| !survey.schemas.contains(&name.schema)).cloned().collect();
        }

        if !survey.info.is_tidb() {
            survey.read_programs(&link).await?;
            survey.sessions = list_sessions(&link).await?;
        }
        if topology.options.stop_writes().is_enforced() {
            Box::pin(survey.read_clients(&link, topology)).await?;
        }
        Ok((link, survey))
    }

    /// Reads the facts that can cause only warnings, and that a switch itself does not need.
    pub(crate) async fn read_behaviour(&mut self, link: &Link) -> Result<(), Failure> {
        self.variables =
            link.call("read the settings", |conn| Box::pin(ServerInfo::read_all_variables(conn))).await?;

        for schema in BTreeSet::from_iter(self.non_transactional.iter().map(|table| &table.schema)) {
            let sql = format!(
                "SELECT DISTINCT TABLE_NAME FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = {} AND INDEX_TYPE = 'FULLTEXT'",
                quote_string(schema)
            );
            let names: Vec<String> = link.rows("list the FULLTEXT indexes", sql).await?;
            let tables = names.into_iter().map(|name| TableName::new(schema, name));
            self.full_text_tables.extend(tables.filter(|table| self.non_transactional.contains(table)));
        }
        Ok(())
    }

    /// Returns whether the account cannot see a migrated database yet. Only the command's flags then show what it will need.
    pub(crate) fn is_blind(&self) -> bool {
        let grants = &self.info.grants;
        !grants.has_anywhere(&["SELECT"]) || self.schemas.iter().any(|schema| !grants.reads_from(schema))
    }

    /// Returns the other databases that are in use, and the tables that are left out of the migrated databases.
    async fn read_staying(&self, link: &Link, topology: &Topology) -> Result<BTreeSet<TableName>, Failure> {
        let migrated = BTreeSet::from_iter(&self.tables);
        let mut objects =
            Vec::from_iter(self.all_tables.iter().filter(|table| !migrated.contains(table)).cloned());

        let mut schemas =
            &self.routine_schemas | &self.schedules.keys().map(|name| name.schema.clone()).collect();
        if !self.sees_all_databases() && !self.info.is_tidb() {
            // InnoDB's statistics also name the databases that the account cannot see. A name with `@` is in the
            // encoding of file names, so it is skipped.
            let sql = "SELECT DISTINCT database_name FROM mysql.innodb_table_stats WHERE database_name NOT LIKE '%@%'";
            schemas.extend(link.rows_unless::<String>("list the databases", sql, &ACCESS_DENIED).await?);
        }
        objects.extend(schemas.difference(&self.schemas).map(TableName::schema_only));
        objects.retain(|object| object.schema != topology.meta_schema() && !is_system_schema(&object.schema));

        // A database from which only single tables are migrated stays in use, so it is returned as a whole.
        let widen = |object: TableName| {
            if self.whole_schemas.contains(&object.schema) {
                object
            } else {
                TableName::schema_only(object.schema)
            }
        };
        Ok(objects.into_iter().map(widen).collect())
    }

    /// Returns whether the server may have a database whose tables the account cannot see.
    async fn may_hide_databases(&self, link: &Link, topology: &Topology) -> Result<bool, Failure> {
        if self.sees_all_databases() {
            return Ok(false);
        }
        if !self.info.grants.has_global(&["SHOW DATABASES"]) {
            return Ok(true);
        }

        let databases =
            link.call("list the databases", |conn| Box::pin(catalog::list_user_databases(conn))).await?;
        Ok(databases
            .iter()
            .any(|name| name != topology.meta_schema() && !self.info.grants.has_on_schema(name, &["SELECT"])))
    }

    async fn read_clients(&mut self, link: &Link, topology: &Topology) -> Result<(), Failure> {
        if self.info.is_mariadb()
            && link.rows::<Option<String>>("read the role", "SELECT CURRENT_ROLE()").await? != [None]
        {
            let (other, _) = Link::open(&self.server).await?;
            other.execute("deactivate the role", &["SET ROLE NONE".to_owned()]).await?;
            self.info_without_role = Some(other.call("read the settings", ServerInfo::read).await?);
        }

        let staying = self.read_staying(link, topology).await?;
        self.excluded_tables = staying.iter().filter(|object| !object.is_schema()).cloned().collect();
        let objects = self
            .tables
            .iter()
            .chain(&self.sequences)
            .cloned()
            .chain(self.schemas.iter().map(TableName::schema_only))
            .collect();
        self.logins = read_logins_if_allowed(link, objects, staying.iter().cloned().collect()).await?;

        let is_dedicated = staying.is_empty() && !self.may_hide_databases(link, topology).await?;
        self.clients = self.describe_clients(topology, &staying, is_dedicated);

        if !self.info.is_tidb() {
            let sql = "SELECT USER FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
            // The process list shows only user names, so disconnecting a user would also hit a provider's account of
            // the same name. The users of system accounts are therefore spared.
            let cannot_kill = self.cannot_kill_sessions();
            let spared = self.logins.iter().flatten().filter(|login| login.is_system || cannot_kill);
            self.clients.spared_users.extend(spared.map(|login| login.account.user.clone()));
            self.clients.spared_users.extend(link.rows::<String>("list the replicas", sql).await?);
        }
        Ok(())
    }

    fn describe_clients(
        &self,
        topology: &Topology,
        staying: &BTreeSet<TableName>,
        is_dedicated: bool,
    ) -> Clients {
        let logins = self.logins.as_deref().unwrap_or_default();
        let same_address = topology.servers.iter().filter(|server| server.address() == self.server.address());
        let own: BTreeSet<&String> =
            same_address.map(|server| &server.endpoint.user).chain([&self.account.user]).collect();
        let is_exempt = |login: &Login| {
            login.is_system || own.contains(&login.account.user) || is_admin(topology, &login.account)
        };

        let can_write = |account: &Account| {
            logins.iter().any(|login| login.account == *account && login.has_write_grant && !login.is_system)
        };
        // An anonymous account accepts any user name, so no user counts as dropped on a server that has one.
        let is_dropped = |user: &String| {
            !logins.is_empty()
                && !["", "unauthenticated user"].contains(&user.as_str())
                && !logins.iter().any(|login| ["", user].contains(&login.account.user.as_str()))
        };
        let outside_events = self.schedules.iter().filter(|(name, schedule)| {
            schedule.enabled
                && can_write(&schedule.definer)
                && !self.events.iter().any(|event| event.name == **name)
        });
        let writes_rows = self
            .tables
            .iter()
            .any(|table| self.info.grants.has_on_table(table, &["INSERT", "UPDATE", "DELETE"]));

        Clients {
            writers: logins.iter().filter(|login| login.can_write && !is_exempt(login)).cloned().collect(),
            users_of_other_data: logins
                .iter()
                .filter(|login| !login.other_uses.is_empty())
                .map(|login| login.account.user.clone())
                .collect(),
            spared_users: BTreeSet::new(),
            dropped_users: self
                .sessions
                .iter()
                .map(|session| session.user.clone())
                .filter(is_dropped)
                .collect(),
            outside_events: outside_events.map(|(name, _)| name.clone()).collect(),
            other_databases: staying
                .iter()
                .filter(|object| object.is_schema())
                .map(|object| object.schema.clone())
                .collect(),
            is_dedicated,
            // The way back needs write privileges, so with `--reverse` the account counts as a writer before it has
            // them.
            own_writer: (writes_rows || topology.options.reverse).then(|| self.account.to_string()),
            own_account_is_active: self
                .sessions
                .iter()
                .any(|session| session.user == self.account.user && self.schemas.contains(&session.database)),
        }
    }

    /// Returns whether a managed service offers no way to close the connections of other accounts.
    pub(crate) fn cannot_kill_sessions(&self) -> bool {
        self.info
            .withholder(Capability::KillSessions)
            .is_some_and(|provider| provider.kill_procedure().is_none())
    }

    pub(crate) fn has_programs(&self) -> bool {
        !self.trigger_definers.is_empty() || !self.routine_schemas.is_disjoint(&self.schemas)
    }

    /// Returns whether the account sees a stored routine. MariaDB's packages are called like databases.
    pub(crate) fn has_routine(&self, kind: ObjectKind, name: &TableName) -> bool {
        let contains = |kind: ObjectKind, schema: &str, name: &str| {
            self.routines.contains(&(kind.keyword().to_owned(), TableName::new(schema, name.to_lowercase())))
        };
        contains(kind, &name.schema, &name.table)
            || self.routine_schemas.iter().any(|schema| contains(ObjectKind::Package, schema, &name.schema))
    }

    pub(crate) fn sees_all_databases(&self) -> bool {
        // Only a privilege on all databases covers a database with this placeholder name.
        self.info.grants.has_on_schema(NEW_TABLE, &["SELECT"])
    }

    /// Returns the names on this server of an event or a trigger of the other side.
    pub(crate) fn counterparts(
        &self,
        channel: &Channel,
        event: &TableName,
    ) -> Result<Vec<TableName>, Failure> {
        let databases = channel.rules.target_databases(&TableName::schema_only(&event.schema))?;
        Ok(databases
            .into_iter()
            .map(|database| TableName::new(self.stored_name(database).schema, &event.table))
            .collect())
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

        let engines = link
            .call("list the tables", |conn| {
                Box::pin(catalog::list_non_innodb_tables(conn, catalog::Databases::All))
            })
            .await?;
        self.non_transactional = engines.into_iter().map(|(table, _)| table).filter(migrates).collect();

        let mut schemas =
            link.call("list the databases", |conn| Box::pin(catalog::list_user_databases(conn))).await?;
        if topology.is_before_copy {
            let named = channels.iter().flat_map(|channel| named_schemas(&channel.subtask));
            schemas.extend(named.filter(|schema| !self.info.grants.reads_from(schema)).cloned());
        }
        schemas.retain(|schema| migrates(&TableName::new(schema, NEW_TABLE)));
        self.whole_schemas.extend(schemas.clone());
        self.schemas =
            schemas.into_iter().chain(self.tables.iter().map(|table| table.schema.clone())).collect();

        if self.info.flavor == Flavor::MariaDb {
            self.sequences =
                link.call("list the sequences", |conn| Box::pin(catalog::list_sequences(conn))).await?;
            self.sequences.retain(migrates);
        }

        Ok(())
    }

    fn derive_migrated(
        &mut self,
        topology: &Topology,
        surveyed: &BTreeMap<String, Self>,
    ) -> Result<(), Failure> {
        for channel in topology.channels_to(&self.server.key) {
            let Some(old) = surveyed.get(&channel.from) else { continue };
            let new_tables = old.schemas.iter().map(|schema| TableName::new(schema, NEW_TABLE));
            for table in old.tables.iter().cloned().chain(new_tables) {
                let Some(target) = channel.rules.target_of(&table)?.map(|target| self.stored_name(target))
                else {
                    continue;
                };
                self.schemas.insert(target.schema.clone());
                if table.table == NEW_TABLE {
                    self.whole_schemas.insert(target.schema);
                } else {
                    self.tables.push(target);
                }
            }
        }
        Ok(())
    }

    /// Reads the definers of the stored programs, and finds a managed service's procedure for killing sessions.
    async fn read_programs(&mut self, link: &Link) -> Result<(), Failure> {
        let sql =
            "SELECT DEFINER, ROUTINE_SCHEMA, ROUTINE_NAME, ROUTINE_TYPE FROM information_schema.ROUTINES";
        let rows: Vec<(String, String, String, String)> = link.rows("list the stored routines", sql).await?;
        let mut routines = Vec::new();
        for (definer, schema, name, kind) in rows {
            self.routines.insert((kind, TableName::new(&schema, name.to_lowercase())));
            routines.push((definer, schema, name));
        }

        let kills = routines
            .iter()
            .find(|(_, schema, name)| schema == "mysql" && ["rds_kill", "az_kill"].contains(&name.as_str()));
        if let Some((_, _, name)) = kills
            && !self.info.can(Capability::KillSessions)
        {
            // SELECT is enough to see the procedure, so a call has to show whether the account may execute it. No
            // connection has the id 0, so the call kills nothing.
            let procedure = format!("mysql.{name}");
            let (_, error) = link
                .execute_until_error("try to close a connection", vec![format!("CALL {procedure}(0)")])
                .await?;
            self.writers.kill_procedure =
                error.is_none_or(|error| !ACCESS_DENIED.contains(&error.code)).then_some(procedure);
        }

        self.routine_schemas = routines.iter().map(|(_, schema, _)| schema.clone()).collect();
        self.schedules = Schedule::read_all(link).await?;

        let triggers = format!(
            "SELECT DEFINER, EVENT_OBJECT_SCHEMA, EVENT_OBJECT_TABLE FROM information_schema.TRIGGERS \
             WHERE INSTR(TRIGGER_NAME, '{}') <> 1",
            catalog::OWN_OBJECT_PREFIX
        );
        let triggers: Vec<(String, String, String)> = link.rows("list the triggers", triggers).await?;
        let migrated =
            triggers.iter().filter(|(_, schema, table)| self.tables.contains(&TableName::new(schema, table)));
        self.trigger_definers = migrated.map(|(definer, ..)| Account::parse(definer)).collect();

        let programs = routines
            .into_iter()
            .chain(triggers)
            .filter(|(_, schema, _)| self.schemas.contains(schema))
            .map(|(definer, schema, _)| (Account::parse(&definer).user, schema));
        let events = self.events.iter().map(|event| (event.definer.user.clone(), event.name.schema.clone()));
        self.writers.programs = programs.chain(events).collect();
        Ok(())
    }

    /// Reads the events that belong to or mention the migrated databases.
    pub(crate) async fn read_events(&self, link: &Link) -> Result<Vec<EventState>, Failure> {
        let schemas = self.schemas.clone();
        link.call("list the events", |conn| Box::pin(async move { read_event_states(conn, &schemas).await }))
            .await
    }

    /// Returns a name as this server stores it.
    pub(crate) fn stored_name(&self, name: TableName) -> TableName {
        TableName::new(self.info.stored_name(&name.schema), self.info.stored_name(&name.table))
    }
}
