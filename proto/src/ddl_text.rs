//! Formats DDL statements for display in DM's canonical form.

/// The `ALTER TABLE` keywords after which `COLUMN` is optional.
const COLUMN_CLAUSE_KEYWORDS: [&str; 5] = ["ADD", "DROP", "MODIFY", "CHANGE", "ALTER"];

/// Formats DDL as in ``ALTER TABLE `d`.`t` ADD COLUMN `c` INT``: upper case, single spaces and an explicit
/// `COLUMN`. Quoted text is unchanged. That preserves names, because workers quote them.
pub fn normalise_ddl(sql: &str) -> String {
    let mut out = String::with_capacity(sql.len());
    let mut word = String::new();

    let mut chars = sql.trim().chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\'' | '"' | '`' => {
                if c == '`'
                    && out.starts_with("ALTER TABLE")
                    && COLUMN_CLAUSE_KEYWORDS.contains(&word.as_str())
                {
                    out.push_str("COLUMN ");
                }

                word.clear();
                out.push(c);
                while let Some(inner) = chars.next() {
                    out.push(inner);
                    match inner {
                        '\\' if c != '`' => out.extend(chars.next()),
                        // A doubled quote closes the literal here and reopens it in the outer loop.
                        _ if inner == c => break,
                        _ => {}
                    }
                }
            }
            c if c.is_whitespace() => {
                if !out.ends_with(' ') {
                    out.push(' ');
                }
            }
            c => {
                if out.ends_with(' ') || !c.is_ascii_alphanumeric() {
                    word.clear();
                }
                word.push(c.to_ascii_uppercase());
                out.push(c.to_ascii_uppercase());
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::normalise_ddl;

    #[test]
    fn keywords_are_upper_case_and_column_is_explicit() {
        for (sql, want) in [
            ("alter table `d`.`t` add  `c` int", "ALTER TABLE `d`.`t` ADD COLUMN `c` INT"),
            (
                "alter table `d`.`t`\n drop column `c`, add `x``y` text",
                "ALTER TABLE `d`.`t` DROP COLUMN `c`, ADD COLUMN `x``y` TEXT",
            ),
            (
                "ALTER TABLE `d`.`t` change `a` `b` int default 'it''s  `so'",
                "ALTER TABLE `d`.`t` CHANGE COLUMN `a` `b` INT DEFAULT 'it''s  `so'",
            ),
            ("alter table `d`.`t` add index `i` (`c`)", "ALTER TABLE `d`.`t` ADD INDEX `i` (`c`)"),
            (
                r"create table `d`.`t` (`a` enum('a\'b', 'c'))",
                r"CREATE TABLE `d`.`t` (`a` ENUM('a\'b', 'c'))",
            ),
            ("drop table `d`.`t`", "DROP TABLE `d`.`t`"),
        ] {
            assert_eq!(normalise_ddl(sql), want);
            assert_eq!(normalise_ddl(want), want);
        }
    }
}
