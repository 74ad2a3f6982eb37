//! Finds the `utf8` alias, whose meaning depends on the server.

use crate::lex::{Token, TokenKind, tokenize};
use crate::sql_mode::SqlMode;

/// Returns the byte offset after each `utf8` in the character set and collation names of a canonical
/// statement. Inserting `mb4` at these offsets selects utf8mb4.
pub fn utf8_alias_offsets(sql: &str) -> Vec<usize> {
    const NAME: &str = "utf8";
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Vec::new() };

    let mut offsets = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let name = match token.kind {
            TokenKind::Str { .. } => token.string_value(),
            TokenKind::Word | TokenKind::QuotedIdent => token.identifier(),
            _ => None,
        };
        let name = name.unwrap_or_default().to_ascii_lowercase();
        let Some(rest) = name.strip_prefix(NAME) else { continue };

        let is_alias = match expected_name_kind(&tokens[..at]) {
            Some(NameKind::Charset) => rest.is_empty(),
            Some(NameKind::Collation) => rest.starts_with('_'),
            None => false,
        };
        if is_alias {
            let opening_quote = usize::from(token.kind != TokenKind::Word);
            offsets.push(token.start + opening_quote + NAME.len());
        }
    }
    offsets
}

enum NameKind {
    Charset,
    Collation,
}

/// Returns whether a character set name or a collation name follows the tokens `before`, or `None` for
/// neither.
fn expected_name_kind(before: &[Token<'_>]) -> Option<NameKind> {
    let mut before = before.iter().rev().skip_while(|t| t.is_punct('='));
    let last = before.next()?;
    if last.is_word("COLLATE") {
        return Some(NameKind::Collation);
    }
    let set =
        last.is_word("SET") && before.next().is_some_and(|t| t.is_word("CHARACTER") || t.is_word("CHAR"));
    (set || last.is_word("CHARSET") || last.is_word("USING")).then_some(NameKind::Charset)
}

#[cfg(test)]
mod tests {
    use super::utf8_alias_offsets;

    #[test]
    fn only_names_of_character_sets_and_collations_count() {
        for sql in [
            "CREATE TABLE t (a TEXT CHARACTER SET utf8~, `utf8` INT, b TEXT CHARSET 'utf8~' COLLATE utf8~_bin COMMENT 'charset utf8') CHARSET=`UTF8~`",
            "CREATE TABLE t (a TEXT CHARSET utf8mb4 COLLATE utf8mb4_bin, b TEXT AS (CONVERT(a USING utf8~)), c TEXT CHARSET utf8mb3)",
            "ALTER DATABASE d DEFAULT CHARACTER SET = utf8~",
        ] {
            let mut marked = sql.replace('~', "");
            for at in utf8_alias_offsets(&marked).into_iter().rev() {
                marked.insert(at, '~');
            }
            assert_eq!(marked, sql);
        }
    }
}
