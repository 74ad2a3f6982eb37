//! Definitions that the source prints into its binlog in place of the client's statement.
use anyhow::Result;
use dm_tests::pairs;

use super::regressions::assert_outcomes;

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn create_table_select_gives_the_definition_of_the_source() -> Result<()> {
        let cases = [
            ("literals that are printed with a loss", "equal",
                "CREATE TABLE t (c CHAR(3) DEFAULT '😀?', e ENUM('a', '👍') COLLATE utf8mb4_bin, f FLOAT DEFAULT -1.0000001) CHARSET utf8mb4
             INSERT INTO t (e) VALUES (2)
             start
             CREATE TABLE u AS SELECT * FROM t"),
            ("collation_connection", "equal",
                "CREATE TABLE t (c VARBINARY(9) DEFAULT X'C3A9', d CHAR(1) DEFAULT 'Я') CHARSET utf8mb4
             start
             SET collation_connection = 'latin1_bin' ;; CREATE TABLE u AS SELECT * FROM t"),
            ("NO_BACKSLASH_ESCAPES", "equal",
                "SET sql_mode = 'NO_BACKSLASH_ESCAPES' ;; CREATE TABLE t (c CHAR(9) DEFAULT 'a\\b' COMMENT '\\')
             start
             CREATE TABLE u AS SELECT * FROM t"),
            ("TIMESTAMP column without a default", "equal",
                "SET explicit_defaults_for_timestamp = 1 ;; CREATE TABLE t (c TIMESTAMP NOT NULL)
             start
             SET explicit_defaults_for_timestamp = 0, sql_mode = '' ;; CREATE TABLE u AS SELECT * FROM t"),
            ("TIMESTAMP column with explicit defaults", "equal",
                "SET explicit_defaults_for_timestamp = 1 ;; CREATE TABLE t (c TIMESTAMP NOT NULL)
             start
             CREATE TABLE u AS SELECT * FROM t"),
            ("ANSI mode omits the collation", "equal",
                "ALTER DATABASE d1 CHARSET latin1
             start
             SET sql_mode = 'ANSI' ;; CREATE TABLE t (c CHAR(1)) COLLATE latin1_bin AS SELECT 'é' c"),
            ("ANSI mode omits the character set", "stopped 51101",
                "ALTER DATABASE d1 CHARSET latin1
             start
             SET sql_mode = 'ANSI' ;; CREATE TABLE t (c CHAR(1)) CHARSET utf8mb4 AS SELECT 'é' c"),
        ];
        assert_outcomes(pairs::MYSQL_80_TO_MARIADB, &cases).await?;
        // The exception is a known difference.
        let from_57: Vec<_> =
            cases.into_iter().filter(|(name, ..)| *name != "NO_BACKSLASH_ESCAPES").collect();
        assert_outcomes(pairs::MYSQL_57_TO_80, &from_57).await?;
        let mysql40 = (
            "MYSQL40 mode omits the character sets of columns",
            "stopped 51101",
            "start\nSET sql_mode = 'MYSQL40' ;; CREATE TABLE t AS SELECT 'é' c",
        );
        assert_outcomes(pairs::MARIADB_TO_80, &[&cases[..], &[mysql40]].concat()).await
    }
}
