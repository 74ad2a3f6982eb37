//! The GTID state that a source reports.
use std::time::Duration;

use dm_binlog::{Flavor, Gtid, GtidSet, MariaDbGtidPos};
use dm_dial::Query as _;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_target::ExecutedSet;

use super::connect;
use crate::{
    connection::QueryTimeout,
    failure::{Failure, UNPARSEABLE_GTIDS_WORKAROUND, from_mysql},
    server::ServerInfo,
};

const QUERY_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(10));
const READ_ERROR_MESSAGE: &str = "cannot read the GTID state of the source";

/// GTIDs of the source at one moment.
#[derive(Debug)]
pub enum SourceGtids {
    MySql {
        executed: GtidSet,
        purged: GtidSet,
    },
    MariaDb {
        /// `gtid_binlog_pos`: the end of the binlog.
        end: MariaDbGtidPos,
        /// `gtid_binlog_state`: the last GTID of each server in each domain.
        state: Vec<Gtid>,
        /// `gtid_slave_pos`: what the server has applied as a replica. The binlog of a new replica begins
        /// after this position.
        replicated: MariaDbGtidPos,
    },
}

impl SourceGtids {
    /// Reads the GTID state of the source on a new connection, with a timeout.
    pub async fn read(source: &SourceConfig, identity: &ServerInfo) -> Result<Self, Failure> {
        QUERY_TIMEOUT.run(READ_ERROR_MESSAGE, Self::query_variables(source, identity)).await
    }

    /// Connects to the source and parses its GTID variables. The caller must apply a timeout.
    async fn query_variables(source: &SourceConfig, identity: &ServerInfo) -> Result<Self, Failure> {
        let sql = match identity.flavor {
            Flavor::MySql => "SELECT @@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged, ''",
            Flavor::MariaDb => {
                "SELECT @@GLOBAL.gtid_binlog_pos, @@GLOBAL.gtid_binlog_state, @@GLOBAL.gtid_slave_pos"
            }
        };
        let mut conn = connect(source).await?;
        let row: Option<(String, String, String)> =
            conn.query_first(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, READ_ERROR_MESSAGE))?;
        // Nothing was written, so an error while disconnecting does not matter.
        let _ = conn.disconnect().await;

        let (first, second, third) = row.ok_or_else(|| {
            Failure::internal("the source returned no row for the query of its GTID variables")
        })?;
        let unreadable = |variable: &str, e: dm_binlog::GtidParseError| {
            Failure::new(Code::GtidUnparseable, format!("cannot parse the value of {variable} on the source"))
                .workaround(UNPARSEABLE_GTIDS_WORKAROUND)
                .cause(e)
        };
        Ok(match identity.flavor {
            Flavor::MySql => Self::MySql {
                executed: GtidSet::parse(Flavor::MySql, &first)
                    .map_err(|e| unreadable("gtid_executed", e))?,
                purged: GtidSet::parse(Flavor::MySql, &second).map_err(|e| unreadable("gtid_purged", e))?,
            },
            Flavor::MariaDb => Self::MariaDb {
                end: MariaDbGtidPos::parse(&first).map_err(|e| unreadable("gtid_binlog_pos", e))?,
                state: second
                    .split(',')
                    .filter(|g| !g.trim().is_empty())
                    .map(|g| Gtid::parse(Flavor::MariaDb, g))
                    .collect::<Result<_, _>>()
                    .map_err(|e| unreadable("gtid_binlog_state", e))?,
                replicated: MariaDbGtidPos::parse(&third).map_err(|e| unreadable("gtid_slave_pos", e))?,
            },
        })
    }

    /// Returns the GTIDs that the task has applied but the source does not have, in the server's text form.
    /// The result is empty if there are none.
    pub fn missing_gtids(&self, applied: &ExecutedSet) -> String {
        match (self, applied) {
            (Self::MySql { executed, .. }, ExecutedSet::MySql(applied)) => {
                let mut missing = applied.clone();
                missing.subtract(executed);
                missing.to_string()
            }
            (Self::MariaDb { .. }, ExecutedSet::MariaDb(applied)) => {
                let lacks = |gtid: &Gtid| !self.contains(gtid);
                let missing: Vec<String> =
                    applied.last().filter(lacks).map(|gtid| gtid.to_string()).collect();
                missing.join(",")
            }
            _ => String::new(),
        }
    }

    /// Returns whether the source has executed the transaction `gtid`.
    pub fn contains(&self, gtid: &Gtid) -> bool {
        match (self, gtid) {
            (Self::MySql { executed, .. }, gtid) => executed.contains(gtid),
            (Self::MariaDb { state, replicated, .. }, Gtid::MariaDb { domain, server, seq }) => {
                let in_binlog = state.iter().any(|last| {
                    matches!(last, Gtid::MariaDb { domain: d, server: s, seq: n } if (d, s) == (domain, server) && n >= seq)
                });
                in_binlog || replicated.contains(*domain, *seq)
            }
            (Self::MariaDb { .. }, Gtid::MySql { .. }) => false,
        }
    }

    /// Returns the SQL statement that marks the `missing` GTIDs as executed on the source, or `None` if no
    /// statement can do exactly that.
    pub fn mark_executed_sql(&self, missing: &str) -> Option<String> {
        match self {
            Self::MySql { .. } => Some(format!("SET GLOBAL gtid_purged = '+{missing}';")),
            Self::MariaDb { end, replicated, .. } => {
                let mut all = MariaDbGtidPos::parse(missing).ok()?;
                // In a domain that the server already has, a position would cover more than the missing transactions,
                // so there is no exact statement.
                let known = |gtid: &Gtid| {
                    matches!(gtid, Gtid::MariaDb { domain, .. }
                        if end.last_in_domain(*domain).or(replicated.last_in_domain(*domain)).is_some())
                };
                if all.iter().any(|gtid| known(&gtid)) {
                    return None;
                }

                all.union(replicated);
                Some(format!("SET GLOBAL gtid_slave_pos = '{all}';"))
            }
        }
    }

    /// Returns whether `gtid` is in MySQL's `gtid_purged`: its binlog file was purged, or it came with the
    /// backup from which the server was restored.
    pub fn is_purged(&self, gtid: &Gtid) -> bool {
        matches!(self, Self::MySql { purged, .. } if purged.contains(gtid))
    }

    /// Returns whether a MySQL source has purged transactions that are not in `applied`.
    pub fn has_purged_unapplied(&self, applied: &ExecutedSet) -> bool {
        match (self, applied) {
            (Self::MySql { purged, .. }, ExecutedSet::MySql(applied)) => {
                let mut beyond = purged.clone();
                beyond.subtract(applied);
                !beyond.is_empty()
            }
            _ => false,
        }
    }

    /// Returns the source's GTID set without `gtid`. A stream that starts from this set contains that
    /// transaction and at most newer ones. On MariaDB, `before` is the previous GTID in the same domain.
    pub fn set_without(&self, gtid: &Gtid, before: Option<&Gtid>) -> GtidSet {
        match self {
            Self::MySql { executed, .. } => {
                let mut only = GtidSet::new(Flavor::MySql);
                only.add(gtid);
                let mut set = executed.clone();
                set.subtract(&only);
                set
            }
            Self::MariaDb { end, .. } => {
                let mut set = GtidSet::new(Flavor::MariaDb);
                for last in end.iter().filter(|last| gtid_domain(last) != gtid_domain(gtid)) {
                    set.add(&last);
                }
                if let Some(before) = before {
                    set.add(before);
                }
                set
            }
        }
    }
}

/// Returns the replication domain of a MariaDB GTID, or `None` for a MySQL GTID.
pub fn gtid_domain(gtid: &Gtid) -> Option<u32> {
    match gtid {
        Gtid::MariaDb { domain, .. } => Some(*domain),
        Gtid::MySql { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_mariadb_gtids_are_matched_by_domain_and_server() {
        let parse = |text: &str| MariaDbGtidPos::parse(text).unwrap();
        let gtid = |text: &str| Gtid::parse(Flavor::MariaDb, text).unwrap();
        let source = SourceGtids::MariaDb {
            end: parse("0-1-60,1-2-9"),
            state: ["0-3-50", "0-1-60", "1-2-9"].map(gtid).to_vec(),
            replicated: parse("2-5-30"),
        };
        let missing =
            |text: &str| source.missing_gtids(&ExecutedSet::from_gtid_set(GtidSet::MariaDb(parse(text))));
        assert_eq!(missing("0-1-60,1-2-9,2-5-30"), "");
        assert_eq!(missing("0-3-50,1-2-3"), "");
        assert_eq!(
            missing("0-3-51,1-2-9"),
            "0-3-51",
            "the source has this sequence number from another server"
        );
        assert_eq!(missing("0-1-5,1-2-10,7-1-1"), "1-2-10,7-1-1");
        let mut applied = ExecutedSet::from_gtid_set(GtidSet::MariaDb(parse("0-1-60")));
        applied.insert(&dm_target::TxnId::Gtid(gtid("0-1-62"))).unwrap();
        assert_eq!(source.missing_gtids(&applied), "0-1-62", "applied after a gap");
        assert_eq!(source.set_without(&gtid("0-1-60"), Some(&gtid("0-3-59"))).to_string(), "0-3-59,1-2-9");
        assert_eq!(source.set_without(&gtid("1-2-1"), None).to_string(), "0-1-60");
    }
}
