//! Derives the faults of a run from its seed.
use std::{fmt, time::Duration};

use rand::{
    RngExt as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};

/// The coordinator's hold points in a switch that succeeds.
pub const SWITCH_POINTS: [&str; 9] = [
    "prepared",
    "new_side_closed",
    "before_close",
    "closed",
    "drained",
    "sealed",
    "before_open",
    "opened",
    "reverse_prepared",
];
/// The hold points of an undo.
pub const UNDO_POINTS: [&str; 2] = ["before_reopen", "reopened"];
/// The hold point of `--finish`.
pub const FINISH_POINT: &str = "cleaned_up";
/// The length of a successful switch's timeline.
const TIMELINE_EVENTS: usize = 9;
/// How many moments without a hold a pass has for each victim and action.
const RANDOM_MOMENTS: usize = 3;
const VICTIMS: [Victim; 4] = [Victim::Leader, Victim::Worker, Victim::OldSide, Victim::NewSide];

/// When a fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    At(&'static str),
    /// At a point of the undo of a sealed switch, which a restart of the coordinator causes, or else `--undo`.
    InUndo {
        point: &'static str,
        after_restart: bool,
    },
    /// Without a hold, `delay` after the timeline has reached a length of `events`.
    Random {
        events: usize,
        delay: Duration,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    Leader,
    /// The worker that coordinates the switch.
    Worker,
    OldSide,
    NewSide,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Kill,
    Freeze,
    /// Promotes a database's replica, and moves the address to it.
    FailOver(Failover),
}

/// What becomes of a primary after a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failover {
    Crash,
    /// It becomes read-only, and keeps its connections.
    Detach,
    /// It also becomes a replica of the new primary.
    Swap,
}

/// When the victim is restarted or thawed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Healing {
    After(Duration),
    /// Only after the application writes again, unless the victim is the database in charge.
    AfterRecovery,
    /// Only after a later switch has completed. This applies to a frozen worker.
    AfterLaterSwitch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub moment: Moment,
    pub victim: Victim,
    pub action: Action,
    pub healing: Healing,
}

/// Returns every combination of moment, victim and action once, in random order. The first pass has no short faults.
pub fn plan_pass(random: &mut StdRng, is_first: bool, with_replicas: bool) -> Vec<Fault> {
    let failovers = [Failover::Crash, Failover::Detach, Failover::Swap].map(Action::FailOver);
    let actions = |victim| match victim {
        _ if !with_replicas => vec![Action::Kill, Action::Freeze],
        Victim::Leader => Vec::new(),
        Victim::Worker => vec![Action::Kill],
        Victim::OldSide | Victim::NewSide => failovers.to_vec(),
    };
    let combinations = VICTIMS
        .into_iter()
        .flat_map(|victim| actions(victim).into_iter().map(move |action| (victim, action)));

    let mut faults = Vec::new();
    for (victim, action) in combinations {
        let mut moments = SWITCH_POINTS.map(Moment::At).to_vec();
        for point in UNDO_POINTS {
            moments.push(Moment::InUndo { point, after_restart: random.random() });
        }
        for _ in 0..RANDOM_MOMENTS {
            moments.push(Moment::Random {
                events: random.random_range(1..=TIMELINE_EVENTS),
                delay: Duration::from_millis(random.random_range(0..50)),
            });
        }

        for moment in moments {
            // A running statement of the switch would ignore `read_only`, so such a failover would itself lose a commit.
            let action = match (action, moment) {
                (Action::FailOver(_), Moment::Random { .. }) => Action::FailOver(Failover::Crash),
                _ => action,
            };
            let healing = if (victim, action) == (Victim::Worker, Action::Freeze) && random.random() {
                Healing::AfterLaterSwitch
            } else if is_first || with_replicas || random.random_ratio(1, 3) {
                Healing::AfterRecovery
            } else {
                Healing::After(Duration::from_millis(random.random_range(0..1500)))
            };
            faults.push(Fault { moment, victim, action, healing });
        }
    }

    faults.shuffle(random);
    faults
}

/// Returns the fault during `--finish`, which a run can do only once.
pub fn plan_finish(random: &mut StdRng, with_replicas: bool) -> Fault {
    // The victim is drawn even with replicas, so that the seed's next draw is the same.
    let drawn = VICTIMS.choose(random).copied().unwrap_or(Victim::Worker);
    Fault {
        moment: Moment::At(FINISH_POINT),
        victim: if with_replicas { Victim::Worker } else { drawn },
        action: if random.random() { Action::Kill } else { Action::Freeze },
        healing: Healing::AfterRecovery,
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.action {
            Action::Kill => "kill ",
            Action::Freeze => "freeze ",
            Action::FailOver(Failover::Crash) => "crash ",
            Action::FailOver(Failover::Detach) => "detach ",
            Action::FailOver(Failover::Swap) => "swap ",
        })?;
        f.write_str(match self.victim {
            Victim::Leader => "leader",
            Victim::Worker => "worker",
            Victim::OldSide => "old side",
            Victim::NewSide => "new side",
        })?;
        match self.moment {
            Moment::At(point) => write!(f, " at {point}"),
            Moment::InUndo { point, after_restart: true } => {
                write!(f, " at {point} after a worker's restart")
            }
            Moment::InUndo { point, after_restart: false } => write!(f, " at {point} after --undo"),
            Moment::Random { events, delay } => write!(f, " at random ({delay:?} after step {events})"),
        }?;
        match self.healing {
            Healing::After(time) => write!(f, " for {time:?}"),
            Healing::AfterRecovery => Ok(()),
            Healing::AfterLaterSwitch => f.write_str(" until a later switch"),
        }
    }
}
