//! Tracks the cutover point of `validation update`, which is shown until everything before it is validated.
use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use dm_proto::worker::{Validation, ValidationReport};

use super::{validator::Validator, watermark::Watermark};

impl Validator<'_> {
    /// Returns whether the binlog has been read up to the cutover point, and rows from before it are pending. The user
    /// then waits for the result, so neither `validate-interval` nor `row-error-delay` applies.
    pub(super) fn is_at_cutover(&self) -> bool {
        let desired = self.context.desired.borrow();
        let Some(desired) = desired.as_ref().and_then(|desired| desired.validation.as_ref()) else {
            return false;
        };
        if desired.cutover_binlog.is_empty() && desired.cutover_gtid.is_empty() {
            return false;
        }

        let has_reached = |mark: &Watermark| {
            let report = ValidationReport {
                binlog: mark.position.text(),
                binlog_gtid: mark.gtids.as_ref().map(ToString::to_string).unwrap_or_default(),
                ..ValidationReport::default()
            };
            let (position, gtids) = pending_cutover(desired, &report, self.context.identity.flavor);
            position.is_empty() && gtids.is_empty()
        };

        let mut pending = self.pending();
        pending.read_up_to().is_some_and(has_reached) && !has_reached(pending.processed_up_to())
    }
}

/// Returns the cutover position and the cutover GTID set. Each is empty if it is not set or has been reached.
pub(super) fn pending_cutover(
    desired: &Validation,
    report: &ValidationReport,
    flavor: Flavor,
) -> (String, String) {
    let wanted_position = BinlogPosition::parse(&desired.cutover_binlog);
    let is_behind = wanted_position
        .is_some_and(|wanted| BinlogPosition::parse(&report.binlog).is_none_or(|done| done < wanted));

    let set = |text: &str| GtidSet::parse(flavor, text).ok();
    let lacks_gtids = match (set(&desired.cutover_gtid), set(&report.binlog_gtid)) {
        _ if desired.cutover_gtid.is_empty() => false,
        (Some(wanted), Some(done)) => !wanted.is_subset_of(&done),
        _ => true,
    };

    let position = if is_behind { desired.cutover_binlog.clone() } else { String::new() };
    let gtids = if lacks_gtids { desired.cutover_gtid.clone() } else { String::new() };
    (position, gtids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cutover_point_is_shown_until_it_is_reached() {
        let desired = |binlog: &str, gtid: &str| Validation {
            cutover_binlog: binlog.into(),
            cutover_gtid: gtid.into(),
            ..Validation::default()
        };
        let report = |binlog: &str, gtid: &str| ValidationReport {
            binlog: binlog.into(),
            binlog_gtid: gtid.into(),
            ..ValidationReport::default()
        };
        let shown = |desired: &Validation, report: &ValidationReport| {
            let (binlog, gtid) = pending_cutover(desired, report, Flavor::MariaDb);
            (!binlog.is_empty(), !gtid.is_empty())
        };
        let wanted = desired("(b.000002, 100)", "");
        assert_eq!(shown(&wanted, &report("(b.000002, 99)", "")), (true, false));
        assert_eq!(shown(&wanted, &report("(b.000002, 100)", "")), (false, false));
        assert_eq!(shown(&wanted, &report("", "")), (true, false));
        let wanted = desired("", "0-1-7");
        assert_eq!(shown(&wanted, &report("", "0-1-6")), (false, true));
        assert_eq!(shown(&wanted, &report("", "0-1-7")), (false, false));
        assert_eq!(shown(&desired("", ""), &report("", "")), (false, false));
    }
}
