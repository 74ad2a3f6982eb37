//! The routines, views and triggers through which an account can act with a definer's privileges.
use dm_dial::Query;
use dm_schema::{TableName, is_system_schema};
use dm_worker_db::{
    catalog::{OWN_OBJECT_PREFIX, list_user_databases},
    privileges::NameMatching,
    server::ServerInfo,
};
use mysql_async::{Conn, Result, Row};

use super::{Account, grant_row::GrantRow, right::Level};

const DML: &[&str] = &["INSERT", "UPDATE", "DELETE"];
const DML_AND_SELECT: &[&str] = &["INSERT", "UPDATE", "DELETE", "SELECT"];
/// A stored function writes only if its body has one of these words, or calls another function.
const WRITING_WORDS: [&str; 5] = ["insert", "update", "delete", "replace", "call"];

const ROUTINES_SQL: &str = "SELECT ROUTINE_SCHEMA AS db, ROUTINE_NAME AS name, DEFINER, SECURITY_TYPE, ROUTINE_TYPE, \
    IF(ROUTINE_TYPE = 'PROCEDURE', '', ROUTINE_DEFINITION) AS body FROM information_schema.ROUTINES \
    WHERE ROUTINE_SCHEMA NOT IN ('mysql', 'sys')";
const VIEWS_SQL: &str = "SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, DEFINER, SECURITY_TYPE, \
    VIEW_DEFINITION AS body FROM information_schema.VIEWS WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys')";
const TRIGGERS_SQL: &str = "SELECT EVENT_OBJECT_SCHEMA AS db, EVENT_OBJECT_TABLE AS name, DEFINER, TRIGGER_NAME \
    FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA NOT IN ('mysql', 'sys')";

/// An object that runs as its definer.
struct EntryPoint {
    /// The routine, the view, or the trigger's table.
    object: TableName,
    /// The privileges on the object that can lead to a write.
    privileges: &'static [&'static str],
    definer: Account,
}

/// The entry points that the connected account can see.
pub(super) struct EntryPoints {
    visible: Vec<EntryPoint>,
    databases: Vec<TableName>,
    server: ServerInfo,
    names: NameMatching,
}

impl EntryPoints {
    pub(super) async fn read(conn: &mut Conn, server: &ServerInfo) -> Result<Self> {
        let mut databases = list_user_databases(conn).await?;
        databases.extend(server.grants.revoked_schemas().map(str::to_owned));
        // TiDB has no stored programs, and its views are not updatable.
        let visible = if server.is_tidb() { Vec::new() } else { list_entry_points(conn).await? };
        Ok(Self {
            visible,
            databases: databases.into_iter().map(TableName::schema_only).collect(),
            server: server.clone(),
            names: server.name_matching(),
        })
    }

    /// Returns the definers as which the holder of a privilege can act.
    pub(super) fn definers(&self, level: &Level, privilege: &str) -> Vec<&Account> {
        let usable = self.visible.iter().filter(|entry| {
            entry.privileges.contains(&privilege) && level.overlaps(&entry.object, self.names)
        });
        usable.map(|entry| &entry.definer).collect()
    }

    /// Returns whether a privilege may apply to an entry point that the connected account cannot see.
    pub(super) fn may_be_hidden(&self, level: &Level, privilege: &str) -> bool {
        if self.server.is_tidb() || !(privilege == "EXECUTE" || DML_AND_SELECT.contains(&privilege)) {
            return false;
        }

        let is_visible = |object: &TableName| match privilege {
            "EXECUTE" => self.server.grants.sees_routines(&object.schema),
            "SELECT" => self.server.grants.has_on_table(object, &["SELECT"]),
            _ => {
                self.server.grants.sees_triggers(object)
                    && self.server.grants.has_on_table(object, &["SELECT"])
            }
        };

        // A pattern also stands for matching databases that are not listed, so the pattern itself is checked too.
        let named = level.object();
        let listed = self
            .databases
            .iter()
            .filter(|database| named.is_schema() && level.overlaps(database, self.names));
        listed.chain([&named]).any(|object| !is_system_schema(&object.schema) && !is_visible(object))
    }
}

async fn list_entry_points(conn: &mut Conn) -> Result<Vec<EntryPoint>> {
    let routines = query(conn, ROUTINES_SQL).await?;
    let views = query(conn, VIEWS_SQL).await?;
    let mut triggers = query(conn, TRIGGERS_SQL).await?;
    triggers.retain(|trigger| !trigger.text("trigger_name").starts_with(OWN_OBJECT_PREFIX));

    let writing = names_that_write_when_read(&routines, &views);
    let mut entries = Vec::new();
    let mut add = |row: &GrantRow, privileges: &'static [&'static str]| {
        if row.text("security_type") != "INVOKER" {
            let object = TableName::new(row.text("db"), row.text("name"));
            entries.push(EntryPoint { object, privileges, definer: Account::parse(row.text("definer")) });
        }
    };

    for view in &views {
        let writes_when_read = writing.contains(&view.text("name").to_lowercase());
        add(view, if writes_when_read { DML_AND_SELECT } else { DML });
    }
    for routine in &routines {
        add(routine, &["EXECUTE"]);
    }
    for trigger in &triggers {
        add(trigger, DML);
    }
    Ok(entries)
}

async fn query(conn: &mut Conn, sql: &str) -> Result<Vec<GrantRow>> {
    let rows: Vec<Row> = conn.query(sql).await?;
    Ok(rows.iter().map(GrantRow::new).collect())
}

/// Returns the lower-case names of the functions that may write, and of the functions and views that may use them.
/// A body is empty if the connected account may not read it.
fn names_that_write_when_read(routines: &[GrantRow], views: &[GrantRow]) -> Vec<String> {
    let name_and_body = |row: &GrantRow| (row.text("name").to_lowercase(), row.text("body").to_lowercase());
    let functions = routines.iter().filter(|row| row.text("routine_type") != "PROCEDURE").map(name_and_body);
    let (mut pending, mut others): (Vec<_>, Vec<_>) = functions.partition(|(_, body)| {
        body.is_empty()
            || body.split(|c: char| !c.is_alphabetic() && c != '_').any(|word| WRITING_WORDS.contains(&word))
    });
    others.extend(views.iter().map(name_and_body));

    let mut found = Vec::new();
    while let Some((name, _)) = pending.pop() {
        let spelling = name.replace('`', "``");
        pending.extend(others.extract_if(.., |(_, body)| body.is_empty() || body.contains(&spelling)));
        found.push(name);
    }
    found
}
