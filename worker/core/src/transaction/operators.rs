//! Matches binlog operators (skip, replace, inject, overwrite) with transactions and errors.
use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{
    error::Code,
    worker::{ErrorOperator, OperatorKind},
};
use dm_worker_db::failure::Failure;

/// Returns the binlog operator for `gtid`, or for the event that starts at `at`. An operator with a GTID
/// never matches by position.
pub fn find_operator<'a>(
    list: &'a [ErrorOperator],
    at: &BinlogPosition,
    gtid: Option<&Gtid>,
) -> Option<&'a ErrorOperator> {
    let gtid = gtid.map(ToString::to_string);
    list.iter().find(|operator| {
        if operator.gtid.is_empty() {
            operator.file == at.file && operator.pos == at.pos
        } else {
            gtid.as_ref() == Some(&operator.gtid)
        }
    })
}

/// Returns whether the operator skips or replaces its event, so that the event need not be parsed.
pub fn replaces_event(operator: &ErrorOperator) -> bool {
    matches!(operator.kind(), OperatorKind::OperatorSkip | OperatorKind::OperatorReplace)
}

/// Returns whether the contents of one event caused the failure, rather than the stream, the source server or
/// the target.
pub fn is_caused_by_event(failure: &Failure) -> bool {
    let other_causes =
        [Code::BinlogCorrupt, Code::BinlogRead, Code::SourceIdentityChanged, Code::PacketRefused];
    !other_causes.iter().any(|code| failure.error.is(*code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gtid_takes_precedence_over_position() {
        let position = |pos| BinlogPosition { file: "b.000001".to_owned(), pos };
        let operator = |pos, gtid: &str| ErrorOperator {
            file: "b.000001".to_owned(),
            pos,
            gtid: gtid.to_owned(),
            ..ErrorOperator::default()
        };
        let list = [operator(4, ""), operator(100, "0-1-7")];
        let gtid = Gtid::parse(dm_binlog::Flavor::MariaDb, "0-1-7").unwrap();
        assert_eq!(find_operator(&list, &position(4), None).map(|o| o.pos), Some(4));
        assert_eq!(find_operator(&list, &position(100), None), None, "another server's position");
        assert_eq!(find_operator(&list, &position(900), Some(&gtid)).map(|o| o.pos), Some(100));
    }
}
