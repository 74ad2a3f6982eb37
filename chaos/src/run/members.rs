//! Tracks the members and the source bindings by polling `list-member`.
use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;
use dm_net::Security;
use dm_proto::{
    WorkerStage,
    pb::{ListMemberRequest, ListMemberResponse, members::Member},
};
use tokio_util::sync::CancellationToken;

use super::{
    history::is_operator_source,
    masters::clients,
    timeline::{Kind, Timeline},
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Records in the timeline when the leader changes, a worker goes offline or online, or a source is
/// reassigned, until `stop` is cancelled.
pub(crate) async fn watch(
    security: Security,
    addresses: String,
    timeline: Timeline,
    stop: CancellationToken,
) -> Result<()> {
    let mut masters = clients(&security, &addresses, REQUEST_TIMEOUT)?;
    let mut before: Option<MemberSnapshot> = None;
    while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let Some(master) = masters.first_mut() else { return Ok(()) };
        let request = ListMemberRequest { leader: true, worker: true, ..ListMemberRequest::default() };
        let result = tokio::time::timeout(REQUEST_TIMEOUT, master.list_member(request)).await;
        let Ok(Ok(response)) = result else {
            // A fault may have disabled this master, so try the next one.
            masters.rotate_left(1);
            continue;
        };

        let now = MemberSnapshot::from_response(response.get_ref());
        if let Some(before) = &before {
            before.record_changes(&now, &timeline);
        }
        before = Some(now);
    }
    Ok(())
}

#[derive(Debug, Default, PartialEq)]
struct MemberSnapshot {
    leader: String,
    /// Whether each worker is offline.
    offline: BTreeMap<String, bool>,
    /// The worker of each source.
    owners: BTreeMap<String, String>,
}

impl MemberSnapshot {
    fn from_response(response: &ListMemberResponse) -> Self {
        let mut known = Self::default();
        for member in response.members.iter().filter_map(|m| m.member.as_ref()) {
            match member {
                Member::Leader(leader) => known.leader.clone_from(&leader.name),
                Member::Worker(list) => {
                    for worker in &list.workers {
                        let stage = worker.stage();
                        known.offline.insert(worker.name.clone(), stage == Some(WorkerStage::Offline));
                        if stage != Some(WorkerStage::Bound) {
                            continue;
                        }

                        for source in worker.source.split(", ") {
                            if !source.is_empty() && !is_operator_source(source) {
                                known.owners.insert(source.to_owned(), worker.name.clone());
                            }
                        }
                    }
                }
                Member::Master(_) => {}
            }
        }
        known
    }

    fn record_changes(&self, now: &Self, timeline: &Timeline) {
        if now.leader != self.leader && !now.leader.is_empty() {
            timeline.record_as(Kind::Detected, format!("{} is reported as the leader", now.leader));
        }

        for (worker, is_offline) in &now.offline {
            if self.offline.get(worker).is_none_or(|was_offline| was_offline == is_offline) {
                continue;
            }
            if *is_offline {
                timeline.record_as(Kind::Detected, format!("{worker} is offline"));
            } else {
                timeline.record_as(Kind::Other, format!("{worker} is online"));
            }
        }

        for (source, owner) in &now.owners {
            if self.owners.get(source) != Some(owner) {
                timeline.record_as(Kind::Reassigned, format!("{source} is assigned to {owner}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{ListLeaderMember, ListWorkerMember, Members, WorkerInfo};

    use super::*;

    fn list_member_response(leader: &str, workers: &[(&str, &str, &str)]) -> ListMemberResponse {
        let worker = |(name, stage, source): &(&str, &str, &str)| WorkerInfo {
            name: (*name).to_owned(),
            stage: (*stage).to_owned(),
            source: (*source).to_owned(),
            ..WorkerInfo::default()
        };
        let members = [
            Member::Leader(ListLeaderMember { name: leader.to_owned(), ..ListLeaderMember::default() }),
            Member::Worker(ListWorkerMember {
                workers: workers.iter().map(worker).collect(),
                ..ListWorkerMember::default()
            }),
        ];
        let members = members.map(|member| Members { member: Some(member) }).to_vec();
        ListMemberResponse { result: true, msg: String::new(), members }
    }

    #[test]
    fn changes_are_recorded_with_their_kind() {
        let timeline = Timeline::start();
        let before = MemberSnapshot::from_response(&list_member_response(
            "m1",
            &[("w1", "bound", "source-1, operators-3"), ("w2", "free", "")],
        ));
        let now = MemberSnapshot::from_response(&list_member_response(
            "m2",
            &[("w1", "offline", ""), ("w2", "bound", "source-1")],
        ));
        before.record_changes(&now, &timeline);
        now.record_changes(&now, &timeline);
        let noted: Vec<_> = timeline.events().into_iter().map(|e| (e.kind, e.what)).collect();
        let expected = [
            (Kind::Detected, "m2 is reported as the leader"),
            (Kind::Detected, "w1 is offline"),
            (Kind::Reassigned, "source-1 is assigned to w2"),
        ];
        assert_eq!(noted, expected.map(|(kind, what)| (kind, what.to_owned())));
    }
}
