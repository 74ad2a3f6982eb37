//! Turns the digest text of `performance_schema` back into a statement that a server can prepare.
//!
//! A digest has lost the number and the types of its literals, so the restored statement can be invalid. The old side
//! then rejects it too, so it is not reported.
use dm_schema::{
    SqlMode,
    lex::{Token, TokenKind, tokenize},
};

use super::text::is_any;

/// The parentheses after these words take only numbers.
const SIZED_WORDS: [&str; 12] = [
    "DECIMAL",
    "CHARACTER",
    "CHAR",
    "BINARY",
    "DATETIME",
    "TIME",
    "NOW",
    "CURTIME",
    "SYSDATE",
    "UTC_TIMESTAMP",
    "CURRENT_TIMESTAMP",
    "FLOAT",
];

/// Returns a statement for a digest's text, or `None` if the server has truncated the text within a quoted name.
pub(super) fn restore_statement(digest: &str) -> Option<String> {
    let text = digest.replace("(_charset) ", "").replace("@?", "@v").replace("?, ...", "? , ?");
    let text =
        text.replace("VALUES (...)", &format!("VALUES ({})", vec!["?"; count_columns(&text)].join(", ")));
    let text = text.replace("(...)", "(?, ?)");
    let tokens = tokenize(&text, SqlMode::default()).ok()?;

    let mut sql = String::new();
    for (at, token) in tokens.iter().enumerate() {
        // A built-in function such as COUNT must touch its parenthesis.
        let has_gap = at > 0 && tokens[at - 1].end < token.start && !is_any(&tokens[at - 1], &[".", "("]);
        if has_gap && !is_any(token, &[".", "(", ")", ","]) {
            sql.push(' ');
        }
        sql.push_str(if token.is_punct('?') { placeholder(&tokens[..at]) } else { token.text });
    }
    Some(sql)
}

/// Returns the length of an INSERT's column list.
fn count_columns(text: &str) -> usize {
    text.split("VALUES (...)").next().unwrap_or_default().matches(" , ").count() + 1
}

/// Returns the text for a `?` that follows the tokens `before`: a literal if the grammar allows no placeholder there,
/// and otherwise `?`.
fn placeholder(before: &[Token<'_>]) -> &'static str {
    let list_start = before.iter().rposition(|token| !is_any(token, &["?", ","])).map_or(0, |at| at + 1);
    match &before[..list_start] {
        [.., word] if is_any(word, &["LIMIT", "OFFSET", "BY"]) => "1",
        [.., word, open] if open.is_punct('(') && is_any(word, &SIZED_WORDS) => "1",
        [.., first, last] if is_any(first, &["-", ">"]) && last.is_punct('>') => "'$'",
        [.., word] if is_any(word, &["SEPARATOR", "ESCAPE", "AS"]) => "'$'",
        [.., word] if word.is_word("DATE") && list_start == before.len() => "'2001-01-01'",
        _ => "?",
    }
}

/// Returns the names that the application may have written without quotes. After a dot, any word is a name.
pub(super) fn unqualified_names(tokens: &[Token<'_>]) -> Vec<String> {
    let quoted =
        tokens.windows(2).filter(|pair| pair[1].kind == TokenKind::QuotedIdent && !pair[0].is_punct('.'));
    quoted.filter_map(|pair| Some(pair[1].identifier()?.to_lowercase())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_literals_are_restored() {
        for (digest, sql) in [
            (
                "INSERT INTO `t` ( `a` , `b` , `c` ) VALUES (...) /* , ... */ ",
                "INSERT INTO `t`(`a`, `b`, `c`) VALUES(?, ?, ?)",
            ),
            (
                "SELECT COUNT ( * ) , @? FROM `d` . `t` WHERE `a` IN (...) LIMIT ?, ... ",
                "SELECT COUNT(*), @v FROM `d`.`t` WHERE `a` IN(?, ?) LIMIT 1, 1",
            ),
            (
                "SELECT CAST ( `j` ->> ? AS DECIMAL (...) ) >= (_charset) ? ",
                "SELECT CAST(`j` ->> '$' AS DECIMAL(1, 1)) >= ?",
            ),
        ] {
            assert_eq!(restore_statement(digest).unwrap(), sql);
        }
    }
}
