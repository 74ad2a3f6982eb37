//! Checks that the switch closes the server on which the application writes, and opens one that it may write on.
use dm_proto::{advice::Advice, cutover::Risk, pb::CutoverOptions};
use dm_worker_db::{
    problem::Problem,
    server::{Capability, Role, ServerInfo},
};

use super::{privileges::grant, result::unless_allowed};
use crate::topology::{Server, Side, TARGET};

const NAME: &str = "servers";

/// Returns the line about a server that is not known to be a primary.
pub(super) fn check_role(options: &CutoverOptions, server: &Server, info: &ServerInfo) -> Option<Problem> {
    let (is_blocker, consequence, risk) = match server.side {
        Side::Old => (
            blocks_closing(options, info)?,
            "so the application may write on another server",
            Risk::OldSideRole,
        ),
        Side::New => (blocks_opening(info)?, "so another server may be its primary", Risk::NewSideRole),
    };

    let mut line = if info.may_hide_upstream() && !info.role().is_follower() {
        let message = format!("{server} may be a replica, which the task's account is not allowed to see");
        Problem::warning(NAME, message, Advice::pointing_to_sql(format!("Run this statement on {server}.")))
            .with_grants(server.scope(), [grant(info, Capability::ReadReplicaStatus)])
    } else {
        Problem::warning(
            NAME,
            format!("{server} is {}, {consequence}", info.describe_role()),
            advice(server, info),
        )
    };

    if is_blocker {
        line = unless_allowed(options, risk, line);
    }
    Some(line)
}

/// Returns `Some(true)` if the old side's role blocks the switch, `Some(false)` if it only deserves a warning, and
/// `None` if the server is known to be a primary.
fn blocks_closing(options: &CutoverOptions, info: &ServerInfo) -> Option<bool> {
    let is_enforced = options.stop_writes().is_enforced();
    match info.role() {
        Role::Primary => info.may_hide_upstream().then_some(true),
        // `read_only` is a usual way to stop the writes by hand, so it is acceptable if the switch does not stop them.
        Role::ReadOnly => Some(is_enforced || info.may_hide_upstream()),
        Role::Replica | Role::Secondary => Some(is_enforced || options.reverse),
        Role::StoppedReplica => Some(true),
    }
}

/// Returns `Some(true)` if the new side's role blocks the switch, `Some(false)` if it only deserves a warning, and
/// `None` if there is nothing to report.
fn blocks_opening(info: &ServerInfo) -> Option<bool> {
    // A primary may receive other databases through filtered replication, and a promoted replica may keep its
    // replication settings. If the server is writable, these two cases therefore only cause a warning.
    let is_filtered = info.upstreams.as_ref().is_some_and(|all| all.iter().all(|from| from.has_filters));
    match info.role() {
        Role::Primary => None,
        Role::ReadOnly => info.may_hide_upstream().then_some(true),
        Role::Replica => Some(info.is_read_only() || !is_filtered),
        Role::StoppedReplica => Some(info.is_read_only()),
        Role::Secondary => Some(true),
    }
}

fn advice(server: &Server, info: &ServerInfo) -> String {
    let way = if server.key == TARGET {
        "Let the address lead to the primary."
    } else {
        "Use the primary as the source, which needs no second copy: repeat `dmctl migrate` with the primary's URL, or put its \
         address into the source's file and apply that with `operate-source update`."
    };
    let reset = if info.is_mysql_since([8, 0, 22]) { "RESET REPLICA ALL" } else { "RESET SLAVE ALL" };
    match info.role() {
        Role::StoppedReplica if !info.is_read_only() => {
            format!("{way} If this server was promoted, run `{reset}` on it.")
        }
        _ => way.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::StopWrites;
    use dm_worker_db::server::Upstream;

    use super::*;

    #[test]
    fn only_a_primary_is_closed_or_opened() {
        const BLOCKS: Option<bool> = Some(true);
        const WARNS: Option<bool> = Some(false);
        let stopped = Upstream::default();
        let running = Upstream { is_receiving: true, is_applying: true, ..Upstream::default() };
        let filtered = Upstream { has_filters: true, ..running.clone() };
        let manual = CutoverOptions { stop_writes: StopWrites::Manual.into(), ..CutoverOptions::default() };
        // The verdicts are for closing, for closing by hand, and for opening.
        for (settings, upstreams, expected) in [
            ("", Some(vec![]), [None; 3]),
            ("", None, [None; 3]),
            ("read_only=ON", Some(vec![]), [BLOCKS, WARNS, None]),
            ("read_only=ON", None, [BLOCKS; 3]),
            ("", Some(vec![stopped.clone()]), [BLOCKS, BLOCKS, WARNS]),
            ("read_only=ON", Some(vec![stopped]), [BLOCKS; 3]),
            ("", Some(vec![running]), [BLOCKS, WARNS, BLOCKS]),
            ("", Some(vec![filtered]), [BLOCKS, WARNS, WARNS]),
            ("wsrep_cluster_size=3 wsrep_cluster_status=Primary", Some(vec![]), [None; 3]),
            ("wsrep_cluster_size=1 wsrep_cluster_status=non-Primary", Some(vec![]), [BLOCKS, WARNS, BLOCKS]),
        ] {
            let mut info = ServerInfo::example(&format!("version=8.0.40 {settings}"), &[]);
            info.upstreams = upstreams;
            let found = [
                blocks_closing(&CutoverOptions::default(), &info),
                blocks_closing(&manual, &info),
                blocks_opening(&info),
            ];
            assert_eq!(found, expected, "{settings} {:?}", info.upstreams);
        }
    }
}
