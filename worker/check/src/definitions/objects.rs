//! Pre-check that the target accepts the views and stored programs, on scratch copies of the tables that it lacks.

use dm_proto::error::{Code, Scope};
use dm_worker_core::{rules::Rules, target_server, translation};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
};
use dm_worker_objects::{ITEM, ObjectTrial};

use super::{
    routes::missing_tables,
    trial::{STALL_TIMEOUT, ScratchSchema, is_exempt, is_tried, rewrite_for_scratch_table},
};
use crate::{context::CheckContext, items::CheckItems};

const ERROR: &str = "cannot try the views and stored programs on the target";

/// Adds a warning for each object that the target rejects. A task replicates without such an object.
pub(crate) async fn rehearse_objects(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    if context.subtask.objects.is_empty() || !is_tried(ITEM, context.subtask, context.servers.profile) {
        return;
    }

    match try_objects(context).await {
        Ok(problems) => {
            for problem in problems {
                items.add_warning(ITEM, problem);
            }
        }
        Err(failure) => items.warn_about(ITEM, &failure),
    }
}

async fn try_objects(context: &mut CheckContext<'_>) -> Result<Vec<Problem>, Failure> {
    let subtask = context.subtask;
    let profile = context.servers.profile;
    let failed = |scope, error| from_mysql(&error, scope, ERROR);

    let Some(trial) = ObjectTrial::plan(context.source, context.target, subtask).await? else {
        return Ok(Vec::new());
    };
    let rehearsal = &trial.rehearsal;

    // The objects may use tables that the load has yet to create. Those tables get scratch copies.
    let rules = Rules::new(subtask)?;
    let used = rehearsal.used_tables();
    let source_tables = context.cache.list_tables(context.source).await?;
    let mut routes = missing_tables(&rules, profile, source_tables, context.target).await?;
    routes.retain(|route| used.contains(&rehearsal.scratch_table(&route.target)));

    let names = Vec::from_iter(routes.iter().map(|route| &route.source));
    let definitions = context
        .cache
        .read_definitions(context.source, &names)
        .await
        .map_err(|e| failed(Scope::Upstream, e))?;
    let dialect =
        translation::definition_dialect(ServerInfo::of_source(context.source).await?.flavor, profile);
    let mut missing = Vec::new();
    for (route, create) in routes.into_iter().zip(definitions) {
        let name = route.source;
        let to = route.target;
        let mut scratch_sql = None;
        if let Some(create) = create.filter(|create| !is_exempt(create, &name)) {
            match translation::preview_target_definition(&create, (&name, &to), &rules, &dialect, |_| {}) {
                Ok(sql) => {
                    let rewritten = rewrite_for_scratch_table(&sql, &rehearsal.scratch_table(&to));
                    scratch_sql = Some(rewritten.map_err(|e| failed(Scope::Downstream, e))?);
                }
                // The item `transform` reports a rule that does not apply to the table.
                Err(failure) if failure.error.is(Code::TransformRefused) => {}
                Err(failure) => return Err(failure),
            }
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
