//! Replicates values of every type from the binlog of a real server into a real server, in the strict session
//! of the target protocol. Rows without a key must be matched by their exact bytes.

mod diff_definitions;
mod diff_rows;
mod diff_rules;
mod diff_types;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use dm_binlog::{Decoder, Event};
use dm_schema::{
    LoadWriter, RowChange, RowWriter, RowWriterOptions, SqlFragments, SqlMode, TableDefaults, TableModel,
    TableName, TokenMode,
};
use dm_tests::{Database, DatabaseOptions, Flavor, Pair, Server, pairs};
use futures::{StreamExt, stream};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, OptsBuilder, Row, Value};

const STRICT: &str = "SET NAMES binary, time_zone='+00:00', \
    sql_mode='STRICT_ALL_TABLES,ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION'";
const READER: &str = "SET NAMES binary, time_zone='+00:00', sql_mode='ALLOW_INVALID_DATES'";

/// Columns that both server families support.
const COLUMNS: &str = "ti TINYINT, tu TINYINT UNSIGNED, si SMALLINT, su SMALLINT UNSIGNED, mi MEDIUMINT, \
    mu MEDIUMINT UNSIGNED, i INT, iu INT UNSIGNED, bi BIGINT, bu BIGINT UNSIGNED, de DECIMAL(30,10), dz DECIMAL(5,0), \
    f FLOAT, fm FLOAT(7,2), d DOUBLE, b1 BIT(1), b64 BIT(64), y YEAR, da DATE, t0 TIME, t2 TIME(2), t6 TIME(6), \
    dt DATETIME, dt3 DATETIME(3), dt6 DATETIME(6), ts TIMESTAMP NULL DEFAULT NULL, ts6 TIMESTAMP(6) NULL DEFAULT NULL, \
    c CHAR(10) CHARACTER SET utf8mb4, vc VARCHAR(100) CHARACTER SET utf8mb4, l1 VARCHAR(50) CHARACTER SET latin1, \
    gb VARCHAR(50) CHARACTER SET gbk, uc VARCHAR(50) CHARACTER SET ucs2, u16 VARCHAR(50) CHARACTER SET utf16, \
    bn BINARY(8), vb VARBINARY(50), tb TINYBLOB, bl BLOB, mb MEDIUMBLOB, tx TEXT CHARACTER SET utf8mb4, \
    lt LONGTEXT CHARACTER SET latin1, e ENUM('x','y','it''s') CHARACTER SET utf8mb4, \
    s SET('a','b','c') CHARACTER SET utf8mb4, js JSON, g GEOMETRY, \
    gen INT GENERATED ALWAYS AS (i + 1) VIRTUAL, gst INT GENERATED ALWAYS AS (i + 2) STORED, \
    upd TIMESTAMP(3) NULL DEFAULT NULL ON UPDATE CURRENT_TIMESTAMP(3)";

/// The SET list of each test row. Other columns are NULL.
const ROWS: [&str; 12] = [
    "ti=-128, tu=255, si=-32768, su=65535, mi=-8388608, mu=16777215, i=-2147483648+1, iu=4294967295, \
     bi=-9223372036854775808, bu=18446744073709551615",
    "de=-12345678901234567890.0123456789, dz=-99999, f=0.1, fm=12345.67, d=0.1",
    "f=3.4028235e38, d=1.7976931348623157e308, fm=-0.01, de=0, dz=0",
    "f=16777216, d=-5e-324, fm=0.1",
    "f=-0e0, d=-0e0",
    "b1=1, b64=0xFFFFFFFFFFFFFFFF, y=0, da='0000-00-00', dt='0000-00-00 00:00:00', ts=0, ts6=0",
    "y=2155, da='2020-00-15', dt='2020-02-31 10:00:00', dt3='9999-12-31 23:59:59.999', \
     dt6='1000-01-01 00:00:00.000001', t0='-838:59:59', t2='-838:59:58.99', t6='-00:00:00.000001', \
     ts='2038-01-19 03:14:07', ts6='1970-01-01 00:00:01.000001'",
    "c='ab  ', vc=_utf8mb4 x'27F09F9880205C0A0D00091A22C3A92020', l1=_latin1 x'E95C27', gb=_gbk x'B0A1815C', \
     uc=_ucs2 x'00E90041', u16=_utf16 x'D83DDE000041'",
    "c='', vc='', l1='', tx='', lt='', bl='', vb='', bn=''",
    "bn=x'0100000000000000', vb=x'00FF2722005C1A00', tb=x'00', bl=REPEAT(x'0027', 3000), \
     mb=REPEAT('z', 70000), tx=REPEAT(_utf8mb4 x'C3A9', 300), lt=REPEAT(_latin1 x'E9', 300)",
    "e='it''s', s='a,c', js='{\"b\": [1, 2.50, true, null, \"\u{e9}\\\\n\\\\\"\"], \"a\": {}}', g=ST_GeomFromText('POINT(1 -2)', 0)",
    "i=5, s='', e=1, js='\"x\"', upd='2001-02-03 04:05:06.789', vc='  lead'",
];

async fn connect_with_setup(db: &Database, setup: &str) -> Result<Conn> {
    let opts = OptsBuilder::from_opts(db.opts()).client_found_rows(true);
    let mut conn = Conn::new(opts).await?;
    conn.query_drop(setup).await?;
    Ok(conn)
}

async fn read_model(conn: &mut Conn, name: &TableName) -> Result<TableModel> {
    let row: Option<Row> = conn.query_first(format!("SHOW CREATE TABLE {name}")).await?;
    let sql: String = row.context("no table")?.get(1).context("no text")?;
    let mut model =
        TableModel::parse_create(&sql, SqlMode::default(), &name.schema, &TableDefaults::default())
            .with_context(|| sql.clone())?;
    model.name = name.clone();
    Ok(model)
}

/// Splits a complete binlog file into its events.
fn events(file: &[u8]) -> Vec<&[u8]> {
    let (mut out, mut at) = (Vec::new(), 4);
    while at + 19 <= file.len() {
        let size = u32::from_le_bytes(file[at + 9..at + 13].try_into().unwrap()) as usize;
        out.push(&file[at..at + size]);
        at += size;
    }
    out
}

/// Runs `work` on the source and returns the content of a binlog file with only these statements.
async fn record_binlog(db: &Database, work: &[String]) -> Result<Vec<u8>> {
    let mut conn = db.conn().await?;
    conn.query_drop("FLUSH BINARY LOGS").await?;
    let name: String = conn.query::<Row, _>("SHOW BINARY LOGS").await?.last().unwrap().get(0).unwrap();
    conn.query_drop("SET NAMES utf8mb4, time_zone='+00:00', sql_mode='ALLOW_INVALID_DATES'").await?;
    for sql in work {
        conn.query_drop(sql).await.with_context(|| sql.clone())?;
    }
    conn.query_drop("FLUSH BINARY LOGS").await?;
    conn.disconnect().await?;
    Ok(std::fs::read(db.dir().join("data").join(name))?)
}

fn flavor(db: &Database) -> dm_binlog::Flavor {
    match db.flavor() {
        Flavor::MySql => dm_binlog::Flavor::MySql,
        Flavor::MariaDb => dm_binlog::Flavor::MariaDb,
    }
}

/// Applies every row change of a binlog file to the target and checks the affected rows. With
/// `merge_updates`, the updates that can be merged are applied as one statement at the end.
async fn replay(
    db: &Database,
    file: &[u8],
    target: &mut Conn,
    tables: &[(TableModel, RowWriter)],
    merge_updates: bool,
) -> Result<u64> {
    let mut decoder = Decoder::new(flavor(db));
    let (mut pieces, mut merged) = (SqlFragments::default(), Vec::new());
    let mut changes = 0;
    for bytes in events(file) {
        let (_, event) = decoder.decode(bytes)?;
        let Event::Rows(rows) = event else { continue };
        let Some((model, writer)) =
            tables.iter().find(|(m, _)| m.name.table.as_bytes() == rows.table.table.as_ref())
        else {
            continue;
        };
        model.verify_against(&rows.table)?;
        let mut cursor = rows.cursor(&model.column_hints());
        while let Some(row) = cursor.advance()? {
            let change = match (&row.before, &row.after) {
                (None, Some(after)) => RowChange::Insert { after },
                (Some(before), Some(after)) => RowChange::Update { before, after },
                (Some(before), None) => RowChange::Delete { before },
                (None, None) => continue,
            };
            if merge_updates {
                let encoded = writer.encode(&mut pieces, change)?;
                if encoded.merges_with(merged.first().unwrap_or(&encoded), &pieces) {
                    merged.push(encoded);
                    continue;
                }
            }
            let mut sql = Vec::new();
            let expect = writer.write(&mut sql, change)?;
            let mut tokens = Vec::new();
            writer.conflict_tokens(change, &mut tokens)?;
            ensure!(!tokens.is_empty());
            let text = String::from_utf8_lossy(&sql).into_owned();
            target.query_drop(sql).await.with_context(|| text.clone())?;
            ensure!(
                target.affected_rows() == expect.rows,
                "{} rows of {}: {text}",
                target.affected_rows(),
                expect.rows
            );
            ensure!(
                target.get_warnings() == 0,
                "warnings: {text}: {:?}",
                target.query::<Row, _>("SHOW WARNINGS").await?
            );
            changes += 1;
        }
    }
    if merge_updates {
        let mut sql = Vec::new();
        let expect = tables[0].1.push_statement(&mut sql, &pieces, &merged);
        ensure!(String::from_utf8_lossy(&sql).contains("END END"), "only {} rows were merged", merged.len());
        target.query_drop(sql).await?;
        ensure!((target.affected_rows(), target.get_warnings()) == (expect.rows, 0));
    }
    Ok(changes)
}

/// Returns the sorted rows of a table, in the exact text that the load reads.
async fn read_rows(conn: &mut Conn, model: &TableModel) -> Result<Vec<Vec<Option<Vec<u8>>>>> {
    let writer = LoadWriter::new(model, model)?;
    let rows: Vec<Row> = conn.query(format!("SELECT {} FROM {}", writer.select_list(), model.name)).await?;
    let mut out: Vec<Vec<Option<Vec<u8>>>> = rows
        .into_iter()
        .map(|row| {
            row.unwrap()
                .into_iter()
                .map(|v| match v {
                    Value::NULL => None,
                    Value::Bytes(b) => Some(b),
                    other => panic!("{other:?}"),
                })
                .collect()
        })
        .collect();
    out.sort();
    Ok(out)
}

async fn replicate_every_type((from, to): Pair) -> Result<()> {
    let source = Database::start(from, DatabaseOptions::default()).await?;
    let other = if from == to { None } else { Some(Database::start(to, DatabaseOptions::default()).await?) };
    let target_db = other.as_ref().unwrap_or(&source);
    source.run(&["CREATE DATABASE src CHARACTER SET utf8mb4"]).await?;
    target_db
        .run(&[
            "CREATE DATABASE dst CHARACTER SET utf8mb4",
            "CREATE DATABASE ld CHARACTER SET utf8mb4",
            "CREATE DATABASE ln CHARACTER SET utf8mb4",
            "SET GLOBAL local_infile = ON",
        ])
        .await?;
    for (table, key) in [("k", ", PRIMARY KEY (id)"), ("n", "")] {
        let extra = match (from, to) {
            (Server::MySql97, Server::MySql97) => ", v VECTOR(2)",
            (Server::MariaDb, Server::MariaDb) => ", u UUID, i4 INET4, i6 INET6",
            _ => "",
        };
        let body = format!("(id INT NOT NULL, {COLUMNS}{extra}{key})");
        source.run(&[&format!("CREATE TABLE src.{table} {body}")]).await?;
        for schema in ["dst", "ld", "ln"] {
            target_db.run(&[&format!("CREATE TABLE {schema}.{table} {body}")]).await?;
        }
    }
    let mut reader = connect_with_setup(&source, READER).await?;
    let mut target = connect_with_setup(target_db, STRICT).await?;
    let (mut tables, mut targets) = (Vec::new(), Vec::new());
    for table in ["k", "n"] {
        let source_model = read_model(&mut reader, &TableName::new("src", table)).await?;
        let target_model = read_model(&mut target, &TableName::new("dst", table)).await?;
        let writer = RowWriter::new(&source_model, &target_model, RowWriterOptions::default())?;
        assert_eq!(writer.is_keyless(), table == "n");
        assert_eq!(*writer.token_mode() == TokenMode::Keys, table == "k");
        tables.push((source_model, writer));
        targets.push(target_model);
    }
    let mut rows: Vec<String> = ROWS.iter().map(|r| (*r).to_owned()).collect();
    if from.flavor() != to.flavor() {
        // MariaDB shows no negative zero.
        rows.retain(|row| !row.contains("-0e0"));
    }
    match (from, to) {
        (Server::MySql97, Server::MySql97) => rows.push("v=STRING_TO_VECTOR('[1.5,-2]')".to_owned()),
        (Server::MariaDb, Server::MariaDb) => rows.extend([
            "u='123e4567-e89b-12d3-a456-426655440000', i4='1.2.3.0', i6='2001:db8::ff00:42:0'".to_owned(),
            "u='01890a5d-ac96-774b-bcce-b302099a8057', i4='0.0.0.0', i6='::'".to_owned(),
            "u='ffffffff-ffff-ffff-ffff-ffffffffffff', i6='::ffff:1.2.3.4'".to_owned(),
        ]),
        _ => {}
    }
    // Insert the rows, update each to the values of the next row, and delete half of them.
    let mut work = Vec::new();
    for table in ["k", "n"] {
        work.extend(
            rows.iter().enumerate().map(|(n, set)| format!("INSERT INTO src.{table} SET id={n}, {set}")),
        );
    }
    let inserts = record_binlog(&source, &work).await?;
    let changes = replay(&source, &inserts, &mut target, &tables, false).await?;
    assert_eq!(changes as usize, 2 * rows.len());
    compare_tables(&mut reader, &mut target, &tables, &targets).await?;

    // Copy the same rows with the INSERT of the load.
    for ((source_model, _), target_model) in tables.iter().zip(&targets) {
        let into = target_model.renamed(TableName::new("ld", target_model.name.table.clone()));
        let load = LoadWriter::new(source_model, &into)?;
        let mut sql = Vec::new();
        load.push_insert_header(&mut sql);
        for (n, row) in read_rows(&mut reader, source_model).await?.iter().enumerate() {
            load.push_row(&mut sql, n == 0, row)?;
        }
        target.query_drop(sql).await.context("load")?;
        assert_eq!(target.get_warnings(), 0);
        compare_table(&mut reader, &mut target, source_model, &into).await?;

        // Copy them with LOAD DATA.
        let into = target_model.renamed(TableName::new("ln", target_model.name.table.clone()));
        let lines = LoadWriter::new(source_model, &into)?
            .load_data_writer()
            .context("the table does not support LOAD DATA")?;
        let mut text = Vec::new();
        for row in read_rows(&mut reader, source_model).await? {
            lines.push_row(&mut text, &row)?;
        }
        target.set_infile_handler(async move { Ok(stream::iter([Ok(Bytes::from(text))]).boxed()) });
        target.query_drop(lines.statement()).await.context("LOAD DATA failed")?;
        ensure!(target.get_warnings() == 0, "{:?}", target.query::<Row, _>("SHOW WARNINGS").await?);
        assert_eq!(target.affected_rows() as usize, rows.len());
        compare_table(&mut reader, &mut target, source_model, &into).await?;
    }

    let mut work = Vec::new();
    for table in ["k", "n"] {
        for n in 0..rows.len() {
            let set = &rows[(n + 1) % rows.len()];
            work.push(format!("UPDATE src.{table} SET {set}, upd=COALESCE(upd, '2001-01-01') WHERE id={n}"));
        }
        work.push(format!("DELETE FROM src.{table} WHERE id % 2 = 0"));
        work.push(format!("UPDATE src.{table} SET id=id+100, upd='2003-03-03'"));
    }
    let file = record_binlog(&source, &work).await?;
    assert!(replay(&source, &file, &mut target, &tables, false).await? as usize >= 2 * rows.len());
    compare_tables(&mut reader, &mut target, &tables, &targets).await?;

    // Merge many rows into one UPDATE. Some groups of rows have only NULL in a column.
    let ids = 1000..1000 + 5 * rows.len();
    let work: Vec<String> = ids.clone().map(|id| format!("INSERT INTO src.k SET id={id}")).collect();
    replay(&source, &record_binlog(&source, &work).await?, &mut target, &tables, false).await?;
    let work: Vec<String> =
        ids.map(|id| format!("UPDATE src.k SET {} WHERE id={id}", rows[id % rows.len()])).collect();
    replay(&source, &record_binlog(&source, &work).await?, &mut target, &tables, true).await?;
    compare_tables(&mut reader, &mut target, &tables, &targets).await
}

async fn compare_tables(
    reader: &mut Conn,
    target: &mut Conn,
    tables: &[(TableModel, RowWriter)],
    targets: &[TableModel],
) -> Result<()> {
    for ((source_model, _), target_model) in tables.iter().zip(targets) {
        compare_table(reader, target, source_model, target_model).await?;
    }
    Ok(())
}

async fn compare_table(
    reader: &mut Conn,
    target: &mut Conn,
    from: &TableModel,
    to: &TableModel,
) -> Result<()> {
    let (a, b) = (read_rows(reader, from).await?, read_rows(target, to).await?);
    ensure!(a.len() == b.len(), "{} rows and {}", a.len(), b.len());
    let names: Vec<_> = from.columns.iter().filter(|c| !c.is_generated()).map(|c| &c.name).collect();
    for (x, y) in a.iter().zip(&b) {
        for (i, (p, q)) in x.iter().zip(y).enumerate() {
            let text = |v: &Option<Vec<u8>>| v.as_ref().map(|v| String::from_utf8_lossy(v).into_owned());
            // The whitespace in JSON differs: MariaDB keeps the text, and MySQL reformats it.
            let json = p.is_some() && q.is_some() && names[i] == "js";
            let (p, q) = if json { (normalise_json(p), normalise_json(q)) } else { (p.clone(), q.clone()) };
            let (p, q) = (&p, &q);
            ensure!(p == q, "{} column {}: {:?} and {:?}", to.name, names[i], text(p), text(q));
        }
    }
    Ok(())
}

/// Returns the sorted bytes of a JSON text without spaces and zeros, because the servers differ in key order,
/// whitespace and the format of 2.50.
fn normalise_json(text: &Option<Vec<u8>>) -> Option<Vec<u8>> {
    text.as_ref().map(|t| {
        let mut t: Vec<u8> = t.iter().copied().filter(|b| !matches!(b, b' ' | b'0')).collect();
        t.sort_unstable();
        t
    })
}

#[tokio::test]
async fn every_type_mariadb() -> Result<()> {
    replicate_every_type(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test]
async fn every_type_mysql() -> Result<()> {
    replicate_every_type(pairs::MYSQL_80_TO_84).await
}

#[tokio::test]
async fn every_type_mysql_97() -> Result<()> {
    replicate_every_type((Server::MySql97, Server::MySql97)).await
}

/// Replicates changes of keyless rows that differ only in case, accent, trailing space, the sign of zero or
/// NULL.
async fn keyless_rows_are_matched_exactly(which: Flavor) -> Result<()> {
    let db = Database::start(which, DatabaseOptions::default()).await?;
    db.run(&["CREATE DATABASE src CHARACTER SET utf8mb4", "CREATE DATABASE dst CHARACTER SET utf8mb4"])
        .await?;
    db.run(&["CREATE TABLE src.n (v VARCHAR(10), c CHAR(5), l VARCHAR(10) CHARACTER SET latin1, f FLOAT, d DOUBLE)"])
        .await?;
    // The latin1 column is utf8mb4 on the target, so the same value has different bytes.
    db.run(&["CREATE TABLE dst.n (v VARCHAR(10), c CHAR(5), l VARCHAR(10), f FLOAT, d DOUBLE)"]).await?;
    let mut reader = connect_with_setup(&db, READER).await?;
    let mut target = connect_with_setup(&db, STRICT).await?;
    let from = read_model(&mut reader, &TableName::new("src", "n")).await?;
    let to = read_model(&mut target, &TableName::new("dst", "n")).await?;
    let writer = RowWriter::new(&from, &to, RowWriterOptions::default())?;
    let tables = [(from.clone(), writer)];

    let mut values = Vec::new();
    for text in ["'a'", "'A'", "'\u{e9}'", "'e'", "'a '", "''", "NULL", "'\u{df}'", "'ss'"] {
        values.push(format!("({text},{text},{text},0.1,0.1)"));
    }
    for float in ["0.1", "-0e0", "0e0", "NULL", "16777216", "0.10000001", "3.4e38", "1e-45"] {
        values.push(format!("('x','x','x',{float},{float})"));
    }
    let all = values.join(",");
    let insert = format!("INSERT INTO src.n VALUES {all}");
    let mut work = vec![insert.clone(), insert];
    // Every row exists twice. Delete one copy and update the other, so each change must affect only one row.
    let conditions: Vec<String> = values
        .iter()
        .map(|row| {
            let parts: Vec<&str> = row.trim_matches(['(', ')']).split(',').collect();
            let negative = parts[4] == "-0e0";
            let zero = parts[4] == "-0e0" || parts[4] == "0e0";
            let sign = match (zero, negative) {
                (true, true) => " AND LEFT(d,1)=LEFT(-0e0,1)",
                (true, false) => " AND LEFT(d,1)=LEFT(0e0,1)",
                _ => "",
            };
            format!(
                "BINARY v <=> BINARY CONVERT({} USING utf8mb4) AND d <=> {}{sign} LIMIT 1",
                parts[0], parts[4]
            )
        })
        .collect();
    for condition in &conditions {
        work.push(format!("DELETE FROM src.n WHERE {condition}"));
    }
    for (n, condition) in conditions.iter().enumerate() {
        work.push(format!("UPDATE src.n SET c='{n}' WHERE {condition}"));
    }
    let file = record_binlog(&db, &work).await?;
    let changes = replay(&db, &file, &mut target, &tables, false).await?;
    assert_eq!(changes as usize, 4 * values.len());
    // The latin1 and utf8mb4 bytes differ, so convert both sides to utf8mb4.
    let list = |schema: &str| {
        format!(
            "SELECT CONCAT_WS('|', IFNULL(HEX(v),'-'), IFNULL(HEX(c),'-'), \
             IFNULL(HEX(CONVERT(l USING utf8mb4)),'-'), IFNULL(f*1e0,'-'), IFNULL(d,'-')) FROM {schema}.n"
        )
    };
    let mut a: Vec<Vec<u8>> = reader.query(list("src")).await?;
    let mut b: Vec<Vec<u8>> = target.query(list("dst")).await?;
    a.sort();
    b.sort();
    let text =
        |rows: &[Vec<u8>]| rows.iter().map(|r| String::from_utf8_lossy(r).into_owned()).collect::<Vec<_>>();
    assert_eq!(text(&a), text(&b));
    assert_eq!(a.len(), values.len());
    Ok(())
}

#[tokio::test]
async fn keyless_rows_are_matched_exactly_mariadb() -> Result<()> {
    keyless_rows_are_matched_exactly(Flavor::MariaDb).await
}

#[tokio::test]
async fn keyless_rows_are_matched_exactly_mysql() -> Result<()> {
    keyless_rows_are_matched_exactly(Flavor::MySql).await
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn every_type_mysql_to_mariadb() -> Result<()> {
        replicate_every_type(pairs::MYSQL_80_TO_MARIADB).await
    }
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn every_type_mariadb_to_mysql() -> Result<()> {
        replicate_every_type((Server::MariaDb, Server::MySql84)).await
    }
}
