//! Reads what switches have left on the servers, for masters that were restored and may have forgotten a switch.
//! Nothing here writes to a server.
//!
//! A switch seals the checkpoint on its new side before the point of no return, and the opposite direction deletes the
//! old side's seal when it starts. So if exactly one side is sealed, that side is in charge.
use std::{collections::BTreeSet, time::Duration};

use dm_proto::{
    pb::{CutoverMarks, CutoverStage, MarkedSide},
    worker::AssignedCutover,
};
use dm_schema::{TableName, quote_string};
use dm_target::{MetaTable, SEAL_ROW};
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{catalog::list_user_tables, failure::Failure};
use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    gate::{ACCESS_DENIED, Link, MISSING_TABLE},
    logins::read_logins_if_allowed,
    plan::Plan,
    topology::{Server, TARGET, Topology},
    triggers::list_migrated_tables,
};

/// The timeout is short, because the operator is waiting for the status.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
const ACTION: &str = "read the marks of a switch";

/// What the meta tables say about the subtask that writes to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seal {
    NoCheckpoint,
    Unsealed,
    /// A switch was interrupted while it was sealing, or was forced.
    Incomplete,
    /// A switch has sealed the checkpoint. `switch_id` is `None` for the seals of earlier releases, which lack it.
    Complete {
        switch_id: Option<u64>,
    },
    /// `--finish` has replaced the checkpoint with the record in `<task>_switched`.
    Finished,
}

/// The marks on one server.
#[derive(Debug, Default)]
struct ServerMarks {
    /// The seals, each with the name of its task.
    seals: Vec<(String, Seal)>,
    is_read_only: bool,
    has_closed_barrier: bool,
    /// The locked accounts with write privileges on the migrated databases. `None` if the grant tables are not readable.
    locked_writers: Option<BTreeSet<String>>,
}

impl ServerMarks {
    /// Returns whether a switch may have closed the server. It may have been like that before, too.
    fn may_be_closed(&self) -> bool {
        self.is_read_only
            || self.has_closed_barrier
            || self.locked_writers.as_ref().is_some_and(|locked| !locked.is_empty())
    }
}

/// Reads all servers of a task, and compares their marks with the masters' record.
pub(crate) async fn read_marks(assigned: &AssignedCutover) -> CutoverMarks {
    let plan = Plan::parse(assigned.record.as_ref().map_or("", |record| &record.plan));
    let (topology, plan) = match Topology::parse(assigned).and_then(|topology| Ok((topology, plan?))) {
        Ok(parsed) => parsed,
        Err(failure) => {
            return CutoverMarks { marks: vec![describe_failure(&failure)], ..Default::default() };
        }
    };

    let reads = Vec::from_iter(topology.servers.iter().map(|server| read_in_time(&topology, server)));
    let mut result = CutoverMarks::default();
    let mut servers = Vec::new();
    for (server, read) in topology.servers.iter().zip(join_all(reads).await) {
        match read {
            Ok(marks) => {
                result.marks.extend(describe_server(server, &marks));
                servers.push(marks);
            }
            Err(reason) => result.marks.push(format!("The marks on {server} could not be read: {reason}")),
        }
    }

    // The target comes last.
    if servers.len() == topology.servers.len()
        && let Some((target, sources)) = servers.split_last()
    {
        // A source that looks closed may have been so before any switch. That is no reason for doubt while the task
        // replicates, or if a recorded plan tells the switch's locks from those that the source had before.
        let side = side_in_charge(target, sources, assigned.is_replicating || !plan.idle.is_empty());
        result.confirms_record = confirms_record(&topology, &plan, side, &servers);
        if result.confirms_record {
            result.set_in_charge(side);
        } else {
            result.set_in_charge(side_in_charge(target, sources, false));
        }
    }
    result
}

async fn read_in_time(topology: &Topology, server: &Server) -> Result<ServerMarks, String> {
    match timeout(SERVER_TIMEOUT, Box::pin(read_server(topology, server))).await {
        Ok(read) => read.map_err(|failure| describe_failure(&failure)),
        Err(_) => Err(format!("it did not respond within {} s.", SERVER_TIMEOUT.as_secs())),
    }
}

fn describe_failure(Failure { error, .. }: &Failure) -> String {
    format!("{}: {}", error.message, error.raw_cause).trim_end_matches([':', ' ', '.']).to_owned() + "."
}

async fn read_server(topology: &Topology, server: &Server) -> Result<ServerMarks, Failure> {
    let (link, info) = Link::open(server).await?;
    let schema = topology.meta_schema();
    let task = &topology.cutover.task;

    let mut seals = Vec::new();
    if server.key == TARGET {
        for channel in &topology.forward {
            seals.push((task.clone(), read_seal(&link, schema, task, &channel.key).await?));
        }
    } else {
        let mut reverse_tasks = topology.forward.iter().zip(&topology.cutover.reverse_tasks);
        if let Some((_, reverse)) = reverse_tasks.find(|(channel, _)| channel.key == server.key) {
            let seal = read_seal(&link, schema, reverse, &topology.cutover.reverse_source).await?;
            seals.push((reverse.clone(), seal));
        }
    }

    let closed_barriers = format!(
        "SELECT 1 FROM {} GROUP BY `id` HAVING SUM(IF(`action` = 'close', `count`, -`count`)) > 0",
        MetaTable::Barrier.quoted(schema, task)
    );
    let has_closed_barrier = !read_meta::<u8>(&link, closed_barriers).await?.is_empty();

    // Only a reverse task would say which of the target's tables are migrated. There may be none, so all tables count.
    let tables = if server.key == TARGET {
        link.call("list the tables", |conn| Box::pin(list_user_tables(conn))).await?
    } else {
        list_migrated_tables(&link, topology).await?
    };
    let databases = BTreeSet::from_iter(tables.iter().map(|table| TableName::schema_only(&table.schema)));
    let logins = read_logins_if_allowed(&link, databases.into_iter().collect(), Vec::new()).await?;
    let locked_writers = logins.map(|logins| {
        let locked = logins.into_iter().filter(|login| login.locked && login.can_write && !login.is_system);
        locked.map(|login| login.account.to_string()).collect()
    });

    link.close().await;
    Ok(ServerMarks { seals, is_read_only: info.is_read_only(), has_closed_barrier, locked_writers })
}

/// Queries a meta table that need not exist.
async fn read_meta<T: mysql_async::prelude::FromRow + Send + 'static>(
    link: &Link,
    sql: String,
) -> Result<Vec<T>, Failure> {
    // A source's account needs no privilege on the meta schema until a switch writes there. On a source, denied access
    // therefore counts as a missing table.
    const MISSING_OR_DENIED: [u16; 4] =
        [MISSING_TABLE[0], MISSING_TABLE[1], ACCESS_DENIED[0], ACCESS_DENIED[1]];
    let tolerated: &[u16] = if link.server.key == TARGET { &MISSING_TABLE } else { &MISSING_OR_DENIED };
    link.rows_unless(ACTION, sql, tolerated).await
}

async fn read_seal(link: &Link, schema: &str, task: &str, source_id: &str) -> Result<Seal, Failure> {
    let of_source = format!("WHERE `source_id` = {}", quote_string(source_id));
    let checkpoint = MetaTable::Checkpoint.quoted(schema, task);
    let seal = format!(
        "SELECT `generation`, `position_proof` FROM {checkpoint} {of_source} AND `stream` = {SEAL_ROW}"
    );
    match read_meta::<(u64, String)>(link, seal).await?.first() {
        Some((0, _)) => return Ok(Seal::Incomplete),
        Some((_, switch_id)) => return Ok(Seal::Complete { switch_id: switch_id.parse().ok() }),
        None => {}
    }

    // The record of a finished cutover outlives a later migration under the same name, so the checkpoint comes first.
    for (table, seal) in [(MetaTable::Lane, Seal::Unsealed), (MetaTable::Switched, Seal::Finished)] {
        let sql = format!("SELECT 1 FROM {} {of_source} LIMIT 1", table.quoted(schema, task));
        if !read_meta::<u8>(link, sql).await?.is_empty() {
            return Ok(seal);
        }
    }
    Ok(Seal::NoCheckpoint)
}

/// Decides which side the seals put in charge. With `ignores_locks`, a source that looks closed can be in charge.
fn side_in_charge(target: &ServerMarks, sources: &[ServerMarks], ignores_locks: bool) -> MarkedSide {
    let on_target = |is_match: fn(&Seal) -> bool| target.seals.iter().all(|(_, seal)| is_match(seal));
    let on_sources = |is_match: fn(&Seal) -> bool| {
        sources.iter().flat_map(|source| &source.seals).all(|(_, seal)| is_match(seal))
    };
    let is_open = |seal: &Seal| matches!(seal, Seal::Unsealed | Seal::NoCheckpoint);

    if on_target(|seal| matches!(seal, Seal::Complete { .. } | Seal::Finished)) && on_sources(is_open) {
        return MarkedSide::MarkedTarget;
    }
    if !on_target(|seal| *seal == Seal::Unsealed) {
        return MarkedSide::MarkedUnknown;
    }

    // A switch closes the sources before it seals the target, and may have been interrupted in between.
    if !ignores_locks && sources.iter().any(ServerMarks::may_be_closed) {
        MarkedSide::MarkedUnknown
    } else {
        MarkedSide::MarkedSource
    }
}

/// Returns whether the servers are as the masters' record has left them.
fn confirms_record(topology: &Topology, plan: &Plan, side: MarkedSide, servers: &[ServerMarks]) -> bool {
    let cutover = &topology.cutover;
    if side != cutover.side_in_charge(None) {
        return false;
    }

    let is_in_charge = |server: &Server| (server.key == TARGET) == cutover.target_in_charge();
    let mut in_charge = topology.servers.iter().zip(servers).filter(|(server, _)| is_in_charge(server));
    in_charge.all(|(server, marks)| {
        // After a forgotten switch back and another switch, the side is the same, but the plan is not. The seals must
        // therefore name a switch that the masters know.
        let has_recorded_seals = marks.seals.iter().all(|(_, seal)| match seal {
            Seal::Complete { switch_id } => {
                switch_id.is_none_or(|id| [cutover.id, plan.idle_switch_id].contains(&id))
            }
            Seal::Finished => cutover.stage() == CutoverStage::CutoverFinished,
            Seal::Incomplete => false,
            Seal::Unsealed | Seal::NoCheckpoint => plan.idle.is_empty(),
        });

        // A forgotten switch may have closed this side without having sealed the other yet, so the side must also be
        // open.
        let recorded = cutover.servers.iter().filter(|recorded| recorded.source == server.key);
        let mut opened = recorded.flat_map(|recorded| &recorded.accounts);
        let is_locked =
            |account| marks.locked_writers.as_ref().is_some_and(|locked| locked.contains(account));
        let is_read_only = server.key == TARGET && marks.is_read_only;
        has_recorded_seals && !marks.has_closed_barrier && !is_read_only && !opened.any(is_locked)
    })
}

fn describe_server(server: &Server, marks: &ServerMarks) -> Vec<String> {
    let mut facts = Vec::new();
    for (task, seal) in &marks.seals {
        facts.push(match seal {
            Seal::NoCheckpoint => format!("task {task} has no checkpoint"),
            Seal::Unsealed => format!("the checkpoint of task {task} has no seal"),
            Seal::Incomplete => {
                format!("an interrupted or forced switch has begun to seal the checkpoint of task {task}")
            }
            Seal::Complete { .. } => format!("a switch has sealed the checkpoint of task {task}"),
            Seal::Finished => {
                format!("a finished cutover has left the table {}", MetaTable::Switched.name(task))
            }
        });
    }
    facts.dedup();

    if marks.is_read_only {
        facts.push("read_only is set".to_owned());
    }
    if marks.has_closed_barrier {
        facts.push("a write barrier is closed".to_owned());
    }
    facts.push(match &marks.locked_writers {
        None => "the task's account cannot see which accounts are locked".to_owned(),
        Some(locked) if locked.is_empty() => "no account with write privileges is locked".to_owned(),
        Some(locked) => format!(
            "these accounts are locked: {}",
            format_name_list(&Vec::from_iter(locked.iter().cloned()))
        ),
    });
    facts.into_iter().map(|fact| format!("On {server}, {fact}.")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(seals: &[Seal], is_read_only: bool) -> ServerMarks {
        let seals = seals.iter().map(|seal| ("t".to_owned(), *seal)).collect();
        ServerMarks { seals, is_read_only, ..ServerMarks::default() }
    }

    #[test]
    fn a_side_is_in_charge_only_if_the_marks_exclude_the_other() {
        use MarkedSide::*;
        use Seal::*;
        let sealed = Complete { switch_id: Some(7) };
        for (target, source, is_closed, expected) in [
            (&[sealed, sealed][..], NoCheckpoint, true, MarkedTarget),
            (&[Finished], NoCheckpoint, true, MarkedTarget),
            (&[Unsealed], NoCheckpoint, false, MarkedSource),
            (&[Unsealed], sealed, false, MarkedSource),
            (&[Unsealed], NoCheckpoint, true, MarkedUnknown),
            (&[sealed, Incomplete], NoCheckpoint, true, MarkedUnknown),
            (&[sealed], sealed, false, MarkedUnknown),
            (&[sealed], Incomplete, false, MarkedUnknown),
            (&[NoCheckpoint], NoCheckpoint, false, MarkedUnknown),
        ] {
            let side = side_in_charge(&server(target, false), &[server(&[source], is_closed)], false);
            assert_eq!(side, expected, "{target:?}, {source:?}, closed: {is_closed}");
        }
    }
}
