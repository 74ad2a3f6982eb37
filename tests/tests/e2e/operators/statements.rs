//! The master splits and checks the statements of `binlog replace` and `binlog inject`.

use anyhow::Result;
use dm_schema::{SqlMode, check_ddl_syntax, ddl::parse, lex::editable_statement};
use dm_tests::{Server, call_http};
use serde_json::json;

use super::incident::{
    TASK, TIMEOUT, assert_contains, commit, has_operators, provoke, run_remedy, start, wait_resolved,
};

#[path = "../../../../worker/schema/tests/schema/corpus.rs"]
mod corpus;

const INVALID: [&str; 16] = [
    "STATEMENT",
    "SQL;",
    "ALTR TABLE t ADD c INT",
    "ALTER TABEL t ADD c INT",
    "ALTER TABLE t AD c INT",
    "ALTER TABLE t ADD COLUM c INT",
    "ALTER TABLE t ADD c ITN",
    "ALTER TABLE t ADD c INT NOT NUL",
    "ALTER TABLE t ADD c INT,",
    "ALTER TABLE t ADD c INT ALTER TABLE t ADD d INT",
    "ALTER TABLE t ADD c INT; ALTER TABLE t DROP COLUM c",
    "ALTER TABLE t ADD INDEX i",
    "ALTER TABLE t CHANGE c INT",
    "CREATE TABLE u (id INT PRIMRY KEY)",
    "DELETE FROM t",
    "CREATE USER u IDENTIFIED BY 'hunter2'",
];

#[tokio::test(flavor = "multi_thread")]
async fn statements_are_checked_split_prefilled_and_audited() -> Result<()> {
    let f =
        start([Server::MySql57, Server::MySql84], &["CREATE TABLE t (id INT PRIMARY KEY)"], |_| {}).await?;
    let original = [
        "SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'",
        "-- note; one\nALTER TABLE \"t\"\r\n  ADD \"a;$b\" VARCHAR(9) /*!50100 DEFAULT 'it''s\n\\' */",
        "INSERT INTO t (id) VALUES (1)",
    ];
    let failed = provoke(&f, &["ALTER TABLE t ADD `a;$b` DATE"], &original).await?;
    assert_eq!(failed["statement"], r"ALTER TABLE `t` ADD `a;$b` VARCHAR(9) DEFAULT 'it\'s\n\\'");
    assert_eq!(failed["statementSchema"], "shop");
    for (sql, verb) in INVALID.into_iter().zip(["replace", "inject"].into_iter().cycle()) {
        let response = f.cluster.dmctl(&["binlog", verb, TASK, sql]).await?.stdout;
        assert!(
            response.contains("Nothing was changed") && !response.contains("hunter2"),
            "{sql}: {response}"
        );
    }
    assert!(!has_operators(&f).await?);
    commit(&f.target, &["ALTER TABLE t DROP `a;$b`"]).await?;
    run_remedy(&f, "replace").await?;

    let original = ["ALTER TABLE t ADD c INT, ADD d INT, PASSWORD = 'hunter2'", "UPDATE t SET c = 1, d = 2"];
    assert_eq!(provoke(&f, &["ALTER TABLE t ADD c DATE"], &original).await?["statement"], "");
    let sql = "ALTER TABLE t MODIFY c INT COMMENT ';';\nALTER TABLE t ADD d INT, PASSWORD 'hunter2'; -- done";
    let request = json!({"op": "Replace", "task": TASK, "sqls": [sql]});
    let (_, response) =
        call_http(&f.cluster.master_addrs(), "POST", "/dashboard/api/HandleError", &request).await?;
    assert_eq!(response["result"], true, "{response}");
    wait_resolved(&f).await?;
    let recorded = ": ALTER TABLE t MODIFY c INT COMMENT ';'; ALTER TABLE t ADD d INT, PASSWORD '******'";
    assert_contains(&f.cluster.dmctl(&["audit"]).await?.stdout, &["binlog replace shop on s1 at ", recorded]);
    f.wait_equal(TIMEOUT, &["shop"]).await
}

/// The oracle tests of `dm-schema` show that a server accepts each of the corpus statements.
#[test]
fn valid_statements_pass_the_syntax_check() -> Result<()> {
    let accepted = corpus::corpus().into_iter().filter(|case| case.demanded);
    let mut all = accepted
        .map(|case| editable_statement(&case.sql, case.mode.with_mariadb(true)))
        .collect::<Result<Vec<_>, _>>()?;
    assert!(all.len() > 100);
    all.push(
        "ALTER TABLE t ADD a TIME DEFAULT TIME '1:2:3', ADD b BIGINT AUTO_RANDOM(5), ADD period INT"
            .to_owned(),
    );
    let mode = SqlMode::default();
    all.retain(|sql| {
        parse(sql, mode, "d").is_ok_and(|parts| {
            parts.iter().any(|part| part.kind.is_ddl() && check_ddl_syntax(sql, mode).is_err())
        })
    });
    assert!(all.is_empty(), "{all:#?}");
    Ok(())
}
