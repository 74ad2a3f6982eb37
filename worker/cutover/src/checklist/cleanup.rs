//! The SQL with which the operator takes the privileges of the task's accounts back after `--finish`.

use dm_proto::cutover::CLEANUP_CHECK;
use dm_schema::{TableName, is_system_schema};
use dm_worker_db::{catalog::OWN_OBJECT_PREFIX, failure::Failure, problem::Problem};
use dm_worker_objects::accounts::Account;
use futures::future::join_all;

use crate::{
    gate::Link,
    plan::Plan,
    schedule::Schedule,
    sessions::{Session, list_sessions},
    topology::{Server, TARGET, Topology},
    triggers::SavedTriggers,
};

/// The global privileges that a definer or an application may depend on.
const DATA_PRIVILEGES: [&str; 6] = ["USAGE", "SELECT", "TRIGGER", "EVENT", "EXECUTE", "SHOW VIEW"];

/// Returns a line for each server. The idle side may have been shut down already, which is no error.
pub(super) async fn describe_cleanup(topology: &Topology, plan: &Plan) -> Vec<Problem> {
    let mut checks = Vec::new();
    for server in &topology.servers {
        checks.push(async move {
            describe_server(topology, plan, server).await.unwrap_or_else(|failure| {
                let message = format!(
                    "The privileges of the task's account on {server} are unknown: {}",
                    failure.message_with_cause()
                );
                Problem::passed(CLEANUP_CHECK, message)
            })
        });
    }
    join_all(checks).await
}

async fn describe_server(topology: &Topology, plan: &Plan, server: &Server) -> Result<Problem, Failure> {
    let (link, info) = Link::open(server).await?;
    let account = info.grants.account();
    if info.grants.has_global(&["INSERT", "UPDATE", "DELETE"]) {
        let message = format!(
            "{account} can write to all databases of {server}. Unless it is an administrator, review its privileges."
        );
        return Ok(Problem::passed(CLEANUP_CHECK, message));
    }

    let barrier = plan.idle.get(&server.key).and_then(|idle| idle.barrier.as_ref());
    let is_meta = |pattern: &str| pattern.replace('\\', "") == topology.meta_schema();
    let is_migrated = |pattern: &str| {
        let name = TableName::schema_only(pattern.replace('\\', ""));
        topology.channels_from(&server.key).iter().any(|channel| channel.rules.migrates(&name))
            || topology.channels_to(&server.key).iter().any(|channel| channel.rules.may_write_to(&name))
    };
    let is_needed = is_definer_or_in_use(&link, topology, plan, info.is_tidb()).await?;

    let mut statements = Vec::new();
    for (level, database, privileges) in info.grants.by_level() {
        let kept: &[&str] = match database {
            None if is_needed || barrier.is_some() => &DATA_PRIVILEGES,
            None => &["USAGE"],
            Some(name) if is_system_schema(name) => &["USAGE"],
            // Before MySQL 8.0.22, the barrier's triggers need UPDATE for their locking read, so the account keeps it.
            Some(name) if is_meta(name) && barrier.is_some() => &["ALL PRIVILEGES", "SELECT", "UPDATE"],
            Some(name) if !is_meta(name) && (is_needed || !is_migrated(name)) => continue,
            Some(_) if barrier.is_some() => &["ALL PRIVILEGES", "TRIGGER"],
            Some(_) => &["USAGE"],
        };
        // `REVOKE ALL PRIVILEGES, GRANT OPTION` is a separate syntax that takes no ON clause, so ALL PRIVILEGES gets a
        // statement of its own.
        let revoked = privileges.iter().map(String::as_str).filter(|name| !kept.contains(name));
        let (all, named): (Vec<_>, Vec<_>) = revoked.partition(|name| *name == "ALL PRIVILEGES");
        for names in [named, all].iter().filter(|names| !names.is_empty()) {
            statements.push(format!("REVOKE {} ON {level} FROM {account}", names.join(", ")));
        }
    }

    let reason = match (is_needed, barrier) {
        (true, _) => " It is a definer or in use, so it keeps its databases, and must not be dropped.",
        (false, Some(_)) => " It keeps what the write barrier needs.",
        (false, None) => "",
    };
    let message = format!("If nothing else uses {account}, revoke its privileges on {server}.{reason}");
    Ok(Problem::passed(CLEANUP_CHECK, message).with_statements(statements))
}

/// Returns whether objects run as the task's account, or an application has logged in with it.
async fn is_definer_or_in_use(
    link: &Link,
    topology: &Topology,
    plan: &Plan,
    is_tidb: bool,
) -> Result<bool, Failure> {
    let action = "find the objects of the task's account";
    let own = Account::parse(&link.rows::<String>(action, "SELECT CURRENT_USER()").await?.concat());
    let sql = format!(
        "SELECT DEFINER FROM information_schema.VIEWS UNION SELECT DEFINER FROM information_schema.ROUTINES \
         UNION SELECT DEFINER FROM information_schema.TRIGGERS WHERE INSTR(TRIGGER_NAME, '{OWN_OBJECT_PREFIX}') <> 1"
    );
    let names: Vec<Option<String>> = link.rows(action, sql).await?;
    let mut definers = Vec::from_iter(names.iter().flatten().map(|name| Account::parse(name)));
    if is_tidb {
        return Ok(definers.contains(&own));
    }

    definers.extend(Schedule::read_all(link).await?.into_values().map(|event| event.definer));
    if !topology.cutover.reverse_tasks.is_empty() {
        let saved = SavedTriggers::new(link, topology, plan.idle_switch_id).read().await?;
        definers.extend(saved.into_iter().map(|trigger| trigger.definition.definer));
    }

    // On the idle side, the sessions with a default database are those of replication. Sessions therefore indicate an
    // application only on the side in charge.
    let is_in_charge = (link.server.key == TARGET) == topology.cutover.target_in_charge();
    let is_application = |session: &Session| {
        session.user == own.user
            && !["", "information_schema", topology.meta_schema()].contains(&session.database.as_str())
    };
    Ok(definers.contains(&own) || (is_in_charge && list_sessions(link).await?.iter().any(is_application)))
}
