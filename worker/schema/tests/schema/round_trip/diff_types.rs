//! Column types with values that differ as little as possible.

use dm_tests::{Flavor, Pair, Server};

/// The type on the source, the type on the target unless it is the same, and distinct values separated by `|`.
pub(super) type TypeCase = (&'static str, &'static str, &'static str);

const TEXTS: &str = r"''|' '|'a'|'A'|'a '|'é'|'e'|'?'|'1,a'|'it''s\\\n\0'|'NULL'";
const DOCUMENTS: &str = r#"'null'|'"null"'|'1'|'"1"'|'10'|'0'|'[1,2]'|'[2,1]'|'[12]'|'{"bb":1.5,"c":"é\\n/\\u001f"}'|'{}'
    |JSON_ARRAY(25.529404008730594e0,'''')|JSON_ARRAY(25.52940400873059e0,'''')|'9007199254740993'|'9007199254740992'"#;

/// Types that can be a primary key.
const KEY_TYPES: [TypeCase; 33] = [
    ("BIGINT", "", "0|-1|10|-9223372036854775808|9223372036854775807|9223372036854775806"),
    ("BIGINT UNSIGNED", "DECIMAL(30,2)", "0|100|18446744073709551615|18446744073709551614"),
    ("MEDIUMINT(7) ZEROFILL", "BIGINT", "0|1|10|16777215"),
    ("INT", "VARCHAR(12) CHARSET latin1", "0|-1|10"),
    ("DECIMAL(40,20)", "", "0|-0.5|0.5|10|10.00000000000000000001"),
    ("BIT(64)", "", "0|1|44|18446744073709551615|18446744073709551614"),
    ("YEAR", "", "0|2000|1901|2155"),
    ("DATE", "", "'0000-00-00'|'2020-00-10'|'2020-02-31'|'2020-03-02'"),
    ("DATE", "DATETIME(2)", "'0000-00-00'|'2020-10-10'"),
    ("TIME(6)", "", "'00:00:00'|'-00:00:00.000001'|'00:00:00.000001'|'-838:59:59'|'00:00:10'"),
    ("DATETIME(3)", "DATETIME(6)", "0|'2020-02-31 10:00:00'|'2020-01-10'|'2020-01-10 00:00:00.1'"),
    ("TIMESTAMP(6)", "", "0|'1970-01-01 00:00:01'|'2021-10-31 00:30:00'|'2021-10-31 01:30:00.000001'"),
    ("VARCHAR(20)", "", TEXTS),
    ("VARCHAR(20) COLLATE utf8mb4_bin", "", "'😀'|'😁'|'?'"),
    ("CHAR(20) CHARSET utf8", "VARCHAR(30) COLLATE utf8mb4_bin", "''|'a'|'A'|' a'|'é'"),
    ("VARCHAR(20) CHARSET latin1", "", TEXTS),
    ("VARCHAR(20) CHARSET latin1 COLLATE latin1_german1_ci", "VARCHAR(20) COLLATE utf8mb4_bin", TEXTS),
    ("VARCHAR(20) CHARSET ascii", "VARCHAR(20) CHARSET latin1", "''|'a'|'?'"),
    ("VARCHAR(20) CHARSET cp1250 COLLATE cp1250_bin", "", "X'81'|X'83'|'?'|'é'"),
    ("VARCHAR(20) CHARSET gbk", "", "X'B0A1'|X'815C'|'a'"),
    ("VARCHAR(20) CHARSET gbk", "VARCHAR(20)", "X'61B0A1'|X'815C'|'a'|'?'"),
    ("VARCHAR(20) CHARSET cp932", "VARCHAR(20)", "X'8790'|X'82A0'|'a'|'a-b'"),
    ("CHAR(20) CHARSET utf16", "", "''|'a'|X'4E4E'|'NN'|X'4E20'|X'4E00'|'😀'"),
    ("VARCHAR(20) CHARSET ucs2", "", TEXTS),
    ("VARCHAR(20) CHARSET utf32", "VARCHAR(20) COLLATE utf8mb4_bin", TEXTS),
    ("BINARY(4)", "VARBINARY(8)", "''|'a'|'a '|X'FF00005C'"),
    ("VARBINARY(8)", "", "''|X'00'|'a'|'a '|X'6100'|X'FF27'"),
    ("ENUM('2','1','é') CHARSET latin1", "", "0|1|2|3"),
    ("ENUM('a','','é') CHARSET latin1", "ENUM('é','x','a','')", "0|1|2|3"),
    ("SET('a','b','c')", "", "0|1|3|7"),
    ("SET('a','b','c')", "SET('c','x','b','a')", "0|1|3|7"),
    ("FLOAT", "", "0|0.1|16777216|16777218|-1.17549435e-38|-1.1754945e-38|3.4e38"),
    (
        "DOUBLE",
        "",
        "0|0.1|0.10000000000000002|5e-324|-1.2345678901234568e-300|-1.234567890123457e-300
        |-1.2345678901234567e-14|-1.2345678901234568e-14",
    ),
];

const OTHER_TYPES: [TypeCase; 11] = [
    ("FLOAT", "DOUBLE", "0|0.1|16777216|16777218"),
    ("FLOAT(12,2)", "", "0|1.1|-12345.67"),
    ("DOUBLE(12,2)", "", "0|1.1|1.14|-0.07|-12345.67"),
    ("VARCHAR(9)", "DECIMAL(9,2)", "'1.5'|'15'"),
    ("SET('','a')", "", "0|1|2|3"),
    ("TEXT CHARSET latin1", "MEDIUMTEXT", "''|REPEAT('é',3000)|CONCAT(REPEAT('é',2999),'É')"),
    ("TEXT CHARSET utf16", "", "''|REPEAT('é',3000)|REPEAT('É',3000)"),
    ("LONGBLOB", "", "''|REPEAT(X'FF00',3000)|CONCAT(REPEAT(X'FF00',2999),X'FF01')"),
    ("JSON", "", DOCUMENTS),
    ("GEOMETRY", "", "POINT(1,2)|POINT(2,1)|POINT(1,2.0000000000000004)"),
    ("BIT(1)", "BIT(9)", "0|1"),
];

/// Returns the cases for a pair of servers, and for each whether its type can be a primary key.
pub(super) fn type_cases((from, to): Pair) -> Vec<(TypeCase, bool)> {
    let mut cases = KEY_TYPES.map(|case| (case, true)).to_vec();
    cases.extend(OTHER_TYPES.map(|case| (case, false)));
    if from.flavor() == Flavor::MariaDb {
        let target = if to.flavor() == Flavor::MariaDb { "" } else { "CHAR(39)" };
        let uuids = "'123e4567-e89b-12d3-a456-426655440000'|'01890a5d-ac96-774b-bcce-b302099a8020'";
        cases.push((("UUID", target, uuids), true));
        cases.push((("INET4", target, "'0.0.0.0'|'1.2.3.0'|'1.2.3.32'"), true));
        cases.push((("INET6", target, "'::'|'::1.2.3.4'|'1:0:2:3:4:5:6:0'"), true));
    }
    if (from, to) == (Server::MySql97, Server::MySql97) {
        cases.push((("VECTOR(2)", "", "STRING_TO_VECTOR('[1,2]')|STRING_TO_VECTOR('[1,2.0000002]')"), false));
    }
    cases
}
