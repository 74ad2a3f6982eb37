//! Applies event filters and expression filters to the row events of one table, and holds its row condition.
use std::sync::Arc;

use dm_binlog::{RowsEvent, RowsKind};
use dm_proto::error::Code;
use dm_schema::{BoundCondition, FilterDecision, RowChange, TableName};
use dm_worker_db::failure::Failure;

use crate::rules::{
    Rules,
    expressions::{BoundRule, RowImageKind},
};

/// The filters of one table, prepared once for each definition of the table.
#[derive(Debug, Clone, Default)]
pub struct RowFilter {
    on_insert: EventAction,
    on_update: EventAction,
    on_delete: EventAction,
    expressions: Arc<[BoundRule]>,
    condition: Option<Arc<BoundCondition>>,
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

        let [on_insert, on_update, on_delete] = rules.dml_verdicts(source).map(|verdict| match verdict {
            FilterDecision::Keep => EventAction::Keep,
            FilterDecision::Skip(_) => EventAction::Skip,
            FilterDecision::Reject(name) | FilterDecision::Unknown(name) => {
                EventAction::Reject(name.to_owned())
            }
        });
        Self { on_insert, on_update, on_delete, ..Self::default() }
    }

    /// Adds the table's expression filters.
    #[must_use]
    pub fn with_expressions(self, expressions: Arc<[BoundRule]>) -> Self {
        Self { expressions, ..self }
    }

    /// Adds the table's row condition.
    #[must_use]
    pub(crate) fn with_condition(self, condition: Option<BoundCondition>) -> Self {
        Self { condition: condition.map(Arc::new), ..self }
    }

    /// Returns the condition that the target's rows satisfy.
    pub fn condition(&self) -> Option<&BoundCondition> {
        self.condition.as_deref()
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
        self.on_insert == EventAction::Keep && !filters_inserts
    }

    /// Returns whether the event filters skip every INSERT, UPDATE and DELETE of the table.
    pub fn skips_all(&self) -> bool {
        [&self.on_insert, &self.on_update, &self.on_delete].iter().all(|action| **action == EventAction::Skip)
    }

    /// Returns whether an event filter skips the row event. Fails if the filter's action is `Error`.
    pub fn skips_event(&self, rows: &RowsEvent<'_>, source: &TableName) -> Result<bool, Failure> {
        let (action, event) = match rows.kind {
            RowsKind::Write => (&self.on_insert, "insert"),
            RowsKind::Update => (&self.on_update, "update"),
            RowsKind::Delete => (&self.on_delete, "delete"),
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
            if rule_skips_row(rule, change, source)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns whether `rule` has expressions for this kind of row change, and all of them are true.
fn rule_skips_row(rule: &BoundRule, change: RowChange<'_, '_>, source: &TableName) -> Result<bool, Failure> {
    let mut applies = false;
    for (image, expression) in &rule.parts {
        let row = match (image, change) {
            (RowImageKind::Insert, RowChange::Insert { after }) => after,
            (RowImageKind::UpdateOld, RowChange::Update { before, .. }) => before,
            (RowImageKind::UpdateNew, RowChange::Update { after, .. }) => after,
            (RowImageKind::Delete, RowChange::Delete { before }) => before,
            _ => continue,
        };
        applies = true;

        let is_true = expression.is_true(row).map_err(|unknown| {
            Failure::new(
                Code::ExpressionUndecided,
                format!("cannot evaluate expression-filter `{}` for a row of {source}: {unknown}", rule.name),
            )
        })?;
        if !is_true {
            return Ok(false);
        }
    }
    Ok(applies)
}
