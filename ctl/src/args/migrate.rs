//! Arguments of `migrate`.

use super::cutover::{CutoverArgs, StopWritesMethod, parse_timeout};
use clap::Args;
use dm_proto::{
    config::{Secret, parse_duration},
    cutover::Risk,
};
use std::path::PathBuf;
use std::time::Duration;

const AFTER_HELP: &str = "\
Examples:
  dmctl migrate mysql://dm@old-host/shop,billing mysql://dm@new-host
  dmctl migrate mysql://dm@old-host/shop mysql://dm@new-host/shop_copy --once
  dmctl migrate mysql://dm@old-host/shop mysql://dm@new-host --cutover --reverse
  dmctl migrate mysql://dm@old-host/shop mysql://dm@new-host --charset utf8mb4

A URL can end in ?ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE. A password that is not
in the URL comes from DM_SOURCE_PASSWORD or DM_TARGET_PASSWORD, the option file,
MYSQL_PWD or a prompt. After an interruption, the same command resumes.

Exit code: 0 on success, 1 if the verification finds differences, otherwise 2.";

/// `migrate`.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub struct MigrateArgs {
    /// `mysql://USER[:PASSWORD]@HOST[:PORT]/DB[,DB...]`, or `/*` for all databases
    #[arg(value_parser = parse_secret)]
    pub source_url: Secret,
    /// `mysql://USER[:PASSWORD]@HOST[:PORT]`, optionally with a new name for each database
    #[arg(value_parser = parse_secret, required_unless_present = "print_config")]
    pub target_url: Option<Secret>,
    /// Exit after the verification instead of following the binlog
    #[arg(long)]
    pub once: bool,
    /// Copy and verify without reading the binlog; later changes are not copied
    #[arg(long, conflicts_with = "cutover")]
    pub copy_only: bool,
    /// Check both servers and list the tables, without copying anything
    #[arg(long, conflicts_with = "print_config")]
    pub dry_run: bool,
    /// Print the equivalent source and task files without their passwords, or write them with their passwords into
    /// `DIR`, and exit
    #[arg(long, value_name = "DIR", num_args = 0..=1)]
    pub print_config: Option<Option<PathBuf>>,
    /// Let a new migration discard an earlier checkpoint, and overwrite target rows that have the key of a source row
    #[arg(long)]
    pub overwrite: bool,
    /// Stop at DDL whose result may differ on the target, instead of verifying and healing the table
    #[arg(long)]
    pub no_auto_repair: bool,
    /// Share of the time in which the tables are compared in the background, or `off` (`diff.background`). Default: 5%.
    #[arg(long, value_name = "SHARE", value_parser = parse_share, conflicts_with = "copy_only")]
    pub background_diff: Option<String>,
    /// Name of the task. Default: the name of the first database on the target, or `all-databases`.
    #[arg(long)]
    pub name: Option<String>,
    /// MySQL option file with the groups `[client]`, `[client_source]` and `[client_target]`. Default: `~/.my.cnf`.
    #[arg(long, value_name = "FILE", alias = "defaults-extra-file")]
    pub defaults_file: Option<PathBuf>,
    /// Login path of `mysql_config_editor` for both servers, or one for each. With it, a URL can be `mysql:///DB`
    #[arg(long, value_name = "SOURCE[,TARGET]", value_delimiter = ',')]
    pub login_path: Vec<String>,
    /// Program that prints the source's password. It is run again when the password changes, and the password is not
    /// stored.
    #[arg(long, value_name = "FILE", conflicts_with = "print_config")]
    pub source_password_command: Option<PathBuf>,
    /// Program that prints the target's password, in the same way
    #[arg(long, value_name = "FILE", conflicts_with = "print_config")]
    pub target_password_command: Option<PathBuf>,
    /// Comma-separated pre-checks that do not stop the migration (`ignore-checking-items`)
    #[arg(long, value_name = "CHECKS", value_delimiter = ',')]
    pub ignore_checks: Vec<String>,
    /// Program to run with a JSON event when something happens
    ///
    /// It runs when the task stops, loses its worker, differs, is ready or has switched, when a problem has ended, and when
    /// the command exits.
    #[arg(long, value_name = "FILE")]
    pub notify: Option<PathBuf>,
    /// Begin each message with the date and time in UTC
    #[arg(long)]
    pub timestamps: bool,
    #[command(flatten)]
    pub selection: SelectionArgs,
    #[command(flatten)]
    pub transform: TransformArgs,
    #[command(flatten)]
    pub large: LargeDatabaseArgs,
    #[command(flatten)]
    pub limits: LoadLimitArgs,
    #[command(flatten)]
    pub switch: SwitchArgs,
    #[command(flatten)]
    pub report: super::SavedReportArgs,
}

/// The flags of `migrate` that select tables and other objects.
#[derive(Debug, Args)]
#[command(next_help_heading = "Selection")]
pub struct SelectionArgs {
    /// Migrate all databases except the system databases
    ///
    /// The first run determines the list, and a repeated command keeps it. `/*` in the source URL means the same.
    #[arg(long)]
    pub all_databases: bool,
    /// Comma-separated tables and views to migrate, as `[DATABASE.]TABLE`; `*` matches any text. Default: all.
    #[arg(long, value_name = "TABLES", value_delimiter = ',')]
    pub tables: Vec<String>,
    /// Comma-separated tables and views to exclude, in the same form
    #[arg(long, value_name = "TABLES", value_delimiter = ',')]
    pub exclude: Vec<String>,
    /// Comma-separated objects to migrate besides tables. Default: views and routines, and also triggers and events if
    /// a switch can follow.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    #[arg(value_parser = ["views", "routines", "triggers", "events", "accounts", "all", "none"])]
    pub objects: Vec<String>,
    /// Comma-separated views, routines, triggers and events to leave behind, as `[DATABASE.]NAME`
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub exclude_objects: Vec<String>,
    /// Give the views and stored programs of one definer another on the target, as in `root@localhost=admin@%`; can be repeated
    #[arg(long, value_name = "OLD=NEW", value_parser = parse_definer)]
    pub definer: Vec<(String, String)>,
}

/// The flags of `migrate` by which the target's tables differ from the source's.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Changes on the way (repeat them when you resume)")]
pub struct TransformArgs {
    /// Convert all databases, tables and text columns, as in `utf8mb4` or `utf8mb4:utf8mb4_bin`
    #[arg(long, value_name = "utf8mb4[:COLLATION]")]
    pub charset: Option<String>,
    /// With --charset: `convert` latin1 values, or take their bytes as `utf8`, in all columns or in
    /// `[DATABASE.]TABLE.COLUMN`; can be repeated. Default: convert, and stop at a value that looks like UTF-8.
    #[arg(long, value_name = "[COLUMN=]CHOICE")]
    pub latin1: Vec<String>,
    /// Widen a column or add an index that is not unique, as in `shop.orders: MODIFY id BIGINT`; can be repeated
    #[arg(long, value_name = "TABLE: CLAUSE")]
    pub alter: Vec<String>,
    /// Comma-separated columns to leave behind, as `[DATABASE.]TABLE.COLUMN`; can be repeated
    #[arg(long, value_name = "COLUMNS")]
    pub exclude_columns: Vec<String>,
    /// Migrate only the rows that satisfy a condition, as in `shop.log: tenant_id = 7`; once for each table
    #[arg(long = "where", value_name = "TABLE: CONDITION")]
    pub conditions: Vec<String>,
}

/// The flags of `migrate` that save time.
#[derive(Debug, Args)]
#[command(next_help_heading = "Large databases")]
pub struct LargeDatabaseArgs {
    /// Connections that read and write, from 1 to 64. Default: from 4 up to 16, while the throughput grows.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=64))]
    pub threads: Option<u32>,
    /// Compress the traffic with both servers, or with one of them, to save time and bytes on a slow link
    #[arg(long, value_enum, value_name = "SERVERS", num_args = 0..=1, require_equals = true, default_missing_value = "both")]
    pub compress: Option<CompressedServers>,
    /// Keep the rows of the first copy out of the target's binlog. The target must have no replicas, and its backups from
    /// before the copy cannot be rolled forward
    #[arg(long, conflicts_with = "backup")]
    pub no_target_binlog: bool,
    /// Skip the copy, because the target was restored from a backup of this binlog position
    #[arg(long, value_name = "FILE:OFFSET", value_parser = parse_position, group = "backup", conflicts_with = "copy_only")]
    pub from_position: Option<(String, u32)>,
    /// Skip the copy, because the target was restored from a backup with this GTID set
    #[arg(long, value_name = "GTIDS", value_parser = parse_gtids, group = "backup", conflicts_with = "copy_only")]
    pub from_gtid: Option<String>,
    /// Let the task repair or rebuild a restored table that differs, as it does with the tables that it has copied
    #[arg(long, requires = "backup", conflicts_with = "no_auto_repair")]
    pub auto_repair: bool,
    /// Accept or continue an earlier verification that began at most this long ago, such as `12h`
    #[arg(long, value_name = "DURATION", value_parser = parse_age, conflicts_with = "copy_only")]
    pub max_verification_age: Option<Duration>,
}

/// The servers whose traffic is compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum CompressedServers {
    Both,
    Source,
    Target,
}

/// The flags of `migrate` that throttle the copy and the verification.
#[derive(Debug, Args)]
#[command(next_help_heading = "Load limits")]
pub struct LoadLimitArgs {
    /// Maximum rows per second for the copy and the verification
    #[arg(long, value_name = "COUNT")]
    pub max_rows_per_second: Option<u64>,
    /// Maximum bytes per second, such as `10MiB`
    #[arg(long, value_name = "SIZE")]
    pub max_bytes_per_second: Option<String>,
    /// Pause while a trivial query on the target takes longer than this, such as `50ms`
    #[arg(long, value_name = "DURATION")]
    pub max_target_latency: Option<String>,
    /// Pause while the source's InnoDB history list exceeds this length
    #[arg(long, value_name = "COUNT")]
    pub max_history_length: Option<u64>,
    /// Pause while the source's `Threads_running` exceeds this; 0 means no limit
    #[arg(long, value_name = "COUNT", default_value_t = 25)]
    pub max_source_threads_running: u64,
    /// Pause while a replica of the target lags by more than this; 0 means no limit
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    pub max_replica_lag: String,
    /// The replicas for --max-replica-lag. By default, the target is asked for its replicas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub target_replicas: Vec<String>,
}

/// The flags of `migrate` for the cutover.
#[derive(Debug, Args)]
#[command(next_help_heading = "Cutover")]
pub struct SwitchArgs {
    /// After the verification, move the application's writes to the target
    #[arg(long)]
    pub cutover: bool,
    /// After the switch, replicate from the target to the source; without a cluster, the command then keeps running. Without
    /// --cutover, this and the next flags describe the switch that the checks are for
    #[arg(long, conflicts_with = "copy_only")]
    pub reverse: bool,
    /// Account that is never locked, as `USER` or `USER@HOST`; can be repeated
    #[arg(long, value_name = "USER")]
    pub admin: Vec<String>,
    /// How the application's writes are stopped
    #[arg(long, value_enum, value_name = "METHOD", default_value = "accounts")]
    pub stop_writes: StopWritesMethod,
    /// Undo the switch if the wait for a low lag, or the pause of writes, takes longer. Default: 30s.
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub timeout: Option<Duration>,
    /// Accept the blocker with this name, which the checklist shows; can be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = Risk::NAMES)]
    pub allow: Vec<String>,
    /// Also print the purpose of each privilege, each check of the switch that has passed, all differing variables, and
    /// longer lists of names
    #[arg(long)]
    pub verbose: bool,
    /// Do not ask before the switch
    #[arg(long)]
    pub yes: bool,
    /// Program that the private worker runs to repoint a proxy or DNS
    #[arg(long, value_name = "FILE")]
    pub cutover_hook: Option<PathBuf>,
}

impl SwitchArgs {
    /// Returns the arguments of the equivalent `dmctl cutover`.
    pub fn for_task(&self, task: &str) -> CutoverArgs {
        CutoverArgs {
            task: task.to_owned(),
            reverse: self.reverse,
            admin: self.admin.clone(),
            stop_writes: self.stop_writes,
            timeout: self.timeout,
            yes: self.yes,
            verbose: self.verbose,
            allow: self.allow.clone(),
            ..CutoverArgs::default()
        }
    }
}

fn parse_definer(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(old, new)| (old.to_owned(), new.to_owned()))
        .ok_or("expected USER@HOST=USER@HOST")
}

/// Accepts any text, because clap would quote a rejected URL with its password.
fn parse_secret(text: &str) -> Result<Secret, !> {
    Ok(Secret::new(text))
}

/// Also accepts the tab or the space with which backup tools separate the two values.
fn parse_position(text: &str) -> Result<(String, u32), &'static str> {
    let words = Vec::from_iter(text.split([':', ' ', '\t', '\r', '\n']).filter(|word| !word.is_empty()));
    if let [file, offset] = words.as_slice()
        && let Ok(offset @ 4..) = offset.parse::<u32>()
    {
        return Ok((file.trim_start_matches("./").to_owned(), offset));
    }
    Err("expected a file and an offset, such as binlog.000042:1234")
}

/// An empty set usually comes from an unset shell variable, and would replay the entire binlog.
fn parse_gtids(text: &str) -> Result<String, &'static str> {
    let gtids = String::from_iter(text.replace("\\n", "").split_whitespace());
    if gtids.is_empty() { Err("expected the GTID set of the backup") } else { Ok(gtids) }
}

fn parse_share(text: &str) -> Result<String, String> {
    use dm_proto::config::BackgroundShare;
    match BackgroundShare::parse(text) {
        Some(_) => Ok(text.to_owned()),
        None => Err(format!("expected {}", BackgroundShare::SYNTAX)),
    }
}

fn parse_age(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a duration, such as 12h")
}
