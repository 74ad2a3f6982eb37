//! `config` and `get-config`.

use super::export;
use crate::args::{Config, ConfigCommand, GetConfig};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::jsonpb;
use dm_proto::pb::{CfgType, GetCfgRequest};
use std::path::PathBuf;

const DEFAULT_EXPORT_DIR: &str = "configs";

/// Runs a `config` subcommand, which shows one configuration, or exports or imports all sources and tasks.
pub(super) async fn run_config(context: &mut Context, args: Config) -> Result<String, Failure> {
    let path = args.path.or(args.dir);
    let export_dir = || path.clone().unwrap_or_else(|| DEFAULT_EXPORT_DIR.into());
    let (kind, name) = match args.verb {
        ConfigCommand::Export { with_passwords } => {
            return export::export_configs(context, &export_dir(), with_passwords).await;
        }
        ConfigCommand::Import => return export::import_configs(context, &export_dir()).await,
        ConfigCommand::Task { name } => (CfgType::TaskType, resolve_task_name(name)),
        ConfigCommand::TaskTemplate { name } => (CfgType::TaskTemplateType, name),
        ConfigCommand::Source { name } => (CfgType::SourceType, name),
        ConfigCommand::Master { name } => (CfgType::MasterType, name),
        ConfigCommand::Worker { name } => (CfgType::WorkerType, name),
    };
    fetch_config(context, kind, name, path).await
}

/// Runs `get-config`, the older form of `config`. A single argument is the name of a task.
pub(super) async fn run_get_config(context: &mut Context, args: GetConfig) -> Result<String, Failure> {
    let (kind, name) = match args.words.as_slice() {
        [name] => ("task", name),
        [kind, name] => (kind.as_str(), name),
        _ => {
            return Err(Failure::message(
                "get-config requires a type (task, source, master or worker) and a name".to_owned(),
            ));
        }
    };
    let (kind, name) = match kind {
        "task" => (CfgType::TaskType, resolve_task_name(name.clone())),
        "source" => (CfgType::SourceType, name.clone()),
        "master" => (CfgType::MasterType, name.clone()),
        "worker" => (CfgType::WorkerType, name.clone()),
        other => return Err(Failure::message(format!("invalid config type '{other}'"))),
    };
    fetch_config(context, kind, name, args.file).await
}

/// Fetches a configuration and returns the response as JSON. With `file`, the configuration is written there
/// instead.
async fn fetch_config(
    context: &mut Context,
    kind: CfgType,
    name: String,
    file: Option<PathBuf>,
) -> Result<String, Failure> {
    let options = CallOptions { timeout: Some(context.rpc_timeout), ..CallOptions::default() };
    let request = GetCfgRequest { r#type: kind.into(), name };
    let mut response = context.masters.call(request, options, async |mut c, r| c.get_cfg(r).await).await?;

    if let Some(file) = file
        && response.result
    {
        export::write_private_file(&file, &response.cfg).map_err(|error| {
            Failure::message(format!("cannot write config to file {}: {error}", file.display()))
        })?;
        response.msg = format!("write config to file {} succeed", file.display());
        response.cfg.clear();
    }
    jsonpb::format_message(&response, "GetCfgResponse")
}
