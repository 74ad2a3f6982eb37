//! `config export` and `encrypt`: configuration files with encrypted passwords.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    config::with_relay,
    error::Error,
    metadata::WITH_PASSWORDS,
    pb::{DesiredStage, EncryptRequest, EncryptResponse, ListSourceConfigsResponse, ListTaskConfigsResponse},
    worker::Stage,
};

use crate::{api::tasks::common::stored_config, context::LeaderContext, handler_error::HandlerError};

/// Returns the exported file of each task, by task name.
pub(crate) async fn tasks(ctx: LeaderContext, (): ()) -> Result<ListTaskConfigsResponse, HandlerError> {
    let names: Vec<String> = ctx.state(|state| state.tasks.keys().cloned().collect());
    let found = names.into_iter().filter_map(|name| stored_config(&ctx, &name).map(|config| (name, config)));
    let task_configs = export_files(&ctx, found)?;

    let stages = ctx.state(|state| {
        // The worker's and the client's protocol number the stages alike, so the number is copied without a conversion.
        state
            .subtasks()
            .map(|(task, source, subtask)| DesiredStage {
                task: task.clone(),
                source: source.clone(),
                stage: subtask.desired.into(),
            })
            .collect()
    });
    Ok(ListTaskConfigsResponse { result: true, msg: String::new(), task_configs, stages })
}

/// Returns the exported file of each source, by source ID.
pub(crate) async fn sources(ctx: LeaderContext, (): ()) -> Result<ListSourceConfigsResponse, HandlerError> {
    let found: Vec<_> =
        ctx.state(|state| state.sources.iter().map(|(id, s)| (id.clone(), s.config.clone())).collect());
    let mut source_configs = export_files(&ctx, found.into_iter())?;
    for (id, config) in &mut source_configs {
        *config = with_relay_state(&ctx, id, config);
    }

    let paused_relays = ctx.state(|state| {
        let paused = state
            .sources
            .iter()
            .filter(|(_, source)| source.relay.is_some_and(|relay| relay.desired() == Stage::Paused));
        paused.map(|(id, _)| id.clone()).collect()
    });
    Ok(ListSourceConfigsResponse { result: true, msg: String::new(), source_configs, paused_relays })
}

/// Returns the source file with `enable-relay` set as the last `start-relay` or `stop-relay` left it, as in
/// DM. If no relay command was run, the file is unchanged.
pub(crate) fn with_relay_state(ctx: &LeaderContext, source: &str, config: &str) -> String {
    match ctx.state(|state| state.sources.get(source).and_then(|s| s.relay)) {
        Some(relay) => with_relay(config, relay.desired() != Stage::Stopped),
        None => config.to_owned(),
    }
}

/// Prepares stored files for export. Passwords are encrypted if the masters have a secret key. Otherwise they
/// are masked, unless the caller passed `--with-passwords`.
fn export_files(
    ctx: &LeaderContext,
    configs: impl Iterator<Item = (String, Arc<str>)>,
) -> Result<BTreeMap<String, String>, Error> {
    let vault = &ctx.node.settings.vault;
    let with_passwords = ctx.call.flag(WITH_PASSWORDS);
    configs.map(|(name, config)| Ok((name, vault.export(&config, with_passwords)?))).collect()
}

/// Encrypts a password for use in a configuration file.
pub(crate) async fn encrypt(
    ctx: LeaderContext,
    request: EncryptRequest,
) -> Result<EncryptResponse, HandlerError> {
    let ciphertext = ctx.node.settings.vault.encrypt(&request.plaintext)?;
    Ok(EncryptResponse { result: true, msg: String::new(), ciphertext })
}
