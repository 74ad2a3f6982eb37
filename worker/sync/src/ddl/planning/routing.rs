//! Filters and routes the parts of a DDL event, and tracks their effect on the source's definitions.
use dm_schema::{
    Dialect, TableName,
    ddl::{DdlKind, DdlStatement, SequenceUse, UnknownDecision},
    quote_identifier,
};
use dm_target::{DdlStep, TxnId};
use dm_worker_core::{
    checkpoint::{PendingDdl, StoredTable},
    tables::SchemaTracker,
    transaction::{Statement, Transaction},
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{Plan, changed_objects, ddl_rejection, new_step},
    planning::{
        catalog_changes::CatalogChanges,
        databases::route_database_ddl,
        event_filter::{is_skipped_by_filter, text_of_single_part},
        excluded_tables::check_rename,
        extracted_columns::{creates_table_with_extracted_columns, extracted_values_conflict},
        online::{OnlineAction, online_actions, replay::cutover_steps},
        table_change::TableChange,
        target_statement::{Author, TargetStatements},
    },
    session::source::source_session,
};

/// The workaround for a statement that needs sequences on a target without them.
const NO_SEQUENCES_ADVICE: &str = "Exclude the sequence with `ignore-tables` in the block-allow-list, or skip the statement with `binlog \
 skip`. If a column default uses the sequence, use binlog replace to replace the statement with one \
 without that default: replicated rows carry their own values.";

/// Filters, routes and translates each part of a DDL event, and returns the resulting plan. `included`
/// returns whether a stored definition already includes the event's change.
/// The event filters use `substitute`, if any, as the definition before the statement.
pub(crate) fn route_event(
    facts: &Facts<'_>,
    statement: &Statement,
    author: Author,
    txn: &TxnId,
    included: impl Fn(&StoredTable) -> bool,
    substitute: Option<&StoredTable>,
) -> Result<Plan, RuleError> {
    let catalog = facts.catalog;
    let mut router = EventRouter {
        statement,
        catalog,
        txn,
        included,
        substitute,
        dialect: facts.dialect,
        builder: TargetStatements::new(facts, author),
        effects: CatalogChanges::new(catalog),
        steps: Vec::new(),
        is_cutover: false,
        updates_online_change: false,
    };
    let actions = online_actions(&statement.statements, &catalog.rules, catalog.online_ddls())?;
    for (ordinal, (part, action)) in statement.statements.iter().zip(actions).enumerate() {
        router.route_part(ordinal, part, action)?;
    }

    let pending = router.effects.into_pending(txn);
    Ok(Plan {
        updates_online_change: router.updates_online_change || pending.online.is_some(),
        is_cutover: router.is_cutover,
        notes: router.builder.notes,
        ..Plan::new(router.steps, pending)
    })
}

/// The arguments of [`route_event`], and the plan so far.
struct EventRouter<'a, F> {
    statement: &'a Statement,
    catalog: &'a SchemaTracker,
    txn: &'a TxnId,
    included: F,
    substitute: Option<&'a StoredTable>,
    dialect: &'a Dialect,
    builder: TargetStatements<'a>,
    effects: CatalogChanges<'a>,
    steps: Vec<DdlStep>,
    is_cutover: bool,
    updates_online_change: bool,
}

impl<F: Fn(&StoredTable) -> bool> EventRouter<'_, F> {
    fn route_part(
        &mut self,
        ordinal: usize,
        part: &DdlStatement,
        action: OnlineAction,
    ) -> Result<(), RuleError> {
        self.effects.track_database_charset(part);
        if !part.kind.is_ddl() {
            return Ok(self.route_unsupported_part(ordinal, part, &action)?);
        }

        let is_garbled = |name: &TableName| name.to_string().contains(char::REPLACEMENT_CHARACTER);
        if self.statement.garbled && part.tables.iter().any(is_garbled) {
            return Err(ddl_rejection(
                "cannot decode the table names in the statement: the client character set is not supported",
            )
            .into());
        }

        match action {
            OnlineAction::Ordinary => self.route_ordinary_part(ordinal, part),
            OnlineAction::Reject(obstacle, workaround) => {
                Err(ddl_rejection(&obstacle).workaround(workaround).into())
            }
            action => self.route_online_part(part, action),
        }
    }

    /// Handles a part that is not DDL of a supported kind. It is skipped, sent unchanged, or rejected.
    fn route_unsupported_part(
        &mut self,
        ordinal: usize,
        part: &DdlStatement,
        action: &OnlineAction,
    ) -> Result<(), Failure> {
        let Self { statement, catalog, txn, dialect, .. } = *self;
        if is_subject_replicated(part, catalog)?
            && is_skipped_by_filter(part, text_of_single_part(statement), &catalog.rules, None)?
        {
            return Ok(());
        }

        match part.kind {
            DdlKind::Skip(_) => Ok(()),
            DdlKind::Unknown => {
                if let Some(obstacle) = pass_through_obstacle(part, statement, catalog, dialect)? {
                    return Err(ddl_rejection(&format!(
                        "cannot replicate a statement of an unknown kind: {obstacle}"
                    )));
                }
                let mut session = source_session(statement);
                if !statement.schema.is_empty() {
                    session.push(format!("USE {}", quote_identifier(&statement.schema)));
                }
                let sql = part.canonical().to_owned();
                self.steps.push(new_step(txn, ordinal, part, sql, Vec::new(), session));
                Ok(())
            }
            _ if !part.tables.is_empty() && is_blocked(part, statement, catalog)? => {
                if *action == OnlineAction::Forget {
                    self.effects.apply_online_action(
                        part,
                        action,
                        Vec::new(),
                        statement.sql_mode,
                        &self.included,
                    )?;
                }
                Ok(())
            }
            DdlKind::CreateTableSelect => Err(ddl_rejection(
                "cannot replicate CREATE TABLE ... SELECT that was logged in statement format",
            )
            .workaround(
                "Set `binlog_format=ROW` on the source. Create the table on the target with the \
                 rows that the statement selected, which are not in the binlog, then skip the \
                 statement with `binlog skip`.",
            )),
            DdlKind::Unsupported(feature) => Err(ddl_rejection(&feature.to_string())),
            _ => Err(ddl_rejection("cannot replicate this kind of statement")),
        }
    }

    /// Handles a part of an online schema change. Only its cutover has steps.
    fn route_online_part(&mut self, part: &DdlStatement, action: OnlineAction) -> Result<(), RuleError> {
        let Self { statement, catalog, txn, .. } = *self;
        if let OnlineAction::CutOver(real) = &action {
            if let Some(change) = self.effects.online_change(&part.tables[0]) {
                self.steps = cutover_steps(
                    change,
                    real,
                    &self.effects,
                    catalog,
                    txn,
                    &self.included,
                    &mut self.builder,
                )?;
                self.is_cutover = true;
            }
            self.updates_online_change = true;
        }

        let action = match action {
            // The text was not decoded reliably. Stop tracking the change, so that the cutover compares
            // definitions instead.
            OnlineAction::Begin | OnlineAction::Record if statement.garbled => OnlineAction::Forget,
            action => action,
        };
        self.effects.apply_online_action(
            part,
            &action,
            source_session(statement),
            statement.sql_mode,
            &self.included,
        )?;
        Ok(())
    }

    fn route_ordinary_part(&mut self, ordinal: usize, part: &DdlStatement) -> Result<(), RuleError> {
        let Self { statement, catalog, dialect, .. } = *self;
        if is_blocked(part, statement, catalog)? {
            return Ok(());
        }

        let tracked = part.subject().and_then(|subject| self.effects.definition(subject));
        let before = self.substitute.or(tracked.as_ref());
        if is_skipped_by_filter(part, text_of_single_part(statement), &catalog.rules, before)? {
            // The target stays unchanged, but later rows must be decoded with the source's new definition.
            self.effects.apply_or_invalidate(part, statement.sql_mode, &self.included);
            return Ok(());
        }

        if part.sequences != SequenceUse::None && !dialect.is_same_family() {
            return Err(ddl_rejection(
                "cannot replicate a statement that uses a sequence: only a MariaDB target supports sequences",
            )
            .workaround(NO_SEQUENCES_ADVICE)
            .into());
        }
        if statement.garbled {
            return Err(ddl_rejection(
                "cannot decode the statement: the client character set is not supported",
            )
            .into());
        }
        if let Some(failure) = extracted_values_conflict(part, catalog)? {
            return Err(failure.into());
        }

        let current = tracked.filter(|table| self.builder.needs_definitions(part) && !(self.included)(table));
        self.add_steps(ordinal, &TableChange::new(catalog, part, statement.sql_mode, current.as_ref()))?;
        Ok(self.effects.apply_statement(part, statement.sql_mode, &self.included)?)
    }

    /// Adds the steps that the target executes for a replicated part. There may be none.
    fn add_steps(&mut self, ordinal: usize, change: &TableChange<'_>) -> Result<(), RuleError> {
        let Self { statement, catalog, txn, dialect, .. } = *self;
        let part = change.part;
        if creates_table_with_extracted_columns(part, catalog)? {
            return Ok(());
        }
        if let Some(database) = part.subject().filter(|subject| subject.is_schema()) {
            let Some(reshaped) = self.builder.reshape(change)? else { return Ok(()) };
            let session = source_session(statement);
            self.steps.extend(route_database_ddl(&reshaped, database, catalog, txn, dialect, &session)?);
            return Ok(());
        }

        let subject_target = match part.subject() {
            Some(subject) => catalog.rules.target_of(subject)?,
            None => None,
        };
        if let Some(new) = &part.new_name
            && catalog.rules.target_of(&new.name)? == subject_target
        {
            // Both names are routed to the same target table, so the target has nothing to rename.
            if new.is_only_change {
                return Ok(());
            }
            return Err(ddl_rejection(
                "cannot replicate a statement that both alters and renames a table whose old and new \
                 names are routed to the same target table",
            )
            .into());
        }

        let Some(sql) = self.builder.build(change)? else { return Ok(()) };
        let session = source_session(statement);
        self.steps.push(new_step(txn, ordinal, part, sql, changed_objects(part, catalog)?, session));
        Ok(())
    }
}

/// Returns the changes that a skipped or replaced event has made to the source's definitions. A definition
/// that cannot be updated is removed, and is read from the source when the table's next row arrives.
pub(crate) fn catalog_changes_of_skipped_event(
    transaction: &Transaction,
    catalog: &SchemaTracker,
    txn: &TxnId,
    included: impl Fn(&StoredTable) -> bool,
) -> PendingDdl {
    let mut effects = CatalogChanges::new(catalog);
    let Some(statement) = &transaction.ddl else {
        // The statement was not parsed, so any table whose name occurs in its text may have changed.
        let text = transaction.skipped_sql.to_lowercase();
        for name in catalog.names().filter(|n| !text.is_empty() && text.contains(&n.table.to_lowercase())) {
            effects.remove_definition(name);
        }
        for change in catalog.online_ddls().iter().filter(|c| text.contains(&c.table.to_lowercase())) {
            effects.forget_online_change(&change.shadow_table());
        }
        return effects.into_pending(txn);
    };

    let actions =
        online_actions(&statement.statements, &catalog.rules, catalog.online_ddls()).unwrap_or_default();
    for (number, part) in statement.statements.iter().enumerate().filter(|(_, p)| p.kind.is_ddl()) {
        effects.track_database_charset(part);
        match actions.get(number) {
            // The statement is not recorded for the cutover, but it has changed the shadow table.
            None | Some(OnlineAction::Ordinary | OnlineAction::Record) => {}
            Some(OnlineAction::Reject(..)) => {
                if let Some(subject) = part.subject() {
                    effects.forget_online_change(subject);
                }
            }
            Some(action) => {
                let applied =
                    effects.apply_online_action(part, action, Vec::new(), statement.sql_mode, &included);
                if applied.is_ok() {
                    continue;
                }
            }
        }
        effects.apply_or_invalidate(part, statement.sql_mode, &included);
    }
    effects.into_pending(txn)
}

/// Returns whether the table or database that a statement changes passes the block-allow-list.
fn is_subject_replicated(part: &DdlStatement, catalog: &SchemaTracker) -> Result<bool, Failure> {
    let Some(subject) = part.subject() else { return Ok(false) };
    Ok(catalog.rules.target_of(subject)?.is_some())
}

/// Returns whether the block-allow-list excludes a statement. Fails for a rename between an included and an
/// excluded name, which has no equivalent on the target.
fn is_blocked(part: &DdlStatement, statement: &Statement, catalog: &SchemaTracker) -> Result<bool, Failure> {
    let Some(subject) = part.subject() else { return Ok(false) };
    check_rename(part, &statement.statements, &catalog.rules)?;
    Ok(catalog.rules.target_of(subject)?.is_none())
}

/// Returns why a statement of an unknown kind cannot be sent to the target unchanged, or `None` if it can.
fn pass_through_obstacle(
    part: &DdlStatement,
    statement: &Statement,
    catalog: &SchemaTracker,
    dialect: &Dialect,
) -> Result<Option<String>, Failure> {
    if statement.garbled {
        return Ok(Some("its client character set is not supported".to_owned()));
    }

    let mut failure = None;
    let targets = |name: &TableName| {
        if name.is_schema() {
            catalog.rules.target_databases(name)
        } else {
            catalog.rules.target_of(name).map(|target| target.into_iter().collect())
        }
    };
    let keeps_name = |name: &TableName| match targets(name) {
        Ok(targets) => targets == std::slice::from_ref(name),
        Err(error) => {
            failure = Some(error);
            false
        }
    };
    let decision = part.decide_unknown(&statement.schema, dialect.is_same_family(), keeps_name);

    match (failure, decision) {
        (Some(failure), _) => Err(failure),
        (None, UnknownDecision::PassThrough) => Ok(None),
        (None, UnknownDecision::Stop(reason)) => Ok(Some(reason)),
    }
}
