//! Pre-check of the session variables on the target: those of the task file's `session`, and those that raft-dm pins.
use dm_dial::Query as _;
use dm_dial::UnpinnedVariable;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::quote_string;
use dm_target::session_statements;
use dm_worker_core::context::{foreign_key_checks, target_address};
use dm_worker_db::{
    connection,
    failure::{Failure, from_mysql},
    server::ServerInfo,
};

use crate::items::CheckItems;

const ITEM: &str = "target_session";
/// The variables that generated columns depend on and that no session can set for itself alone, see [`dm_dial::open`].
const EXPRESSION_VARIABLES: [&str; 3] = ["default_week_format", "div_precision_increment", "lc_time_names"];

/// Checks that the target accepts the session variables of the task. Uses a separate connection, so that the
/// settings do not affect other checks.
pub(crate) async fn check_target_session(subtask: &SubtaskConfig, items: &mut CheckItems) {
    match try_session_settings(subtask, items).await {
        Ok(rejected) if rejected.is_empty() => items.pass(ITEM),
        Ok(rejected) => {
            for failure in &rejected {
                items.fail(ITEM, failure);
            }
        }
        Err(failure) => items.fail(ITEM, &failure),
    }
}

/// Sets the task's session variables on a new connection, and returns a failure for each rejected statement.
/// Also warns about global variables that can change results.
async fn try_session_settings(
    subtask: &SubtaskConfig,
    items: &mut CheckItems,
) -> Result<Vec<Failure>, Failure> {
    let failed = |error, action: &str| from_mysql(&error, Scope::Downstream, format!("cannot {action}"));
    // These calls need no timeout of their own, because the deadline of the pre-check bounds them.
    let session = connection::open_session(&subtask.target).await;
    let dm_dial::Session { mut conn, unpinned, .. } =
        session.map_err(|e| failed(e, "connect to the target"))?;

    if !unpinned.is_empty() {
        let target = ServerInfo::of_target(&mut conn).await?;
        for variable in &unpinned {
            warn_of_unpinned_variable(variable, &target, items);
        }
    }

    let mut rejected = Vec::new();
    for statement in session_statements(&target_address(subtask), foreign_key_checks(subtask)) {
        match conn.query_drop(&statement).await {
            Ok(()) => {}
            Err(mysql_async::Error::Server(error)) => rejected.push(
                Failure::new(
                    Code::SessionVariable,
                    format!("the target rejects `{statement}` from `session` in the task file: {error}"),
                )
                .scope(Scope::Downstream),
            ),
            Err(error) => return Err(failed(error, &format!("execute `{statement}` on the target"))),
        }
    }

    // The settings end with the connection, however it closes.
    let _ = conn.disconnect().await;
    Ok(rejected)
}

/// Warns if a variable that affects generated columns and defaults differs between the source and the target.
pub(crate) fn compare_expression_variables(source: &ServerInfo, target: &ServerInfo, items: &mut CheckItems) {
    for variable in EXPRESSION_VARIABLES {
        warn_of_difference(variable, source.variable(variable), target, items);
    }
}

fn warn_of_difference(variable: &str, on_source: &str, target: &ServerInfo, items: &mut CheckItems) {
    let on_target = target.variable(variable);
    if on_source.is_empty() || on_target.is_empty() || on_source == on_target {
        return;
    }

    let literal =
        if on_source.parse::<u32>().is_ok() { on_source.to_owned() } else { quote_string(on_source) };
    items.warn(
        ITEM,
        format!(
            "{variable} is {on_source} on the source and {on_target} on the target, so generated columns and defaults that \
             depend on the variable get different values"
        ),
        target.setting_advice(Scope::Downstream, variable, &literal) + ".",
    );
}

/// Warns about a variable that the target account may not set for its sessions. Such variables affect only
/// DDL, so a task whose tables do not depend on them runs correctly.
fn warn_of_unpinned_variable(unpinned: &UnpinnedVariable, target: &ServerInfo, items: &mut CheckItems) {
    let UnpinnedVariable { variable, value, wanted, error } = unpinned;
    let mut advice = target.setting_advice(Scope::Downstream, variable, wanted);
    let mut remedy = target.setting_statement(variable, wanted);
    if error.message.contains("SESSION_VARIABLES_ADMIN")
        && !target.withholds_privilege("SESSION_VARIABLES_ADMIN")
    {
        remedy = target.grants.grant_globally(&["SESSION_VARIABLES_ADMIN"]);
        advice += &format!(", or run `{remedy};`");
    }

    let message = format!(
        "the target has {variable}={value}, which can reject or change a table definition, and the account may not set \
         the variable for its sessions: {error}"
    );
    items.warn(ITEM, message, advice + ".");
    items.set_last_script(Scope::Downstream, remedy);
}
