//! Reads the definitions of source tables and databases in a snapshot.
use dm_proto::error::{Code, Scope};
use dm_schema::{TableModel, TableName, quote_identifier};
use dm_target::strip_auto_increment;
use dm_worker_core::{tables::parse_definition, translation::unsupported_table_reason};
use dm_worker_db::{
    catalog,
    failure::{Failure, RetryPolicy},
    source::{ExactDefinition, exact_definition},
};
use mysql_async::Conn;
use serde::{Deserialize, Serialize};

use super::{
    SCAN_TIMEOUT,
    snapshot::table_fingerprints::TableFingerprints,
    table_queries::{CONCURRENT_DDL_WORKAROUND, definition_query_error, lock_definition, show_create},
};

/// The definition of a source table, as of a snapshot.
pub struct TableDefinition {
    /// The output of `SHOW CREATE TABLE`, with the real ENUM and SET members and defaults in place of `?`.
    pub create: String,
    pub model: TableModel,
    /// The text as the source printed it, if it differs from `create`.
    printed: Option<String>,
    /// The columns in which a `?` may still stand for another character.
    unreadable: Vec<String>,
}

impl TableDefinition {
    /// Parses a `CREATE TABLE` statement that is already exact, such as one from a dump file.
    pub fn parse(create: String, source: &TableName) -> Result<Self, Failure> {
        let model = parse_definition(&create, source)?;
        Ok(Self { create, model, printed: None, unreadable: Vec::new() })
    }

    /// Reads a table's definition on a snapshot connection, and holds its metadata lock until the snapshot
    /// closes. Fails if the table has changed since `fingerprints` were taken, or cannot be migrated.
    ///
    /// Without the lock, MariaDB would read a table after an instant `ALTER TABLE` without an error, and
    /// return rows that do not match the definition.
    pub async fn read(
        conn: &mut Conn,
        fingerprints: &TableFingerprints,
        source: &TableName,
    ) -> Result<Self, Failure> {
        // For a new table, reading one row reveals whether the snapshot contains the table.
        let rows = if fingerprints.contains(source) { 0 } else { 1 };
        lock_definition(conn, source, rows).await?;
        Self::read_locked(conn, fingerprints, source).await
    }

    /// Works like [`Self::read`] for a table that `conn` has already opened in its snapshot.
    pub async fn read_locked(
        conn: &mut Conn,
        fingerprints: &TableFingerprints,
        source: &TableName,
    ) -> Result<Self, Failure> {
        let printed = show_create(conn, "TABLE", &source.quoted()).await?;
        fingerprints.verify_unchanged(source, &printed)?;

        let message =
            format!("cannot read the ENUM and SET members and defaults of table {source} from the source");
        let reading = async {
            exact_definition(conn, source, &printed).await.map_err(|e| definition_query_error(&e, &message))
        };
        let ExactDefinition { create, unreadable } = SCAN_TIMEOUT.run(&message, reading).await?;

        let model = parse_definition(&create, source)?;
        if let Some(reason) = unsupported_table_reason(&model) {
            return Err(Failure::new(Code::LoadFailed, format!("cannot copy table {source}: {reason}"))
                .scope(Scope::Upstream)
                .workaround("Exclude the table with block-allow-list, or change it on the source."));
        }

        let printed = if printed == create { None } else { Some(printed) };
        Ok(Self { printed, create, model, unreadable })
    }

    /// Takes the table's metadata lock on another snapshot connection, and fails if the definition has changed.
    /// A change is possible if the connection that first held the lock was lost.
    pub async fn lock_and_verify(&self, conn: &mut Conn, source: &TableName) -> Result<(), Failure> {
        lock_definition(conn, source, 0).await?;
        let current = show_create(conn, "TABLE", &source.quoted()).await?;
        let printed = self.printed.as_ref().unwrap_or(&self.create);
        if strip_auto_increment(&current) == strip_auto_increment(printed) {
            return Ok(());
        }

        Err(Failure::new(
            Code::LoadFailed,
            format!("source table {source} was altered while it was being copied"),
        )
        .workaround(CONCURRENT_DDL_WORKAROUND)
        .scope(Scope::Upstream)
        .retry_policy(RetryPolicy::Retry))
    }

    /// Fails if the source printed `?` for a character of an ENUM or SET member or of a default, and the real
    /// character is unknown. A table that is created from [`Self::create`] might then differ from the
    /// source's.
    pub fn check_creatable(&self, source: &TableName, target: &TableName) -> Result<(), Failure> {
        if self.unreadable.is_empty() {
            return Ok(());
        }

        let columns = self.unreadable.join(", ");
        let message = format!(
            "cannot read the exact definition of source table {source}: in {columns}, the source prints \
             `?` in an ENUM or SET member or a default, and no row reveals the real character"
        );
        Err(Failure::new(Code::ValueNotRepresentable, message).scope(Scope::Upstream).workaround(format!(
            "Create {target} on the target with the real members in the source's order, or store each \
             member in one row on the source. Then run `resume-task`."
        )))
    }
}

/// A source database and one of the names that it is copied to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseDefinition {
    pub source: String,
    pub target: String,
    /// The output of `SHOW CREATE DATABASE` on the source.
    pub create: String,
}

/// The databases that a copy needs, in the order in which they were added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseList(Vec<DatabaseDefinition>);

impl DatabaseList {
    pub fn iter(&self) -> std::slice::Iter<'_, DatabaseDefinition> {
        self.0.iter()
    }

    /// Returns whether the list contains the database `source` under the name `target`.
    pub fn contains(&self, source: &str, target: &str) -> bool {
        self.iter().any(|database| database.source == source && database.target == target)
    }

    /// Appends a database whose `CREATE DATABASE` statement is already known.
    pub fn push(&mut self, source: &str, target: &str, create: String) {
        self.0.push(DatabaseDefinition { source: source.to_owned(), target: target.to_owned(), create });
    }

    /// Reads a database's definition from the source and appends it, unless the list contains it already.
    pub async fn read_if_missing(
        &mut self,
        conn: &mut Conn,
        source: &str,
        target: &str,
    ) -> Result<(), Failure> {
        if !self.contains(source, target) {
            let create = show_create(conn, "DATABASE", &quote_identifier(source)).await?;
            self.push(source, target, create);
        }
        Ok(())
    }

    /// Appends the source's remaining databases, under each name that `targets` returns. An empty database is needed
    /// too, because the binlog may create its first table later.
    pub async fn read_remaining(
        &mut self,
        conn: &mut Conn,
        targets: impl Fn(&str) -> Result<Vec<String>, Failure>,
    ) -> Result<(), Failure> {
        let message = "cannot list the databases on the source";
        for source in SCAN_TIMEOUT.query(message, catalog::list_databases(conn)).await? {
            let mut missing = targets(&source)?;
            missing.retain(|target| !self.contains(&source, target));
            if missing.is_empty() {
                continue;
            }

            let create = show_create(conn, "DATABASE", &quote_identifier(&source)).await?;
            for target in missing {
                self.push(&source, &target, create.clone());
            }
        }
        Ok(())
    }
}
