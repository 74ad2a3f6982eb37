//! Reports the views, triggers, stored routines and events that a task does not or cannot migrate.
use dm_proto::{
    config::{ObjectGroup, SubtaskConfig},
    error::Scope,
};
use dm_schema::TableName;
use dm_worker_core::{
    guards::{MigratedTables, format_name_list, visibility::visibility_finding},
    rules::Rules,
};
use dm_worker_db::{
    catalog::{self, StoredObjectKind},
    failure::{Failure, from_mysql},
    privileges::Grants,
    problem::Problem,
};
use dm_worker_objects::preview_objects;
use mysql_async::Conn;

use crate::items::CheckItems;
pub(crate) use dm_worker_objects::ITEM;

const KINDS: [(&str, StoredObjectKind, ObjectGroup); 4] = [
    ("views", StoredObjectKind::View, ObjectGroup::Views),
    ("triggers", StoredObjectKind::Trigger, ObjectGroup::Triggers),
    ("stored routines", StoredObjectKind::Routine, ObjectGroup::Routines),
    ("events", StoredObjectKind::Event, ObjectGroup::Events),
];

/// What the source's account can see.
pub(crate) struct VisibleCatalog<'a> {
    pub grants: &'a Grants,
    pub schemas: &'a [String],
    pub migrated: &'a MigratedTables,
}

/// Warns about the views, triggers, stored routines and events in the migrated databases that `objects` does not
/// select, and about obstacles to those that it selects.
pub(crate) async fn check_unmigrated_objects(
    subtask: &SubtaskConfig,
    rules: &Rules,
    visible: VisibleCatalog<'_>,
    source: &mut Conn,
    target: Option<&mut Conn>,
    items: &mut CheckItems,
) {
    let VisibleCatalog { grants, schemas, migrated } = visible;
    let mut wanted = migrated.source_schemas();
    wanted.extend(
        schemas.iter().map(String::as_str).filter(|name| rules.migrates(&TableName::schema_only(*name))),
    );

    let obstacles = match target {
        Some(target) => preview_objects(source, target, subtask).await,
        None => Vec::new(),
    };

    let selects = |group| subtask.objects.contains(&group);
    let mut lists = Vec::new();
    let mut findings: Vec<Failure> = Vec::new();
    for (label, kind, group) in KINDS {
        if selects(group) {
            continue;
        }
        let rows = match catalog::list_stored_objects(source, kind).await {
            Ok(rows) => rows,
            Err(error) => {
                findings.push(from_mysql(
                    &error,
                    Scope::Upstream,
                    format!("cannot list the {label} of the source"),
                ));
                continue;
            }
        };

        let mut names: Vec<String> = rows
            .iter()
            .filter(|(schema, _, table)| match table.as_str() {
                "" => wanted.contains(schema.as_str()),
                table => rules.migrates(&TableName::new(schema, table)),
            })
            .map(|(schema, name, _)| TableName::new(schema, name).to_string())
            .collect();
        names.sort();
        if !names.is_empty() {
            lists.push(format!("{label} {}", format_name_list(&names)));
        }
    }

    let sees_all_unselected = |database: &TableName| {
        (selects(ObjectGroup::Triggers) || grants.sees_triggers(database))
            && (selects(ObjectGroup::Events) || grants.sees_events(&database.schema))
            && (selects(ObjectGroup::Routines) || grants.sees_routines(&database.schema))
    };
    let hidden: Vec<TableName> = wanted
        .into_iter()
        .map(TableName::schema_only)
        .filter(|database| !sees_all_unselected(database))
        .collect();
    let what = "all triggers, events and stored routines, which are not migrated,";
    findings.extend(visibility_finding(
        grants,
        Scope::Upstream,
        what,
        &["TRIGGER", "EVENT", "EXECUTE"],
        &hidden,
    ));

    if !lists.is_empty() {
        let problem = Problem::warning(
            ITEM,
            format!("these objects are not migrated: {}", lists.join("; ")),
            "To migrate them, add `objects: [views, routines, triggers, events]` to the task file. If you create \
             them yourself, create triggers and enable events only after the migration.",
        );
        let flag_advice =
            "--objects selects them. Triggers and events are created only by a cutover.".to_owned();
        items.add(Problem { flag_advice, ..problem });
    } else if findings.is_empty() && obstacles.is_empty() {
        items.pass(ITEM);
    }

    for obstacle in obstacles {
        items.add_warning(ITEM, obstacle);
    }
    for finding in &findings {
        items.warn_about(ITEM, finding);
    }
}
