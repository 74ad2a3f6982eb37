//! `operate-source update`: replaces the configuration of a source.
use dm_proto::{
    config::{SourceConfig, kept, same, with_flavor, with_stored_tls},
    error::{Code, Error},
    pb::{CommonWorkerResponse, OperateSourceRequest},
    raft::{PutSource, command::Body},
};
use tracing::info;

use super::{
    check,
    rows::row,
    sources::{UNCHECKED, checking_worker, lock_sources},
};
use crate::{context::LeaderContext, problem::Problem};

/// The first cluster version that supports the command.
const SINCE: u64 = 5;

/// Checks and stores new source configurations. The tasks on each changed source reconnect immediately and
/// continue.
pub async fn update(
    ctx: &LeaderContext,
    request: &OperateSourceRequest,
) -> Result<Vec<CommonWorkerResponse>, Problem> {
    ctx.requires(SINCE)?;
    let _lock = lock_sources(ctx).await?;
    let mut rows = Vec::new();
    for yaml in &request.config {
        let id = SourceConfig::check_yaml(yaml)?.unwrap_or_default();
        let stored =
            ctx.state(|state| state.sources.get(&id).map(|s| s.config.clone())).ok_or_else(|| {
                Error::new(Code::SourceNotFound, format!("source config with ID {id} not exists"))
            })?;
        let stored = ctx.open_config(&stored)?;
        // An operator who edits the output of `config source` may not have the certificate files.
        let read = ctx.read(yaml).or_else(|_| ctx.read(&with_stored_tls(yaml, &stored)?))?;
        let yaml = kept(&read, &stored)?;
        let mut warnings = SourceConfig::parse(&yaml)?.warnings;
        let owner = ctx.binding(&id).filter(|b| !ctx.is_dead(b)).map(|b| b.worker);
        let owner = owner.unwrap_or_default();
        let yaml = match checking_worker(ctx, &owner).await? {
            Some(worker) => {
                let found = check::source(ctx, &worker, &id, &yaml).await?;
                found.flavor.map_or(yaml.clone(), |flavor| with_flavor(&yaml, flavor))
            }
            None => {
                warnings.push(UNCHECKED.to_owned());
                yaml
            }
        };
        // Skip an unchanged file, or the tasks would reconnect unnecessarily.
        if !same(&yaml, &stored)? {
            let put = PutSource { source_id: id.clone(), config: ctx.seal(&yaml), replaces: true };
            ctx.propose(Body::PutSource(put)).await?;
            info!(source = %id, "updated the source configuration");
        }
        rows.push(row(true, warnings.join("; "), &id, &owner));
    }
    Ok(rows)
}
