//! Filters and routes the parts of a DDL event, and tracks their effect on the source's definitions.
use dm_schema::{
    Dialect, TableName,
    ddl::{DdlKind, DdlStatement, SequenceUse, UnknownDecision},
    quote_identifier,
};
use dm_target::TxnId;
use dm_worker_core::{
    checkpoint::stored::{PendingDdl, StoredTable},
    tables::schema_tracker::SchemaTracker,
    transaction::assembler::{Statement, Transaction},
    translation::translate,
};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    plan::{Plan, changed_objects, ddl_rejection, new_step},
    planning::{
        catalog_changes::CatalogChanges,
        databases::route_database_ddl,
        event_filter::is_skipped_by_filter,
        excluded_tables::check_rename,
        extracted_columns::{creates_table_with_extracted_columns, extracted_values_conflict},
        online::{OnlineAction, cutover_steps, online_actions},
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
pub fn route_event(
    statement: &Statement,
    catalog: &SchemaTracker,
    txn: &TxnId,
    included: impl Fn(&StoredTable) -> bool,
    substitute: Option<&StoredTable>,
    dialect: &Dialect,
) -> Result<Plan, Failure> {
    let mut effects = CatalogChanges::new(catalog);
    let mut steps = Vec::new();
    let (mut is_cutover, mut updates_online_change) = (false, false);
    let handlings = online_actions(&statement.statements, &catalog.rules, catalog.online_ddls())?;
    for (ordinal, (part, action)) in statement.statements.iter().zip(handlings).enumerate() {
        let original = (statement.statements.len() == 1).then_some(statement.sql.as_str());
        effects.track_database_charset(part);
        if !part.kind.is_ddl() {
            if is_subject_replicated(part, catalog)?
                && is_skipped_by_filter(part, original, &catalog.rules, None)?
            {
                continue;
            }
            match part.kind {
                DdlKind::Skip(_) => continue,
                DdlKind::Unknown => match pass_through_obstacle(part, statement, catalog, dialect)? {
                    Some(obstacle) => {
                        return Err(ddl_rejection(&format!(
                            "cannot replicate a statement of an unknown kind: {obstacle}"
                        )));
                    }
                    None => {
                        let mut session = source_session(statement);
                        if !statement.schema.is_empty() {
                            session.push(format!("USE {}", quote_identifier(&statement.schema)));
                        }
                        let sql = part.canonical().to_owned();
                        steps.push(new_step(txn, ordinal, part, sql, Vec::new(), session));
                        continue;
                    }
                },
                _ if !part.tables.is_empty() && is_blocked(part, statement, catalog)? => {
                    if action == OnlineAction::Forget {
                        effects.apply_online_action(
                            part,
                            &action,
                            Vec::new(),
                            statement.sql_mode,
                            &included,
                        )?;
                    }
                    continue;
                }
                DdlKind::CreateTableSelect => {
                    return Err(ddl_rejection(
                        "cannot replicate CREATE TABLE ... SELECT that was logged in statement format",
                    )
                    .workaround(
                        "Set `binlog_format=ROW` on the source. Create the table on the target with the \
                         rows that the statement selected, which are not in the binlog, then skip the \
                         statement with `binlog skip`.",
                    ));
                }
                DdlKind::Unsupported(feature) => return Err(ddl_rejection(&feature.to_string())),
                _ => return Err(ddl_rejection("cannot replicate this kind of statement")),
            }
        }
        if statement.garbled
            && part.tables.iter().any(|t| t.to_string().contains(char::REPLACEMENT_CHARACTER))
        {
            return Err(ddl_rejection(
                "cannot decode the table names in the statement: the client character set is not supported",
            ));
        }
        match action {
            OnlineAction::Ordinary => {}
            OnlineAction::Reject(obstacle, workaround) => {
                return Err(ddl_rejection(&obstacle).workaround(workaround));
            }
            action => {
                if let OnlineAction::CutOver(real) = &action
                    && let Some(change) = effects.online_change(&part.tables[0])
                {
                    steps = cutover_steps(change, real, &effects, catalog, txn, dialect)?;
                    is_cutover = true;
                }
                updates_online_change |= matches!(action, OnlineAction::CutOver(_));
                // The text was not decoded reliably. Stop tracking the change, so that the cutover compares
                // definitions instead.
                let action = match action {
                    OnlineAction::Begin | OnlineAction::Record if statement.garbled => OnlineAction::Forget,
                    action => action,
                };
                effects.apply_online_action(
                    part,
                    &action,
                    source_session(statement),
                    statement.sql_mode,
                    &included,
                )?;
                continue;
            }
        }
        if is_blocked(part, statement, catalog)? {
            continue;
        }
        let before = part.subject().and_then(|s| effects.definition(s));
        if is_skipped_by_filter(part, original, &catalog.rules, substitute.or(before.as_ref()))? {
            // The target stays unchanged, but later rows must be decoded with the source's new definition.
            effects.apply_or_invalidate(part, statement.sql_mode, &included);
            continue;
        }
        if part.sequences != SequenceUse::None && !dialect.is_same_family() {
            return Err(ddl_rejection(
                "cannot replicate a statement that uses a sequence: only a MariaDB target supports sequences",
            )
            .workaround(NO_SEQUENCES_ADVICE));
        }
        if statement.garbled {
            return Err(ddl_rejection(
                "cannot decode the statement: the client character set is not supported",
            ));
        }
        if let Some(failure) = extracted_values_conflict(part, catalog)? {
            return Err(failure);
        }
        if creates_table_with_extracted_columns(part, catalog)? {
            effects.apply_statement(part, statement.sql_mode, &included)?;
            continue;
        }
        if let Some(database) = part.subject().filter(|s| s.is_schema()) {
            let session = source_session(statement);
            steps.extend(route_database_ddl(part, database, catalog, txn, dialect, &session)?);
            effects.apply_statement(part, statement.sql_mode, &included)?;
            continue;
        }
        let subject_target = part.subject().map_or(Ok(None), |s| catalog.rules.target_of(s))?;
        if let Some(new) = &part.new_name
            && catalog.rules.target_of(&new.name)? == subject_target
        {
            // Both names are routed to the same target table, so the target has nothing to rename.
            if !new.is_only_change {
                return Err(ddl_rejection(
                    "cannot replicate a statement that both alters and renames a table whose old and new \
                 names are routed to the same target table",
                ));
            }
            effects.apply_statement(part, statement.sql_mode, &included)?;
            continue;
        }
        let sql = catalog.rules.rewrite_for_target(part)?;
        let sql = translate(dialect, &sql);
        let session = source_session(statement);
        steps.push(new_step(txn, ordinal, part, sql, changed_objects(part, catalog)?, session));
        effects.apply_statement(part, statement.sql_mode, &included)?;
    }
    let pending = effects.into_pending(txn);
    updates_online_change |= pending.online.is_some();
    Ok(Plan { updates_online_change, is_cutover, ..Plan::new(steps, pending) })
}

/// Returns the changes that a skipped or replaced event has made to the source's definitions. A definition
/// that cannot be updated is removed, and is read from the source when the table's next row arrives.
pub fn catalog_changes_of_skipped_event(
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
    let handlings =
        online_actions(&statement.statements, &catalog.rules, catalog.online_ddls()).unwrap_or_default();
    for (number, part) in statement.statements.iter().enumerate().filter(|(_, p)| p.kind.is_ddl()) {
        effects.track_database_charset(part);
        match handlings.get(number) {
            // The statement is not recorded for the cutover, but it has changed the shadow table.
            None | Some(OnlineAction::Ordinary | OnlineAction::Record) => {}
            Some(OnlineAction::Reject(..)) => {
                if let Some(subject) = part.subject() {
                    effects.forget_online_change(subject);
                }
            }
            Some(handling) => {
                if effects
                    .apply_online_action(part, handling, Vec::new(), statement.sql_mode, &included)
                    .is_ok()
                {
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
    part.subject().map_or(Ok(false), |s| catalog.rules.target_of(s).map(|t| t.is_some()))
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
    let targets = |name: &TableName| match name.is_schema() {
        true => catalog.rules.target_databases(name),
        false => catalog.rules.target_of(name).map(|target| target.into_iter().collect()),
    };
    let kept = |name: &TableName| match targets(name) {
        Ok(targets) => targets == std::slice::from_ref(name),
        Err(error) => {
            failure = Some(error);
            false
        }
    };
    let decision = part.decide_unknown(&statement.schema, dialect.is_same_family(), kept);
    match (failure, decision) {
        (Some(failure), _) => Err(failure),
        (None, UnknownDecision::PassThrough) => Ok(None),
        (None, UnknownDecision::Stop(reason)) => Ok(Some(reason)),
    }
}
