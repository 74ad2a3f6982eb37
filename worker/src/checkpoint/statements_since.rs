//! The definitions that a part of the source's binlog changes, read without its rows being looked at.
use dm_binlog::{BinlogPosition, Decoder, Event, Gtid, position_after};
use dm_proto::config::SourceConfig;
use dm_replication::StartAt;
use dm_schema::ddl::DdlStatement;
use dm_target::{ExecutedSet, ResumePoint, TxnId};

use crate::{
    failure::Failure,
    source::{SourceIdentity, connect_binlog, damaged, next_event},
    transaction::{
        statement::{Author, statement},
        text,
    },
};

/// Gives each statement that is not in the set, up to this place or where the binlog ends; with its time, if its event does not say that
/// it has changed anything. What can't be understood is left out: the stream that comes to it says so.
pub async fn statements_since(
    source: &SourceConfig,
    identity: &SourceIdentity,
    executed: &ExecutedSet,
    until: &BinlogPosition,
    mut each: impl FnMut(&[DdlStatement], Option<u32>),
) -> Result<(), Failure> {
    let start = match executed.resume_point() {
        ResumePoint::Gtid(set) => StartAt::Gtid(set),
        ResumePoint::Position(Some(at)) => StartAt::at_or_before(at.clone()),
        ResumePoint::Position(None) => return Ok(()),
    };
    let author = Author {
        mariadb: identity.flavor == dm_binlog::Flavor::MariaDb,
        lower_case: identity.keeps_lower_case(),
        collations: std::sync::Arc::default(),
    };
    let mut client = connect_binlog(source, identity, start).await?;
    let mut decoder = Decoder::new(identity.flavor);
    let (mut at, mut gtid): (BinlogPosition, Option<Gtid>) = Default::default();
    while at.file.is_empty() || at < *until {
        let bytes = next_event(&mut client).await?;
        let (header, event) = decoder.decode(&bytes).map_err(|e| damaged(at.text(), e))?;
        if let Event::Rotate(rotate) = &event {
            at = BinlogPosition {
                file: String::from_utf8_lossy(rotate.file).into_owned(),
                pos: rotate.position,
            };
            continue;
        }
        if matches!(event, Event::Format(_)) {
            // Sent again where the stream begins behind it.
            continue;
        }
        let before = at.pos;
        at.pos = header.end_bits(at.pos).map_or(at.pos, |bits| position_after(at.pos, bits));
        match &event {
            Event::Heartbeat(_) => {
                // It tells where the server is: past what it has left out, or at the end.
                at.pos = position_after(before, header.log_pos);
                if at.pos == before {
                    break;
                }
            }
            Event::Gtid(head) => gtid.clone_from(&head.gtid),
            Event::AnonymousGtid(_) => gtid = None,
            Event::MariaGtid(head) => gtid = Some(head.gtid.clone()),
            Event::Query(query) => {
                let (sql, garbled) = text::of_query(query);
                if matches!(sql.trim(), "BEGIN" | "COMMIT" | "ROLLBACK") {
                    continue;
                }
                let name = match (executed, &gtid) {
                    (ExecutedSet::Position(set), _) => {
                        let generation = set.generation();
                        Some(TxnId::Position { generation, end: at.clone() })
                    }
                    (_, gtid) => gtid.clone().map(TxnId::Gtid),
                };
                if name.is_some_and(|name| executed.contains(&name)) {
                    continue;
                }
                if let Ok(mut statement) = statement(query, &sql, garbled, &author, &header, false) {
                    let doubt = query.vars.ddl_xid.is_none().then_some(header.timestamp);
                    // With `IF NOT EXISTS`, silence of a server that tells effects means that there was none.
                    let idle = |part: &DdlStatement| {
                        part.if_not_exists && doubt.is_some() && identity.logs_effects()
                    };
                    statement.statements.retain(|part| !idle(part));
                    each(&statement.statements, doubt);
                }
            }
            _ => {}
        }
    }
    client.close().await;
    Ok(())
}
