use super::*;

/// `~` marks the words that are identifiers.
#[test]
fn only_identifiers_are_quoted() {
    for sql in [
        "CREATE TABLE `d`.`t` (~rank INT NOT NULL DEFAULT 1, ~groups VARCHAR(9) CHARACTER SET latin1 COLLATE latin1_bin COMMENT 'rank', \
         ~system INT AS (~rank + 1) STORED, ~type ENUM('rank') DEFAULT 'rank', PRIMARY KEY (~rank), KEY ~type (~type), \
         KEY USING BTREE (~groups(3) DESC, (~rank + 1)), INDEX ~lag TYPE HASH (~rank), CONSTRAINT ~lead FOREIGN KEY ~of (~rank) REFERENCES \
         `d`.`p` (~rows) ON DELETE CASCADE, CONSTRAINT ~window CHECK (~system > 0), UNIQUE (~rank, ~groups)) \
         ENGINE=InnoDB STATS_PERSISTENT=1 DEFAULT CHARSET=utf8mb4",
        "CREATE TABLE `d`.`t` (~a INT, ~day DATE DEFAULT (~a), ~h DATETIME DEFAULT NOW() ON UPDATE NOW(), ~s TEXT DEFAULT concat(~a,'x'), \
         ~n INT CONSTRAINT ~c CHECK (~n > 0) REFERENCES `d`.`p`) PARTITION BY RANGE COLUMNS(~rank, ~a) SUBPARTITION BY HASH (year(~day)) \
         (PARTITION ~rows VALUES LESS THAN (1, MAXVALUE) (SUBPARTITION ~of ENGINE = InnoDB))",
        "CREATE TABLE `d`.`t` (`rank` INT) /*!50100 PARTITION BY KEY ALGORITHM = 2 (~rank) PARTITIONS 4 */",
        "CREATE TABLE `d`.`t` LIKE `d`.`u`",
        "CREATE UNIQUE INDEX ~rank USING BTREE ON `d`.`t` (~groups ASC) COMMENT 'x'",
        "DROP INDEX ~rank ON `d`.`t`",
        "ALTER TABLE `d`.`t` ADD ~rank INT AFTER ~system, ADD COLUMN (~rows INT, KEY (~rows)), DROP ~system, DROP COLUMN IF EXISTS ~of, \
         DROP KEY ~lag, DROP FOREIGN KEY ~lead, DROP PRIMARY KEY, CHANGE ~groups ~window INT FIRST, MODIFY COLUMN ~rank BIGINT, \
         ALTER ~rank SET DEFAULT 3, ALTER INDEX ~lag VISIBLE, RENAME COLUMN ~a TO ~rank, RENAME KEY ~i TO ~of, RENAME TO `d`.`u`, \
         ADD CONSTRAINT UNIQUE ~u (~rank), ENGINE=InnoDB, CONVERT TO CHARACTER SET utf8mb4, ADD CHECK (~rank)",
        "ALTER TABLE `d`.`t` ADD SYSTEM VERSIONING, DROP SYSTEM VERSIONING, ALGORITHM=INPLACE, LOCK=NONE",
        "ALTER TABLE `d`.`t` ADD ~system INT PARTITION BY LIST (~rank) (PARTITION ~lag VALUES IN (1))",
        "ALTER TABLE `d`.`t` ORDER BY ~rank DESC, ~system",
        "ALTER TABLE `d`.`t` REORGANIZE PARTITION ~rows, ~of INTO (PARTITION ~rank VALUES LESS THAN (1))",
        "ALTER TABLE `d`.`t` TRUNCATE PARTITION ALL",
        "ALTER TABLE `d`.`t` ADD REFERENCES `d`.`p`",
        "ALTER TABLE `d`.`t` EXCHANGE PARTITION WITH TABLE `d`.`u`",
        "ALTER TABLE `d`.`t` EXCHANGE PARTITION ~rank WITH TABLE `d`.`u` WITHOUT VALIDATION",
        "ALTER TABLE `d`.`t` ADD PARTITION (PARTITION ~rank VALUES LESS THAN MAXVALUE)",
        "ALTER TABLE `d`.`t` ADD PARTITION PARTITIONS 2",
        "DROP TABLE `d`.`t`",
    ] {
        let mut expected = String::new();
        let mut parts = sql.split('~');
        expected.push_str(parts.next().unwrap());
        for part in parts {
            let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len());
            expected.push_str(&format!("`{}`{}", &part[..end], &part[end..]));
        }
        let plain = sql.replace('~', "");
        assert_eq!(quote_names(&plain), expected);
        assert_eq!(quote_names(&expected), expected, "quoting must be idempotent");
    }
}

#[test]
fn identifiers_in_expressions_are_quoted() {
    for (expression, expected) in [
        ("rank + 1 > groups AND NOT system", "`rank` + 1 > `groups` AND NOT `system`"),
        ("CASE rank WHEN 1 THEN of ELSE rows END", "CASE `rank` WHEN 1 THEN `of` ELSE `rows` END"),
        ("day + INTERVAL day DAY - INTERVAL 1 DAY_HOUR", "`day` + INTERVAL `day` DAY - INTERVAL 1 DAY_HOUR"),
        ("CAST(rank AS CHAR(9) CHARACTER SET latin1)", "CAST(`rank` AS CHAR(9) CHARACTER SET latin1)"),
        (
            "CONVERT(rank USING utf8mb4) COLLATE utf8mb4_bin = x",
            "CONVERT(`rank` USING utf8mb4) COLLATE utf8mb4_bin = `x`",
        ),
        ("rank IS NOT NULL OR x IS UNKNOWN", "`rank` IS NOT NULL OR `x` IS UNKNOWN"),
        (
            "rank NOT IN (a, b) XOR c NOT LIKE 'x' ESCAPE 'y'",
            "`rank` NOT IN (`a`, `b`) XOR `c` NOT LIKE 'x' ESCAPE 'y'",
        ),
        (
            "TIMESTAMPDIFF(DAY, a, b) + EXTRACT(YEAR FROM c)",
            "TIMESTAMPDIFF(DAY, `a`, `b`) + EXTRACT(YEAR FROM `c`)",
        ),
        ("TRIM(LEADING 'x' FROM rank) SOUNDS LIKE a", "TRIM(LEADING 'x' FROM `rank`) SOUNDS LIKE `a`"),
        (
            "DATE '2020-01-01' < date AND a BETWEEN b AND c",
            "DATE '2020-01-01' < `date` AND `a` BETWEEN `b` AND `c`",
        ),
        (
            "j->>'$.rank' = _utf8mb4'x' AND 3 MEMBER OF (j)",
            "`j`->>'$.rank' = _utf8mb4'x' AND 3 MEMBER OF (`j`)",
        ),
        (
            "JSON_VALUE(j, '$.a' RETURNING DECIMAL(4,2) DEFAULT 1 ON EMPTY ERROR ON ERROR) > a",
            "JSON_VALUE(`j`, '$.a' RETURNING DECIMAL(4,2) DEFAULT 1 ON EMPTY ERROR ON ERROR) > `a`",
        ),
        ("t.rank MOD 2 DIV a = CURRENT_TIMESTAMP(3)", "`t`.`rank` MOD 2 DIV `a` = CURRENT_TIMESTAMP(3)"),
    ] {
        let check = |e: &str| format!("ALTER TABLE `d`.`t` ADD CHECK ({e})");
        assert_eq!(quote_names(&check(expression)), check(expected));
        assert_eq!(quote_names(&check(expected)), check(expected));
    }
}

#[test]
fn adjacent_identifiers_stay_separate() {
    assert_eq!(quote_names("ALTER TABLE `t` CHANGE`a`b INT"), "ALTER TABLE `t` CHANGE`a` `b` INT");
    assert_eq!(quote_names("ALTER TABLE `t` CHANGE a`b` INT"), "ALTER TABLE `t` CHANGE `a` `b` INT");
}
