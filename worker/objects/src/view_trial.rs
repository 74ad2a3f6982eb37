//! Tries views on MariaDB without the effects of their functions.
//!
//! To derive the type of a column such as `LEFT(name, f())`, MariaDB calls `f` during CREATE VIEW, if `f` is declared
//! DETERMINISTIC. It also does so for the views that the new view selects from. The function may write, or read a table
//! that the load has yet to create.
use dm_schema::lex::Cursor;
use mysql_async::{Conn, Result, ServerError, prelude::Queryable};

use super::{definition::Definition, pipeline::run_scripts};

/// SHOW CREATE FUNCTION prints each characteristic on its own line, before the comment and the body.
const DETERMINISTIC: &str = "\n    DETERMINISTIC\n";
/// The second characteristic satisfies a server with a binlog, as DETERMINISTIC does.
const NOT_DETERMINISTIC: &str = "\n    NOT DETERMINISTIC READS SQL DATA\n";

/// Changes a scratch function so that no CREATE VIEW calls it.
pub(crate) fn prevent_early_calls(function: &mut Definition) {
    // The list of parameters is printed as its author has typed it, and may have a DETERMINISTIC line in a comment, so
    // the search starts after that list.
    let tokens = function.tokens();
    let mut cursor = Cursor::new(&tokens);
    cursor.skip_parens();
    let (parameters, rest) = function.body.split_at(cursor.end_of_last());
    function.body = format!("{parameters}{}", rest.replacen(DETERMINISTIC, NOT_DETERMINISTIC, 1));
}

/// Tries views that may reach the target's own functions, by preparing their CREATE statements. The session is read-only
/// meanwhile, because the server calls some functions even for PREPARE. Returns the server's error for each view.
/// `ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION` means that a function could write, and says nothing about the view.
pub(crate) async fn prepare_views(
    conn: &mut Conn,
    views: &[&Definition],
) -> Result<Vec<Option<ServerError>>> {
    if views.is_empty() {
        return Ok(Vec::new());
    }
    let scripts = views.iter().map(|view| view.prepare_script()).collect::<Result<Vec<_>>>()?;

    conn.query_drop("SET SESSION TRANSACTION READ ONLY").await?;
    let errors = run_scripts(conn, &scripts, |_| false).await?;
    conn.query_drop("SET SESSION TRANSACTION READ WRITE").await?;
    Ok(errors)
}
