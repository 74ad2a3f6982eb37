//! The conversion of a source's tables to InnoDB, and what it breaks while the application still uses them.
use dm_schema::{ALLOW_ZERO_DATES_SQL, TableName};
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{problem::Problem, server::ServerInfo};

/// The name of the warning, by which `dmctl migrate` prints it next to the statements.
const FULL_TEXT_ITEM: &str = "conversion";
/// The statements are also joined into one line, so the comment must not begin with `--`.
const FULL_TEXT_COMMENT: &str = " /* WARNING: from now on, a MATCH fails with error 1191 unless a FULLTEXT index has exactly its columns */";

/// Returns the statements that convert `tables`. Those for the `full_text` tables carry their warning, because the user who
/// runs them may see nothing else.
pub fn conversion_statements(
    server: &ServerInfo,
    tables: &[TableName],
    full_text: &[TableName],
) -> Vec<String> {
    // InnoDB rejects ROW_FORMAT = FIXED or PAGE, and some other options of MyISAM and Aria, so the ALTER resets them.
    let aria_options = if server.is_mariadb() { " TRANSACTIONAL = DEFAULT" } else { "" };
    let mut statements = vec![ALLOW_ZERO_DATES_SQL.to_owned()];
    for table in tables {
        let comment = if full_text.contains(table) { FULL_TEXT_COMMENT } else { "" };
        statements.push(format!(
            "ALTER TABLE {table} ENGINE = InnoDB ROW_FORMAT = DYNAMIC KEY_BLOCK_SIZE = 0{aria_options}{comment}"
        ));
    }

    // GRANT statements may follow in the session, and would create a missing user without NO_AUTO_CREATE_USER. The
    // script therefore restores the default mode.
    statements.push("SET sql_mode = DEFAULT".to_owned());
    statements
}

/// Warns that converting the tables with a FULLTEXT index changes the searches of the running application.
pub fn warn_about_searches(full_text: &[TableName]) -> Option<Problem> {
    if full_text.is_empty() {
        return None;
    }

    let message = format!(
        "the conversion to InnoDB can break searches on the live source at once, in {}: MATCH (a) IN BOOLEAN MODE on \
         FULLTEXT (a, b) then fails with error 1191, and a required stopword finds nothing",
        format_name_list(&Vec::from_iter(full_text.iter().map(ToString::to_string)))
    );
    let advice = "Before you convert, give each column list in a MATCH its own FULLTEXT index.";
    Some(Problem::warning(FULL_TEXT_ITEM, message, advice))
}
