//! Measures MariaDB's CPU time per updated row for several forms of statement.
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use dm_tests::{Database, Flavor, within};
use futures::{StreamExt as _, stream};
use mysql_async::{Conn, prelude::Queryable};

use super::{
    percentile, server_options,
    usage::ProcessUsage,
    workload::{self, SCHEMA},
};

const TIMEOUT: Duration = Duration::from_secs(600);
const ROWS_PER_TRANSACTION: u32 = 1000;
const ROWS: u32 = 50_000;
/// Each round runs every form once. The median is reported.
const ROUNDS: u32 = 5;
const JOIN: &str = "UPDATE n STRAIGHT_JOIN t0 ON t0.id = n.id SET t0.k = n.k, t0.pad = n.pad";

#[derive(Debug, Clone, Copy)]
enum Form {
    /// `SET c = CASE id WHEN .. WHERE id IN (..)`, 100 rows to a statement.
    Case,
    /// raft-dm's form: a CASE for every ten rows, nested in a CASE that selects the group.
    CaseOfCases,
    /// Nested CASEs with `WHERE id BETWEEN`.
    CaseOfCasesRange,
    /// raft-dm's form for consecutive ids: `SET c = ELT(id - first + 1, ..)`, 500 rows to a statement.
    EltRange,
    /// A multi-row INSERT into a temporary table, and a join.
    InsertAndJoin,
    /// The same with LOAD DATA.
    LoadDataAndJoin,
    /// A join with a list of values.
    ValuesJoin,
    /// A prepared UPDATE, executed once with arrays.
    PreparedArrays,
    /// `INSERT .. ON DUPLICATE KEY UPDATE` of full rows, which does not detect a missing row.
    Upsert,
    /// One UPDATE of a range without values to parse, which shows the cost of the row changes alone.
    NoValues,
}

/// Id, and the two columns that change.
type Change = (u32, u32, String);

impl Form {
    const ALL: [Self; 10] = [
        Self::Case,
        Self::CaseOfCases,
        Self::CaseOfCasesRange,
        Self::EltRange,
        Self::InsertAndJoin,
        Self::LoadDataAndJoin,
        Self::ValuesJoin,
        Self::PreparedArrays,
        Self::Upsert,
        Self::NoValues,
    ];

    fn case_statement(self, rows: &[Change]) -> String {
        let last = |rows: &[Change]| rows.last().map_or(0, |(id, ..)| *id);
        let value = |when: fn(&Change) -> String| {
            let case = |rows| format!("CASE id {} END", join_changes(rows, " ", when));
            let group = |rows| format!("WHEN id<={} THEN {}", last(rows), case(rows));
            match self {
                Self::Case => case(rows),
                _ => format!("CASE {} END", rows.chunks(10).map(group).collect::<Vec<_>>().join(" ")),
            }
        };
        let k = value(|(id, k, _)| format!("WHEN {id} THEN {k}"));
        let pad = value(|(id, _, pad)| format!("WHEN {id} THEN '{pad}'"));
        let ids = match self {
            Self::CaseOfCasesRange => format!("BETWEEN {} AND {}", last(&rows[..1]), last(rows)),
            _ => format!("IN ({})", join_changes(rows, ",", |(id, ..)| id.to_string())),
        };
        format!("UPDATE t0 FORCE INDEX (PRIMARY) SET k={k},pad={pad} WHERE id {ids}")
    }

    async fn write(self, conn: &mut Conn, changes: &[Change]) -> Result<()> {
        let values = || join_changes(changes, ",", |(id, k, pad)| format!("({id},{k},'{pad}')"));
        let sql = match self {
            Self::Case | Self::CaseOfCases | Self::CaseOfCasesRange => {
                changes.chunks(100).map(|rows| self.case_statement(rows)).collect::<Vec<_>>().join(";")
            }
            Self::EltRange => changes.chunks(500).map(elt_statement).collect::<Vec<_>>().join(";"),
            Self::InsertAndJoin => format!("DELETE FROM n;INSERT INTO n VALUES {};{JOIN}", values()),
            Self::LoadDataAndJoin => {
                let lines =
                    Bytes::from(join_changes(changes, "", |(id, k, pad)| format!("{id}\t{k}\t{pad}\n")));
                conn.set_infile_handler(async { Ok(stream::iter([Ok(lines)]).boxed()) });
                format!("DELETE FROM n;LOAD DATA LOCAL INFILE 'rows' INTO TABLE n;{JOIN}")
            }
            Self::ValuesJoin => {
                let rows = format!("(WITH v (id, k, pad) AS (VALUES {}) SELECT * FROM v) n ", values());
                JOIN.replacen("n ", &rows, 1)
            }
            Self::PreparedArrays => {
                let rows = changes.iter().map(|(id, k, pad)| (k, pad, id));
                return Ok(conn.exec_batch("UPDATE t0 SET k = ?, pad = ? WHERE id = ?", rows).await?);
            }
            Self::Upsert => {
                let rows = join_changes(changes, ",", |(id, k, pad)| {
                    format!("({id},{k},'{}','{pad}')", pad.repeat(3))
                });
                format!(
                    "INSERT INTO t0 VALUES {rows} ON DUPLICATE KEY UPDATE k = VALUES(k), pad = VALUES(pad)"
                )
            }
            Self::NoValues => {
                let Some((first, k, pad)) = changes.first() else { return Ok(()) };
                let (more, end) = (k - initial_k(*first), first + ROWS_PER_TRANSACTION);
                format!(
                    "UPDATE t0 SET k = id * 7 % 100003 + {more}, pad = '{pad}' WHERE id >= {first} AND id < {end}"
                )
            }
        };
        Ok(conn.query_drop(sql).await?)
    }
}

fn elt_statement(rows: &[Change]) -> String {
    let [first, last] = [rows.first(), rows.last()].map(|row| row.map_or(0, |(id, ..)| *id));
    let k = join_changes(rows, ",", |(_, k, _)| k.to_string());
    let pad = join_changes(rows, ",", |(.., pad)| format!("'{pad}'"));
    format!(
        "UPDATE t0 FORCE INDEX (PRIMARY) SET k=ELT(id-{first}+1,{k}),pad=ELT(id-{first}+1,{pad}) \
         WHERE id BETWEEN {first} AND {last}"
    )
}

fn join_changes(changes: &[Change], separator: &str, text: fn(&Change) -> String) -> String {
    changes.iter().map(text).collect::<Vec<_>>().join(separator)
}

/// Returns the value of column `k` with which row `id` is created.
fn initial_k(id: u32) -> u32 {
    id * 7 % 100_003
}

/// Prints the server's CPU time for a row of the table of `bench-sync`, in each form.
pub async fn run() -> Result<()> {
    let target = Database::start(Flavor::MariaDb, server_options()).await?;
    within(TIMEOUT, "fill the table", workload::create(&target)).await?;
    let mut conn = target.conn().await?;
    let session = format!(
        "USE {SCHEMA};SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED;\
         CREATE TEMPORARY TABLE n (id INT NOT NULL, k INT NOT NULL, pad CHAR(60) NOT NULL) ENGINE=MEMORY DEFAULT CHARSET=latin1"
    );
    conn.query_drop(session).await?;
    let usage = ProcessUsage::for_pid(target.pid()?);
    let mut times = Form::ALL.map(|_| Vec::new());
    let mut pass = 0;
    for _ in 0..ROUNDS {
        for (form, times) in Form::ALL.into_iter().zip(&mut times) {
            pass += 1;
            let before = usage.cpu()?;
            within(TIMEOUT, "update the table", update_all(&mut conn, form, pass)).await?;
            times.push(usage.cpu()? - before);
            let count = format!("SELECT COUNT(*) FROM t0 WHERE k = id * 7 % 100003 + {pass}");
            ensure!(conn.query_first(count).await? == Some(ROWS), "{form:?} has not changed every row");
        }
    }
    println!("microseconds of the server's CPU time per row");
    for (form, times) in Form::ALL.into_iter().zip(times) {
        let median = percentile(&times, 50).unwrap_or_default();
        println!("{:<16} {:>5.1}", format!("{form:?}"), median.as_secs_f64() * 1e6 / f64::from(ROWS));
    }
    Ok(())
}

async fn update_all(conn: &mut Conn, form: Form, pass: u32) -> Result<()> {
    let changes: Vec<Change> =
        (1..=ROWS).map(|id| (id, initial_k(id) + pass, format!("{:032x}", id + pass))).collect();
    for batch in changes.chunks(ROWS_PER_TRANSACTION as usize) {
        conn.query_drop("BEGIN").await?;
        form.write(conn, batch).await?;
        conn.query_drop("COMMIT").await?;
    }
    Ok(())
}
