//! Matches binlog operators (skip, replace, inject) with transactions and errors.
use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{
    error::Code,
    worker::{ErrorOperator, OperatorKind},
};

use crate::failure::Failure;

/// The operator for a transaction of this name, or for an event that begins here.
pub fn find<'a>(
    list: &'a [ErrorOperator],
    at: &BinlogPosition,
    gtid: Option<&Gtid>,
) -> Option<&'a ErrorOperator> {
    let gtid = gtid.map(ToString::to_string);
    list.iter().find(|o| match o.gtid.is_empty() {
        true => o.file == at.file && o.pos == at.pos,
        false => gtid.as_ref() == Some(&o.gtid),
    })
}

/// Where the event's own text is not needed, and so need not be understood.
pub fn replaces_event(operator: &ErrorOperator) -> bool {
    matches!(operator.kind(), OperatorKind::OperatorSkip | OperatorKind::OperatorReplace)
}

/// Whether it is about what stands in an event, and not about the stream, the source's server or the target.
pub fn is_of_one_event(failure: &Failure) -> bool {
    let others = [Code::BinlogCorrupt, Code::BinlogRead, Code::SourceIdentityChanged, Code::PacketRefused];
    !others.iter().any(|c| failure.error.is(*c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_more_than_a_place() {
        let place = |pos| BinlogPosition { file: "b.000001".to_owned(), pos };
        let of = |pos, gtid: &str| ErrorOperator {
            file: "b.000001".to_owned(),
            pos,
            gtid: gtid.to_owned(),
            ..ErrorOperator::default()
        };
        let list = [of(4, ""), of(100, "0-1-7")];
        let gtid = Gtid::parse(dm_binlog::Flavor::MariaDb, "0-1-7").unwrap();
        assert_eq!(find(&list, &place(4), None).map(|o| o.pos), Some(4));
        assert_eq!(find(&list, &place(100), None), None, "another server's position");
        assert_eq!(find(&list, &place(900), Some(&gtid)).map(|o| o.pos), Some(100));
    }
}
