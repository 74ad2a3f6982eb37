//! `config` and `get-config`.

use super::export;
use crate::args::{Config, ConfigOf, GetConfig};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::task_name;
use crate::jsonpb;
use dm_proto::pb::{CfgType, GetCfgRequest};
use std::path::PathBuf;

/// Folder of an export where none is named.
const FOLDER: &str = "configs";

pub(super) async fn show(context: &mut Context, args: Config) -> Result<String, Failure> {
    let path = args.path.or(args.dir);
    let folder = || path.clone().unwrap_or_else(|| FOLDER.into());
    let (kind, name) = match args.of {
        ConfigOf::Export { with_passwords } => {
            return export::export(context, &folder(), with_passwords).await;
        }
        ConfigOf::Import => return export::import(context, &folder()).await,
        ConfigOf::Task { name } => (CfgType::TaskType, task_name(name)),
        ConfigOf::TaskTemplate { name } => (CfgType::TaskTemplateType, name),
        ConfigOf::Source { name } => (CfgType::SourceType, name),
        ConfigOf::Master { name } => (CfgType::MasterType, name),
        ConfigOf::Worker { name } => (CfgType::WorkerType, name),
    };
    get(context, kind, name, path).await
}

/// One word is a task.
pub(super) async fn show_old(context: &mut Context, args: GetConfig) -> Result<String, Failure> {
    let (kind, name) = match args.words.as_slice() {
        [name] => ("task", name),
        [kind, name] => (kind.as_str(), name),
        _ => {
            return Err(Failure::message(
                "get-config needs task, source, master or worker, and a name".to_owned(),
            ));
        }
    };
    let (kind, name) = match kind {
        "task" => (CfgType::TaskType, task_name(name.clone())),
        "source" => (CfgType::SourceType, name.clone()),
        "master" => (CfgType::MasterType, name.clone()),
        "worker" => (CfgType::WorkerType, name.clone()),
        other => return Err(Failure::message(format!("invalid config type '{other}'"))),
    };
    get(context, kind, name, args.file).await
}

async fn get(
    context: &mut Context,
    kind: CfgType,
    name: String,
    file: Option<PathBuf>,
) -> Result<String, Failure> {
    let options = CallOptions { timeout: Some(context.rpc_timeout), ..CallOptions::default() };
    let request = GetCfgRequest { r#type: kind.into(), name };
    let mut answer = context.masters.call(request, options, async |mut c, r| c.get_cfg(r).await).await?;
    if let Some(file) = file.filter(|_| answer.result) {
        export::write(&file, &answer.cfg).map_err(|error| {
            Failure::message(format!("can't write config to file {}: {error}", file.display()))
        })?;
        answer.msg = format!("write config to file {} succeed", file.display());
        answer.cfg.clear();
    }
    jsonpb::print(&answer, "GetCfgResponse")
}
