//! Reads the definitions and rows of a server in a form that does not depend on its version.
//!
//! Nothing here uses the product's parser or its translations, so a fault in them cannot hide itself.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use dm_tests::{Database, Flavor, within};
use mysql_async::{Conn, Row, Value, prelude::Queryable};

const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
/// A table can have a default that its server would not accept again, or that MariaDB cannot convert to the column's
/// character set.
const INVALID_DEFAULT: [u16; 2] = [1067, 1918];
const INTEGER_TYPES: [&str; 5] = ["tinyint", "smallint", "mediumint", "int", "bigint"];

/// One aspect of a definition. The documented translations are stated per aspect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Property {
    Kind,
    ColumnOrder,
    Type,
    Nullable,
    Default,
    Attributes,
    Invisible,
    Collation,
    Comment,
    Index,
    Descending,
    ForeignKey,
    EnforcedChecks,
    Partitions,
}

/// The value of each property, by the name of the column, index or constraint. The table itself has the empty name.
pub(super) type Properties = BTreeMap<(String, Property), String>;

#[derive(Clone)]
pub(super) struct Column {
    pub name: String,
    /// Selects the grammar's rule for values, such as `int_value`.
    pub class: String,
    pub generated: bool,
    /// Its character set is gb18030, which becomes utf8mb4 on MariaDB, so its values are compared as UTF-8.
    pub read_as_utf8: bool,
}

#[derive(Clone, Default)]
pub(super) struct Definition {
    pub create: String,
    pub properties: Properties,
    pub columns: Vec<Column>,
    pub indexes: Vec<String>,
    pub foreign_keys: Vec<String>,
    pub checks: Vec<String>,
    pub partitions: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Table {
    pub definition: Arc<Definition>,
    /// The rows in sorted order, including duplicates.
    pub rows: Vec<String>,
}

/// The migrated databases of one server at one moment, under the names that they have on the source.
#[derive(Clone, Default)]
pub(super) struct Snapshot {
    /// The default collation of each database.
    pub databases: BTreeMap<String, String>,
    pub tables: BTreeMap<(String, String), Table>,
}

/// One result row by lowercase column name. NULL values are absent.
struct Record(BTreeMap<String, String>);

impl Record {
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

/// A root session that is opened before a case changes any global variable, and that does not write to the binlog.
pub(super) struct Observer {
    conn: Conn,
    flavor: Flavor,
    /// Whether the source has a binary JSON type, whose numbers each version prints in its own way.
    binary_json: bool,
    /// A cache by database and `SHOW CREATE TABLE` text, because the catalog queries are most of the cost of
    /// a snapshot.
    definitions: BTreeMap<(String, String), Arc<Definition>>,
}

impl Observer {
    pub(super) async fn open(database: &Database, source: Flavor) -> Result<Self> {
        let mut observer = Self {
            conn: database.conn().await?,
            flavor: database.flavor(),
            binary_json: source == Flavor::MySql,
            definitions: BTreeMap::new(),
        };
        let settings = "SET NAMES utf8mb4; SET character_set_results = NULL, time_zone = '+00:00', sql_mode = 'ALLOW_INVALID_DATES', \
                        sql_log_bin = 0, foreign_key_checks = 0, explicit_defaults_for_timestamp = 1";
        observer.run(settings).await?;
        Ok(observer)
    }

    pub(super) async fn run(&mut self, sql: &str) -> Result<()> {
        within(QUERY_TIMEOUT, sql, async {
            let mut result = self.conn.query_iter(sql).await?;
            while !result.is_empty() {
                result.collect::<Row>().await?;
            }
            result.drop_result().await
        })
        .await
    }

    /// Returns the first column of every row.
    pub(super) async fn column(&mut self, sql: &str) -> Result<Vec<String>> {
        within(QUERY_TIMEOUT, sql, self.conn.query(sql)).await
    }

    async fn records(&mut self, sql: &str) -> Result<Vec<Record>> {
        let rows: Vec<Row> = within(QUERY_TIMEOUT, sql, self.conn.query(sql)).await?;
        let record = |row: Row| {
            let names = row.columns();
            let fields = names.iter().zip(row.unwrap()).filter_map(|(column, value)| match value {
                Value::Bytes(bytes) => {
                    Some((column.name_str().to_lowercase(), String::from_utf8_lossy(&bytes).into_owned()))
                }
                _ => None,
            });
            Record(fields.collect())
        };
        Ok(rows.into_iter().map(record).collect())
    }

    /// Reads databases `d1` and `d2`. On this server `d1` has the name `first_database`.
    pub(super) async fn snapshot(&mut self, first_database: &str) -> Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        let databases = "SELECT SCHEMA_NAME, DEFAULT_COLLATION_NAME FROM information_schema.SCHEMATA";
        for record in self.records(databases).await? {
            let database = record.get("schema_name");
            let source_name = match database {
                "d2" => "d2",
                _ if database == first_database => "d1",
                _ => continue,
            };
            snapshot
                .databases
                .insert(source_name.to_owned(), normalise_collation(record.get("default_collation_name")));
            for listed in self.records(&format!("SHOW FULL TABLES FROM {database}")).await? {
                if listed.get("table_type") != "VIEW" {
                    let name = listed.get(&format!("tables_in_{database}"));
                    let table = self.table(database, name, first_database).await?;
                    snapshot.tables.insert((source_name.to_owned(), name.to_owned()), table);
                }
            }
        }
        Ok(snapshot)
    }

    pub(super) async fn table(&mut self, database: &str, name: &str, first_database: &str) -> Result<Table> {
        let definition = self.definition(database, name, first_database).await?;
        let rows = self.rows(&format!("{database}.{}", quote(name)), &definition.columns).await?;
        Ok(Table { definition, rows })
    }

    /// Returns the output of SHOW CREATE TABLE without the next AUTO_INCREMENT value.
    pub(super) async fn show_create(&mut self, table: &str) -> Result<String> {
        let shown = self.records(&format!("SHOW CREATE TABLE {table}")).await?;
        let words = shown.first().context("no definition")?.get("create table").split(' ');
        Ok(words.filter(|word| !word.starts_with("AUTO_INCREMENT=")).collect::<Vec<_>>().join(" "))
    }

    pub(super) fn clear_cache(&mut self) {
        self.definitions.clear();
    }

    async fn rows(&mut self, table: &str, columns: &[Column]) -> Result<Vec<String>> {
        let expression = |column: &Column| {
            let name = quote(&column.name);
            let value =
                if column.read_as_utf8 { format!("CONVERT({name} USING utf8mb4)") } else { name.clone() };
            match column.class.as_str() {
                // A FLOAT is printed with only six digits.
                "float" => format!("{name} + 0e0"),
                // The label alone does not distinguish the error value from an empty member.
                "enum" | "set" => format!("CONCAT({name} + 0, ':', HEX({value}))"),
                _ => value,
            }
        };
        let sql =
            format!("SELECT {} FROM {table}", columns.iter().map(expression).collect::<Vec<_>>().join(", "));
        let rows: Vec<Row> = within(QUERY_TIMEOUT, &sql, self.conn.query(&sql)).await?;
        let field = |(column, value): (&Column, Value)| {
            let text = match (value, column.class.as_str()) {
                (Value::Bytes(bytes), "float") => normalise_number(&String::from_utf8_lossy(&bytes)),
                (Value::Bytes(bytes), "json") if self.binary_json => {
                    normalise_json(&String::from_utf8_lossy(&bytes))
                }
                (Value::Bytes(bytes), _) => format!("'{}'", bytes.escape_ascii()),
                _ => "NULL".to_owned(),
            };
            format!("{}={text}", column.name)
        };
        let line = |row: Row| columns.iter().zip(row.unwrap()).map(field).collect::<Vec<_>>().join("\t");
        let mut rows: Vec<String> = rows.into_iter().map(line).collect();
        rows.sort();
        Ok(rows)
    }

    async fn definition(
        &mut self,
        database: &str,
        name: &str,
        first_database: &str,
    ) -> Result<Arc<Definition>> {
        let table = format!("{database}.{}", quote(name));
        let create = self.show_create(&table).await?;
        let key = (database.to_owned(), create.clone());
        if let Some(known) = self.definitions.get(&key) {
            return Ok(Arc::clone(known));
        }
        let mut definition = Definition { create, ..Definition::default() };
        let filter =
            format!("WHERE TABLE_SCHEMA = '{database}' AND TABLE_NAME = '{}'", name.replace('\'', "''"));
        let sql = format!(
            "SELECT TABLE_TYPE, TABLE_COLLATION, TABLE_COMMENT FROM information_schema.TABLES {filter}"
        );
        for record in self.records(&sql).await? {
            definition.set("", Property::Kind, record.get("table_type"));
            definition.set("", Property::Collation, &normalise_collation(record.get("table_collation")));
            definition.set("", Property::Comment, record.get("table_comment"));
        }
        let sql = format!("SELECT * FROM information_schema.COLUMNS {filter} ORDER BY ORDINAL_POSITION");
        let with_default = definition.add_columns(&self.records(&sql).await?, self.flavor);
        self.add_defaults(&mut definition, database, &table, &with_default).await?;
        definition.add_indexes(&self.records(&format!("SHOW INDEX FROM {table}")).await?);
        definition.add_constraints(first_database);
        if definition.create.contains("PARTITION BY") {
            let order = "ORDER BY PARTITION_ORDINAL_POSITION, SUBPARTITION_ORDINAL_POSITION";
            let sql = format!("SELECT * FROM information_schema.PARTITIONS {filter} {order}");
            definition.add_partitions(&self.records(&sql).await?);
        }
        let definition = Arc::new(definition);
        self.definitions.insert(key, Arc::clone(&definition));
        Ok(definition)
    }

    /// Evaluates the defaults in a temporary copy of the columns. The catalog prints defaults differently in each
    /// version, and loses bytes of some.
    async fn add_defaults(
        &mut self,
        definition: &mut Definition,
        database: &str,
        table: &str,
        with_default: &[Column],
    ) -> Result<()> {
        if with_default.is_empty() {
            return Ok(());
        }
        // A default expression of the grammar may refer to the column `id`.
        let needed = |c: &&Column| c.name == "id" || with_default.iter().any(|other| other.name == c.name);
        let names: Vec<String> = definition.columns.iter().filter(needed).map(|c| quote(&c.name)).collect();
        let probe = format!("{database}.default_probe");
        let probed = self.run(&format!(
            "CREATE TEMPORARY TABLE {probe} ENGINE = MyISAM SELECT {} FROM {table} LIMIT 0; \
             SET timestamp = 1000000000.123456; INSERT IGNORE INTO {probe} () VALUES (); SET timestamp = DEFAULT",
            names.join(", ")
        ))
        .await;
        if let Err(error) = &probed
            && let Some(mysql_async::Error::Server(rejection)) = error.downcast_ref()
            && INVALID_DEFAULT.contains(&rejection.code)
        {
            definition.set("", Property::Default, &rejection.message);
            return Ok(());
        }
        probed?;
        let row = self.rows(&probe, with_default).await?.concat();
        for (column, value) in with_default.iter().zip(row.split('\t')) {
            definition.set(&column.name, Property::Default, value);
        }
        self.run(&format!("DROP TEMPORARY TABLE {probe}")).await
    }
}

impl Definition {
    pub(super) fn property(&self, object: &str, property: Property) -> Option<&str> {
        self.properties.get(&(object.to_owned(), property)).map(String::as_str)
    }

    fn set(&mut self, object: &str, property: Property, value: &str) {
        if !value.is_empty() {
            self.properties.entry((object.to_owned(), property)).or_default().push_str(value);
        }
    }

    /// Adds the columns, and returns those that have a deterministic default other than NULL.
    fn add_columns(&mut self, records: &[Record], flavor: Flavor) -> Vec<Column> {
        let mut with_default = Vec::new();
        for record in records {
            let (name, extra) = (record.get("column_name"), record.get("extra").to_lowercase());
            let generated = extra.contains("virtual generated") || extra.contains("stored generated");
            let read_as_utf8 = record.get("character_set_name") == "gb18030";
            let column = Column {
                name: name.to_owned(),
                class: value_class(record).to_owned(),
                generated,
                read_as_utf8,
            };
            self.set("", Property::ColumnOrder, &format!("{name}, "));
            self.set(name, Property::Type, &column_type(record));
            self.set(name, Property::Nullable, record.get("is_nullable"));
            self.set(name, Property::Collation, &normalise_collation(record.get("collation_name")));
            self.set(name, Property::Comment, record.get("column_comment"));
            for attribute in ["auto_increment", "on update", "virtual generated", "stored generated"] {
                if extra.contains(attribute) {
                    self.set(name, Property::Attributes, attribute);
                }
            }
            if extra.contains("invisible") {
                self.set(name, Property::Invisible, "yes");
            }
            match record.0.get("column_default").map(|text| text.to_lowercase()) {
                // MariaDB lists a default that ALTER COLUMN has set on a generated column, and ignores it.
                _ if generated => {}
                // MySQL's catalog lacks the text of an expression that ALTER COLUMN has set, and keeps the flag after DROP DEFAULT.
                None if extra.contains("default_generated") && self.prints_default(name) => {
                    with_default.push(column.clone())
                }
                None => {}
                Some(text) if flavor == Flavor::MariaDb && text == "null" => {}
                Some(text) if ["uuid(", "rand(", "nextval("].iter().any(|call| text.contains(call)) => {
                    self.set(name, Property::Default, "not deterministic");
                }
                Some(_) => with_default.push(column.clone()),
            }
            self.columns.push(column);
        }
        with_default
    }

    fn prints_default(&self, column: &str) -> bool {
        let start = format!("  {} ", quote(column));
        self.create.lines().any(|line| line.starts_with(&start) && line.contains(" DEFAULT ("))
    }

    fn add_indexes(&mut self, records: &[Record]) {
        for record in records {
            let (name, column) = (record.get("key_name"), record.get("column_name"));
            let object = format!("index {name}");
            let kind = match (record.get("index_type"), record.get("non_unique")) {
                (kind @ ("FULLTEXT" | "SPATIAL"), _) => kind,
                (_, "0") => "UNIQUE",
                _ => "KEY",
            };
            if record.get("seq_in_index") == "1" {
                self.indexes.push(name.to_owned());
                self.set(&object, Property::Index, kind);
                self.set(&object, Property::Comment, record.get("index_comment"));
                if record.get("visible") == "NO" || record.get("ignored") == "YES" {
                    self.set(&object, Property::Invisible, "yes");
                }
            }
            let prefix = if kind == "SPATIAL" { "" } else { record.get("sub_part") };
            self.set(&object, Property::Index, &format!(" {column}({prefix})"));
            if record.get("collation") == "D" {
                self.set(&object, Property::Descending, column);
            }
        }
    }

    fn add_constraints(&mut self, first_database: &str) {
        let mut enforced_checks = 0;
        for line in self.create.clone().lines().map(|line| line.trim().trim_end_matches(',')) {
            // MariaDB's JSON type is a LONGTEXT with this check.
            if line.contains("CHECK (")
                && !line.contains("CHECK (json_valid(")
                && !line.contains("NOT ENFORCED")
            {
                enforced_checks += 1;
            }
            let Some(constraint) = line.strip_prefix("CONSTRAINT ") else { continue };
            if let Some((name, key)) = constraint.split_once(" FOREIGN KEY ") {
                let mut key = key.replace(&format!("`{first_database}`."), "`d1`.");
                // InnoDB treats both actions as the default, and each version omits another one.
                for action in ["DELETE RESTRICT", "DELETE NO ACTION", "UPDATE RESTRICT", "UPDATE NO ACTION"] {
                    key = key.replace(&format!(" ON {action}"), "");
                }
                self.set(name, Property::ForeignKey, &key);
                self.foreign_keys.push(name.to_owned());
            } else if let Some((name, _)) = constraint.split_once(" CHECK ") {
                self.checks.push(name.to_owned());
            }
        }
        self.set("", Property::EnforcedChecks, &enforced_checks.to_string());
    }

    fn add_partitions(&mut self, records: &[Record]) {
        for record in records {
            let fields =
                ["partition_method", "partition_expression", "partition_description", "subpartition_name"];
            let text = fields
                .map(|field| as_quoted_string(record.get(field)))
                .join("/")
                .to_lowercase()
                .replace(" mod ", "%")
                .replace(['`', '"', ' ', '(', ')'], "");
            self.set(record.get("partition_name"), Property::Partitions, &text);
            self.partitions.push(record.get("partition_name").to_owned());
        }
    }
}

/// Converts a hexadecimal partition bound, as MySQL 8 prints it, to the string that other servers print.
fn as_quoted_string(text: &str) -> String {
    let decode = |digits: &str| -> Option<String> {
        let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok().map(char::from);
        (0..digits.len()).step_by(2).map(byte).collect()
    };
    text.strip_prefix("_binary 0x")
        .and_then(decode)
        .map_or_else(|| text.to_owned(), |bound| format!("'{bound}'"))
}

pub(super) fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

fn normalise_collation(name: &str) -> String {
    name.replace("utf8_", "utf8mb3_")
}

/// Returns the class of grammar values that fit a column of `information_schema.COLUMNS`.
fn value_class(column: &Record) -> &str {
    match column.get("data_type") {
        _ if column.get("column_name") == "card" => "secret",
        _ if column.get("column_name") == "raw" => "raw",
        _ if column.get("column_name") == "code" => "code",
        name if INTEGER_TYPES.contains(&name) => {
            if column.get("column_name").ends_with("id") {
                "id"
            } else {
                "int"
            }
        }
        "double" => "float",
        "varchar" => "char",
        "varbinary" => "binary",
        // The grammar declares no LONGTEXT with this collation, so the column is MariaDB's JSON.
        "longtext" if column.get("collation_name") == "utf8mb4_bin" => "json",
        name if name.ends_with("text") => "text",
        name if name.ends_with("blob") => "blob",
        name if name.starts_with("geom") || matches!(name, "point" | "linestring" | "polygon") => "geometry",
        "inet4" | "inet6" => "inet",
        name => name,
    }
}

/// Removes what only some versions print: display widths without ZEROFILL, and comments.
fn column_type(column: &Record) -> String {
    let (name, full) = (column.get("data_type"), column.get("column_type"));
    if name == "year" || INTEGER_TYPES.contains(&name) && !full.contains("zerofill") {
        return format!("{name}{}", if full.contains("unsigned") { " unsigned" } else { "" });
    }
    full.split_once(" /*").map_or(full, |(before, _)| before).replace("geomcollection", "geometrycollection")
}

/// Prints a floating-point number in one form. Integers stay as they are, since they may exceed a double.
fn normalise_number(text: &str) -> String {
    match text.parse::<f64>() {
        Ok(value) if text.contains(['.', 'e']) => value.to_string(),
        _ => text.to_owned(),
    }
}

/// Applies [`normalise_number`] to the numbers of a JSON text as MySQL prints it.
fn normalise_json(text: &str) -> String {
    let (mut result, mut token) = (String::new(), String::new());
    let (mut in_string, mut escaped) = (false, false);
    for c in text.chars() {
        if !in_string && (c.is_ascii_alphanumeric() || matches!(c, '.' | '+' | '-')) {
            token.push(c);
            continue;
        }
        result.push_str(&normalise_number(&std::mem::take(&mut token)));
        result.push(c);
        in_string ^= c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
    }
    // MySQL 5.7 prints U+001F unescaped.
    (result + &normalise_number(&token)).replace('\t', "\\t").replace('\u{1f}', "\\u001f")
}
