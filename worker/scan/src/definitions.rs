//! Reads the definitions of source tables and databases in a snapshot.
use dm_dial::{Query as _, error_number::ER_TABLE_DEF_CHANGED};
use dm_proto::error::{Code, Scope};
use dm_schema::{TableModel, TableName, quote_identifier};
use dm_target::strip_auto_increment;
use dm_worker_core::{tables::parse_definition, translation::unsupported_table_reason};
use dm_worker_db::{
    catalog::{self, TableSize},
    connection::{is_missing_object, is_missing_object_code},
    failure::{Failure, RetryPolicy, from_mysql},
    source::{ExactDefinition, exact_definition},
};
use mysql_async::Conn;
use serde::{Deserialize, Serialize};

use super::{QUERY_TIMEOUT, SCAN_TIMEOUT, snapshot::table_fingerprints::TableFingerprints};

/// The workaround for DDL that ran on the source during a load or a dump.
pub const CONCURRENT_DDL_WORKAROUND: &str = "Avoid DDL on the migrated tables until they are copied. If the \
    task stays paused, run `resume-task`.";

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
        lock_definition(conn, source, u8::from(!fingerprints.contains(source))).await?;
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
        Ok(Self { printed: (printed != create).then_some(printed), create, model, unreadable })
    }

    /// Takes the table's metadata lock on another snapshot connection, and fails if the definition has changed.
    /// A change is possible if the connection that first held the lock was lost.
    pub async fn lock_and_verify(&self, conn: &mut Conn, source: &TableName) -> Result<(), Failure> {
        lock_definition(conn, source, 0).await?;
        let current = show_create(conn, "TABLE", &source.quoted()).await?;
        if strip_auto_increment(&current)
            == strip_auto_increment(self.printed.as_ref().unwrap_or(&self.create))
        {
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

/// Lists the source's base tables with their estimated sizes, sorted by name.
pub async fn list_tables(conn: &mut Conn) -> Result<Vec<TableSize>, Failure> {
    SCAN_TIMEOUT
        .query(
            "cannot list the tables on the source",
            catalog::list_table_sizes(conn, catalog::Databases::All),
        )
        .await
}

/// Takes a table's metadata lock, which blocks DDL on the table until the connection's snapshot closes.
///
/// Reads up to `rows` rows. A table that was created after the snapshot is detected only if `rows` is at
/// least 1.
pub async fn lock_definition(conn: &mut Conn, source: &TableName, rows: u8) -> Result<(), Failure> {
    open_table(conn, source, &rows.to_string()).await.map(drop)
}

/// Takes a table's metadata lock like [`lock_definition`], and returns whether the table has more than `rows`
/// rows in the snapshot.
pub async fn lock_and_probe_size(conn: &mut Conn, source: &TableName, rows: u64) -> Result<bool, Failure> {
    open_table(conn, source, &format!("1 OFFSET {rows}")).await
}

/// Selects from a table with the given LIMIT clause, and returns whether the result has a row.
async fn open_table(conn: &mut Conn, source: &TableName, limit: &str) -> Result<bool, Failure> {
    let message = format!("cannot open table {source} on the source");
    let opening = async {
        let sql = format!("SELECT HIGH_PRIORITY 1 FROM {} LIMIT {limit}", source.quoted());
        match conn.query_first::<u8, _>(sql).await {
            Ok(row) => Ok(row.is_some()),
            Err(mysql_async::Error::Server(e))
                if is_missing_object_code(e.code) || e.code == ER_TABLE_DEF_CHANGED =>
            {
                Err(table_changed_error(source))
            }
            Err(e) => Err(definition_query_error(&e, &message)),
        }
    };
    QUERY_TIMEOUT.run(&message, opening).await
}

/// Returns the output of `SHOW CREATE` for an object on the source. `kind` is a keyword such as `TABLE`.
pub async fn show_create(conn: &mut Conn, kind: &str, quoted_name: &str) -> Result<String, Failure> {
    let message =
        format!("cannot read the definition of {} {quoted_name} from the source", kind.to_lowercase());
    let reading = async {
        catalog::show_create(conn, kind, quoted_name).await.map_err(|e| definition_query_error(&e, &message))
    };
    let create = QUERY_TIMEOUT.run(&message, reading).await?;
    create.ok_or_else(|| {
        Failure::new(Code::LoadFailed, message)
            .scope(Scope::Upstream)
            .cause("SHOW CREATE returned no definition")
    })
}

/// Converts the error of a query about a definition into a failure. A missing object was dropped after it was
/// listed, so the failure is retryable: the next attempt lists the tables again.
fn definition_query_error(error: &mysql_async::Error, message: &str) -> Failure {
    let failure = from_mysql(error, Scope::Upstream, message);
    if is_missing_object(error) { failure.retry_policy(RetryPolicy::Retry) } else { failure }
}

/// Returns the retryable failure for a table that DDL has changed. The next attempt opens a new snapshot.
pub fn table_changed_error(name: &TableName) -> Failure {
    let message =
        format!("source table {name} was created, altered or dropped after the snapshot was opened");
    Failure::new(Code::LoadFailed, message)
        .workaround(CONCURRENT_DDL_WORKAROUND)
        .scope(Scope::Upstream)
        .retry_policy(RetryPolicy::Retry)
}
