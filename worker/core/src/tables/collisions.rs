//! Explains a duplicate key on the target that a rule's collation has caused.
use std::time::Duration;

use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{CollatedKeys, KeyChange, KeyCollision, TableName};
use dm_worker_db::{
    connection::{QueryTimeout, connect_for_scan},
    failure::Failure,
};
use mysql_async::Row;

use crate::context::SubtaskContext;

/// Limits how long the search delays the error report.
const SEARCH_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(30));
/// Each row is a SELECT of a UNION, which costs the server memory.
const ROWS_PER_QUERY: usize = 250;

/// Returns the first of `changes` that collides with an earlier one or with a row of the target.
pub async fn find_key_collision(
    context: &SubtaskContext,
    keys: &CollatedKeys,
    changes: &[KeyChange],
) -> Result<Option<KeyCollision>, Failure> {
    let mut conn = connect_for_scan(&context.subtask.target, Scope::Downstream, "the target").await?;
    let search = async {
        for mut search in keys.searches() {
            for changes in changes.chunks(ROWS_PER_QUERY) {
                let rows: Vec<Row> = conn.query(search.query(changes)).await?;
                let values =
                    |row: &Row| (0..row.len()).map(|i| row.get_opt(i).and_then(Result::ok)).collect();
                let result: Vec<Vec<Option<Vec<u8>>>> = rows.iter().map(values).collect();
                if let Some(collision) = search.examine(changes, &result) {
                    return Ok(Some(collision));
                }
            }
        }
        Ok::<_, mysql_async::Error>(None)
    };
    SEARCH_TIMEOUT.query("cannot search the target for colliding keys", Box::pin(search)).await
}

/// Returns the failure for two rows of the table `source`. `next_steps` continue the task once they no longer collide.
pub fn key_collision_error(source: &TableName, collision: &KeyCollision, next_steps: &str) -> Failure {
    let KeyCollision { index, collations, rows: [first, second] } = collision;
    let message = format!(
        "two rows of {source} have the same value in index `{index}` under the target's collation {}",
        collations.join(", ")
    );
    Failure::new(Code::ConvertedKeysCollide, message)
        .cause(format!("the row with {first} collides with the row with {second}"))
        .workaround(format!("Change or delete one of the two rows on the source, then {next_steps}."))
        .without_skip()
}

/// The alternative to changing the colliding rows.
pub const BINARY_COLLATION_ADVICE: &str =
    "To keep such rows as they are, start over with the collation utf8mb4_bin, which tells them apart.";
