//! The data sets of the load benchmark.
use anyhow::Result;
use dm_tests::Database;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use mysql_async::{Conn, prelude::Queryable};

const ROWS_PER_INSERT: u32 = 250_000;

/// How the data are laid out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Shape {
    /// Eight sysbench tables of 250,000 rows, and a table with many column types and a quarter as many rows.
    EightTables,
    /// Four sysbench tables of 100,000 rows.
    FourTables,
    /// One sysbench table of 1,500,000 rows, with AUTO_INCREMENT.
    OneTable,
    /// 1,500 tables of two rows.
    ManyTables,
    /// Four tables of 30,000 rows of 5 KB.
    LargeRows,
    /// One table of 120,000 rows with 5 KB of MEDIUMTEXT and a small JSON document.
    Documents,
    /// One table of 500,000 rows whose primary key is a random UUID.
    UuidKeys,
    /// One table of 750,000 rows with five secondary indexes.
    FiveKeys,
    /// Ten sources on one worker, each with a task and a table of 10,000 rows.
    ManySources,
}

/// The SQL for a table's columns and indexes, and for the values of row `i`.
type TableTemplate = (&'static str, &'static str);

const NARROW: TableTemplate = (
    "id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL DEFAULT 0, c CHAR(120) NOT NULL DEFAULT '', \
     pad CHAR(60) NOT NULL DEFAULT '', KEY k_1 (k)",
    "i, i * 7919 % 1000003, CONCAT(SHA2(i, 256), LEFT(SHA2(-i, 256), 55)), LEFT(SHA2(i * 7, 256), 59)",
);
const WIDE: TableTemplate = (
    "id BIGINT UNSIGNED NOT NULL PRIMARY KEY, a INT NOT NULL, b DECIMAL(20,6) NOT NULL, c DATETIME(6) NOT NULL, d DATE NOT NULL, \
     e ENUM('new','paid','sent') NOT NULL, f SET('x','y','z') NOT NULL, g VARCHAR(200) NOT NULL, h TEXT NOT NULL, i BLOB NOT NULL, \
     j DOUBLE NOT NULL, l TINYINT NOT NULL, m CHAR(10) CHARACTER SET latin1 NOT NULL, n TIMESTAMP NOT NULL DEFAULT '2001-02-03 04:05:06', \
     KEY g (g(20)), KEY c (c)",
    "i, i * 31, i / 7, '2020-01-01' + INTERVAL i SECOND, '2020-01-01' + INTERVAL i % 9999 DAY, 1 + i % 3, i % 8, \
     CONCAT('Größe ', MD5(i)), REPEAT(MD5(i), 6), REPEAT(MD5(i), 3), i / 3, i % 100, LEFT(MD5(i), 10), \
     '2001-02-03 04:05:06' + INTERVAL i SECOND",
);
const LARGE: TableTemplate =
    ("id INT NOT NULL PRIMARY KEY, body TEXT NOT NULL", "i, REPEAT(SHA2(i, 256), 78)");
const DOCUMENTS: TableTemplate = (
    "id INT NOT NULL PRIMARY KEY, body MEDIUMTEXT NOT NULL, meta JSON",
    "i, REPEAT(SHA2(i, 256), 78), JSON_OBJECT('author', i % 1000, 'tags', JSON_ARRAY('a', 'b'), 'score', SQRT(i))",
);
const UUID_KEYED: TableTemplate = (
    "uuid CHAR(36) NOT NULL PRIMARY KEY, id INT NOT NULL, note VARCHAR(100) NOT NULL, KEY id (id)",
    "INSERT(INSERT(INSERT(INSERT(LEFT(SHA2(i, 256), 32), 21, 0, '-'), 17, 0, '-'), 13, 0, '-'), 9, 0, '-'), i, SHA2(-i, 256)",
);
const KEYED: TableTemplate = (
    "id INT NOT NULL PRIMARY KEY, a INT NOT NULL, b BIGINT NOT NULL, c CHAR(32) NOT NULL, d VARCHAR(64) NOT NULL, e DATETIME NOT NULL, \
     KEY a (a), KEY b (b), KEY c (c), KEY d (d), KEY e (e)",
    "i, CRC32(i) % 1000003, CRC32(-i), LEFT(SHA2(i, 256), 32), SHA2(-i, 256), '2020-01-01' + INTERVAL CRC32(i) % 99999989 SECOND",
);

/// One table; its ids count from 1.
pub(crate) struct Table {
    pub schema: String,
    pub name: String,
    pub rows: u32,
    /// Whether the text is latin1, with some characters outside ASCII, instead of utf8mb4.
    pub is_latin1: bool,
    kind: TableTemplate,
}

impl Table {
    pub(crate) fn qualified_name(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    pub(crate) async fn create(&self, conn: &mut Conn) -> Result<()> {
        conn.query_drop(format!("CREATE DATABASE IF NOT EXISTS {}", self.schema)).await?;
        let name = self.qualified_name();
        let (columns, _) = self.kind;
        let charset = if self.is_latin1 { "latin1" } else { "utf8mb4" };
        Ok(conn
            .query_drop(format!("CREATE TABLE {name} ({columns}) ENGINE=InnoDB DEFAULT CHARSET={charset}"))
            .await?)
    }

    async fn fill(&self, source: &Database) -> Result<()> {
        let mut conn = source.conn().await?;
        // These rows are not needed in the binlog. MariaDB and MySQL name the recursion limit differently.
        conn.query_drop("SET sql_log_bin = 0 /*M! , max_recursive_iterations = 1000000 */ /*!80000 , cte_max_recursion_depth = 1000000 */").await?;
        self.create(&mut conn).await?;
        // MySQL needs a default database for the temporary table of the CTE.
        conn.query_drop(format!("USE {}", self.schema)).await?;

        let (_, values) = self.kind;
        // ASCII alone would need no conversion, so one of the sixteen digits of a hash becomes another character.
        let hash = if self.is_latin1 { "REPLACE(SHA2(i, 256), 'a', 'ñ')" } else { "SHA2(i, 256)" };
        let values = values.replace("SHA2(i, 256)", hash);
        for before in (0..self.rows).step_by(ROWS_PER_INSERT as usize) {
            let first = before + 1;
            let last = self.rows.min(before + ROWS_PER_INSERT);
            let numbers = format!(
                "WITH RECURSIVE n AS (SELECT {first} AS i UNION ALL SELECT i + 1 FROM n WHERE i < {last})"
            );
            conn.query_drop(format!("INSERT INTO {} {numbers} SELECT {values} FROM n", self.name)).await?;
        }

        conn.query_drop(format!("ANALYZE TABLE {}", self.name)).await?;
        Ok(conn.disconnect().await?)
    }
}

impl Shape {
    /// Returns the shape's tables. `count` and `rows` override the number of tables and of rows per table.
    pub(in crate::bench) fn tables(self, count: Option<u32>, rows: Option<u32>) -> Vec<Table> {
        let (usual_count, usual_rows, kind) = match self {
            Self::EightTables => (8, 250_000, NARROW),
            Self::FourTables => (4, 100_000, NARROW),
            Self::OneTable => (1, 1_500_000, NARROW),
            Self::ManyTables => (1500, 2, NARROW),
            Self::LargeRows => (4, 30_000, LARGE),
            Self::Documents => (1, 120_000, DOCUMENTS),
            Self::UuidKeys => (1, 500_000, UUID_KEYED),
            Self::FiveKeys => (1, 750_000, KEYED),
            Self::ManySources => (10, 10_000, NARROW),
        };

        let rows = rows.unwrap_or(usual_rows);
        let schema = |n| if self == Self::ManySources { format!("sbtest{n}") } else { "sbtest".to_owned() };
        let table = |n| Table { schema: schema(n), name: format!("sbtest{n}"), rows, is_latin1: false, kind };
        let mut tables: Vec<Table> = (1..=count.unwrap_or(usual_count)).map(table).collect();
        if self == Self::EightTables {
            tables.push(Table {
                schema: schema(0),
                name: "wide".to_owned(),
                rows: rows / 4,
                is_latin1: false,
                kind: WIDE,
            });
        }
        tables
    }
}

/// Returns the distinct databases of `tables`.
pub(crate) fn schemas(tables: &[Table]) -> Vec<&str> {
    let mut schemas: Vec<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    schemas.dedup();
    schemas
}

/// Creates and fills the tables on the source, two at a time.
pub(crate) async fn fill(source: &Database, tables: &[Table]) -> Result<()> {
    stream::iter(tables).map(Ok).try_for_each_concurrent(2, |table| table.fill(source)).await
}
