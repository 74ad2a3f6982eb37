//! `config task | task-template | source | master | worker`: shows the effective configuration without
//! secrets.
use std::sync::Arc;

use dm_net::Caller;
use dm_proto::{
    config::{Role, SourceConfig, TaskConfig, effective_config, redact_secrets},
    error::{Code, Error},
    pb::{
        CfgType, GetCfgRequest, GetCfgResponse, GetMasterCfgRequest, GetMasterCfgResponse,
        GetSubTaskCfgRequest, GetSubTaskCfgResponse, GetWorkerCfgRequest, master_client::MasterClient,
        worker_client::WorkerClient,
    },
};
use tokio::time::timeout;

use super::{export::with_relay_state, subtask_toml::subtask_toml};
use crate::{
    api::tasks::common::stored_config, context::LeaderContext, handler_error::HandlerError, leader::dial,
    node::Node,
};

/// Responds with the requested configuration, without its secrets.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: GetCfgRequest,
) -> Result<GetCfgResponse, HandlerError> {
    let cfg = find_config(&ctx, request).await?;
    Ok(GetCfgResponse { result: true, msg: String::new(), cfg })
}

/// Returns the configuration of the requested task, template, source or member, without its secrets.
async fn find_config(ctx: &LeaderContext, request: GetCfgRequest) -> Result<String, Error> {
    let kind = request.r#type();
    let name = request.name;
    let (found, missing) = match kind {
        CfgType::TaskType => {
            (stored_config(ctx, &name), Error::new(Code::TaskNotFound, format!("task not found: {name}")))
        }
        CfgType::TaskTemplateType => (
            ctx.state(|state| {
                state.documents.get(dm_state::TASK_TEMPLATE, &name).map(|text| text.as_str().into())
            }),
            Error::new(Code::DocumentNotFound, format!("task template not found: {name}"))
                .with_workaround("Check the name with `GET /api/v1/tasks/templates`."),
        ),
        CfgType::SourceType => (
            ctx.state(|state| state.sources.get(&name).map(|s| s.config.clone())),
            Error::new(Code::SourceNotFound, format!("source not found: {name}")),
        ),
        CfgType::MasterType => return fetch_master_config(ctx, &name).await,
        CfgType::WorkerType => return fetch_worker_config(ctx, &name).await,
        CfgType::InvalidType => {
            return Err(Error::new(Code::InvalidOperation, "invalid config op 'InvalidType'"));
        }
    };

    let text = ctx.open_config(&found.ok_or(missing)?)?;
    match kind {
        CfgType::SourceType => effective_config(&with_relay_state(ctx, &name, &text)),
        CfgType::TaskType => effective_config(&text),
        _ => redact_secrets(&text),
    }
}

/// The stored files of the subtask on source `id`.
struct SubtaskFiles {
    id: String,
    task: Arc<str>,
    source: Arc<str>,
}

/// Returns the subtasks of a task in DM's TOML format, ordered by source. Only admins receive the passwords.
pub(crate) async fn subtasks(
    ctx: LeaderContext,
    request: GetSubTaskCfgRequest,
) -> Result<GetSubTaskCfgResponse, HandlerError> {
    let found: Vec<SubtaskFiles> = ctx.state(|state| {
        let subtasks = state.tasks.get(&request.name).into_iter().flat_map(|task| &task.subtasks);
        let files = subtasks.filter_map(|(id, subtask)| {
            let source = state.sources.get(id)?.config.clone();
            Some(SubtaskFiles { id: id.clone(), task: subtask.config.clone(), source })
        });
        files.collect()
    });
    if found.is_empty() {
        return Err(Error::new(Code::TaskNotFound, format!("task not found: {}", request.name)).into());
    }

    let secrets = ctx.call.caller.require_role(Role::Admin, "seeing passwords").is_ok();
    let file = |SubtaskFiles { id, task, source }: &SubtaskFiles| {
        let source = SourceConfig::parse(&ctx.open_config(source)?)?;
        let subtask = TaskConfig::parse(&ctx.open_config(task)?)?.subtask(id);
        let missing = || {
            Code::TaskSourceUnknown
                .error(format!("the configuration of task {} does not contain source {id}", request.name))
                .with_workaround(Code::Internal.entry().workaround)
        };
        subtask_toml(&subtask.ok_or_else(missing)?.with_source(&source), &source, secrets)
    };
    let cfgs: Result<_, Error> = found.iter().map(file).collect();
    Ok(GetSubTaskCfgResponse { result: true, msg: String::new(), cfgs: cfgs? })
}

/// Returns the configuration and process information of this master. The call is not forwarded to the leader.
pub(crate) async fn this_master(
    node: &Arc<Node>,
    _: &Caller,
    _: GetMasterCfgRequest,
) -> GetMasterCfgResponse {
    let settings = &node.settings;
    let mut process = dm_net::process_facts(&settings.security, &settings.listen);
    process.has_secret_key = settings.vault.has_key();
    GetMasterCfgResponse { cfg: settings.current_file(), process: Some(process) }
}

async fn fetch_master_config(ctx: &LeaderContext, name: &str) -> Result<String, Error> {
    let settings = &ctx.node.settings;
    if name == settings.name {
        return Ok(settings.current_file());
    }
    let member = ctx.node.consensus.members().into_iter().find(|m| m.name == name);
    let member = member.ok_or_else(|| {
        Error::new(Code::InvalidOperation, format!("master not found: {name}"))
            .with_workaround("Check the name with `dmctl list-member --master`.")
    })?;

    let fetch_error = |cause: String| {
        Error::new(Code::MasterOffline, format!("cannot fetch the configuration of dm-master {name}"))
            .with_cause(cause)
    };
    let fetch = async {
        let channel = dial(&settings.security, &member.client_addr, settings.timing.connect_timeout)
            .await
            .map_err(|e| fetch_error(e.to_string()))?;
        let response = MasterClient::new(channel).get_master_cfg(GetMasterCfgRequest {}).await;
        response.map_err(|status| fetch_error(status.message().to_owned()))
    };
    match timeout(settings.timing.connect_timeout * 2, fetch).await {
        Ok(response) => Ok(response?.into_inner().cfg),
        Err(_) => Err(fetch_error("the request timed out".to_owned())),
    }
}

async fn fetch_worker_config(ctx: &LeaderContext, name: &str) -> Result<String, Error> {
    if !ctx.state(|state| state.workers.contains_key(name)) {
        return Err(Error::new(Code::WorkerUnknown, format!("worker not found: {name}")));
    }

    let fetch_error = |cause: &str| {
        Error::new(Code::WorkerOffline, format!("cannot fetch the configuration of dm-worker {name}"))
            .with_cause(cause)
            .with_workaround("Check with `dmctl list-member --worker` that the worker is online.")
    };
    let channel = ctx.leader.workers.get(name).and_then(|observation| observation.channel);
    let mut client =
        WorkerClient::new(channel.ok_or_else(|| fetch_error("the worker is not connected to the leader"))?);
    let time_limit = ctx.node.settings.timing.connect_timeout * 2;
    match timeout(time_limit, client.get_worker_cfg(GetWorkerCfgRequest {})).await {
        Ok(response) => Ok(response.map_err(|status| fetch_error(status.message()))?.into_inner().cfg),
        Err(_) => Err(fetch_error("the request timed out")),
    }
}
