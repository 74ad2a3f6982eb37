//! Plans how the idle side is opened without the side in charge: by `--back --force`, or by hand after
//! `--finish --force`.
use std::{collections::BTreeSet, time::Duration};

use dm_proto::pb::CutoverServer;
use dm_schema::lex::TokenKind;
use dm_worker_db::{catalog, failure::Failure, server::ServerInfo};
use dm_worker_objects::{EventState, Trigger};
use futures::future::join_all;
use tracing::warn;

use super::opening::read_held_accounts;
use crate::{
    gate::Link,
    plan::{Plan, ReadOnly, ServerPlan},
    schedule::Schedule,
    topology::{Server, Topology},
    triggers::SavedTriggers,
};

/// The idle side may be the server that is lost, and a forced end must not wait for it.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The changes that open an idle server.
pub(super) struct Reopening {
    pub changes: ServerPlan,
    /// The one-time events that fell due while the server was idle. They stay disabled.
    pub past_events: Vec<EventState>,
}

/// Plans to undo the closing of the server, and to unlock the accounts that replication has created there since.
pub(super) async fn plan_reopening(
    link: &Link,
    info: &ServerInfo,
    topology: &Topology,
    plan: &Plan,
) -> Result<Reopening, Failure> {
    let key = &link.server.key;
    let closed = plan.idle.get(key).cloned().unwrap_or_default().on(info);
    let mut changes = ServerPlan {
        unlock: closed.lock,
        events: closed.events,
        barrier: closed.barrier,
        read_only: closed.read_only.or(info.is_read_only().then_some(ReadOnly::Plain)),
        lax_settings: closed.lax_settings,
        ..ServerPlan::for_server(info)
    };
    for channel in topology.channels_to(key) {
        changes.unlock.extend(read_held_accounts(link, channel).await?);
    }

    let schedules = Schedule::read_all(link).await?;
    let is_past = |event: &mut EventState| schedules.get(&event.name).is_some_and(Schedule::is_past);
    let past_events = changes.events.extract_if(.., is_past).collect();
    Ok(Reopening { changes, past_events })
}

/// Returns the idle servers with the complete scripts that reopen them. For a server that is omitted, the masters print
/// what they know without it.
pub(super) async fn describe_reopening(topology: &Topology, plan: &Plan) -> Vec<CutoverServer> {
    let idle = topology.servers.iter().filter(|server| plan.idle.contains_key(&server.key));
    let scripts = idle.map(|server| async move {
        match tokio::time::timeout(SERVER_TIMEOUT, Box::pin(build_script(topology, plan, server))).await {
            Ok(Ok(script)) => {
                return Some(CutoverServer {
                    source: server.key.clone(),
                    address: server.address(),
                    open_sql: script?,
                    ..CutoverServer::default()
                });
            }
            Ok(Err(error)) => warn!(%server, %error, "cannot read what reopens the idle side"),
            Err(_) => warn!(%server, "the idle side has not responded in time"),
        }
        None
    });
    join_all(Vec::from_iter(scripts)).await.into_iter().flatten().collect()
}

/// Returns the input for the mysql client, or `None` if printing would alter one of the triggers.
async fn build_script(
    topology: &Topology,
    plan: &Plan,
    server: &Server,
) -> Result<Option<Vec<String>>, Failure> {
    let (link, info) = Link::open(server).await?;
    let mut changes = plan_reopening(&link, &info, topology, plan).await?.changes;
    // No checklist has confirmed that the server is a primary, so `read_only` is cleared only if the switch has set it.
    changes.read_only = plan.idle.get(&server.key).and_then(|closed| closed.clone().on(&info).read_only);

    let mut triggers = Vec::new();
    if !topology.cutover.reverse_tasks.is_empty() {
        let saved = SavedTriggers::new(&link, topology, plan.idle_switch_id);
        triggers = saved.find_missing(&saved.read().await?).await?;

        // The client would stop at the trigger of a table that replication has dropped, and unlock nobody.
        let tables = link.call("list the tables", |conn| Box::pin(catalog::list_user_tables(conn))).await?;
        let tables = BTreeSet::from_iter(tables);
        triggers.retain(|trigger| tables.contains(&trigger.table));
    }
    if !triggers.iter().all(survives_printing) {
        return Ok(None);
    }

    // The triggers come first, so that no write lacks their effects.
    let mut statements = if triggers.is_empty() { Vec::new() } else { changes.admit_replication_sql() };
    for trigger in &triggers {
        // Every statement is printed with a semicolon, which completes the script's last line, `DELIMITER ;`.
        statements.push(trigger.definition.client_script().trim_end_matches(';').to_owned());
    }
    statements.extend(changes.manual_open_sql());
    Ok(Some(statements))
}

/// A terminal gets a space for a tab, a newline for CRLF, and an escape sequence for any other control character.
fn survives_printing(Trigger { definition, .. }: &Trigger) -> bool {
    let is_altered = |c: char| c.is_control() && c != '\n';
    let tokens = definition.tokens();
    let mut quoted =
        tokens.iter().filter(|token| matches!(token.kind, TokenKind::Str { .. } | TokenKind::QuotedIdent));

    !definition.is_raw
        && !quoted.any(|token| token.text.contains(is_altered))
        && !definition.body.replace("\r\n", " ").replace('\t', " ").contains(is_altered)
}
