//! Tells the user's substitute for a rejected object from an unrelated object of the same name.

use dm_dial::error_number::{
    ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION, ER_EVENT_ALREADY_EXISTS, ER_SP_ALREADY_EXISTS,
    ER_TABLE_EXISTS_ERROR,
};
use dm_proto::config::SubtaskConfig;
use dm_worker_db::{failure::Failure, problem::Problem, server::ServerInfo};
use mysql_async::prelude::Queryable;

use super::{
    definition::ObjectKey,
    kind::ObjectKind,
    need::{ComparedObject, Need},
    problem::{OBJECTS, Rejection},
    records::Record,
    replace::drop_object,
    server::{TARGET_ERROR, TARGET_TIMEOUT, connect_target},
    view_trial::prepare_views,
};

/// The errors for a view, a routine and an event that exist already.
const ALREADY_EXISTS: [u16; 3] = [ER_TABLE_EXISTS_ERROR, ER_SP_ALREADY_EXISTS, ER_EVENT_ALREADY_EXISTS];

/// Finds the substitutes that the user has created before the task could try the originals. A server checks a definition
/// before it checks the name, so a CREATE that is bound to fail shows whether the server would accept the definition.
pub(crate) async fn recognise_substitutes(
    subtask: &SubtaskConfig,
    target: &ServerInfo,
    objects: &mut [ComparedObject],
) -> Result<(), Failure> {
    let mut connection = None;
    // Triggers are skipped, because CREATE TRIGGER would lock a real table.
    for object in objects.iter_mut().filter(|object| object.key.kind != ObjectKind::Trigger) {
        let Need::Occupied(write) = &object.need else { continue };
        let conn = match &mut connection {
            Some(conn) => conn,
            None => connection.insert(connect_target(subtask).await?),
        };

        let probing = async {
            // The statement queues the object's other users while it waits for its lock, so it waits for only a second.
            conn.query_drop("SET SESSION lock_wait_timeout = 1").await?;
            if target.is_mariadb() && object.key.kind == ObjectKind::View {
                let error = prepare_views(conn, &[&write.wanted]).await?.pop().flatten();
                let rejection = error
                    .filter(|error| error.code != ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION)
                    .map(Rejection::from);
                return Ok(rejection.filter(Rejection::concerns_definition));
            }

            let rejection = Rejection::of(write.wanted.create(conn).await)?;
            if rejection.is_none() {
                // The CREATE has succeeded, so the user has just dropped the object. Only the task's `ObjectWriter` may
                // create the copy, so it is dropped again.
                drop_object(conn, &object.key).await?;
            }
            Ok(rejection.filter(|error| error.concerns_definition() && !ALREADY_EXISTS.contains(&error.code)))
        };

        let rejection = TARGET_TIMEOUT.query(TARGET_ERROR, probing).await?;
        if rejection.is_some() {
            object.need =
                Need::Substitute(Record { target_hash: String::new(), rejection, ..write.record.clone() });
        }
    }
    Ok(())
}

pub(crate) fn substituted(key: &ObjectKey) -> Problem {
    let message =
        format!("{key} cannot be copied, and the target has a substitute that the task has not created");
    Problem::warning(OBJECTS, message, "Check that it does the same as the source's.").shown_before_switch()
}
