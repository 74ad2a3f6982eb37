//! Pre-check of the session variables on the target: those of the task file's `session`, and those that raft-dm pins.
use dm_dial::Query as _;
use dm_dial::Unpinned;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::quote_string;
use dm_target::session_statements;

use super::Items;
use crate::{
    connection,
    context::{foreign_key_checks, target_address},
    failure::{Failure, from_mysql},
    source::SourceIdentity,
};

const ITEM: &str = "target_session";
/// The variables that generated columns depend on and that no session can set for itself alone, see [`dm_dial::open`].
const EXPRESSION_VARIABLES: [&str; 3] = ["default_week_format", "div_precision_increment", "lc_time_names"];

/// Uses a connection of its own, so that the settings do not affect other checks.
pub async fn check(subtask: &SubtaskConfig, source: Option<&SourceIdentity>, items: &mut Items) {
    match set(subtask, source, items).await {
        Ok(refused) if refused.is_empty() => items.pass(ITEM),
        Ok(refused) => refused.iter().for_each(|failure| items.fail(ITEM, failure)),
        Err(failure) => items.fail(ITEM, &failure),
    }
}

async fn set(
    subtask: &SubtaskConfig,
    source: Option<&SourceIdentity>,
    items: &mut Items,
) -> Result<Vec<Failure>, Failure> {
    let failed = |error, doing: &str| from_mysql(&error, Scope::Downstream, format!("cannot {doing}"));
    // The deadline of the pre-check bounds these waits.
    let session = connection::open_session(&subtask.target).await;
    let dm_dial::Session { mut conn, unpinned, .. } =
        session.map_err(|e| failed(e, "connect to the target"))?;
    if !unpinned.is_empty() {
        let account = conn.query_first::<Vec<u8>, _>("SELECT CURRENT_USER()").await;
        let account = account.map_err(|e| failed(e, "read the account's name"))?.unwrap_or_default();
        for variable in &unpinned {
            warn_of(variable, &String::from_utf8_lossy(&account), items);
        }
    }
    let names = EXPRESSION_VARIABLES.map(quote_string).join(", ");
    let globals =
        conn.query::<(String, String), _>(format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({names})"));
    for (variable, value) in globals.await.map_err(|e| failed(e, "read the target's variables"))? {
        warn_of_difference(&variable, source.map_or("", |source| source.variable(&variable)), &value, items);
    }
    let mut refused = Vec::new();
    for statement in session_statements(&target_address(subtask), foreign_key_checks(subtask)) {
        match conn.query_drop(&statement).await {
            Ok(()) => {}
            Err(mysql_async::Error::Server(error)) => refused.push(
                Failure::new(
                    Code::SessionVariable,
                    format!("the target refuses `{statement}` (`session` of the task file): {error}"),
                )
                .scope(Scope::Downstream),
            ),
            Err(error) => return Err(failed(error, &format!("execute {statement}"))),
        }
    }
    // The settings end with the connection, however it closes.
    let _ = conn.disconnect().await;
    Ok(refused)
}

fn warn_of_difference(variable: &str, on_source: &str, on_target: &str, items: &mut Items) {
    if on_source.is_empty() || on_source == on_target {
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
        format!("Please execute `SET GLOBAL {variable} = {literal};` on the target."),
    );
}

/// The variables that need a privilege only affect DDL, and a task whose tables they do not affect runs correctly.
fn warn_of(unpinned: &Unpinned, account: &str, items: &mut Items) {
    let Unpinned { variable, value, wanted, error } = unpinned;
    let mut advice = format!("Please execute `SET GLOBAL {variable} = {wanted};` on the target");
    if error.message.contains("SESSION_VARIABLES_ADMIN") {
        let (user, host) = account.rsplit_once('@').unwrap_or((account, "%"));
        let [user, host] = [user, host].map(quote_string);
        advice += &format!(", or `GRANT SESSION_VARIABLES_ADMIN ON *.* TO {user}@{host};`");
    }
    let message = format!(
        "the target has {variable}={value}, which can reject or change a table definition, and the account may not set \
         the variable for its sessions: {error}"
    );
    items.warn(ITEM, message, advice + ".");
}
