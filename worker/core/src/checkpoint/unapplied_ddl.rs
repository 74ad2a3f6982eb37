//! Scans the binlog after a checkpoint for DDL statements, ignoring row events.
use dm_binlog::{BinlogPosition, Event, Gtid, position_after};
use dm_proto::config::SourceConfig;
use dm_replication::StartAt;
use dm_schema::ddl::DdlStatement;
use dm_target::{ExecutedSet, ResumePoint, TxnId};
use dm_worker_db::{failure::Failure, server::ServerInfo, source::BinlogScan};

use crate::transaction::{SourceSyntax, decode_query, parse_statement};

/// Reads the source's binlog up to `until` or its end, and calls `visit` for each statement that is not in
/// `executed`. Reads nothing if `executed` has no position to start from.
///
/// The second argument of `visit` is the statement's timestamp if the event does not show that it had an
/// effect. Statements that cannot be parsed are skipped, because the sync unit reports them when it gets
/// there.
pub async fn scan_unapplied_ddl(
    source: &SourceConfig,
    identity: &ServerInfo,
    executed: &ExecutedSet,
    until: &BinlogPosition,
    mut visit: impl FnMut(&[DdlStatement], Option<u32>),
) -> Result<(), Failure> {
    let start = match executed.resume_point() {
        ResumePoint::Gtid(set) => StartAt::Gtid(set),
        ResumePoint::Position(Some(at)) => StartAt::at_or_before(at.clone()),
        ResumePoint::Position(None) => return Ok(()),
    };
    let syntax = SourceSyntax::of_server(identity);
    let mut scan = BinlogScan::open(source, identity, start).await?;

    let mut at = BinlogPosition::default();
    let mut gtid: Option<Gtid> = None;
    while at.file.is_empty() || at < *until {
        let (header, event) = scan.next(|| at.text()).await?;
        if let Event::Rotate(rotate) = &event {
            at = BinlogPosition {
                file: String::from_utf8_lossy(rotate.file).into_owned(),
                pos: rotate.position,
            };
            continue;
        }
        if matches!(event, Event::Format(_)) {
            // The source resends this event when the stream starts in the middle of a file, so it must not move `at`.
            continue;
        }

        let before = at.pos;
        at.pos = header.end_position_low_bits(at.pos).map_or(at.pos, |bits| position_after(at.pos, bits));

        match &event {
            Event::Heartbeat(_) => {
                // A heartbeat has the server's position: after omitted transactions, or at the end of the
                // binlog.
                at.pos = position_after(before, header.log_pos);
                if at.pos == before {
                    break;
                }
            }
            Event::Gtid(head) => gtid.clone_from(&head.gtid),
            Event::AnonymousGtid(_) => gtid = None,
            Event::MariaGtid(head) => gtid = Some(head.gtid.clone()),
            Event::Query(query) => {
                let (sql, garbled) = decode_query(query);
                if matches!(sql.trim(), "BEGIN" | "COMMIT" | "ROLLBACK") {
                    continue;
                }
                if is_executed(executed, gtid.as_ref(), &at) {
                    continue;
                }

                if let Ok(mut statement) = parse_statement(query, &sql, garbled, &syntax, &header, false) {
                    let unconfirmed_at = query.vars.ddl_xid.is_none().then_some(header.timestamp);
                    // If the server logs effects and has logged none, an `IF NOT EXISTS` statement did
                    // nothing.
                    let had_no_effect = |part: &DdlStatement| {
                        part.if_not_exists && unconfirmed_at.is_some() && identity.logs_ddl_effects()
                    };
                    statement.statements.retain(|part| !had_no_effect(part));
                    visit(&statement.statements, unconfirmed_at);
                }
            }
            _ => {}
        }
    }

    scan.close().await;
    Ok(())
}

/// Returns whether the transaction that has `gtid` and ends at `end` is in `executed`.
fn is_executed(executed: &ExecutedSet, gtid: Option<&Gtid>, end: &BinlogPosition) -> bool {
    match (executed, gtid) {
        (ExecutedSet::Position(set), _) => {
            executed.contains(&TxnId::Position { generation: set.generation(), end: end.clone() })
        }
        (_, Some(gtid)) => executed.contains(&TxnId::Gtid(gtid.clone())),
        (_, None) => false,
    }
}
