//! Applies event filters and expression filters to the row events of one table.
use std::sync::Arc;

use dm_binlog::{RowsEvent, RowsKind};
use dm_proto::error::Code;
use dm_schema::{FilterDecision, RowChange, TableName};
use dm_worker_db::failure::Failure;

use crate::rules::{
    Rules,
    expressions::{BoundRule, RowImageKind},
};

/// The filters of one table, prepared once for each definition of the table.
#[derive(Debug, Clone, Default)]
pub struct RowFilter {
    /// The actions for INSERT, UPDATE and DELETE, in that order.
    actions: [EventAction; 3],
    expressions: Arc<[BoundRule]>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum EventAction {
    #[default]
    Keep,
    Skip,
    /// The named filter stops the task.
    Reject(String),
}

impl RowFilter {
    pub fn new(rules: &Rules, source: &TableName) -> Self {
        if rules.events.is_empty() {
            return Self::default();
        }
        let actions = rules.dml_verdicts(source).map(|verdict| match verdict {
            FilterDecision::Keep => EventAction::Keep,
            FilterDecision::Skip(_) => EventAction::Skip,
            FilterDecision::Reject(name) | FilterDecision::Unknown(name) => {
                EventAction::Reject(name.to_owned())
            }
        });
        Self { actions, ..Self::default() }
    }

    /// Adds the table's expression filters.
    #[must_use]
    pub fn with_expressions(self, expressions: Arc<[BoundRule]>) -> Self {
        Self { expressions, ..self }
    }

    /// Returns whether an expression filter calls `NOW()` or a similar function.
    pub fn uses_current_time(&self) -> bool {
        self.expressions.iter().flat_map(|rule| &rule.parts).any(|(_, expression)| expression.uses_now())
    }

    /// Sets the value of `NOW()` for the following row changes: a Unix time and the local offset from UTC, in
    /// seconds.
    pub fn set_now(&self, utc: u32, utc_offset: i64) {
        for (_, expression) in self.expressions.iter().flat_map(|rule| &rule.parts) {
            expression.set_now(i64::from(utc), utc_offset);
        }
    }

    /// Returns whether every inserted row reaches the target, so that a skipped DELETE leaves a row behind.
    pub fn keeps_all_inserts(&self) -> bool {
        let filters_inserts = self
            .expressions
            .iter()
            .flat_map(|rule| &rule.parts)
            .any(|(image, _)| matches!(image, RowImageKind::Insert));
        self.actions[0] == EventAction::Keep && !filters_inserts
    }

    /// Returns whether the event filters skip every INSERT, UPDATE and DELETE of the table.
    pub fn skips_all(&self) -> bool {
        self.actions.iter().all(|k| *k == EventAction::Skip)
    }

    /// Returns whether an event filter skips the row event. Fails if the filter's action is `Error`.
    pub fn skips_event(&self, rows: &RowsEvent<'_>, source: &TableName) -> Result<bool, Failure> {
        let (action, event) = match rows.kind {
            RowsKind::Write => (&self.actions[0], "insert"),
            RowsKind::Update => (&self.actions[1], "update"),
            RowsKind::Delete => (&self.actions[2], "delete"),
        };
        match action {
            EventAction::Keep => Ok(false),
            EventAction::Skip => Ok(true),
            EventAction::Reject(name) => Err(Failure::new(
                Code::FilterStops,
                format!("event filter `{name}`: its action for event {event} on {source} is Error"),
            )),
        }
    }

    /// Returns whether all expressions that some filter has for this kind of row change are true, so that the
    /// row is skipped.
    pub fn skips_row(&self, change: RowChange<'_, '_>, source: &TableName) -> Result<bool, Failure> {
        for rule in self.expressions.iter() {
            let (mut applies, mut skips) = (false, true);
            for (image, expression) in &rule.parts {
                let row = match (image, change) {
                    (RowImageKind::Insert, RowChange::Insert { after }) => after,
                    (RowImageKind::UpdateOld, RowChange::Update { before, .. }) => before,
                    (RowImageKind::UpdateNew, RowChange::Update { after, .. }) => after,
                    (RowImageKind::Delete, RowChange::Delete { before }) => before,
                    _ => continue,
                };
                applies = true;
                skips = skips
                    && expression.is_true(row).map_err(|unknown| {
                        Failure::new(
                            Code::ExpressionUndecided,
                            format!(
                                "cannot evaluate expression-filter `{}` for a row of {source}: {unknown}",
                                rule.name
                            ),
                        )
                    })?;
            }
            if applies && skips {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
