//! The table `<task>_accounts`, which records the accounts that the task has created. It contains no hashes.
//!
//! Account statements commit implicitly, so a record is written before the statement that it describes. A user is
//! created with a placeholder hash, which proves after a crash that the CREATE USER was the task's.
use std::collections::{BTreeMap, BTreeSet};

use dm_dial::Query;
use dm_proto::config::SubtaskConfig;
use dm_schema::{TableName, quote_string};
use dm_target::MetaTable;
use dm_worker_db::{
    connection::{BatchQuery, none_if_missing},
    failure::Failure,
};
use mysql_async::{Conn, Error};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{Account, timeouts::TARGET_TIMEOUT};

/// What one source needs of an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub source: String,
    /// The account is an unlocked user on this source.
    pub unlock: bool,
    /// The labels of the rights that were copied. Other rights are the operator's, and are never revoked.
    pub rights: BTreeSet<String>,
}

/// The stored state of an account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AccountRecord {
    /// False until the CREATE statement is known to have succeeded.
    pub created: bool,
    /// The sources that have the account. The first provides the password and the settings.
    pub claims: Vec<Claim>,
    /// When the target's password was set, and when the source's password had been set by then.
    pub target_password_changed: String,
    pub source_password_changed: String,
}

/// The records of all sources of a task.
pub(super) struct AccountLedger {
    table: TableName,
    pub records: BTreeMap<Account, AccountRecord>,
}

fn table_name(subtask: &SubtaskConfig) -> TableName {
    TableName::new(&subtask.meta_schema, MetaTable::Accounts.name(&subtask.task))
}

impl AccountLedger {
    /// Reads the records. There are none if the table does not exist.
    pub(super) async fn read(target: &mut Conn, subtask: &SubtaskConfig) -> mysql_async::Result<Self> {
        let table = table_name(subtask);
        let rows: Vec<(String, String, String)> =
            target.query_rows(format!("SELECT `user`, `host`, `record` FROM {table}")).await?;

        let mut records = BTreeMap::new();
        for (user, host, json) in rows {
            let account = Account { user, host };
            let record = serde_json::from_str(&json).map_err(|error| {
                Error::Other(format!("the row of {account} in {table} is invalid: {error}").into())
            })?;
            records.insert(account, record);
        }
        Ok(Self { table, records })
    }

    /// Returns the accounts that the task has created, and that were copied from `source`.
    pub(super) fn copied_from(&self, source: &str) -> BTreeSet<Account> {
        let records = self
            .records
            .iter()
            .filter(|(_, record)| record.created && record.claims.iter().any(|claim| claim.source == source));
        records.map(|(account, _)| account.clone()).collect()
    }

    /// Writes or deletes an account's record, unless it is unchanged. The caller must hold the [`lock`].
    pub(super) async fn store(
        &mut self,
        target: &mut Conn,
        account: &Account,
        record: Option<&AccountRecord>,
    ) -> Result<(), Failure> {
        if self.records.get(account) == record {
            return Ok(());
        }

        let message = format!("cannot record account {account} in {}", self.table);
        TARGET_TIMEOUT.query(&message, self.write(target, account, record)).await?;
        match record {
            Some(record) => self.records.insert(account.clone(), record.clone()),
            None => self.records.remove(account),
        };
        Ok(())
    }

    async fn write(
        &self,
        target: &mut Conn,
        account: &Account,
        record: Option<&AccountRecord>,
    ) -> mysql_async::Result<()> {
        let table = &self.table;
        let user = quote_string(&account.user);
        let host = quote_string(&account.host);
        let json =
            record.map(serde_json::to_string).transpose().map_err(|error| Error::Other(error.into()))?;
        let sql = match json {
            Some(json) => format!(
                "REPLACE INTO {table} (`user`, `host`, `record`) VALUES ({user}, {host}, {})",
                quote_string(&json)
            ),
            None => format!("DELETE FROM {table} WHERE `user` = {user} AND `host` = {host}"),
        };
        if none_if_missing(target.query_drop(&sql).await)?.is_some() {
            return Ok(());
        }

        // The table is created with its first record.
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {table} (`user` VARBINARY(512) NOT NULL, `host` VARBINARY(255) NOT NULL, \
             `record` LONGBLOB NOT NULL, PRIMARY KEY (`user`, `host`)) ENGINE=InnoDB"
        );
        target.query_drop(create).await?;
        target.query_drop(sql).await
    }
}

/// Takes the user lock that serialises a task's changes to accounts. Closing the connection releases it.
pub(super) async fn lock(target: &mut Conn, subtask: &SubtaskConfig) -> Result<(), Failure> {
    let message = "cannot wait for another connection of the task to finish copying accounts";
    let seconds = TARGET_TIMEOUT.duration().as_secs();
    // With `wait_timeout`, the server closes the connection of a frozen worker and so releases its lock.
    let settings = format!("SET SESSION wait_timeout = {seconds}, lock_wait_timeout = {seconds}");
    TARGET_TIMEOUT.query(message, target.query_drop(settings)).await?;

    let name = xxh3_128(table_name(subtask).quoted().as_bytes());
    let sql = format!("SELECT GET_LOCK('raft-dm.{name:032x}', {seconds})");
    let locked: Option<Option<u8>> = TARGET_TIMEOUT.query(message, target.query_first(sql)).await?;
    if locked == Some(Some(1)) { Ok(()) } else { Err(TARGET_TIMEOUT.expired(message)) }
}

/// Returns the users that the task has created locked, for any of its sources, and that were unlocked on their source
/// at the last copy. Read them before locking accounts on the source. The caller must apply a timeout.
pub async fn held_accounts(target: &mut Conn, subtask: &SubtaskConfig) -> mysql_async::Result<Vec<Account>> {
    let mut records = AccountLedger::read(target, subtask).await?.records;
    records.retain(|_, record| record.created && record.claims.iter().any(|claim| claim.unlock));
    Ok(records.into_keys().collect())
}
