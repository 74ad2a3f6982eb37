use super::*;

/// Decodes the hexadecimal body of a TABLE_MAP event that a server wrote with `binlog_row_metadata=FULL`.
fn map(flavor: Flavor, hex: &str) -> TableMap {
    let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    let body: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
    TableMap::decode(&mut Reader::with_base(&body, 0), flavor).unwrap()
}

fn charsets(map: &TableMap) -> Vec<Option<u16>> {
    map.columns.iter().map(|c| c.charset).collect()
}

const LATIN1: Option<u16> = Some(8);
const BINARY: Option<u16> = Some(63);

/// `id INT, g POINT, a VARCHAR(20) CHARACTER SET latin1, b VARCHAR(20) CHARACTER SET utf8mb4`, and `id, name, city, pos POINT`.
#[test]
fn spatial_columns_have_a_character_set_only_on_mariadb() {
    let first = "4000000000000100026373000170000403ff0f0f0504140050000e01010003033f082d0701010409026964016701610162080100";
    let last = "41000000000001000263730001710004030f0fff0514001400040f010100020308023f0701010411026964046e616d65046369747903706f73";
    assert_eq!(charsets(&map(Flavor::MariaDb, first)), [None, BINARY, LATIN1, Some(45)]);
    assert_eq!(charsets(&map(Flavor::MariaDb, last)), [None, LATIN1, LATIN1, BINARY]);
    let mysql = "9800000000000100026373000170000403ff0f0f0504140050000e010100030408fcff0007010104090269640167016101620801000c01f0";
    assert_eq!(charsets(&map(Flavor::MySql, mysql)), [None, None, LATIN1, Some(255)]);
}

/// `id INT, e VECTOR(2), a VARCHAR(9) CHARACTER SET latin1, u .. utf8mb4, b .. latin1`, and `id, title, body TEXT, e VECTOR(2)`.
#[test]
fn vectors_have_a_character_set() {
    let first = "9600000000000100026373000176000503f20f0f0f07040900240009001e01010003063f08fcff00080d0102040b02696401650161017501620801000c01f8";
    let last = "97000000000001000263730001770004030ffcf204630002040f010100020308023f0d01020410026964057469746c6504626f647901650c01f0";
    let columns = map(Flavor::MySql, first);
    assert_eq!(charsets(&columns), [None, BINARY, LATIN1, Some(255), LATIN1]);
    assert_eq!(columns.columns[1].vector_dimensions, Some(2));
    assert_eq!(charsets(&map(Flavor::MySql, last)), [None, LATIN1, LATIN1, BINARY]);
    let mariadb = "40000000000001000263730001760005030f0f0f0f0808000900240009001c01010003063f08fc000908040b0269640165016101750162080100";
    assert_eq!(charsets(&map(Flavor::MariaDb, mariadb)), [None, BINARY, LATIN1, Some(2304), LATIN1]);
}

/// A server may log character sets for other column types than expected. The table definition is then used
/// instead.
#[test]
fn inconsistent_metadata_is_ignored() {
    for (charsets_field, fragment) in
        [("020308023f", "column index in the character set metadata"), ("0303080808", "more entries than")]
    {
        let body = format!("41000000000001000263730001710003030f0f041400140007010100{charsets_field}");
        let map = map(Flavor::MySql, &body);
        assert_eq!(map.columns.len(), 3);
        let error = map.metadata_error.as_ref().unwrap().to_string();
        assert!(error.contains(fragment), "{error}");
        assert!(map.columns_error.is_none() && charsets(&map) == [None; 3]);
    }
}
