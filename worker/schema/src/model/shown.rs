//! What `SHOW CREATE TABLE` does not say.

use std::borrow::Cow;

use crate::lex::tokenize;
use crate::sql_mode::SqlMode;

/// The text of `SHOW CREATE TABLE` with the NULL of an AUTO_INCREMENT column that may hold it: servers leave it out, and take
/// the column of the same text for NOT NULL.
pub fn shown(create: &str) -> Cow<'_, str> {
    const COUNTER: &str = "AUTO_INCREMENT";
    let mut plain = create.match_indices(COUNTER);
    let said = |(at, _): (usize, &str)| {
        create[..at].ends_with("NOT NULL ") || create[at + COUNTER.len()..].starts_with('=')
    };
    if plain.all(said) {
        return Cow::Borrowed(create);
    }
    let Ok(tokens) = tokenize(create, SqlMode::default()) else { return Cow::Borrowed(create) };
    let mut out = create.to_owned();
    for (at, token) in tokens.iter().enumerate().rev().filter(|(_, t)| t.is_word(COUNTER)) {
        let is_option = tokens.get(at + 1).is_some_and(|t| t.is_punct('='));
        if !is_option && !tokens[..at].last().is_some_and(|t| t.is_word("NULL")) {
            out.insert_str(token.end, " NULL");
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::shown;

    #[test]
    fn only_a_column_that_may_be_null_gets_a_word() {
        for same in [
            "CREATE TABLE `t` (\n  `a` int NOT NULL AUTO_INCREMENT,\n  KEY `a` (`a`)\n) ENGINE=InnoDB AUTO_INCREMENT=5",
            "CREATE TABLE `t` (\n  `a` int DEFAULT NULL COMMENT 'AUTO_INCREMENT'\n)",
            "CREATE TABLE `t` (\n  `AUTO_INCREMENT` int DEFAULT NULL\n)",
        ] {
            assert_eq!(shown(same), same);
        }
        assert_eq!(
            shown(
                "CREATE TABLE `t` (\n  `a` bigint unsigned AUTO_INCREMENT,\n  UNIQUE KEY `a` (`a`)\n) AUTO_INCREMENT=5"
            ),
            "CREATE TABLE `t` (\n  `a` bigint unsigned AUTO_INCREMENT NULL,\n  UNIQUE KEY `a` (`a`)\n) AUTO_INCREMENT=5"
        );
    }
}
