//! Lists the views, triggers, stored routines and events of the source, which a task does not migrate.
use dm_proto::error::Scope;
use dm_schema::TableName;
use mysql_async::Conn;

use super::CheckItems;
use crate::{
    catalog::{self, StoredObjectKind},
    failure::{Failure, from_mysql},
    guards::{MigratedTables, format_name_list, visibility::visibility_finding},
    privileges::Grants,
    rules::Rules,
};

pub const ITEM: &str = "other_objects";

const KINDS: [(&str, StoredObjectKind); 4] = [
    ("views", StoredObjectKind::View),
    ("triggers", StoredObjectKind::Trigger),
    ("stored routines", StoredObjectKind::Routine),
    ("events", StoredObjectKind::Event),
];

/// Warns about the views, triggers, stored routines and events in the migrated databases, because the task
/// does not migrate them. `schemas` are the databases that the account can see.
pub async fn check_unmigrated_objects(
    rules: &Rules,
    grants: &Grants,
    schemas: &[String],
    migrated: &MigratedTables,
    source: &mut Conn,
    items: &mut CheckItems,
) {
    let mut wanted = migrated.source_schemas();
    wanted.extend(
        schemas.iter().map(String::as_str).filter(|name| rules.migrates(&TableName::schema_only(*name))),
    );
    let (mut lists, mut findings): (Vec<String>, Vec<Failure>) = Default::default();
    for (label, kind) in KINDS {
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
    let hidden: Vec<TableName> = wanted
        .into_iter()
        .map(TableName::schema_only)
        .filter(|db| {
            !(grants.sees_triggers(db) && grants.sees_events(&db.schema) && grants.sees_routines(&db.schema))
        })
        .collect();
    let what = "all triggers, events and stored routines, which are not migrated,";
    findings.extend(visibility_finding(grants, Scope::Upstream, what, "TRIGGER, EVENT, EXECUTE", &hidden));
    if !lists.is_empty() {
        items.warn(
            ITEM,
            format!("these objects are not migrated: {}", lists.join("; ")),
            "Create views and stored routines on the target yourself. Create triggers and enable events there \
             only after the migration.",
        );
    } else if findings.is_empty() {
        items.pass(ITEM);
    }
    for finding in &findings {
        items.warn_about(ITEM, finding);
    }
}
