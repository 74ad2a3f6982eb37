//! Compares the results of filter expressions with those of MySQL and MariaDB for the same rows.
use anyhow::{Context, Result};
use dm_binlog::Value;
use dm_schema::{Expression, SqlMode, TableDefaults, TableModel};
use dm_tests::{Database, DatabaseOptions, Flavor};
use mysql_async::prelude::Queryable as _;
use mysql_async::{Row, Value as Sql};

use super::expression_computed::COMPUTED;
use super::expression_corpus::{COLUMNS, COMPOUND_CONDITIONS, PATTERNS};
use super::expression_draw::ExpressionGenerator;

const OPERATORS: [&str; 8] = ["=", "<>", "!=", "<", "<=", ">", ">=", "<=>"];
/// The maximum number of evaluations per 1000 that may fail as uncertain.
const MAX_UNDECIDED_PER_THOUSAND: usize = 140;
/// The number of random expressions. Unsupported expressions are not compared.
const RANDOM_EXPRESSIONS: usize = 4000;
/// The minimum number of random expressions that must be supported.
const MIN_SUPPORTED: usize = 1000;

fn corpus_expressions() -> Vec<String> {
    let mut all: Vec<String> = COMPOUND_CONDITIONS.iter().map(|e| (*e).to_owned()).collect();
    for column in COLUMNS {
        let name = column.name;
        for (n, literal) in column.literals.iter().enumerate() {
            for op in [OPERATORS[n % 8], OPERATORS[(n + 3) % 8], OPERATORS[(n + 5) % 8]] {
                all.push(format!("{name} {op} {literal}"));
            }
            all.push(format!("{literal} {} {name}", OPERATORS[(n + 4) % 8]));
        }
        // LIKE is rejected for columns other than strings.
        let strings = column.literals.iter().all(|l| l.starts_with('\'') || *l == "NULL");
        let has_own_format = ["DATE", "TIME", "@"].iter().any(|start| column.definition.starts_with(start));
        for (n, pattern) in PATTERNS.iter().enumerate().filter(|_| strings && !has_own_format) {
            // Characters above ASCII are compared with utf8mb4 and bytes only.
            if ["l1", "lb", "bi"].contains(&name) && !pattern.is_ascii() {
                continue;
            }
            all.push(format!("{name} LIKE {pattern}"));
            if n % 3 == 0 {
                all.push(format!("{name} NOT LIKE {pattern}"));
            }
        }
        let texts = column.literals.iter().filter(|l| l.starts_with('\'')).copied();
        let numbers = column.literals.iter().filter(|l| !l.starts_with('\'')).copied();
        for list in [texts.collect::<Vec<_>>(), numbers.collect()] {
            for some in list.chunks(3).filter(|s| s.len() > 1) {
                all.push(format!("{name} IN ({})", some.join(", ")));
                all.push(format!("{name} NOT IN ({})", some.join(", ")));
                all.push(format!("{name} BETWEEN {} AND {}", some[0], some[1]));
                all.push(format!("{name} NOT BETWEEN {} AND {}", some[1], some[0]));
            }
        }
    }
    all
}

fn definition_for(text: &str, flavor: Flavor) -> String {
    let [ci, nopad, cs] = match flavor {
        Flavor::MySql => ["utf8mb4_0900_ai_ci", "utf8mb4_0900_bin", "utf8mb4_0900_as_cs"],
        Flavor::MariaDb => ["utf8mb4_uca1400_ai_ci", "utf8mb4_nopad_bin", "utf8mb4_uca1400_as_cs"],
    };
    if let Some(mariadb_type) = text.strip_prefix('@') {
        return if flavor == Flavor::MySql { "VARBINARY(40)" } else { mariadb_type.trim_end_matches('@') }
            .to_owned();
    }
    text.replace("@0900@", ci).replace("@nopad_bin@", nopad).replace("@as_cs@", cs)
}

/// Returns an expression for what the column stores, without a conversion for the session.
fn stored_value(column: &dm_schema::Column) -> String {
    use dm_schema::TypeKind::*;
    let name = &column.name;
    match (column.ty.kind, column.charset.as_deref()) {
        (Set, _) => format!("CONCAT({name} + 0)"),
        (Timestamp, _) => format!("IF({name} = 0, '0.0', UNIX_TIMESTAMP({name}))"),
        (Uuid | Inet4 | Inet6, _) | (_, Some("latin1")) => format!("CAST({name} AS BINARY)"),
        _ => name.clone(),
    }
}

/// Converts a query result to the value that the binlog decoder would return.
fn to_binlog_value<'a>(column: &dm_schema::Column, value: &'a Sql) -> Result<Value<'a>> {
    use dm_schema::TypeKind::*;
    let fsp = column.ty.length.unwrap_or(0) as u8;
    Ok(match (column.ty.kind, value) {
        (_, Sql::NULL) => Value::Null,
        (Year, Sql::Int(y)) => Value::Year(u16::try_from(*y)?),
        (Year, Sql::UInt(y)) => Value::Year(u16::try_from(*y)?),
        (_, Sql::Int(n)) if column.ty.unsigned => Value::UInt(u64::try_from(*n)?),
        (_, Sql::Int(n)) => Value::Int(*n),
        (_, Sql::UInt(n)) => Value::UInt(*n),
        (_, Sql::Float(x)) => Value::Float(*x),
        (_, Sql::Double(x)) => Value::Double(*x),
        (Bit, Sql::Bytes(b)) => Value::Bit(b.iter().fold(0, |n, b| n << 8 | u64::from(*b))),
        (Enum, Sql::Bytes(b)) => {
            let at =
                column.ty.labels.iter().position(|l| l.as_bytes() == b.as_slice()).context("no member")?;
            Value::Enum(at as u16 + 1)
        }
        (Set, Sql::Bytes(mask)) => Value::Set(std::str::from_utf8(mask)?.parse()?),
        (Timestamp, Sql::Bytes(text)) => {
            let (secs, millis) = std::str::from_utf8(text)?.split_once('.').context("no fraction")?;
            Value::Timestamp { secs: secs.parse()?, micros: millis.parse::<u32>()? * 1000, fsp }
        }
        // The binlog omits trailing zero bytes.
        (Binary | Uuid | Inet4 | Inet6, Sql::Bytes(b)) => {
            Value::Bytes(&b[..b.iter().rposition(|b| *b != 0).map_or(0, |i| i + 1)])
        }
        (_, Sql::Bytes(b)) => Value::Bytes(b),
        (Date, Sql::Date(y, m, d, ..)) => Value::Date { y: *y, m: *m, d: *d },
        (_, Sql::Date(y, mo, d, h, mi, s, micros)) => {
            Value::DateTime { y: *y, mo: *mo, d: *d, h: *h, mi: *mi, s: *s, micros: *micros, fsp }
        }
        (_, Sql::Time(negative, days, h, m, s, micros)) => Value::Time {
            negative: *negative,
            h: u16::try_from(*days * 24 + u32::from(*h))?,
            m: *m,
            s: *s,
            micros: *micros,
            fsp,
        },
    })
}

async fn compare_with_server(database: &Database) -> Result<()> {
    let flavor = database.flavor();
    let mut conn = database.conn().await?;
    conn.query_drop("SET NAMES utf8mb4").await?;
    conn.query_drop("SET sql_mode = '', time_zone = '+00:00'").await?;
    let maria_11 =
        "SELECT COUNT(*) FROM information_schema.COLLATIONS WHERE COLLATION_NAME LIKE '%uca1400_ai_ci'";
    let uca1400: Option<u64> = conn.query_first(maria_11).await?;
    anyhow::ensure!(flavor == Flavor::MySql || uca1400 > Some(0), "a MariaDB without uca1400");
    conn.query_drop("CREATE DATABASE expressions").await?;
    conn.query_drop("USE expressions").await?;
    let columns: Vec<String> =
        COLUMNS.iter().map(|c| format!("{} {}", c.name, definition_for(c.definition, flavor))).collect();
    conn.query_drop(format!("CREATE TABLE t (id INT PRIMARY KEY, {})", columns.join(", "))).await?;
    let rows = COLUMNS.iter().map(|c| c.values.len()).max().unwrap_or(0);
    for row in 0..rows {
        // Use a different stride for each column to vary the combinations of values.
        let values: Vec<&str> = COLUMNS
            .iter()
            .enumerate()
            .map(|(n, c)| c.values[(row + row / c.values.len() * n) % c.values.len()])
            .collect();
        conn.query_drop(format!("INSERT INTO t VALUES ({row}, {})", values.join(", "))).await?;
    }
    let create: Row = conn.query_first("SHOW CREATE TABLE t").await?.context("no table")?;
    let create: String = create.get(1).context("no text")?;
    let model =
        TableModel::parse_create(&create, SqlMode::default(), "expressions", &TableDefaults::default())?;
    let list: Vec<String> = model.columns.iter().map(stored_value).collect();
    let stored: Vec<Row> = conn.exec(format!("SELECT {} FROM t ORDER BY id", list.join(", ")), ()).await?;
    let (mut answers, mut undecided, mut wrong) = (0, 0, Vec::new());
    let mut expressions = corpus_expressions();
    expressions.extend(COMPUTED.iter().map(|e| (*e).to_owned()));
    let fixed_count = expressions.len();
    let mut draw = ExpressionGenerator::new();
    expressions.extend((0..RANDOM_EXPRESSIONS).map(|n| draw.condition(n % 3)));
    let (mut supported, mut errors, mut decided) = (0, 0, 0);
    for (number, text) in expressions.iter().enumerate() {
        let bound =
            Expression::parse(text).and_then(|e| e.bind(&model)).map_err(|e| anyhow::anyhow!("{text}: {e}"));
        let bound = match bound {
            Ok(bound) => {
                supported += usize::from(number >= fixed_count);
                bound
            }
            Err(_) if number >= fixed_count => continue,
            // A bare column is not supported as a condition.
            Err(error) if text == "dc" => {
                anyhow::ensure!(error.to_string().contains("is not a condition"));
                continue;
            }
            Err(error) => {
                wrong.push(format!("refused {error}"));
                continue;
            }
        };
        let select = format!("SELECT IF(({text}) IS NULL, NULL, IF(({text}), 1, 0)) FROM t");
        let theirs: Vec<Result<Option<i64>, String>> =
            match conn.query::<Option<i64>, _>(format!("{select} ORDER BY id")).await {
                Ok(all) => all.into_iter().map(Ok).collect(),
                // A single row may have caused the error, such as an overflow, so query each row separately.
                Err(mysql_async::Error::Server(_)) => {
                    let mut each = Vec::new();
                    for id in 0..rows {
                        let one = conn.query_first(format!("{select} WHERE id = {id}")).await;
                        each.push(match one {
                            Ok(value) => Ok(value.context("no row")?),
                            Err(mysql_async::Error::Server(error)) => Err(error.message),
                            Err(error) => return Err(error.into()),
                        });
                    }
                    each
                }
                Err(error) => return Err(error.into()),
            };
        anyhow::ensure!(theirs.len() == rows && stored.len() == rows, "{text}: rows");
        for (theirs, row) in theirs.iter().zip(&stored) {
            let values: Vec<Option<Value<'_>>> = model
                .columns
                .iter()
                .enumerate()
                .map(|(n, c)| to_binlog_value(c, row.as_ref(n).context("no value")?).map(Some))
                .collect::<Result<_>>()?;
            answers += 1;
            match (bound.evaluate(&values), theirs) {
                (Err(_), Err(_)) => errors += 1,
                (Err(_), Ok(_)) => undecided += 1,
                // If one operand determines the result, an overflow in the other is ignored.
                (Ok(_), Err(_)) if text.contains(" AND ") || text.contains(" OR ") => decided += 1,
                (Ok(ours), Ok(theirs)) if ours == theirs.map(|n| n == 1) => {}
                (ours, theirs) => {
                    let id = &values[0];
                    wrong.push(format!("{flavor:?} {text} of row {id:?} is {theirs:?}, not {ours:?}"));
                }
            }
        }
    }
    conn.disconnect().await?;
    println!(
        "{flavor:?}: {} expressions, {supported} of {RANDOM_EXPRESSIONS} random ones supported, {answers} answers, {undecided} undecided, {errors} \
         errors on both sides, {decided} of the server only",
        fixed_count + supported
    );
    wrong.dedup();
    assert!(wrong.is_empty(), "{flavor:?}: {} wrong:\n{}", wrong.len(), wrong.join("\n"));
    assert!(supported >= MIN_SUPPORTED && errors > 0, "{supported} taken, {errors} errors");
    assert!(
        expressions.len() > 900 && undecided * 1000 <= answers * MAX_UNDECIDED_PER_THOUSAND,
        "{undecided} of {answers}"
    );
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn expression_results_match_the_servers() -> Result<()> {
        let options = DatabaseOptions { gtid: false, binlog: false, ..DatabaseOptions::default() };
        let (mysql, mariadb) = tokio::try_join!(
            Database::start(Flavor::MySql, options.clone()),
            Database::start(Flavor::MariaDb, options)
        )?;
        for database in [&mysql, &mariadb] {
            compare_with_server(database).await?;
        }
        Ok(())
    }
}
