//! Pre-check that the target accepts the views and stored programs, on scratch copies of the tables that it lacks.

use dm_proto::{config::SubtaskConfig, error::Scope};
use dm_target::Profile;
use dm_worker_core::{rules::Rules, target_server, translation};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
};
use dm_worker_objects::{ITEM, ObjectTrial};
use mysql_async::Conn;

use super::{
    STALL_TIMEOUT, is_exempt, is_tried, missing_tables,
    trial::{ScratchSchema, rewrite_for_scratch_table},
};
use crate::{CatalogCache, CheckItems};

const ERROR: &str = "cannot try the views and stored programs on the target";

/// Adds a warning for each object that the target rejects. A task replicates without such an object.
pub async fn rehearse_objects(
    subtask: &SubtaskConfig,
    profile: &Profile,
    source: (&mut Conn, &CatalogCache),
    target: &mut Conn,
    items: &mut CheckItems,
) {
    if subtask.objects.is_empty() || !is_tried(ITEM, subtask, profile) {
        return;
    }
    match try_objects(subtask, profile, source, target).await {
        Ok(problems) => problems.into_iter().for_each(|problem| items.add_warning(ITEM, problem)),
        Err(failure) => items.warn_about(ITEM, &failure),
    }
}

async fn try_objects(
    subtask: &SubtaskConfig,
    profile: &Profile,
    (source, cache): (&mut Conn, &CatalogCache),
    target: &mut Conn,
) -> Result<Vec<Problem>, Failure> {
    let Some(trial) = ObjectTrial::plan(source, target, subtask).await? else { return Ok(Vec::new()) };
    let failed = |scope, error| from_mysql(&error, scope, ERROR);
    let rehearsal = &trial.rehearsal;
    let rules = Rules::new(subtask)?;
    let used = rehearsal.used_tables();
    let mut routes = missing_tables(&rules, profile, cache.list_tables(source).await?, target).await?;
    routes.retain(|(_, to)| used.contains(&rehearsal.scratch_table(to)));
    let names = Vec::from_iter(routes.iter().map(|(name, _)| name));
    let definitions = cache.read_definitions(source, &names).await.map_err(|e| failed(Scope::Upstream, e))?;
    let dialect = translation::definition_dialect(ServerInfo::of_source(source).await?.flavor, profile);
    let mut missing = Vec::new();
    for ((name, to), create) in routes.into_iter().zip(definitions) {
        let mut scratch_sql = None;
        if let Some(create) = create.filter(|create| !is_exempt(create, &name)) {
            let sql =
                translation::preview_target_definition(&create, (&name, &to), &rules, &dialect, |_| {})?;
            let rewritten = rewrite_for_scratch_table(&sql, &rehearsal.scratch_table(&to));
            scratch_sql = Some(rewritten.map_err(|e| failed(Scope::Downstream, e))?);
        }
        missing.push((to, scratch_sql));
    }
    let mut conn = target_server::connect(subtask).await?;
    let trying = async {
        let schema = ScratchSchema::new(subtask, profile);
        rehearsal.lock(&mut conn).await?;
        let is_created = schema.prepare(&mut conn).await?;
        let problems = trial.run(&mut conn, missing).await?;
        if is_created {
            schema.drop_if_unused(&mut conn).await?;
        }
        conn.disconnect().await.map(|()| problems)
    };
    STALL_TIMEOUT
        .run_while_progressing(ERROR, async { trying.await.map_err(|e| failed(Scope::Downstream, e)) })
        .await
}
