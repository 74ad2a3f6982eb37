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
    /// One table of 500,000 rows with a unique key and three other secondary indexes.
    UniqueKey,
    /// One sysbench table of 1,000,000 rows without any index.
    NoKey,
    /// One table of 1,000,000 orders, with names, addresses and notes instead of hashes, and one secondary index.
    Orders,
    /// Ten sources on one worker, each with a task and a table of 10,000 rows.
    ManySources,
}

/// The SQL of a kind of table.
#[derive(Clone, Copy)]
struct TableTemplate {
    /// The columns, with the primary key.
    columns: &'static str,
    indexes: &'static [&'static str],
    /// The values of row `i`.
    values: &'static str,
}

const NARROW: TableTemplate = TableTemplate {
    columns: "id INT NOT NULL AUTO_INCREMENT PRIMARY KEY, k INT NOT NULL DEFAULT 0, c CHAR(120) NOT NULL DEFAULT '', \
              pad CHAR(60) NOT NULL DEFAULT ''",
    indexes: &["KEY k_1 (k)"],
    values: "i, i * 7919 % 1000003, CONCAT(SHA2(i, 256), LEFT(SHA2(-i, 256), 55)), LEFT(SHA2(i * 7, 256), 59)",
};
const KEYLESS: TableTemplate = TableTemplate {
    columns: "id INT NOT NULL, k INT NOT NULL, c CHAR(120) NOT NULL, pad CHAR(60) NOT NULL",
    indexes: &[],
    ..NARROW
};
const WIDE: TableTemplate = TableTemplate {
    columns: "id BIGINT UNSIGNED NOT NULL PRIMARY KEY, a INT NOT NULL, b DECIMAL(20,6) NOT NULL, c DATETIME(6) NOT NULL, \
              d DATE NOT NULL, e ENUM('new','paid','sent') NOT NULL, f SET('x','y','z') NOT NULL, g VARCHAR(200) NOT NULL, \
              h TEXT NOT NULL, i BLOB NOT NULL, j DOUBLE NOT NULL, l TINYINT NOT NULL, \
              m CHAR(10) CHARACTER SET latin1 NOT NULL, n TIMESTAMP NOT NULL DEFAULT '2001-02-03 04:05:06'",
    indexes: &["KEY g (g(20))", "KEY c (c)"],
    values: "i, i * 31, i / 7, '2020-01-01' + INTERVAL i SECOND, '2020-01-01' + INTERVAL i % 9999 DAY, 1 + i % 3, i % 8, \
             CONCAT('Größe ', MD5(i)), REPEAT(MD5(i), 6), REPEAT(MD5(i), 3), i / 3, i % 100, LEFT(MD5(i), 10), \
             '2001-02-03 04:05:06' + INTERVAL i SECOND",
};
const LARGE: TableTemplate = TableTemplate {
    columns: "id INT NOT NULL PRIMARY KEY, body TEXT NOT NULL",
    indexes: &[],
    values: "i, REPEAT(SHA2(i, 256), 78)",
};
const DOCUMENTS: TableTemplate = TableTemplate {
    columns: "id INT NOT NULL PRIMARY KEY, body MEDIUMTEXT NOT NULL, meta JSON",
    indexes: &[],
    values: "i, REPEAT(SHA2(i, 256), 78), JSON_OBJECT('author', i % 1000, 'tags', JSON_ARRAY('a', 'b'), 'score', SQRT(i))",
};
const UUID_KEYED: TableTemplate = TableTemplate {
    columns: "uuid CHAR(36) NOT NULL PRIMARY KEY, id INT NOT NULL, note VARCHAR(100) NOT NULL",
    indexes: &["KEY id (id)"],
    values: "INSERT(INSERT(INSERT(INSERT(LEFT(SHA2(i, 256), 32), 21, 0, '-'), 17, 0, '-'), 13, 0, '-'), 9, 0, '-'), i, \
             SHA2(-i, 256)",
};
const KEYED: TableTemplate = TableTemplate {
    columns: "id INT NOT NULL PRIMARY KEY, a INT NOT NULL, b BIGINT NOT NULL, c CHAR(32) NOT NULL, d VARCHAR(64) NOT NULL, \
              e DATETIME NOT NULL",
    indexes: &["KEY a (a)", "KEY b (b)", "KEY c (c)", "KEY d (d)", "KEY e (e)"],
    values: "i, CRC32(i) % 1000003, CRC32(-i), LEFT(SHA2(i, 256), 32), SHA2(-i, 256), \
             '2020-01-01' + INTERVAL CRC32(i) % 99999989 SECOND",
};
const UNIQUE_KEYED: TableTemplate =
    TableTemplate { indexes: &["UNIQUE KEY c (c)", "KEY a (a)", "KEY b (b)", "KEY e (e)"], ..KEYED };
const ORDERS: TableTemplate = TableTemplate {
    columns: "id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, customer_id INT NOT NULL, status VARCHAR(12) NOT NULL, \
              total DECIMAL(10,2) NOT NULL, created_at DATETIME NOT NULL, email VARCHAR(80) NOT NULL, \
              address VARCHAR(120) NOT NULL, note VARCHAR(200)",
    indexes: &["KEY customer (customer_id)"],
    values: "i, CRC32(i) % 200000, ELT(1 + CRC32(-i) % 5, 'new', 'paid', 'shipped', 'delivered', 'returned'), \
             CRC32(i * 3) % 50000 / 100, '2020-01-01' + INTERVAL i * 40 + CRC32(i) % 40 SECOND, \
             CONCAT('customer', CRC32(i) % 200000, ELT(1 + CRC32(i) % 3, '@example.com', '@example.org', '@mail.example.net')), \
             CONCAT(CRC32(i * 5) % 400, ' ', ELT(1 + CRC32(i * 7) % 8, 'Station', 'Church', 'Mill', 'Park', 'Harbour', 'Market', \
             'School', 'Bridge'), ELT(1 + CRC32(i * 11) % 3, ' Road, ', ' Street, ', ' Lane, '), 10000 + CRC32(i * 13) % 90000, ' ', \
             ELT(1 + CRC32(i * 17) % 6, 'Northfield', 'Easton', 'Southport', 'Westbury', 'Newtown', 'Riverside')), \
             ELT(1 + CRC32(i * 19) % 4, 'Please leave the parcel with a neighbour if nobody is at home.', \
             'Gift wrapping, without the invoice in the parcel.', 'Call before the delivery.')",
};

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
        Ok(conn.query_drop(self.definition()).await?)
    }

    /// Returns the CREATE TABLE statement.
    pub(super) fn definition(&self) -> String {
        self.definition_with(self.kind.indexes)
    }

    pub(super) fn definition_without_indexes(&self) -> String {
        self.definition_with(&[])
    }

    fn definition_with(&self, indexes: &[&str]) -> String {
        let name = self.qualified_name();
        let elements = [&[self.kind.columns], indexes].concat().join(", ");
        let charset = if self.is_latin1 { "latin1" } else { "utf8mb4" };
        format!("CREATE TABLE {name} ({elements}) ENGINE=InnoDB DEFAULT CHARSET={charset}")
    }

    /// Returns the statement that adds the secondary indexes, if the table has any.
    pub(super) fn index_build(&self) -> Option<String> {
        let indexes = self.kind.indexes;
        (!indexes.is_empty())
            .then(|| format!("ALTER TABLE {} ADD {}", self.qualified_name(), indexes.join(", ADD ")))
    }

    /// Returns conditions that divide the rows into `count` equal ranges of the primary key, or of `id` without one.
    pub(super) fn key_ranges(&self, count: u32) -> Vec<String> {
        let has_uuids = self.kind.columns == UUID_KEYED.columns;
        let column = if has_uuids { "uuid" } else { "id" };
        let bound = |part: u32| {
            if has_uuids {
                format!("'{:04x}'", 0x1_0000 * part / count)
            } else {
                (u64::from(self.rows) * u64::from(part) / u64::from(count)).to_string()
            }
        };

        let range = |part: u32| {
            let lower = format!("{column} >= {}", bound(part));
            if part + 1 == count { lower } else { format!("{lower} AND {column} < {}", bound(part + 1)) }
        };
        (0..count).map(range).collect()
    }

    async fn fill(&self, source: &Database) -> Result<()> {
        let mut conn = source.conn().await?;
        // These rows are not needed in the binlog. MariaDB and MySQL name the recursion limit differently.
        conn.query_drop("SET sql_log_bin = 0 /*M! , max_recursive_iterations = 1000000 */ /*!80000 , cte_max_recursion_depth = 1000000 */").await?;
        self.create(&mut conn).await?;
        // MySQL needs a default database for the temporary table of the CTE.
        conn.query_drop(format!("USE {}", self.schema)).await?;

        // ASCII alone would need no conversion, so one of the sixteen digits of a hash becomes another character.
        let hash = if self.is_latin1 { "REPLACE(SHA2(i, 256), 'a', 'ñ')" } else { "SHA2(i, 256)" };
        let values = self.kind.values.replace("SHA2(i, 256)", hash);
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
            Self::UniqueKey => (1, 500_000, UNIQUE_KEYED),
            Self::NoKey => (1, 1_000_000, KEYLESS),
            Self::Orders => (1, 1_000_000, ORDERS),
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
