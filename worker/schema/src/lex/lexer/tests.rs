use super::*;
use proptest::prelude::*;

fn texts(sql: &str, bits: u64) -> Vec<&str> {
    tokenize(sql, SqlMode::from_bits(bits)).unwrap().into_iter().map(|t| t.text).collect()
}

#[test]
fn executable_comments_are_resolved_as_on_the_source() {
    let mode = SqlMode::default();
    let opened =
        |sql: &str, mariadb: bool| resolve_executable_comments(sql, mode, mariadb).unwrap().into_owned();
    assert_eq!(opened("a/*!80023 b */c", false), "a         b   c");
    assert_eq!(opened("a /*! b */ '/*! x */' /* c */", true), "a     b    '/*! x */' /* c */");
    assert_eq!(opened("a /*M!100301 b */", true), "a            b   ");
    assert_eq!(opened("a /*M!100301 b */", false), "a /*  100301 b */");
    assert_eq!(opened("a /*!999999 b */ # /*! c\n/*!d*/", false), "a /* 999999 b */ # /*! c\n   d  ");
    assert_eq!(opened("/*!50100 a /* b */ c */", true), "         a /* b */ c   ");
    assert!(resolve_executable_comments("a /*! b", mode, true).is_err());
}

#[test]
fn comments_and_quotes() {
    assert_eq!(
        texts("a /* x */ -- y\n `b``c` # z\n /*!40101 d */ /*M!100100 e*/ /*T![x] f */ 'g\\'h' --1", 0),
        ["a", "`b``c`", "d", "e", "'g\\'h'", "-", "-", "1"]
    );
    assert_eq!(texts("'a\\' b", SqlMode::NO_BACKSLASH_ESCAPES), ["'a\\'", "b"]);
    assert_eq!(texts("/*!999999\\- sandbox */ a", 0), ["a"]);
    let tokens = tokenize("\"a\"", SqlMode::from_bits(SqlMode::ANSI_QUOTES)).unwrap();
    assert_eq!(tokens[0].identifier().unwrap(), "a");
    assert!(tokenize("\"a\"", SqlMode::default()).unwrap()[0].identifier().is_none());
}

#[test]
fn numbers_and_names() {
    assert_eq!(texts("db.1t 1abc 1e5 1.5 .5 0x1F 0xzz 1e5x", 0)[..3], ["db", ".", "1t"]);
    let kinds: Vec<_> = tokenize("1abc 1e5 1.5 .5 0x1F 0xzz x'00' b'1' _utf8mb4 'a' t.5", SqlMode::default())
        .unwrap()
        .into_iter()
        .map(|t| t.kind)
        .collect();
    use TokenKind::*;
    assert_eq!(
        kinds,
        [
            Word,
            Number,
            Number,
            Number,
            Hex,
            Word,
            Hex,
            Bit,
            Introducer,
            Str { backslash: true },
            Word,
            Punct('.'),
            Word
        ]
    );
}

#[test]
fn string_values() {
    let value = |s: &str| tokenize(s, SqlMode::default()).unwrap()[0].string_value().unwrap().into_owned();
    assert_eq!(value("'a''b\\n\\'\\%'"), "a'b\n'\\%");
    assert_eq!(value("N'x'"), "x");
    assert_eq!(value("\"a\"\"b\""), "a\"b");
}

#[test]
fn unterminated_quotes_and_comments_are_rejected() {
    for sql in ["'a", "`a", "/* a", "/*! a", "'a\\"] {
        assert!(tokenize(sql, SqlMode::default()).is_err(), "{sql}");
    }
}

proptest! {
    #[test]
    fn never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), bits in any::<u64>()) {
        let text = String::from_utf8_lossy(&bytes);
        if let Ok(tokens) = tokenize(&text, SqlMode::from_bits(bits)) {
            for t in tokens {
                prop_assert_eq!(&text[t.start..t.end], t.text);
                let _ = (t.identifier(), t.string_value());
            }
        }
    }

    #[test]
    fn never_panics_on_sql_like(text in "[a-z0-9 `'\"/*!\\\\#.,()_xbné\n-]{0,80}", bits in 0u64..8) {
        let mode = SqlMode::from_bits(bits | (bits & 1) << 20);
        if let Ok(tokens) = tokenize(&text, mode) {
            for t in tokens {
                let _ = (t.identifier(), t.string_value());
            }
        }
    }
}
