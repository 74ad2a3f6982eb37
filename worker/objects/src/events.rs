//! Enables and disables events without changing them otherwise.
use std::collections::BTreeSet;

use dm_dial::error_number::ER_EVENTS_DB_ERROR;
use dm_schema::TableName;
use dm_worker_db::connection::BatchQuery;
use mysql_async::{Conn, Error, Result};
use serde::{Deserialize, Serialize};

use super::{
    definition::{StoredName, definer_sql},
    routes::mentions_database,
    settings::Settings,
};
use crate::account::Account;

const EVENTS_SQL: &str = "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER, STATUS, \
    CHARACTER_SET_CLIENT, COLLATION_CONNECTION, EVENT_DEFINITION FROM information_schema.EVENTS ORDER BY 1, 2";

/// The status of an event, and the properties that ALTER EVENT would take from its session.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EventState {
    #[serde(with = "StoredName")]
    pub name: TableName,
    pub definer: Account,
    pub enabled: bool,
    /// The event was created or altered on another server, where it may be enabled.
    #[serde(skip)]
    pub is_replicated: bool,
    charset: String,
    collation: String,
}

impl EventState {
    /// Returns the statements that enable or disable the event and then restore the session. The server keeps
    /// `sql_mode` and the time zone, because neither the body nor the schedule changes.
    pub fn alter_sql(&self, enabled: bool) -> Vec<String> {
        let mut settings = self.settings();
        let statement = self.encoded_statement(enabled).unwrap_or_else(|| {
            // The statement cannot be sent in the event's character set, so utf8mb4 is used. `read_event_states` has
            // checked that the body is the same in both.
            "utf8mb4".clone_into(&mut settings.charset);
            self.statement(enabled)
        });
        let (enter, restore) = settings.enter_and_restore_sql();
        vec![enter, statement, restore]
    }

    fn settings(&self) -> Settings {
        Settings { charset: self.charset.clone(), collation: self.collation.clone(), ..Settings::default() }
    }

    fn statement(&self, enabled: bool) -> String {
        let status = if enabled { "ENABLE" } else { "DISABLE" };
        format!("ALTER DEFINER={} EVENT {} {status}", definer_sql(&self.definer), self.name)
    }

    /// Returns the statement in the event's character set, if those bytes are also valid UTF-8.
    fn encoded_statement(&self, enabled: bool) -> Option<String> {
        String::from_utf8(self.settings().encode(&self.statement(enabled))?).ok()
    }
}

/// Reads the visible events in some databases, and the events elsewhere whose body names one of the databases.
pub async fn read_event_states(conn: &mut Conn, schemas: &BTreeSet<String>) -> Result<Vec<EventState>> {
    type Columns = (String, String, String, String, String, String, Option<Vec<u8>>);
    let rows: Vec<Columns> = match conn.query_rows(EVENTS_SQL.to_owned()).await {
        Err(Error::Server(e)) if e.code == ER_EVENTS_DB_ERROR => Vec::new(),
        rows => rows?,
    };

    let mut events = Vec::new();
    for (schema, name, definer, status, charset, collation, body) in rows {
        let body = String::from_utf8_lossy(&body.unwrap_or_default()).into_owned();
        if !schemas.contains(&schema) && !schemas.iter().any(|schema| mentions_database(&body, schema)) {
            continue;
        }

        let name = TableName::new(schema, name);
        let definer = Account::parse(&definer);
        let enabled = status == "ENABLED";
        let is_replicated = !enabled && status != "DISABLED";
        let event = EventState { name, definer, enabled, is_replicated, charset, collation };

        if !body.is_ascii() && event.encoded_statement(enabled).is_none() {
            let message = format!(
                "event {} has a non-ASCII name and body in character set {}; create it again in a utf8mb4 session",
                event.name, event.charset
            );
            return Err(Error::Other(message.into()));
        }
        events.push(event);
    }
    Ok(events)
}
