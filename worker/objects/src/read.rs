//! Reads the views and stored programs of a server.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::{
    Query as _, ServerErrorClass, classify_server_error,
    error_number::{
        ER_BAD_DB_ERROR, ER_EVENT_DOES_NOT_EXIST, ER_EVENTS_DB_ERROR, ER_NO_SUCH_TABLE, ER_SP_DOES_NOT_EXIST,
        ER_TRG_DOES_NOT_EXIST, ER_WRONG_OBJECT,
    },
    query_until_error,
};
use dm_proto::config::ObjectGroup;
use dm_schema::{TableName, quote_string};
use dm_worker_db::{
    catalog::OWN_OBJECT_PREFIX,
    connection::{BatchQuery, convert_rows},
};
use mysql_async::{Conn, Error, Result, Row};

use super::{
    definition::{Definition, Firing, ObjectKey},
    kind::ObjectKind,
    settings::Settings,
};
use crate::account::Account;

/// The errors for an object that was dropped, or replaced by a table, after it was listed.
const DROPPED: [u16; 6] = [
    ER_BAD_DB_ERROR,
    ER_NO_SUCH_TABLE,
    ER_SP_DOES_NOT_EXIST,
    ER_WRONG_OBJECT,
    ER_TRG_DOES_NOT_EXIST,
    ER_EVENT_DOES_NOT_EXIST,
];
const MAX_STATEMENTS_PER_REQUEST: usize = 200;

/// An object as `information_schema` lists it.
#[derive(Clone, Debug)]
pub(crate) struct ListedObject {
    pub key: ObjectKey,
    pub definer: Account,
    pub firing: Option<Firing>,
    comment: String,
}

impl ListedObject {
    /// Describes an object that was created from `definition`.
    pub(crate) fn of(definition: &Definition) -> Self {
        Self {
            key: definition.key.clone(),
            definer: definition.definer.clone(),
            firing: definition.firing.clone(),
            comment: String::new(),
        }
    }
}

/// A definition, or the reason why the server did not return it.
pub(crate) type ShownDefinition = std::result::Result<Definition, String>;

/// Returns the query for the objects of a group, without the name of the database at its end.
fn listing_sql(group: ObjectGroup) -> Option<&'static str> {
    Some(match group {
        ObjectGroup::Views => {
            "SELECT 'VIEW', TABLE_SCHEMA, TABLE_NAME, DEFINER, '', '', '', 0 \
             FROM information_schema.VIEWS WHERE TABLE_SCHEMA"
        }
        ObjectGroup::Routines => {
            "SELECT ROUTINE_TYPE, ROUTINE_SCHEMA, ROUTINE_NAME, DEFINER, ROUTINE_COMMENT, '', '', 0 \
             FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA"
        }
        ObjectGroup::Events => {
            "SELECT 'EVENT', EVENT_SCHEMA, EVENT_NAME, DEFINER, EVENT_COMMENT, '', '', 0 \
             FROM information_schema.EVENTS WHERE EVENT_SCHEMA"
        }
        ObjectGroup::Triggers => {
            "SELECT 'TRIGGER', TRIGGER_SCHEMA, TRIGGER_NAME, DEFINER, '', EVENT_OBJECT_TABLE, \
             CONCAT(ACTION_TIMING, ' ', EVENT_MANIPULATION), ACTION_ORDER \
             FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA"
        }
        ObjectGroup::Accounts => return None,
    })
}

/// Lists the visible objects of some groups in some databases. Triggers are in the order in which they fire.
pub(crate) async fn list_objects(
    conn: &mut Conn,
    groups: &BTreeSet<ObjectGroup>,
    schemas: &BTreeSet<String>,
) -> Result<Vec<ListedObject>> {
    type Columns = (String, String, String, Option<String>, String, String, String, u64);
    let mut objects = Vec::new();
    for group in groups {
        let Some(sql) = listing_sql(*group) else { continue };
        // Each database gets its own query. Without an equality, MySQL 5.7 and MariaDB open the tables of all
        // databases.
        let queries: Vec<String> = schemas.iter().map(|s| format!("{sql} = {}", quote_string(s))).collect();
        let results = match conn.query_batch(&queries).await {
            Err(Error::Server(e)) if e.code == ER_EVENTS_DB_ERROR => continue,
            results => results?,
        };

        let rows: Vec<Columns> = convert_rows(results.into_iter().flatten().flatten().collect())?;
        for (kind, schema, name, definer, comment, table, action, order) in rows {
            let kind = ObjectKind::from_keyword(&kind)
                .ok_or_else(|| Error::Other(format!("{schema}.{name} has the unknown type {kind}").into()))?;
            // Some servers ignore the case of the database's name when they list routines and events, so the name is
            // compared again here.
            if kind == ObjectKind::Trigger || schemas.contains(&schema) {
                objects.push(ListedObject {
                    key: ObjectKey { kind, name: TableName::new(schema, name) },
                    definer: Account::parse(&definer.unwrap_or_default()),
                    firing: (kind == ObjectKind::Trigger).then_some(Firing { table, action, order }),
                    comment,
                });
            }
        }
    }

    objects.sort_by_cached_key(|object| (object.firing.as_ref().map(|f| f.order), object.key.clone()));
    objects.dedup_by(|a, b| a.key == b.key);
    objects.retain(|object| !object.key.name.table.starts_with(OWN_OBJECT_PREFIX));

    // The triggers of a write barrier must not count in the firing order, so the remaining triggers are renumbered.
    let mut counts: BTreeMap<_, u64> = BTreeMap::new();
    for ListedObject { key, firing, .. } in &mut objects {
        if let Some(Firing { table, action, order }) = firing {
            let count = counts.entry((&key.name.schema, &*table, &*action)).or_default();
            *count += 1;
            *order = *count;
        }
    }
    Ok(objects)
}

/// Reads the definitions of the listed objects that still exist. To read views, the session must have no
/// default database, because the server would omit that database from the names in a view.
pub(crate) async fn show_definitions(
    conn: &mut Conn,
    listed: Vec<ListedObject>,
) -> Result<Vec<(ListedObject, ShownDefinition)>> {
    if listed.is_empty() {
        return Ok(Vec::new());
    }

    let show = |o: &ListedObject| format!("SHOW CREATE {} {}", o.key.kind.keyword(), o.key.name);
    let statements: Vec<String> = listed.iter().map(show).collect();
    // Converting the results to the session's character set would change the bytes of binary strings, so it is turned
    // off.
    conn.query_drop("SET @dm_results = @@character_set_results, character_set_results = 'binary'").await?;
    // A request ends at its first error, so the next request starts after the last reply.
    let mut replies = Vec::new();
    while let Some(batch) = statements[replies.len()..].chunks(MAX_STATEMENTS_PER_REQUEST).next() {
        replies.extend(query_until_error(conn, batch).await?);
    }
    conn.query_drop("SET character_set_results = @dm_results").await?;

    let mut objects = Vec::new();
    for (object, reply) in listed.into_iter().zip(replies) {
        let shown = match reply {
            Ok(rows) => parse_definition(&object, rows.first()),
            Err(e) if DROPPED.contains(&e.code) => continue,
            Err(e) if classify_server_error(e.code, &e.message) == ServerErrorClass::Permanent => {
                Err(e.message)
            }
            Err(e) => return Err(e.into()),
        };
        objects.push((object, shown));
    }
    Ok(objects)
}

/// Converts the result of `SHOW CREATE`.
fn parse_definition(object: &ListedObject, row: Option<&Row>) -> ShownDefinition {
    let row = row.ok_or("SHOW CREATE returned no row")?;
    let text = |column: &str| row.get_opt::<String, _>(column).and_then(std::result::Result::ok);
    let index: usize = match object.key.kind {
        ObjectKind::View => 1,
        ObjectKind::Event => 3,
        _ => 2,
    };
    let printed = row.get_opt::<Vec<u8>, _>(index).and_then(std::result::Result::ok);
    let printed = printed.ok_or("the account may not see the body")?;

    let settings = Settings {
        sql_mode: text("sql_mode").unwrap_or_default(),
        charset: text("character_set_client").unwrap_or_default(),
        collation: text("collation_connection").unwrap_or_default(),
        time_zone: text("time_zone"),
    };

    let printed = repair_comment(printed, &object.comment, &settings);
    let definition = Definition {
        key: object.key.clone(),
        definer: object.definer.clone(),
        settings,
        firing: object.firing.clone(),
        algorithm: String::new(),
        modifier: String::new(),
        body: String::new(),
        is_raw: false,
        database_collation: text("Database Collation").unwrap_or_default(),
    };
    Ok(definition.with_printed_text(&printed).ok_or("the output of SHOW CREATE cannot be parsed")?)
}

/// Rewrites the `COMMENT` clause for the object's settings. Servers always print the clause in UTF-8 and with
/// backslash escapes.
fn repair_comment(printed: Vec<u8>, comment: &str, settings: &Settings) -> Vec<u8> {
    let plain = format!("COMMENT '{}'", comment.replace('\'', "''"));
    let escaped = plain.replace('\\', r"\\").replace('\0', r"\0").replace('\n', r"\n").replace('\r', r"\r");
    let wanted = if settings.lexer_mode().no_backslash_escapes() { &plain } else { &escaped };
    let Some(wanted) = settings.encode(wanted).filter(|wanted| wanted != escaped.as_bytes()) else {
        return printed;
    };

    match printed.windows(escaped.len()).position(|window| window == escaped.as_bytes()) {
        Some(at) => [&printed[..at], &wanted, &printed[at + escaped.len()..]].concat(),
        None => printed,
    }
}
