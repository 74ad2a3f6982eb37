//! Connections to the source and the target, and the facts about a server that its objects depend on.
use std::{collections::BTreeMap, time::Duration};

use dm_dial::Query as _;
use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_worker_db::{
    connection::{self, QueryTimeout},
    failure::Failure,
    privileges::Grants,
};
use mysql_async::{Conn, Result};

const STEP_TIMEOUT: Duration = Duration::from_secs(300);
pub const SOURCE_TIMEOUT: QueryTimeout = QueryTimeout::source(STEP_TIMEOUT);
pub const TARGET_TIMEOUT: QueryTimeout = QueryTimeout::target(STEP_TIMEOUT);

const VARIABLES_SQL: &str = "SHOW VARIABLES WHERE Variable_name IN ('version', 'lower_case_table_names', \
    'log_bin', 'log_bin_trust_function_creators')";

pub async fn connect_target(subtask: &SubtaskConfig) -> std::result::Result<Conn, Failure> {
    connection::connect(&subtask.target, Scope::Downstream, "the target").await
}

/// A server as the task's account sees it.
pub struct ServerFacts {
    pub grants: Grants,
    pub is_mariadb: bool,
    /// The major, minor and patch version.
    version: Vec<u32>,
    folds_names: bool,
    /// The binlog's settings reserve the creation of functions and triggers for accounts with SUPER.
    pub distrusts_creators: bool,
}

impl ServerFacts {
    pub async fn read(conn: &mut Conn) -> Result<Self> {
        let variables = BTreeMap::from_iter(conn.query::<(String, String), _>(VARIABLES_SQL).await?);
        let value = |name: &str| variables.get(name).map_or("", String::as_str);
        Ok(Self {
            is_mariadb: value("version").contains("MariaDB"),
            version: value("version").split(['.', '-']).map_while(|part| part.parse().ok()).collect(),
            folds_names: value("lower_case_table_names") == "1",
            distrusts_creators: value("log_bin") == "ON" && value("log_bin_trust_function_creators") == "OFF",
            grants: Grants::read(conn).await?,
        })
    }

    /// Returns whether the server is MySQL, in this version or a later one.
    pub fn is_mysql_since(&self, version: &[u32]) -> bool {
        !self.is_mariadb && !self.grants.is_tidb() && self.version.as_slice() >= version
    }

    /// Returns the name of a database, table or view as the server stores it.
    pub fn stored_name(&self, name: &str) -> String {
        if self.folds_names { name.to_lowercase() } else { name.to_owned() }
    }
}
