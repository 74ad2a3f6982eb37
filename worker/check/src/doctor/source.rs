//! The `doctor` checks of a source.
use dm_binlog::Flavor;
use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Scope,
    pb::Severity,
    worker::ExaminedTask,
};
use dm_worker_db::{failure::Failure, server::ServerInfo};

use super::{
    findings::Findings,
    retention::{self, reads_binlog},
    server::{describe_version, diagnose_server},
    tables,
};
use crate::{
    binlog_expiry::BinlogExpiry,
    connections::{AUXILIARY_CONNECTIONS, source_connections_needed},
    context::ConnectedServer,
    dump_lock,
    items::CheckItems,
    source,
};

/// Repeats the pre-checks of the source for each task, and adds findings about its binlog settings, its
/// durability and its tables.
pub(super) async fn diagnose_source(
    config: &SourceConfig,
    tasks: &[(&ExaminedTask, SubtaskConfig)],
    findings: &mut Findings,
) -> Result<(), Failure> {
    // The requirements for the source depend on each task's mode and rules. A source without tasks is checked once.
    let mut subtasks: Vec<Option<&SubtaskConfig>> = tasks.iter().map(|(_, subtask)| Some(subtask)).collect();
    if subtasks.is_empty() {
        subtasks.push(None);
    }

    let mut connected = None;
    for subtask in subtasks {
        let mut items = CheckItems::default();
        connected = source::check_source(config, subtask, &mut items).await;
        // A started task either has its snapshot already or needs none, so the item about the snapshot's lock is
        // dropped.
        items.list_mut().retain(|item| item.name != dump_lock::ITEM);
        findings.add_items(items, subtask);
        if connected.is_none() {
            break;
        }
    }
    let Some(ConnectedServer { mut conn, info: server }) = connected else { return Ok(()) };

    let expiry = BinlogExpiry::read(&mut conn, &server).await?;
    let kept = match expiry {
        BinlogExpiry::Never => "has no expiry".to_owned(),
        BinlogExpiry::After(0) => "is deleted at once".to_owned(),
        BinlogExpiry::After(seconds) => format!("is kept for {}", retention::format_duration(seconds)),
        BinlogExpiry::Unknown => "is kept for a time that only the service's console shows".to_owned(),
    };
    let host = &config.from.host;
    let port = config.from.port;
    findings.description = Some(format!(
        "{} at {host}:{port}: {}, its binlog {kept}",
        findings.object,
        describe_version(&server)
    ));

    let needs = |(task, subtask): &(&ExaminedTask, SubtaskConfig)| {
        if task.copies { source_connections_needed(subtask) } else { AUXILIARY_CONNECTIONS }
    };
    diagnose_server(&mut conn, &config.from, Scope::Upstream, tasks.iter().map(needs).sum(), findings)
        .await?;

    let following: Vec<&SubtaskConfig> =
        tasks.iter().map(|(_, subtask)| subtask).filter(|s| reads_binlog(s)).collect();
    if server.is_on("log_bin") && (tasks.is_empty() || !following.is_empty()) {
        diagnose_binlog_settings(config, &server, findings);
        retention::diagnose_binlog_expiry(&server, expiry, findings);
    }
    tables::diagnose_tables(&mut conn, &following, findings).await?;

    // Nothing was written, so an error while disconnecting does not matter.
    let _ = conn.disconnect().await;
    Ok(())
}

/// Warns about settings that make a failover or a crash of the source unsafe: no GTIDs, `sync_binlog` and
/// `innodb_flush_log_at_trx_commit`.
fn diagnose_binlog_settings(config: &SourceConfig, server: &ServerInfo, findings: &mut Findings) {
    if !server.uses_gtids(config) && !config.enable_gtid {
        let setting = if server.flavor == Flavor::MariaDb { "gtid_strict_mode" } else { "gtid_mode" };
        findings.add(
            Severity::Warning,
            "gtid-off",
            &format!("is replicated by file and position: {setting} is not ON"),
            format!(
                "Tasks cannot resume after a failover to a replica. Set {setting}=ON. A task that started \
                 with positions keeps using them until it is started from scratch."
            ),
        );
    }

    let make_durable = |name| {
        let persist =
            if server.provider().is_some() { "" } else { ", and add the setting to its option file" };
        format!("{}{persist}.", server.setting_advice(Scope::Upstream, name, "1"))
    };
    if let Some(value) = server.non_durable_value("sync_binlog") {
        findings.add(
            Severity::Warning,
            "sync-binlog",
            &format!("may lose the end of its binlog in a power failure: sync_binlog is {value}"),
            format!(
                "The target would then have transactions that the binlog lacks, and the tasks would stop. {}",
                make_durable("sync_binlog")
            ),
        );
    }
    if let Some(value) = server.non_durable_value("innodb_flush_log_at_trx_commit") {
        findings.add(
            Severity::Warning,
            "source-durability",
            &format!("may lose commits in a crash: innodb_flush_log_at_trx_commit is {value}"),
            format!(
                "The target would keep rows that the source has lost. {}",
                make_durable("innodb_flush_log_at_trx_commit")
            ),
        );
    }
}
