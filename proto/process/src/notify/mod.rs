//! Notifications: the events that a user wants to hear of at night, and the program that delivers them.
//!
//! The leader and `dmctl migrate` both pass the masters' overview to a [`Detector`], and its events to a [`Notifier`].
//! `docs/reference/notifications.md` describes the events.

mod conditions;
mod detector;
mod event;
mod program;

pub use detector::Detector;
pub use event::Event;
pub use program::{Notifier, NotifyProgram};
