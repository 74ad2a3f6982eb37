//! Chooses the worker that queries a source for a check.
use dm_proto::{
    config::{SourceConfig, restore_secrets, with_stored_tls},
    error::{Code, Error},
};
use dm_state::Binding;

use super::{
    credentials::{named_credentials, worker_with_credentials},
    owner::{find_worker_for_check, wait_for_owner},
};
use crate::{
    context::LeaderContext,
    handler_error::{HandlerError, RETRY_WHEN_WORKER_ONLINE},
};

/// A source, which need not be stored, and the worker that connects to it.
pub(crate) struct SourceAccess {
    /// The source's ID.
    pub id: String,
    /// The source file, with its password.
    pub config: String,
    /// The worker's name.
    pub worker: String,
}

impl SourceAccess {
    /// Returns a stored source with the worker that it is bound to.
    pub(crate) async fn stored(ctx: &LeaderContext, id: &str) -> Result<Self, Error> {
        let config = stored_file(ctx, id)?.ok_or_else(|| {
            Error::new(Code::SourceNotFound, format!("source config with ID {id} not exists"))
        })?;

        let owner = wait_for_owner(ctx, id).await;
        let no_worker =
            || Code::SourcesUnbound.error(format!("cannot query source {id}: the source has no worker"));
        Ok(Self { id: id.to_owned(), config, worker: owner.ok_or_else(no_worker)?.binding.worker })
    }

    /// Returns the source of a submitted file, with its current worker or else any worker.
    pub(crate) async fn from_file(ctx: &LeaderContext, file: &str) -> Result<Self, HandlerError> {
        let submitted_id = SourceConfig::check_yaml(file)?.unwrap_or_default();
        let config = match stored_file(ctx, &submitted_id)? {
            Some(stored) => with_stored_secrets(ctx, file, &stored)?,
            None => ctx.resolve_config(file)?,
        };
        let SourceConfig { source_id: id, from, .. } = SourceConfig::parse(&config)?;
        let credentials = named_credentials(ctx, [&from])?;

        let owner = ctx.binding(&id).filter(|binding| !ctx.is_dead(binding)).map(|binding| binding.worker);
        let worker = find_worker_for_check(ctx, &owner.unwrap_or_default()).await?.ok_or_else(|| {
            Code::WorkerTimeout
                .error(format!("cannot check source {id}: no dm-worker is online"))
                .with_workaround(RETRY_WHEN_WORKER_ONLINE)
        })?;
        let worker = worker_with_credentials(ctx, &id, &credentials, &worker)?;
        Ok(Self { id, config, worker })
    }
}

fn stored_file(ctx: &LeaderContext, id: &str) -> Result<Option<String>, Error> {
    let stored = ctx.state(|state| state.sources.get(id).map(|source| source.config.clone()));
    stored.map(|stored| ctx.open_config(&stored)).transpose()
}

/// Completes an edited source file with the password and the certificates of the stored file.
pub(crate) fn with_stored_secrets(ctx: &LeaderContext, file: &str, stored: &str) -> Result<String, Error> {
    // An operator who edits the output of `config source` may not have the certificate files. So if the file cannot be
    // resolved, it is tried again with the stored certificates.
    let read = ctx.resolve_config(file).or_else(|_| ctx.resolve_config(&with_stored_tls(file, stored)?))?;
    restore_secrets(&read, stored)
}

/// Returns the stored sources of `owners` with their workers.
pub(crate) fn owner_access(
    ctx: &LeaderContext,
    owners: &[(String, Binding)],
) -> Result<Vec<SourceAccess>, Error> {
    let access = |(id, binding): &(String, Binding)| {
        let stored = ctx.state(|state| state.sources.get(id).map(|s| s.config.clone()).unwrap_or_default());
        Ok(SourceAccess { id: id.clone(), config: ctx.open_config(&stored)?, worker: binding.worker.clone() })
    };
    owners.iter().map(access).collect()
}
