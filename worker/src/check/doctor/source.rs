//! The source: what the pre-check asks, asked again, and what it would not survive.
use dm_binlog::Flavor;
use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Scope,
    pb::Severity,
    worker::ExaminedTask,
};

use super::{
    findings::Findings,
    retention::{self, follows},
    server::Server,
    tables,
};
use crate::{
    check::{Items, OTHER_CONNECTIONS, at_source, dump_lock, source},
    failure::Failure,
    source::SourceIdentity,
};

pub async fn examine(
    config: &SourceConfig,
    tasks: &[(&ExaminedTask, SubtaskConfig)],
    found: &mut Findings,
) -> Result<(), Failure> {
    let mut conn = None;
    // What it must be like depends on each task's mode and rules.
    for task in tasks.iter().map(Some).chain(tasks.is_empty().then_some(None)) {
        let (mut items, subtask) = (Items::default(), task.map(|(_, subtask)| subtask));
        conn = source::check(config, subtask, &mut items).await.map(|(conn, _)| conn);
        // The snapshot is taken, or none will be.
        items.list_mut().retain(|item| item.name != dump_lock::ITEM);
        found.add_items(items, subtask);
        if conn.is_none() {
            break;
        }
    }
    let Some(mut conn) = conn else { return Ok(()) };
    let identity = SourceIdentity::read(&mut conn).await?;
    let server = Server::read(&mut conn, Scope::Upstream).await?;
    let kept = server
        .binlog_expiry()
        .map_or("has no expiry".to_owned(), |s| format!("is kept for {}", retention::time(s)));
    let (host, port) = (&config.from.host, config.from.port);
    found.described =
        Some(format!("{} at {host}:{port}: {}, its binlog {kept}", found.object, server.version()));
    let needs = |(task, subtask): &(&ExaminedTask, SubtaskConfig)| {
        if task.copies { at_source(subtask) } else { OTHER_CONNECTIONS }
    };
    server.examine(&mut conn, (&config.from, Scope::Upstream), tasks.iter().map(needs).sum(), found).await?;
    let following: Vec<&SubtaskConfig> =
        tasks.iter().map(|(_, subtask)| subtask).filter(|s| follows(s)).collect();
    if identity.is_on("log_bin") && (tasks.is_empty() || !following.is_empty()) {
        binlog(config, &identity, &server, found);
        retention::of_server(&server, found);
    }
    tables::examine(&mut conn, &following, found).await?;
    // Everything is read; a connection that does not close in order closes all the same.
    let _ = conn.disconnect().await;
    Ok(())
}

fn binlog(config: &SourceConfig, identity: &SourceIdentity, server: &Server, found: &mut Findings) {
    if !identity.names_by_gtid(config) && !config.enable_gtid {
        let setting = if identity.flavor == Flavor::MariaDb { "gtid_strict_mode" } else { "gtid_mode" };
        found.add(
            Severity::Warning,
            "gtid-off",
            &format!("is followed by file and position: {setting} is not ON"),
            format!(
                "When a replica takes this server's place, its tasks can't go on there. Please set {setting}=ON; a task that has \
                 begun with positions keeps them until it is started anew."
            ),
        );
    }
    if let Some(value) = server.unless_one("sync_binlog") {
        found.add(
            Severity::Warning,
            "sync-binlog",
            &format!("may lose the end of its binlog in a power cut: sync_binlog is {value}"),
            "The target would then have transactions that the binlog lacks, and the tasks stop. Please execute \
             'SET GLOBAL sync_binlog=1;' at the source, and put it into its configuration.",
        );
    }
    if let Some(value) = server.unless_one("innodb_flush_log_at_trx_commit") {
        found.add(
            Severity::Warning,
            "source-durability",
            &format!("may lose commits in a crash: innodb_flush_log_at_trx_commit is {value}"),
            "The target would keep rows that the source has lost. Please execute 'SET GLOBAL innodb_flush_log_at_trx_commit=1;' at \
             the source, and put it into its configuration.",
        );
    }
}
