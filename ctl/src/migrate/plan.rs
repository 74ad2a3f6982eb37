//! Translates the arguments of `migrate` into a source file and a task file.

use super::option_file::OptionFile;
use super::selection::{block_allow_list, name_pattern, qualify_objects};
use super::server::{Server, Side, hide_passwords};
use super::transform::parse_rules;
use super::url::ServerUrl;
use crate::args::{CompressedServers, MigrateArgs};
use crate::output::write_stderr;
use crate::private_cluster::{Credentials, migration_identity, short_hash};
use dm_proto::config::{
    DefinerMap, MIGRATE_BLOCK, ObjectGroup, Secret, SourceConfig, TaskConfig, TransformConfig,
    parse_definers, with_tls_files, with_values,
};
use dm_proto::cutover::Risk;
use dm_proto::error::{Code, Error};
use dm_proto::pb::{CutoverOptions, ServerFacts};
use serde_json::{Map, Value, json};

const MAX_NAME_CHARS: usize = 24;
const MAX_DIFF_CONNECTIONS: u32 = 32;
/// The servers' own databases, including TiDB's, and those of raft-dm and DM.
const SYSTEM_DATABASES: [&str; 8] = [
    "mysql",
    "sys",
    "information_schema",
    "performance_schema",
    "inspection_schema",
    "metrics_schema",
    "dm_meta",
    "dm_heartbeat",
];
/// The default name of a task for all databases. The name of the first one could change between two runs.
const ALL_DATABASES_TASK: &str = "all-databases";

/// A migration as the user has requested it.
pub(super) struct Plan {
    pub args: MigrateArgs,
    pub task: String,
    pub source: Server,
    pub target: Server,
    /// The settings of the source, once a worker has connected to it.
    pub source_facts: ServerFacts,
    pub target_facts: ServerFacts,
    /// The entries of `--exclude-objects`, each with its database.
    pub excluded_objects: Vec<String>,
    /// The source of an earlier run, which keeps its ID and its checkpoint when it moves to another server.
    pub stored_source_id: Option<String>,
    selection: Value,
    definers: DefinerMap,
    transform: TransformConfig,
}

impl Plan {
    /// Validates the arguments without connecting to a server.
    pub(super) fn new(mut args: MigrateArgs) -> Result<Self, Error> {
        let [source, target] = parse_servers(&mut args)?;
        check_database_lists(&source, &target)?;
        let task = match &args.name {
            Some(name) if is_valid_name(name) => name.clone(),
            Some(_) => {
                return Err(invalid(format!(
                    "--name must have 1 to {MAX_NAME_CHARS} letters, digits, `_` or `-`"
                )));
            }
            None if source.has_all_databases => ALL_DATABASES_TASK.to_owned(),
            None => default_name(&target.databases[0]),
        };
        if args.selection.objects.len() > 1 && args.selection.objects.iter().any(|kind| kind == "none") {
            return Err(invalid("--objects: `none` cannot be combined with other values"));
        }

        let mut plan = Self {
            excluded_objects: Vec::new(),
            definers: parse_definers(args.selection.definer.clone())?,
            transform: TransformConfig::default(),
            args,
            task,
            source,
            target,
            source_facts: ServerFacts::default(),
            target_facts: ServerFacts::default(),
            stored_source_id: None,
            selection: json!({}),
        };
        if !plan.source.has_all_databases {
            plan.parse_selection()?;
        }
        plan.check_files()?;
        Ok(plan)
    }

    /// Sets the list that `--all-databases` selects, and validates the flags that depend on it.
    pub(super) fn select_databases(&mut self, names: Vec<String>) -> Result<(), Error> {
        self.target.databases.clone_from(&names);
        self.source.databases = names;
        self.parse_selection()?;
        self.check_files()
    }

    /// Parses the flags that name tables and objects of the databases.
    fn parse_selection(&mut self) -> Result<(), Error> {
        let Self { args, source, target, .. } = self;
        check_database_names(source, target)?;

        let selection = &args.selection;
        self.selection = block_allow_list(&source.databases, &selection.tables, &selection.exclude)?;
        self.excluded_objects =
            qualify_objects(&selection.exclude_objects, &source.databases, &target.databases)?;
        self.transform = parse_rules(&args.transform, &source.databases)?;
        Ok(())
    }

    fn check_files(&self) -> Result<(), Error> {
        SourceConfig::parse(&to_request(&self.source_file())?)?;
        // Only the source knows whether two names that differ in case are two tables, so the masters check that later.
        let mut task_file = self.task_file();
        task_file["case-sensitive"] = json!(true);
        TaskConfig::parse(&to_request(&task_file)?).map(drop)
    }

    /// Returns the source's ID. It depends on the address, so that the same command for another source server cannot
    /// take over this migration's checkpoint.
    pub(super) fn source_id(&self) -> String {
        self.stored_source_id
            .clone()
            .unwrap_or_else(|| format!("{}-{}", self.task, short_hash(&self.source.address())))
    }

    pub(super) fn identity(&self) -> String {
        migration_identity(&self.task, &self.source.address(), &self.target.address())
    }

    /// Returns the credentials that the private worker needs for the password commands.
    pub(super) fn credentials(&self) -> Credentials {
        let mut credentials = self.source.credentials(&[]);
        credentials.extend(self.target.credentials(&self.args.limits.target_replicas));
        credentials
    }

    /// Returns true if the user accepts a target that lacks objects.
    pub(super) fn tolerates_objects(&self) -> bool {
        self.switch_options().allows(Risk::Objects)
            || self.args.ignore_checks.iter().any(|name| name == "other_objects" || name == "all")
    }

    /// Returns true if the command exits after the verification or the switch.
    pub(super) fn ends_by_itself(&self) -> bool {
        self.args.once || self.args.copy_only || self.args.switch.cutover
    }

    /// Returns the options of the switch that the flags describe.
    pub(super) fn switch_options(&self) -> CutoverOptions {
        self.args.switch.for_task(&self.task).options()
    }

    /// Returns the objects that are migrated besides tables.
    pub(super) fn objects(&self) -> Vec<ObjectGroup> {
        let requested = &self.args.selection.objects;
        let is_selected = |group: &ObjectGroup| match group {
            _ if !requested.is_empty() => {
                requested.iter().any(|kind| kind == "all" || kind == group.as_str())
            }
            ObjectGroup::Views | ObjectGroup::Routines => true,
            // Only a switch creates triggers and events. If no switch can follow, they are not selected, so that the
            // pre-check lists them as not migrated.
            ObjectGroup::Triggers | ObjectGroup::Events => self.args.switch.cutover || !self.ends_by_itself(),
            ObjectGroup::Accounts => false,
        };
        ObjectGroup::ALL.into_iter().filter(is_selected).collect()
    }

    pub(super) fn source_file(&self) -> Value {
        let mut file = json!({"source-id": self.source_id(), "from": self.source.connection_block()});
        if self.args.copy_only {
            file["require-binlog"] = json!(false);
        } else if self.source_facts.gtid || self.source_facts.mariadb {
            // MariaDB always logs GTIDs. Without them, the task could not follow a failover.
            file["enable-gtid"] = json!(true);
        }
        file
    }

    pub(super) fn task_file(&self) -> Value {
        let limits = &self.args.limits;
        let mut file = json!({
            "name": self.task,
            "task-mode": if self.args.copy_only { "full" } else { "all" },
            "case-sensitive": self.source_facts.case_sensitive,
            "objects": self.objects().into_iter().map(ObjectGroup::as_str).collect::<Vec<_>>(),
            "target-database": self.target.connection_block(),
            "mysql-instances": [
                {"source-id": self.source_id(), "block-allow-list": MIGRATE_BLOCK, "loader-config-name": MIGRATE_BLOCK}
            ],
            "block-allow-list": {MIGRATE_BLOCK: self.selection},
            "loaders": {MIGRATE_BLOCK: {
                "max-rows-per-second": limits.max_rows_per_second.unwrap_or(0),
                "max-bytes-per-second": limits.max_bytes_per_second.as_deref().unwrap_or("0"),
                "max-target-latency": limits.max_target_latency.as_deref().unwrap_or("0s"),
                "max-history-length": limits.max_history_length.unwrap_or(0),
                "max-source-threads-running": limits.max_source_threads_running,
                "max-replica-lag": limits.max_replica_lag,
                "target-replicas": limits.target_replicas,
            }},
        });

        if !self.args.copy_only {
            file["diff"] = json!({"auto-repair": !self.args.no_auto_repair});
            // Replicating the shadow table of an online schema change gives exactly its rows and definition, so
            // `online-ddl` is usually off. A selection of tables needs the setting, because the selection would include
            // only one of the two names of a swap.
            let selection = &self.args.selection;
            file["online-ddl"] = json!(!selection.tables.is_empty() || !selection.exclude.is_empty());
        }
        if !self.transform.is_empty() {
            file["transform"] = self.transform.to_value();
            file["online-ddl"] = json!(true);
        }
        if let Some(share) = &self.args.background_diff {
            file["diff"]["background"] = json!(share);
        }
        if let Some(start) = self.backup_position() {
            file["task-mode"] = json!("incremental");
            file["mysql-instances"][0]["meta"] = start;
            // After a wrong position, healing would copy the terabytes that the backup was meant to save, so it is off
            // unless the user requests it.
            file["diff"]["auto-repair"] = json!(self.args.large.auto_repair);
        }
        if self.args.large.no_target_binlog {
            file["loaders"][MIGRATE_BLOCK]["no-target-binlog"] = json!(true);
        }
        if let Some(threads) = self.args.large.threads {
            file["mysql-instances"][0]["mydumper-config-name"] = json!(MIGRATE_BLOCK);
            file["mysql-instances"][0]["syncer-config-name"] = json!(MIGRATE_BLOCK);
            file["mydumpers"] = json!({MIGRATE_BLOCK: {"threads": threads}});
            file["syncers"] = json!({MIGRATE_BLOCK: {"worker-count": threads}});
            file["loaders"][MIGRATE_BLOCK]["pool-size"] = json!(threads);
            file["diff"]["connections"] = json!(threads.min(MAX_DIFF_CONNECTIONS));
        }
        if !self.excluded_objects.is_empty() {
            file["exclude-objects"] = json!(self.excluded_objects);
        }
        if !self.definers.is_empty() {
            file["definers"] = json!(self.definers);
        }
        let routes = self.routes();
        if !routes.is_empty() {
            file["mysql-instances"][0]["route-rules"] = routes.keys().cloned().collect();
            file["routes"] = routes.into();
        }
        if !self.args.ignore_checks.is_empty() {
            file["ignore-checking-items"] = json!(self.args.ignore_checks);
        }
        file
    }

    /// Returns the `meta` block for a target that was restored from a backup.
    pub(super) fn backup_position(&self) -> Option<Value> {
        match (&self.args.large.from_position, &self.args.large.from_gtid) {
            (Some((file, offset)), _) => {
                Some(json!({"binlog-name": file, "binlog-pos": offset, "restored": true}))
            }
            (None, gtids) => Some(json!({"binlog-gtid": gtids.as_ref()?, "restored": true})),
        }
    }

    fn routes(&self) -> Map<String, Value> {
        let renamed =
            self.source.databases.iter().zip(&self.target.databases).filter(|(from, to)| from != to);
        let mut routes = Map::new();
        for ((from, to), number) in renamed.zip(1..) {
            let route = json!({"schema-pattern": name_pattern(from), "target-schema": to});
            routes.insert(format!("rename-{number}"), route);
        }
        routes
    }
}

/// Formats a source or task file as YAML.
pub(super) fn to_yaml(file: &Value) -> Result<String, Error> {
    with_values(&file.to_string(), [])
}

/// Formats a file for the masters, with the contents of the certificate files that it names.
pub(super) fn to_request(file: &Value) -> Result<String, Error> {
    with_tls_files(&to_yaml(file)?)
}

/// Returns the source and the target. The target has the names of all databases.
fn parse_servers(args: &mut MigrateArgs) -> Result<[Server; 2], Error> {
    let (source_text, target_text) = match args.target_url.clone() {
        Some(target) => (args.source_url.clone(), target),
        // `--print-config` has taken the next URL for its optional value. Take that URL back, and order the two URLs as
        // they appear on the command line.
        None => {
            let first = args.print_config.as_mut().and_then(Option::take);
            let first = first.ok_or_else(|| invalid("the target URL is missing"))?;
            let mut texts = [Secret::new(first.to_string_lossy()), args.source_url.clone()];
            texts.sort_by_key(|text| std::env::args().position(|argument| argument == text.expose()));
            texts.into()
        }
    };

    let parse = |side: Side, text: &Secret| {
        ServerUrl::parse(text.expose()).map_err(|reason| side.invalid_url(reason))
    };
    let mut source = parse(Side::Source, &source_text)?;
    let mut target = parse(Side::Target, &target_text)?;
    for (side, url) in [(Side::Source, &source), (Side::Target, &target)] {
        if side.find_password_command(args)?.is_some() && url.password.is_some() {
            return Err(
                side.invalid_url(format!("it has a password, but --{}-password-command is set", side.name()))
            );
        }
    }
    if let Err(error) =
        hide_passwords([(Side::Source, &source_text, &source), (Side::Target, &target_text, &target)])
    {
        write_stderr(&format!("Warning: the passwords stay visible in the process list: {error}\n"));
    }
    source.has_all_databases |= args.selection.all_databases;
    target.has_all_databases = source.has_all_databases;
    if target.databases.is_empty() {
        target.databases.clone_from(&source.databases);
    }

    let mut file = OptionFile::load(args.defaults_file.as_deref())?;
    match args.login_path.len() {
        0 => {}
        1 | 2 => file.add_login_paths(&args.login_path)?,
        _ => return Err(invalid("--login-path takes one name for both servers, or one for each")),
    }

    let server = |side: Side, url, path: Option<&String>| {
        let mut server = Server::new(side, url, &file.options(side.name(), path.map(String::as_str)))?;
        server.password_command = side.find_password_command(args)?;
        server.compress = match args.large.compress {
            Some(CompressedServers::Both) => true,
            Some(CompressedServers::Source) => side == Side::Source,
            Some(CompressedServers::Target) => side == Side::Target,
            None => false,
        };
        Ok::<_, Error>(server)
    };
    Ok([
        server(Side::Source, source, args.login_path.first())?,
        server(Side::Target, target, args.login_path.last())?,
    ])
}

/// Checks that the URLs select databases in one way, and that their lists match.
fn check_database_lists(source: &Server, target: &Server) -> Result<(), Error> {
    if source.has_all_databases {
        if let Some(server) = [source, target].into_iter().find(|server| !server.databases.is_empty()) {
            let error = server.side.invalid_url("it names databases, although all databases are selected");
            return Err(error.with_workaround(
                "Remove the names, or list the databases in the source URL instead of selecting all.",
            ));
        }
    } else if source.databases.is_empty() {
        let error = Side::Source.invalid_url("it names no database");
        return Err(
            error.with_workaround("List them, as in mysql://USER@HOST/shop,billing, or add --all-databases.")
        );
    }
    if target.databases.len() != source.databases.len() {
        return Err(
            Side::Target.invalid_url("it must name no database, or one for each database of the source")
        );
    }
    Ok(())
}

fn check_database_names(source: &Server, target: &Server) -> Result<(), Error> {
    for server in [source, target] {
        if let Some(name) = server.databases.iter().find(|name| is_system_database(name)) {
            return Err(server.side.invalid_url(format!("`{name}` is a system database")));
        }
    }

    if source.address() == target.address()
        && let Some(name) = source.databases.iter().find(|name| target.databases.contains(name))
    {
        return Err(invalid(format!("database `{name}` at {} is both source and target", source.address())));
    }
    Ok(())
}

pub(super) fn is_system_database(name: &str) -> bool {
    SYSTEM_DATABASES.iter().any(|system| system.eq_ignore_ascii_case(name))
}

fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_CHARS).contains(&name.len()) && !name.starts_with('-') && name.chars().all(is_name_char)
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-".contains(c)
}

fn default_name(database: &str) -> String {
    if is_valid_name(database) {
        return database.to_owned();
    }
    let hash = short_hash(database);
    let readable = database.chars().filter(|c| is_name_char(*c) && *c != '-');
    format!("{}_{hash}", String::from_iter(readable.take(MAX_NAME_CHARS - 1 - hash.len())))
}

fn invalid(message: impl Into<String>) -> Error {
    Code::MigrateArguments.error(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_names_are_valid_and_stable() {
        assert_eq!((default_name("shop-1"), short_hash("abc")), ("shop-1".into(), "ba7816".into()));
        for database in ["商店", "-x", "a b/..", &"n".repeat(64)] {
            assert!(is_valid_name(&default_name(database)), "{database}");
        }
    }

    #[test]
    fn passwords_survive_the_conversion_to_yaml() {
        for password in ["007", "null", "~", "1e3", "no", " a: b #c ", "\"'\\", "a\nb\t", "密码🔑"] {
            let file = json!({"source-id": "s", "from": {"host": "::1", "port": 1, "user": "u", "password": password}});
            assert_eq!(
                SourceConfig::parse(&to_request(&file).unwrap()).unwrap().from.password.expose(),
                password
            );
        }
    }
}
