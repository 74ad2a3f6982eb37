//! How often a server has run certain statements. Reading the counts takes the same time for any number of objects.
use std::collections::BTreeMap;

use dm_worker_db::failure::Failure;

use crate::gate::Link;

/// The statements that change who can write or which objects the new side needs, and XA PREPARE.
const CATALOG_STATEMENTS: &str =
    "^Com_((create|alter|drop|rename)_(user|role|view|trigger|event|procedure|function)|grant.*|xa_prepare)$";
const TABLE_STATEMENTS: &str = "^Com_(create|alter|drop|rename)_(db|table|index)$";
const XA_PREPARE: &str = "Com_xa_prepare";

/// The values of status counters, by name.
#[derive(PartialEq)]
pub(crate) struct StatementCounts {
    by_name: BTreeMap<String, u64>,
}

impl StatementCounts {
    /// Counts all sessions' statements about accounts and stored objects.
    pub(crate) async fn read(link: &Link) -> Result<Self, Failure> {
        Self::show(link, "GLOBAL", CATALOG_STATEMENTS).await
    }

    /// Counts all sessions' statements that can change the definition of a table.
    pub(crate) async fn read_table_changes(link: &Link) -> Result<Self, Failure> {
        Self::show(link, "GLOBAL", TABLE_STATEMENTS).await
    }

    async fn show(link: &Link, scope: &str, pattern: &str) -> Result<Self, Failure> {
        let sql = format!("SHOW {scope} STATUS WHERE Variable_name REGEXP '{pattern}'");
        Ok(Self { by_name: BTreeMap::from_iter(link.rows("read the status counters", sql).await?) })
    }

    /// Leaves out the statements of one connection.
    pub(crate) async fn subtract_session(&mut self, link: &Link) -> Result<(), Failure> {
        for (name, own) in Self::show(link, "SESSION", CATALOG_STATEMENTS).await?.by_name {
            self.by_name.entry(name).and_modify(|count| *count = count.saturating_sub(own));
        }
        Ok(())
    }

    pub(crate) fn has_prepared_xa(&self) -> bool {
        self.by_name.get(XA_PREPARE).is_some_and(|count| *count > 0)
    }

    /// Returns a statement about accounts or stored objects, such as `CREATE USER`, that has run since `before`.
    pub(crate) fn catalog_change_since(&self, before: &Self, ignored: &[&str]) -> Option<String> {
        let mut counts =
            self.by_name.iter().filter(|(name, _)| *name != XA_PREPARE && !ignored.contains(&name.as_str()));
        let (name, _) = counts.find(|(name, count)| before.by_name.get(*name) != Some(count))?;
        Some(name.trim_start_matches("Com_").replace('_', " ").to_uppercase())
    }
}
