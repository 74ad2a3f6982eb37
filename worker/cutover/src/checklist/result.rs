//! The result that the checks build together.
use std::collections::BTreeMap;

use dm_proto::{cutover::Risk, pb::CutoverOptions};
use dm_worker_db::problem::{Impact, Problem};

use super::survey::Survey;
use crate::plan::Plan;

/// Why the checklist runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// `dmctl migrate` collects what a later switch needs. The new side has no tables yet.
    BeforeCopy,
    DryRun,
    Switch,
}

/// The result of the checks.
pub(crate) struct Checklist {
    pub occasion: Occasion,
    pub checks: Vec<Problem>,
    pub plan: Plan,
    /// By server key.
    pub surveys: BTreeMap<String, Survey>,
}

/// Makes a warning block the switch, unless the operator has accepted `risk`.
pub(super) fn unless_allowed(options: &CutoverOptions, risk: Risk, warning: Problem) -> Problem {
    if options.allows(risk) {
        return warning;
    }
    let advice = warning.advice.followed_by(format!("To switch regardless, add `--allow {}`.", risk.name()));
    Problem { impact: Impact::Blocker, advice, ..warning }
}
