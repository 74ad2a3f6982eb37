//! The first phase of a load: fills the ledger, creates the tables, and stores the checkpoint of their stream.
pub(crate) mod definitions;
pub(crate) mod new_load;
mod resume;
pub(crate) mod stream_start;
mod upgrade;

use dm_schema::TableName;
use dm_target::{LoadState, ResumeState};
use dm_worker_core::rules::{Rules, load_rules_text};
use dm_worker_db::{failure::Failure, source::connect_for_scan};
use dm_worker_scan::TableDefinition;

use self::resume::{check_rules, check_source_history, detect_emptied_tables, protect_shared_tables};
use crate::{
    attempt::Load,
    create_tables::create_tables,
    ledger::Ledger,
    manifest::{LoadManifest, ManifestTable},
    plan::{LoadPlan, LoadTable, plan_current_tables},
};

/// Returns whether the stream of `resume` has tables that are not completely loaded. The load of an earlier release
/// has a stream only if it was adding tables, and the task has since excluded them again.
pub fn has_unfinished_load(resume: &ResumeState) -> bool {
    let Some(state) = &resume.load else { return false };
    if resume.checkpoint.is_none() || !state.planned || state.finished {
        return false;
    }
    let is_of_earlier_release =
        LoadManifest::parse(&state.manifest).is_ok_and(|manifest| !manifest.has_ranges);
    !is_of_earlier_release
}

/// Fills the ledger from the target. Returns whether the stored manifest already lists all tables of this load.
pub(crate) async fn open_ledger(
    load: &Load<'_>,
    rules: &Rules,
    resume: &ResumeState,
) -> Result<bool, Failure> {
    let Load { context, ledger, .. } = *load;
    let empty = LoadState::default();
    let state = resume.load.as_ref().unwrap_or(&empty);
    if !state.planned || state.finished {
        // The manifest of a finished load from dump files has another format, and no tables.
        ledger.replace(LoadManifest::parse(&state.manifest).ok(), &state.chunks);
        ledger.lock().header.is_live = resume.checkpoint.is_some();
        return Ok(false);
    }

    let mut manifest = LoadManifest::parse(&state.manifest)?;
    manifest.is_live |= !manifest.has_ranges && resume.checkpoint.is_some();
    check_rules(context, &manifest, resume)?;
    protect_shared_tables(context, &mut manifest).await?;

    let is_planned = match &load.added {
        Some(_) => manifest.added == load.added && manifest.rules == Some(load_rules_text(&context.subtask)),
        None => manifest.has_ranges || resume.checkpoint.is_none(),
    };
    if is_planned && (load.added.is_some() || resume.checkpoint.is_none()) {
        let names = manifest.tables.iter().map(ManifestTable::source);
        rules.set_loaded_lookalikes(names.filter(|name| rules.may_be_lookalike(name)).collect());
        check_source_history(ledger, &mut manifest).await?;
    }

    if manifest.has_ranges {
        ledger.restore(manifest, &state.chunks)?;
    } else if is_planned {
        upgrade::upgrade(load, rules, manifest, &state.chunks).await?;
    } else {
        ledger.replace(None, &state.chunks);
        ledger.lock().header.is_live = true;
    }

    // A partly executed statement may have renamed or dropped target tables, which would look as if the operator had
    // dropped them. The check for emptied tables is therefore skipped while such a statement is pending.
    if ledger.lock().header.pending.is_none() {
        let missing = detect_emptied_tables(ledger).await?;
        ledger.store().await?;
        if ledger.lock().header.creates_late {
            finish_late_creation(load, &missing).await?;
        } else if resume.checkpoint.is_some() && load.added.is_none() {
            recreate_tables(load, rules, &missing).await?;
        }
    }
    Ok(is_planned)
}

/// Creates the `missing` tables, sorted by name, that an earlier attempt was creating during its rounds.
async fn finish_late_creation(load: &Load<'_>, missing: &[TableName]) -> Result<(), Failure> {
    let mut manifest = selected_manifest(load.ledger, load.rules);
    manifest.tables.retain(|entry| missing.binary_search(&entry.source()).is_ok());
    if !manifest.tables.is_empty() {
        create_planned_tables(load, load.rules, &manifest, drop).await?;
    }

    load.ledger.lock().header.creates_late = false;
    load.ledger.store().await
}

/// Creates the missing target tables of a running stream, with the source's current definitions.
async fn recreate_tables(load: &Load<'_>, rules: &Rules, missing: &[TableName]) -> Result<(), Failure> {
    if missing.is_empty() {
        return Ok(());
    }

    let mut conn = connect_for_scan(&load.context.source).await?;
    let plan = plan_current_tables(&mut conn, rules, missing).await?;
    create_tables(load.context, load.attachment, &plan, rules, drop).await
}

/// Returns the manifest with only the tables that `rules` select, which excludes those of an earlier addition.
pub(crate) fn selected_manifest(ledger: &Ledger<'_>, rules: &Rules) -> LoadManifest {
    let mut manifest = ledger.lock().manifest();
    manifest.tables.retain(|entry| rules.selects_for_load(&entry.source()));
    manifest
}

/// Creates the manifest's tables with the definitions that they have at the start of their stream.
pub(crate) async fn create_planned_tables(
    load: &Load<'_>,
    rules: &Rules,
    manifest: &LoadManifest,
    on_created: impl Fn(usize) + Sync,
) -> Result<(), Failure> {
    let mut plan = LoadPlan { databases: manifest.databases.clone(), tables: Vec::new() };
    for entry in manifest.tables.iter().filter(|entry| !entry.dropped) {
        let definition = TableDefinition::parse(entry.create.clone(), &entry.source())?;
        plan.tables.push(LoadTable {
            values: rules.value_rules(&entry.source())?,
            defers_indexes: entry.defers_indexes,
            ..LoadTable::new(entry.source(), entry.target(), definition)
        });
    }

    create_tables(load.context, load.attachment, &plan, rules, on_created).await
}
