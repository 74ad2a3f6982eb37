//! Runs the DDL of many objects in few round trips.

use dm_dial::{ServerErrorClass, classify_server_error};
use dm_schema::quote_identifier;
use mysql_async::{Conn, Error, Result, ServerError, prelude::Queryable};

use super::settings::Settings;

/// Ends the use of a migrated database. Its statement digests would otherwise count our queries as the application's, and
/// a replica with `replicate-do-db` would attribute later DDL to it.
pub const LEAVE_DATABASE_SQL: &str = "USE information_schema";
/// A request stays well below the smallest usual `max_allowed_packet`, unless a single script is larger.
const MAX_REQUEST_BYTES: usize = 256 << 10;
const MAX_REQUEST_SCRIPTS: usize = 64;
/// Separates the statements of a request. It begins with a newline, because a body can end in a line comment.
const SEPARATOR: &[u8] = b"\n;";

/// The encoded statements that change one object. They may change the variables of `Settings`.
#[derive(Clone)]
pub struct DdlScript {
    pub(crate) statements: Vec<Vec<u8>>,
    /// Nothing may follow this script in its request. The server would store the following delimiter with the object's
    /// body, and its dumps would then be invalid.
    pub(crate) ends_request: bool,
}

impl DdlScript {
    /// Creates a script that runs in the database `schema`, by which a replica with `replicate-do-db` filters DDL.
    pub fn new(schema: &str, statements: impl IntoIterator<Item = String>) -> Self {
        let all = [format!("USE {}", quote_identifier(schema))].into_iter().chain(statements);
        Self { statements: all.map(String::into_bytes).collect(), ends_request: false }
    }
}

/// Runs scripts in order, and returns the server's error for each. If `stops` accepts an error, the later scripts are not
/// run and have no entry. The session keeps its variables.
pub async fn run_scripts(
    conn: &mut Conn,
    scripts: &[DdlScript],
    stops: impl Fn(&ServerError) -> bool,
) -> Result<Vec<Option<ServerError>>> {
    let (save, restore) = Settings::save_and_restore_all_sql();
    let reset = [LEAVE_DATABASE_SQL.as_bytes(), restore.as_bytes()];

    let mut outcomes: Vec<Option<ServerError>> = Vec::new();
    // Whether the session has its own settings again, and has left the last script's database.
    let mut is_reset = true;
    let mut scripts_per_request = MAX_REQUEST_SCRIPTS;
    while outcomes.len() < scripts.len() && !outcomes.last().and_then(Option::as_ref).is_some_and(&stops) {
        let was_reset = is_reset;
        let mut request = if is_reset { vec![save.as_bytes()] } else { reset.to_vec() };
        // For each script of this request, the indexes of its statements.
        let mut ranges = Vec::new();
        let mut bytes = 0;
        for script in scripts[outcomes.len()..].iter().take(scripts_per_request) {
            bytes += script.statements.iter().map(Vec::len).sum::<usize>();
            if bytes > MAX_REQUEST_BYTES && !ranges.is_empty() {
                break;
            }
            ranges.push(request.len()..request.len() + script.statements.len());
            request.extend(script.statements.iter().map(Vec::as_slice));
            is_reset = !script.ends_request;
            if script.ends_request {
                break;
            }
            request.extend(reset);
        }

        let mut succeeded = 0;
        let outcome = send_request(conn, &request, &mut succeeded).await;
        let completed = ranges.partition_point(|range| range.end <= succeeded);
        outcomes.resize(outcomes.len() + completed, None);
        match outcome {
            Err(Error::Server(error)) if ranges.iter().any(|range| range.contains(&succeeded)) => {
                outcomes.push(Some(error));
                is_reset = false;
            }
            // TiDB parses a whole request before it runs any of it. Our own first statement is valid, so the error
            // belongs to one of the scripts. The request is halved until that script is alone.
            Err(Error::Server(error)) if succeeded == 0 && is_permanent(&error) => {
                is_reset = was_reset;
                if ranges.len() == 1 {
                    outcomes.push(Some(error));
                    scripts_per_request = MAX_REQUEST_SCRIPTS;
                } else {
                    scripts_per_request = ranges.len() / 2;
                }
            }
            outcome => outcome?,
        }
    }

    if !is_reset {
        send_request(conn, &reset, &mut 0).await?;
    }
    Ok(outcomes)
}

fn is_permanent(error: &ServerError) -> bool {
    classify_server_error(error.code, &error.message) == ServerErrorClass::Permanent
}

/// Sends the statements as one request, and counts in `succeeded` those before the first error.
async fn send_request(conn: &mut Conn, request: &[&[u8]], succeeded: &mut usize) -> Result<()> {
    let mut results = conn.query_iter(request.join(SEPARATOR)).await?;
    while *succeeded < request.len() {
        // Only `next` reports the error of a later statement.
        while results.next().await?.is_some() {}
        *succeeded += 1;
    }
    results.drop_result().await
}
