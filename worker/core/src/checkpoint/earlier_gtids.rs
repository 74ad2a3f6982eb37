//! Decides whether a task can continue on a server that lacks GTIDs from before the task's start, such as a
//! replica that was restored from a dump without them.
use dm_binlog::{GtidSet, MySqlGtidSet};
use dm_target::ExecutedSet;
use dm_worker_db::{
    server::ServerInfo,
    source::{SourceGtids, gtid_domain},
};

/// Returns whether the `missing` GTIDs all precede the task's `start`, and the source otherwise continues the
/// `applied` history. The source must not be able to assign a missing GTID to a new transaction, which the
/// task would skip.
pub(super) fn lacks_only_earlier_gtids(
    identity: &ServerInfo,
    source: &SourceGtids,
    applied: &ExecutedSet,
    start: &GtidSet,
    missing: &GtidSet,
) -> bool {
    if !missing.is_subset_of(start) {
        return false;
    }

    match (source, applied, missing) {
        (
            SourceGtids::MySql { executed: GtidSet::MySql(executed), .. },
            ExecutedSet::MySql(all @ GtidSet::MySql(applied)),
            _,
        ) => {
            !missing.to_string().contains(identity.variable("server_uuid"))
                && continues_history(executed, applied, !all.is_subset_of(start))
        }
        (
            SourceGtids::MariaDb { end, replicated, .. },
            ExecutedSet::MariaDb(applied),
            GtidSet::MariaDb(missing),
        ) => {
            // A server that has a part of a domain is lagging in that domain, so the server must have nothing of a
            // missing domain, and must not write to it either.
            let is_unused = |domain: u32| {
                end.last_in_domain(domain).is_none()
                    && replicated.last_in_domain(domain).is_none()
                    && domain.to_string() != identity.variable("gtid_domain_id")
            };
            missing.iter().filter_map(|gtid| gtid_domain(&gtid)).all(is_unused)
                && applied.last().any(|gtid| source.contains(&gtid))
        }
        _ => false,
    }
}

/// Returns whether the server's `executed` GTIDs continue the `applied` history.
///
/// The result is false for an unrelated server, for a replica that has not reached the task's start, and for a server
/// whose history begins later than the applied history ends. `has_later` is true if the server has an applied
/// transaction from after the task's start.
fn continues_history(executed: &MySqlGtidSet, applied: &MySqlGtidSet, has_later: bool) -> bool {
    let mut is_related = false;
    for (sid, tag, intervals) in applied.sources() {
        let on_server =
            executed.sources().find(|(other_sid, other_tag, _)| *other_sid == sid && *other_tag == tag);
        let Some((.., executed_intervals)) = on_server else { continue };
        let Some(&(_, last_applied)) = intervals.last() else { continue };

        is_related = match executed_intervals.iter().find(|(_, end)| *end >= last_applied) {
            Some((first, _)) => *first <= last_applied + 1,
            None => has_later,
        };
        if !is_related {
            break;
        }
    }
    is_related
}

#[cfg(test)]
mod tests {
    use dm_binlog::Flavor;

    use super::*;

    /// Replaces each capital letter with a UUID.
    fn expand(text: &str) -> String {
        let uuid =
            |letter: char| format!("00000000-0000-0000-0000-00000000000{}", letter.to_ascii_lowercase());
        text.chars().map(|c| if c.is_ascii_uppercase() { uuid(c) } else { c.to_string() }).collect()
    }

    #[test]
    fn only_a_server_that_continues_the_history_is_accepted() {
        let set = |text: &str| GtidSet::parse(Flavor::MySql, &expand(text)).unwrap();
        let identity = ServerInfo::from_variables([("server_uuid".to_owned(), expand("C"))]);
        for (start, applied, executed, is_accepted) in [
            ("A:1-5", "A:1-9", "A:6-9", true),
            ("A:1-5", "A:1-5", "A:6-9", true),
            ("A:1-5,B:1", "A:1-5,B:1", "A:1-5", true),
            ("A:1-5,B:1-2", "A:1-6,B:1-2", "A:1-6,B:1", true),
            ("A:1-5", "A:1-9", "A:7-9", false),
            ("A:1-5", "A:1-5", "A:7-9", false),
            ("A:1-5", "A:1-5", "A:1-4", false),
            ("A:1-5", "A:1-5", "C:1-9", false),
            ("A:1-5,C:1", "A:1-9,C:1", "A:1-9", false),
        ] {
            let source = SourceGtids::MySql { executed: set(executed), purged: set("") };
            let applied = ExecutedSet::MySql(set(applied));
            let missing = set(&source.missing_gtids(&applied));
            let found = lacks_only_earlier_gtids(&identity, &source, &applied, &set(start), &missing);
            assert_eq!(found, is_accepted, "{applied} on {executed}");
        }
    }
}
