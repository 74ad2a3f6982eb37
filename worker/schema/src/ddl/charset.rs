//! Finds the character set that a statement assigns to a database.

use super::statement::DdlStatement;
use crate::charset::{charset_of_collation, normalise_charset, normalise_collation};
use crate::lex::{Cursor, tokenize};
use crate::sql_mode::SqlMode;

impl DdlStatement {
    /// Returns the character set that a CREATE or ALTER DATABASE specifies, directly or through a collation.
    /// Returns `None` if the statement specifies none, or DEFAULT.
    pub fn database_charset(&self) -> Option<String> {
        let tokens = tokenize(self.canonical(), SqlMode::default()).ok()?;
        let mut c = Cursor::new(&tokens);
        let mut named = None;
        while !c.at_end() {
            let collation = c.eat_word("COLLATE");
            if !collation && !c.eat_word("CHARSET") && !c.eat_words(&["CHARACTER", "SET"]) {
                c.take();
                continue;
            }

            c.eat_punct('=');
            let Some(token) = c.take() else { break };
            let Some(value) = token.string_value().or_else(|| token.identifier()) else { continue };
            if value.eq_ignore_ascii_case("DEFAULT") {
                continue;
            }

            if !collation {
                named = Some(normalise_charset(&value));
            } else if let Some(charset) = charset_of_collation(&normalise_collation(&value)) {
                named = Some(charset.to_owned());
            }
        }
        named
    }
}

#[cfg(test)]
mod tests {
    use crate::{SqlMode, ddl::parse};

    #[test]
    fn a_database_has_the_character_set_that_its_statement_names() {
        for (sql, want) in [
            ("CREATE DATABASE d", None),
            (
                "CREATE DATABASE IF NOT EXISTS `charset` DEFAULT CHARACTER SET = 'LATIN1' COMMENT 'x'",
                Some("latin1"),
            ),
            ("CREATE DATABASE d CHARSET utf8 COLLATE utf8_bin", Some("utf8mb3")),
            ("ALTER DATABASE COLLATE utf8mb4_uca1400_ai_ci", Some("utf8mb4")),
            ("ALTER DATABASE d CHARACTER SET DEFAULT", None),
            ("ALTER DATABASE d READ ONLY = 1", None),
        ] {
            let statement = parse(sql, SqlMode::default(), "d").unwrap().remove(0);
            assert_eq!(statement.database_charset().as_deref(), want, "{sql}");
        }
    }
}
