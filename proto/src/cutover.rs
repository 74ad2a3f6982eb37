//! The meaning of a cutover's stages and options, which masters, workers and clients must agree on.
use std::time::Duration;

use crate::{
    error::shell_word,
    pb::{
        Cutover, CutoverCheck, CutoverCheckState, CutoverMarks, CutoverOptions, CutoverPosition,
        CutoverStage, MarkedSide, StopWrites,
    },
};

/// The default of `--timeout`.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The highest value of `--timeout`.
pub const MAX_TIMEOUT: Duration = Duration::from_secs(3600);

/// The latest format of a cutover's plan. Format 2 has write barriers and forced switches.
pub const PLAN_FORMAT: u32 = 2;

/// A blocker that the operator can accept with `--allow`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    /// The old side is not known to be a primary.
    OldSideRole,
    /// The new side is not known to be a primary.
    NewSideRole,
    /// Accounts that also use other databases are locked.
    SharedAccounts,
    /// No write barrier stops the writers that account locks miss.
    OpenWriters,
    /// Events may be enabled on other nodes of the old side's cluster.
    ClusterEvents,
    /// The new side lacks views, stored programs or accounts.
    Objects,
    /// A forced switch abandons a target that still responds.
    LiveTarget,
    /// `--finish` or `--back` discards the report of writes on the idle side.
    ForeignWrites,
    /// Accounts cannot log in to the new side, or lack privileges there.
    Accounts,
    /// Triggers may fail on the new side.
    Application,
    /// The background verification has found differences, which no diff has confirmed.
    BackgroundDiff,
    /// The switch closes rows or columns that the task's rules have left on the source.
    PartialCopy,
}

impl Risk {
    /// The values of `--allow`, in the order of the variants.
    pub const NAMES: [&str; 12] = [
        "old-side-role",
        "new-side-role",
        "shared-accounts",
        "open-writers",
        "cluster-events",
        "objects",
        "live-target",
        "foreign-writes",
        "accounts",
        "application",
        "background-diff",
        "partial-copy",
    ];

    /// Returns the value of `--allow` for this risk.
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}

/// The name of the checklist's lines about the application's SQL.
pub const APPLICATION_CHECK: &str = "application";
/// The name of the lines with the SQL that the operator can run after `--finish`.
pub const CLEANUP_CHECK: &str = "cleanup";
/// The limit of `check-queries --timeout`.
pub const MAX_QUERY_CHECK_TIME: Duration = Duration::from_secs(90);
/// The limit of a pre-check or a checklist that keeps making progress.
pub const MAX_CHECK_TIME: Duration = Duration::from_secs(3600);

impl StopWrites {
    /// Returns whether the switch itself keeps clients from writing.
    pub const fn is_enforced(self) -> bool {
        matches!(self, Self::Accounts | Self::Databases)
    }
}

impl CutoverStage {
    /// Returns the name that users see.
    pub const fn label(self) -> &'static str {
        match self {
            Self::CutoverNone => "none",
            Self::CutoverPreparing => "preparing",
            Self::CutoverClosing => "closing",
            Self::CutoverDraining => "draining",
            Self::CutoverSealing => "sealing",
            Self::CutoverOpening => "opening",
            Self::CutoverReversing => "reversing",
            Self::CutoverSwitched => "switched",
            Self::CutoverUndoing => "undoing",
            Self::CutoverUndone => "undone",
            Self::CutoverFinishing => "finishing",
            Self::CutoverFinished => "finished",
        }
    }

    /// Returns whether a switch is running and has not reached the point of no return.
    pub const fn can_undo(self) -> bool {
        matches!(
            self,
            Self::CutoverPreparing | Self::CutoverClosing | Self::CutoverDraining | Self::CutoverSealing
        )
    }

    /// Returns whether the switch is past the point of no return and `--finish` has not begun.
    pub const fn has_switched(self) -> bool {
        matches!(self, Self::CutoverOpening | Self::CutoverReversing | Self::CutoverSwitched)
    }

    /// Returns whether the stage lasts until the operator's next command.
    pub const fn is_settled(self) -> bool {
        matches!(
            self,
            Self::CutoverNone | Self::CutoverSwitched | Self::CutoverUndone | Self::CutoverFinished
        )
    }
}

impl CutoverOptions {
    /// Returns whether the operator has accepted `risk`.
    pub fn allows(&self, risk: Risk) -> bool {
        self.allow.iter().any(|name| name == risk.name())
    }

    /// Returns the flags of `dmctl cutover` that differ from their defaults, except `--timeout`. Each follows a space.
    pub fn flags(&self) -> String {
        let mut flags = String::new();
        if self.back {
            flags.push_str(if self.force { " --back --force" } else { " --back" });
        } else if self.reverse {
            flags.push_str(" --reverse");
        }

        flags.extend(self.admins.iter().map(|admin| format!(" --admin {}", shell_word(admin))));
        flags.extend(self.allow.iter().map(|name| format!(" --allow {}", shell_word(name))));
        flags.push_str(match self.stop_writes() {
            StopWrites::Accounts => "",
            StopWrites::Databases => " --stop-writes databases",
            StopWrites::Hook => " --stop-writes hook",
            StopWrites::Manual => " --stop-writes manual",
        });
        flags
    }

    /// Returns `--timeout`, or its default.
    pub fn timeout(&self) -> Duration {
        if self.timeout_ms == 0 { DEFAULT_TIMEOUT } else { Duration::from_millis(self.timeout_ms) }
    }
}

impl Cutover {
    /// Returns whether this switch leads from the target to the sources.
    pub fn is_back(&self) -> bool {
        self.options.as_ref().is_some_and(|options| options.back)
    }

    /// Returns whether this switch has passed the point of no return.
    pub fn has_switched(&self) -> bool {
        self.stage().has_switched() || self.timeline.iter().any(|event| event.stage().has_switched())
    }

    /// Returns whether the application's writes belong on the task's target, and not on its sources.
    pub fn target_in_charge(&self) -> bool {
        self.has_switched() != self.is_back()
    }

    /// Returns the side in charge. The `marks` on the servers overrule a restored record.
    pub fn side_in_charge(&self, marks: Option<&CutoverMarks>) -> MarkedSide {
        match marks {
            Some(marks) => marks.in_charge(),
            None if self.target_in_charge() => MarkedSide::MarkedTarget,
            None => MarkedSide::MarkedSource,
        }
    }
}

impl CutoverCheck {
    /// Creates a line that needs no attention.
    pub fn passed(name: &str, message: impl Into<String>) -> Self {
        Self { name: name.to_owned(), message: message.into(), ..Self::default() }
    }

    /// Creates a line about a risk that does not prevent the switch.
    pub fn warning(name: &str, message: impl Into<String>, advice: impl Into<String>) -> Self {
        let state = CutoverCheckState::CutoverCheckWarning.into();
        Self { state, advice: advice.into(), ..Self::passed(name, message) }
    }

    /// Creates a line that prevents the switch.
    pub fn blocker(name: &str, message: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { state: CutoverCheckState::CutoverCheckBlocker.into(), ..Self::warning(name, message, advice) }
    }

    /// Adds the SQL that the advice refers to.
    pub fn with_statements(self, statements: impl IntoIterator<Item = String>) -> Self {
        Self { statements: statements.into_iter().collect(), ..self }
    }

    /// Returns whether the line prevents the switch.
    pub fn is_blocker(&self) -> bool {
        self.state() == CutoverCheckState::CutoverCheckBlocker
    }
}

impl std::fmt::Display for CutoverPosition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.file, self.pos)?;
        if self.gtid.is_empty() { Ok(()) } else { write!(f, " (GTID set {})", self.gtid) }
    }
}
