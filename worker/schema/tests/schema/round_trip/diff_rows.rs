//! Compares and repairs values of every type between real servers.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::{Context, Result, ensure};
use dm_binlog::{Decoder, Event};
use dm_schema::{
    TableModel, TableName, ValueRules,
    diff::{ChangeKeys, RepairStatement, RowRepair, RowValues, ShardDefinition, Side, TableComparison},
};
use dm_tests::{Database, DatabaseOptions, Flavor, Pair, Server, pairs};
use mysql_async::{Conn, Row, from_value, prelude::Queryable as _};

use super::{
    COLUMNS, ROWS, STRICT, connect_with_setup, diff_types::type_cases, events, flavor, read_model,
    record_binlog,
};

const READER: &str =
    "SET NAMES utf8mb4, character_set_results=NULL, time_zone='+00:00', sql_mode='ALLOW_INVALID_DATES'";
const SOURCE: Side = Side::Shard(0);

type Rows = Vec<Vec<Option<Vec<u8>>>>;

/// A table that has distinct rows on the source, and none on the target.
struct TableCase {
    source: String,
    target: String,
    /// The session's time zone and the SET list of each row.
    rows: Vec<(&'static str, String)>,
}

fn table_cases(pair: Pair) -> Vec<TableCase> {
    let in_utc = |rows: &[&str]| rows.iter().map(|row| ("+00:00", (*row).to_owned())).collect();
    let same =
        |columns: &str, rows| TableCase { source: columns.to_owned(), target: columns.to_owned(), rows };
    let zoned = |zone, day| (zone, format!("ts='2020-01-{day} 23:00:00'"));
    let mut cases = vec![
        same(COLUMNS, in_utc(&ROWS)),
        same(
            "a CHAR(5), b CHAR(5), c INT, d INT",
            in_utc(&["a='x,',b=''", "a='x',b=','", "a='1'", "b='1'", "c=1", "d=1"]),
        ),
        same(
            "ts TIMESTAMP NULL, d DATE AS (DATE(ts)) STORED",
            vec![zoned("-05:00", 10), zoned("-08:00", 20)],
        ),
        same("a INT, ts TIMESTAMP NULL DEFAULT NULL ON UPDATE NOW()", in_utc(&["a=1", "a=2"])),
        same(
            "a INT NOT NULL, b CHAR(2) NOT NULL, c TEXT, UNIQUE (b,a)",
            in_utc(&["a=1,b='x'", "a=1,b='y',c=''", "a=2,b='x'"]),
        ),
    ];
    for ((source, target, values), can_be_key) in type_cases(pair) {
        let target = if target.is_empty() { source } else { target };
        let case = |suffix: &str, values: &str| TableCase {
            source: format!("v {source} {suffix}"),
            target: format!("v {target} {suffix}"),
            rows: values.split('|').map(|value| ("+00:00", format!("v={value}"))).collect(),
        };
        cases.push(case(if can_be_key { "NULL, KEY (v)" } else { "NULL" }, &format!("{values}|NULL")));
        cases.extend(can_be_key.then(|| case("PRIMARY KEY", values)));
    }
    cases
}

struct Sessions {
    source: Conn,
    target: Conn,
    writer: Conn,
    target_flavor: Flavor,
}

struct Fixture<'a> {
    sessions: &'a mut Sessions,
    source: TableModel,
    target: TableModel,
    comparison: Arc<TableComparison>,
    repair: RowRepair,
}

impl<'a> Fixture<'a> {
    async fn new(sessions: &'a mut Sessions, table: &str) -> Result<Self> {
        let source = read_model(&mut sessions.source, &TableName::new("src", table)).await?;
        let target = read_model(&mut sessions.target, &TableName::new("dst", table)).await?;
        let target = TableModel { lacks_gb18030: sessions.target_flavor == Flavor::MariaDb, ..target };
        let shards = [ShardDefinition { model: source.clone(), values: ValueRules::default() }];
        let comparison = Arc::new(TableComparison::new(&shards, &target)?);
        let repair = RowRepair::new(Arc::clone(&comparison), &shards, &target)?;
        Ok(Self { sessions, source, target, comparison, repair })
    }

    async fn select(&mut self, side: Side, list: &str, condition: &str) -> Result<Rows> {
        let (conn, table) = match side {
            Side::Shard(_) => (&mut self.sessions.source, &self.source.name),
            Side::Target => (&mut self.sessions.target, &self.target.name),
        };
        let sql = format!("SELECT {list} FROM {table} WHERE {condition}");
        let rows: Vec<Row> = conn.query(&sql).await.context(sql)?;
        Ok(rows.into_iter().map(|row| row.unwrap().into_iter().map(from_value).collect()).collect())
    }

    /// Reads rows in the order of their hashes, so that equal rows have the same position on both sides.
    async fn rows(&mut self, side: Side, condition: &str) -> Result<Rows> {
        let extra = if side == SOURCE { self.repair.extra_select_items(0) } else { "" };
        let list = format!("{}{extra}", self.comparison.select_list(side));
        let mut rows = self.select(side, &list, condition).await?;
        rows.sort_by_cached_key(|row| self.hash(side, row));
        Ok(rows)
    }

    fn hash(&self, side: Side, row: &RowValues) -> u128 {
        self.comparison.hash_row(side, row, 7, &mut Vec::new()).row
    }

    /// Runs a statement in a session with the character set `names`, and checks how many rows it matches.
    async fn execute(&mut self, statement: RepairStatement, names: &str, rows: u64) -> Result<()> {
        let RepairStatement { sql, mode, utc_offset, .. } = statement;
        ensure!(sql.bytes().all(|byte| matches!(byte, b' '..=b'~')), "not printable: {sql}");
        let (sign, minutes) = (if utc_offset < 0 { '-' } else { '+' }, utc_offset.abs());
        let zone = format!("{sign}{}:{:02}", minutes / 60, minutes % 60);
        let setup = STRICT.replace("binary", names).replace("+00:00", &zone);
        let writer = &mut self.sessions.writer;
        writer
            .query_drop(if mode.non_strict { setup.replace("STRICT_ALL_TABLES,", "") } else { setup })
            .await?;
        writer.query_drop(&sql).await.with_context(|| format!("{sql:.300}"))?;
        ensure!(
            writer.affected_rows() == rows,
            "{} rows instead of {rows}: {sql:.300}",
            writer.affected_rows()
        );
        let warnings = u64::from(writer.get_warnings());
        ensure!(
            rows == 0 || mode.warnings.is_none_or(|count| count == warnings),
            "{warnings} warnings: {sql:.300}"
        );
        Ok(())
    }

    /// Checks that the target has exactly the rows of `source`, and returns them.
    async fn expect_rows(&mut self, source: &[Vec<Option<Vec<u8>>>]) -> Result<Rows> {
        let target = self.rows(Side::Target, "TRUE").await?;
        ensure!(source.len() == target.len(), "{} rows instead of {}", target.len(), source.len());
        for (i, one) in source.iter().enumerate() {
            for (j, other) in target.iter().enumerate() {
                let has_same_hash = self.hash(SOURCE, one) == self.hash(Side::Target, other);
                ensure!(has_same_hash == (i == j), "{:.300}", format!("rows {i} and {j}: {one:?} {other:?}"));
                ensure!(self.comparison.differing_columns(0, one, other).is_empty() == has_same_hash);
            }
        }
        Ok(target)
    }

    async fn verify_checksums(&mut self, count: usize) -> Result<()> {
        let has_same_types = self.source.columns.iter().zip(&self.target.columns).all(|(a, b)| a.ty == b.ty);
        let mut digests = Vec::new();
        for side in [SOURCE, Side::Target] {
            let Some(fields) = self.comparison.checksum_fields(side) else {
                ensure!(!has_same_types, "no checksum");
                return Ok(());
            };
            let rows = self.select(side, &format!("SHA2(CONCAT_WS(',',7,{fields}),256)"), "TRUE").await?;
            digests.push(rows.into_iter().flatten().flatten().collect::<BTreeSet<_>>());
        }
        ensure!(digests.iter().all(|side| side.len() == count), "different rows have the same checksum");
        // MySQL 5.7 prints U+001F in a JSON string unescaped. If checksums differ, a diff compares the rows.
        let is_json = self.source.columns.iter().all(|c| c.ty.kind == dm_schema::TypeKind::Json);
        let rows = [self.rows(SOURCE, "TRUE").await?, self.rows(Side::Target, "TRUE").await?].concat();
        let has_unescaped_json =
            is_json && rows.iter().flatten().flatten().any(|value| value.contains(&0x1f));
        // Servers spell extreme floating-point numbers and the empty member of a SET differently.
        let may_differ = has_unescaped_json
            || self
                .source
                .columns
                .iter()
                .any(|c| c.ty.kind.is_float() || c.ty.labels.contains(&String::new()));
        ensure!(
            digests[0] == digests[1] || may_differ || !has_same_types,
            "equal rows have different checksums"
        );
        ensure!(!digests[0].is_disjoint(&digests[1]) || !has_same_types, "no checksum matches");
        Ok(())
    }

    fn verify_fingerprints(
        &self,
        mut decoder: Decoder,
        binlog: &[u8],
        sides: [(Side, &Rows); 2],
    ) -> Result<()> {
        let (keys, mut touched) = (ChangeKeys::new(&self.source), Vec::new());
        for bytes in events(binlog) {
            if let (_, Event::Rows(rows)) = decoder.decode(bytes)?
                && rows.table.table.as_ref() == self.source.name.table.as_bytes()
            {
                let mut cursor = rows.cursor(keys.hints());
                while let Some(row) = cursor.advance()? {
                    ensure!(keys.touched_rows(None, row.after.as_deref(), &mut touched));
                }
            }
        }
        let logged: BTreeSet<_> = touched.iter().map(|row| Some(row.fingerprint)).collect();
        let is_parsed = self.source.columns[0].ty.kind.is_text() && !self.target.columns[0].ty.kind.is_text();
        for (side, rows) in sides {
            let selected: BTreeSet<_> =
                rows.iter().map(|row| self.comparison.fingerprint(0, side, row)).collect();
            ensure!(
                selected == logged || (is_parsed && selected == [None].into()),
                "{side:?} has other fingerprints"
            );
        }
        Ok(())
    }

    async fn verify_lookups(&mut self, from: Side, to: Side, rows: &Rows) -> Result<()> {
        let rows: Vec<_> = rows.iter().map(Vec::as_slice).collect();
        for wanted in rows.chunks(1).chain([&rows[..]]) {
            let condition = self.comparison.lookup_condition(from, to, wanted);
            let found = self.rows(to, &condition).await?;
            let hashes: Vec<_> = found.iter().map(|row| self.hash(to, row)).collect();
            ensure!(
                wanted.iter().all(|row| hashes.contains(&self.hash(from, row))),
                "{to:?} misses a row: {condition}"
            );
            ensure!(
                found.len() == wanted.len() || !self.comparison.supports_lookup(),
                "too many rows: {condition}"
            );
        }
        Ok(())
    }

    /// Inserts all rows, compares them, deletes all but one, and updates that row to each of the others.
    async fn verify(&mut self, decoder: Decoder, binlog: &[u8], names: &str) -> Result<()> {
        let source = self.rows(SOURCE, "TRUE").await?;
        ensure!(source.len() > 1);
        for row in &source {
            self.execute(self.repair.insert(0, row, Some("FALSE"))?, names, 0).await?;
            self.execute(self.repair.insert(0, row, (names != "binary").then_some("TRUE"))?, names, 1)
                .await?;
        }
        let target = self.expect_rows(&source).await?;
        self.verify_checksums(source.len()).await?;
        self.verify_fingerprints(decoder, binlog, [(SOURCE, &source), (Side::Target, &target)])?;
        self.verify_lookups(SOURCE, Side::Target, &source).await?;
        self.verify_lookups(Side::Target, SOURCE, &target).await?;
        for row in &target[1..] {
            for (guard, matched) in [(Some("FALSE"), 0), (None, 1), (None, 0)] {
                self.execute(self.repair.delete(row, guard), names, matched).await?;
            }
        }
        for (old, new) in target.iter().zip(source.iter().cycle().skip(1)) {
            let columns = self.comparison.differing_columns(0, new, old);
            let update = self.repair.update(0, new, old, &columns, None)?.context("no update")?;
            self.execute(update.clone(), names, 1).await?;
            self.execute(update, names, 0).await?;
            self.expect_rows(std::slice::from_ref(new)).await?;
        }
        self.execute(self.repair.delete(&target[0], None), names, 1).await
    }
}

async fn compare_and_repair_every_type((from, to): Pair) -> Result<()> {
    let source = Database::start(from, DatabaseOptions::default()).await?;
    let other = if from == to { None } else { Some(Database::start(to, DatabaseOptions::default()).await?) };
    let target = other.as_ref().unwrap_or(&source);
    let mut sessions = Sessions {
        source: connect_with_setup(&source, READER).await?,
        target: connect_with_setup(target, READER).await?,
        writer: connect_with_setup(target, STRICT).await?,
        target_flavor: to.flavor(),
    };
    source.run(&["CREATE DATABASE src COLLATE utf8mb4_general_ci"]).await?;
    target.run(&["CREATE DATABASE dst COLLATE utf8mb4_general_ci"]).await?;
    let (cases, mut work) = (table_cases((from, to)), Vec::new());
    for (n, case) in cases.iter().enumerate() {
        sessions.source.query_drop(format!("CREATE TABLE src.t{n} ({})", case.source)).await?;
        sessions.target.query_drop(format!("CREATE TABLE dst.t{n} ({})", case.target)).await?;
        for (zone, row) in &case.rows {
            // A primary key keeps only one of the values that its collation treats as equal.
            work.extend([format!("SET time_zone='{zone}'"), format!("INSERT IGNORE src.t{n} SET {row}")]);
        }
    }
    let (binlog, mut failures) = (record_binlog(&source, &work).await?, Vec::new());
    for (n, case) in cases.iter().enumerate() {
        let verify = async {
            let mut fixture = Fixture::new(&mut sessions, &format!("t{n}")).await?;
            fixture.verify(Decoder::new(flavor(&source)), &binlog, "binary").await?;
            fixture.verify(Decoder::new(flavor(&source)), &binlog, "utf8mb4").await.context("from a file")
        };
        if let Err(error) = Box::pin(verify).await {
            failures.push(format!("({:.60}) to ({:.40}): {error:#}", case.source, case.target));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

#[tokio::test]
async fn every_type_mysql_57_to_84() -> Result<()> {
    compare_and_repair_every_type(pairs::MYSQL_57_TO_84).await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn every_type_mariadb_to_80() -> Result<()> {
        compare_and_repair_every_type(pairs::MARIADB_TO_80).await
    }

    #[tokio::test]
    async fn every_type_mysql_80_to_mariadb() -> Result<()> {
        compare_and_repair_every_type(pairs::MYSQL_80_TO_MARIADB).await
    }

    #[tokio::test]
    async fn every_type_mysql_97() -> Result<()> {
        compare_and_repair_every_type((Server::MySql97, Server::MySql97)).await
    }

    #[tokio::test]
    async fn every_type_mariadb() -> Result<()> {
        compare_and_repair_every_type(pairs::MARIADB_TO_MARIADB).await
    }

    #[tokio::test]
    async fn every_type_mysql_80_to_57() -> Result<()> {
        compare_and_repair_every_type(pairs::MYSQL_80_TO_57).await
    }
}
