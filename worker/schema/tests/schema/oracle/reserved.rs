//! Checks that the target accepts DDL whose identifiers are reserved words only in the target's server
//! family.
use anyhow::{Context, Result};
use dm_schema::SqlMode;
use dm_schema::ddl::{parse, quote_names};
use dm_schema::lex::{TokenKind, tokenize};
use dm_tests::{Database, DatabaseOptions, Flavor};
use mysql_async::Conn;
use mysql_async::prelude::Queryable as _;

use crate::corpus::{Case, corpus};

/// Words that only MySQL reserves.
const BY_MYSQL: [&str; 12] = [
    "rank",
    "groups",
    "system",
    "lead",
    "lag",
    "ntile",
    "empty",
    "of",
    "cube",
    "dense_rank",
    "grouping",
    "first_value",
];
/// Words that only MariaDB reserves.
const BY_MARIADB: [&str; 6] =
    ["offset", "parse_vcol_expr", "do_domain_ids", "returning", "stats_persistent", "page_checksum"];
/// The column, key and partition names of the corpus that the reserved words replace, in order.
const NAMES: [&str; 12] = ["a", "b", "c", "id", "n", "k", "p0", "i", "u", "g", "uq", "p1"];

/// Replaces the identifiers in `NAMES` with `words`. Returns `None` if the statement has none of them.
fn with_words(sql: &str, mode: SqlMode, words: &[&str]) -> Option<String> {
    let mut out = String::new();
    let mut at = 0;
    for token in tokenize(sql, mode).ok()? {
        let place = NAMES.iter().position(|n| token.kind == TokenKind::Word && token.text == *n);
        if let Some(word) = place.and_then(|n| words.get(n)) {
            out.push_str(&sql[at..token.start]);
            out.push_str(word);
            at = token.end;
        }
    }
    (at > 0).then(|| out + &sql[at..])
}

/// Runs the setup and the statements in a new database. The inner result holds the server's first error.
async fn try_statements(
    conn: &mut Conn,
    schema: &str,
    setup: &[String],
    statements: &[String],
) -> Result<std::result::Result<(), String>> {
    conn.query_drop(format!("CREATE DATABASE {schema}")).await?;
    conn.query_drop(format!("USE {schema}")).await?;
    for sql in setup.iter().chain(statements) {
        if let Err(error) = conn.query_drop(sql).await {
            return Ok(Err(format!("{error}: {sql}")));
        }
    }
    Ok(Ok(()))
}

fn quoted_statements(sql: &str, mode: SqlMode, schema: &str) -> Result<Vec<String>> {
    Ok(parse(sql, mode, schema)?.iter().map(|s| quote_names(s.canonical()).into_owned()).collect())
}

/// Checks that the target accepts the corpus statements that the source accepts with `words` as identifiers.
/// Returns how many were checked.
async fn replicate_corpus(
    source: &mut Conn,
    target: &mut Conn,
    cases: &[Case],
    words: &[&str],
) -> Result<usize> {
    let (mut followed, mut wrong) = (0, Vec::new());
    for (number, case) in cases.iter().enumerate() {
        let named = case.names.iter().flatten().all(|n| n.starts_with("d."));
        // Test every second case, because each case creates a database on both servers.
        if case.mode != SqlMode::default() || !named || case.sql.contains("`d`") || number % 2 == 1 {
            continue;
        }
        let Some(sql) = with_words(&case.sql, case.mode, words) else { continue };
        let or_same = |s: &String| with_words(s, SqlMode::default(), words).unwrap_or_else(|| s.clone());
        let setup: Vec<String> = case.setup.iter().map(or_same).collect();
        let schema = format!("{}_{number}", words[0]);
        let Ok(statements) = parse(&sql, case.mode, &schema) else { continue };
        if !statements.iter().all(|s| s.kind.is_ddl() && !s.rows_follow)
            || try_statements(source, &schema, &setup, std::slice::from_ref(&sql)).await?.is_err()
        {
            continue;
        }
        let mut prepared = Vec::new();
        for text in &setup {
            prepared.extend(quoted_statements(text, SqlMode::default(), &schema)?);
        }
        let error = try_statements(target, &schema, &prepared, &quoted_statements(&sql, case.mode, &schema)?)
            .await?
            .err();
        // Ignore statements that the target also rejects with ordinary names.
        let plain = format!("plain_{schema}");
        if let Some(error) = error
            && try_statements(target, &plain, &case.setup, std::slice::from_ref(&case.sql)).await?.is_ok()
        {
            wrong.push(format!("{}: {error}", case.place));
        }
        followed += 1;
    }
    anyhow::ensure!(wrong.is_empty(), "{} of {followed} wrong:\n{}", wrong.len(), wrong.join("\n"));
    Ok(followed)
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn words_that_only_the_target_reserves_are_names() -> Result<()> {
        let options = DatabaseOptions { gtid: false, binlog: false, ..DatabaseOptions::default() };
        let (mysql, mariadb) = tokio::try_join!(
            Database::start(Flavor::MySql, options.clone()),
            Database::start(Flavor::MariaDb, options)
        )?;
        let cases = corpus();
        let (mut one, mut two) = (mariadb.conn().await?, mysql.conn().await?);
        let to_mysql =
            replicate_corpus(&mut one, &mut two, &cases, &BY_MYSQL).await.context("from MariaDB to MySQL")?;
        let to_mariadb = replicate_corpus(&mut two, &mut one, &cases, &BY_MARIADB)
            .await
            .context("from MySQL to MariaDB")?;
        assert!(to_mysql > 120 && to_mariadb > 100, "{to_mysql} {to_mariadb}");
        Ok(())
    }
}
