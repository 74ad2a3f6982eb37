//! Calls the gRPC service of this process, which forwards them to the leader.
use std::{collections::BTreeMap, sync::Arc};

use axum::http::Extensions;
use dm_net::Caller;
use dm_proto::{
    config::{Role, TaskConfig, without_secrets},
    metadata::FORGET_META,
    pb::{
        CommonWorkerResponse, DocumentOp, ListMemberRequest, Members, OperateDocumentRequest,
        OperateSchemaRequest, OperateSourceRequest, OperateTaskRequest, QueryStatusListRequest,
        QueryStatusResponse, SourceOp, TaskOp, master_server::Master,
    },
};
use tonic::{Request, metadata::MetadataMap};

use super::{
    api_error::ApiError,
    schema::{Source, Task},
    translate::{changed_file, source_json, task_json},
};
use crate::{api::MasterService, node::Node};

/// Makes calls for one HTTP request, in the name of its caller.
#[derive(Clone)]
pub struct Client {
    pub node: Arc<Node>,
    pub service: Arc<MasterService>,
    extensions: Extensions,
}

/// Turns the answer of an operation that failed into an error, with the first reason.
pub fn done(result: bool, msg: &str, rows: &[CommonWorkerResponse]) -> Result<(), ApiError> {
    let failed = rows.iter().find(|row| !row.result).map(|row| row.msg.as_str());
    match (result, failed) {
        (true, None) => Ok(()),
        (true, Some(reason)) => Err(ApiError::of_text(reason)),
        (false, reason) if msg.is_empty() => Err(ApiError::of_text(reason.unwrap_or("it was not done"))),
        (false, _) => Err(ApiError::of_text(msg)),
    }
}

impl Client {
    pub fn new(node: Arc<Node>, service: Arc<MasterService>) -> Self {
        Self { node, service, extensions: Extensions::new() }
    }

    /// For a request with these extensions, which hold its caller.
    pub fn for_request(&self, extensions: Extensions) -> Self {
        Self { extensions, ..self.clone() }
    }

    /// A gRPC request in the name of the caller.
    pub fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(MetadataMap::new(), self.extensions.clone(), message)
    }

    /// A request for whole configuration files, in the name of this program. Their secrets are hidden or removed before the answer, so a viewer
    /// may see them.
    fn request_for_files(&self) -> Request<()> {
        let mut request = self.request(());
        request.extensions_mut().insert(Caller::default());
        request
    }

    /// Files of all sources with encrypted or hidden secrets. A file that is sent back with them keeps the stored secrets.
    pub async fn source_files(&self) -> Result<BTreeMap<String, String>, ApiError> {
        let answer = self.service.list_source_configs(self.request_for_files()).await?.into_inner();
        done(answer.result, &answer.msg, &[])?;
        Ok(answer.source_configs)
    }

    /// One source, without its secrets.
    pub async fn source(&self, id: &str) -> Result<Source, ApiError> {
        Ok(source_json(&self.source_file(id).await?)?)
    }

    /// Its file.
    pub async fn source_file(&self, id: &str) -> Result<String, ApiError> {
        self.source_files().await?.remove(id).ok_or_else(|| no_source(id))
    }

    /// Creates, changes or removes a source.
    pub async fn operate_source(
        &self,
        op: SourceOp,
        config: Vec<String>,
        id: Vec<String>,
        worker: Option<String>,
    ) -> Result<(), ApiError> {
        let worker_name = worker.unwrap_or_default();
        let request = OperateSourceRequest { op: op.into(), config, source_id: id, worker_name };
        let answer = self.service.operate_source(self.request(request)).await?.into_inner();
        done(answer.result, &answer.msg, &answer.sources)
    }

    /// All tasks, without their secrets.
    pub async fn tasks(&self) -> Result<BTreeMap<String, TaskConfig>, ApiError> {
        let answer = self.service.list_task_configs(self.request_for_files()).await?.into_inner();
        done(answer.result, &answer.msg, &[])?;
        let tasks = answer.task_configs.into_iter();
        tasks.map(|(name, file)| Ok((name, TaskConfig::parse(&without_secrets(&file)?)?))).collect()
    }

    /// Its file.
    async fn task_file(&self, name: &str) -> Result<String, ApiError> {
        let answer = self.service.list_task_configs(self.request_for_files()).await?.into_inner();
        done(answer.result, &answer.msg, &[])?;
        answer
            .task_configs
            .into_iter()
            .find(|(task, _)| task == name)
            .map(|(_, file)| file)
            .ok_or_else(|| no_task(name))
    }

    /// The stored file of a task with the changes that the JSON has.
    pub async fn changed_task_file(&self, name: &str, task: &Task) -> Result<String, ApiError> {
        Ok(changed_file(task, &self.task_file(name).await?)?)
    }

    /// Refuses a caller whose role is too low for a later step, before the first one.
    pub fn must_be(&self, role: Role, what: &str) -> Result<(), ApiError> {
        let caller = self.extensions.get::<Caller>().cloned().unwrap_or_default();
        caller.must_be(role, what).map_err(|error| dm_net::refusal(&caller.name, &error).into())
    }

    /// One task, without its secrets.
    pub async fn task(&self, name: &str) -> Result<Task, ApiError> {
        self.tasks().await?.get(name).map(task_json).ok_or_else(|| no_task(name))
    }

    /// Pauses, resumes or removes a task. `forget`: its next start removes what the target remembers.
    pub async fn operate_task(
        &self,
        op: TaskOp,
        name: &str,
        sources: Vec<String>,
        forget: bool,
    ) -> Result<(), ApiError> {
        let mut request = self.request(OperateTaskRequest { op: op.into(), name: name.to_owned(), sources });
        if forget {
            request.metadata_mut().insert(FORGET_META, tonic::metadata::MetadataValue::from_static("true"));
        }
        let answer = self.service.operate_task(request).await?.into_inner();
        done(answer.result, &answer.msg, &answer.sources)
    }

    /// What workers have reported: of all sources, or of these, or of a task's.
    pub async fn status(
        &self,
        task: &str,
        sources: Vec<String>,
    ) -> Result<Vec<QueryStatusResponse>, ApiError> {
        let request = QueryStatusListRequest { name: task.to_owned(), sources };
        let answer = self.service.query_status(self.request(request)).await?.into_inner();
        match answer.result {
            true => Ok(answer.sources),
            // It fails only when the source or task does not exist.
            false => Err(missing(&answer.msg)),
        }
    }

    /// What `binlog-schema` answers for one source.
    pub async fn schema(&self, request: OperateSchemaRequest) -> Result<String, ApiError> {
        let answer = self.service.operate_schema(self.request(request)).await?.into_inner();
        done(answer.result, &answer.msg, &answer.sources)?;
        Ok(answer.sources.into_iter().next().unwrap_or_default().msg)
    }

    /// Masters, workers, or both.
    pub async fn members(&self, request: ListMemberRequest) -> Result<Vec<Members>, ApiError> {
        let answer = self.service.list_member(self.request(request)).await?.into_inner();
        done(answer.result, &answer.msg, &[])?;
        Ok(answer.members)
    }

    /// Documents of a kind after the operation, or the one that is named.
    pub async fn documents(
        &self,
        op: DocumentOp,
        kind: &str,
        name: &str,
        text: String,
    ) -> Result<BTreeMap<String, String>, ApiError> {
        let request = OperateDocumentRequest {
            op: op.into(),
            kind: kind.to_owned(),
            name: name.to_owned(),
            text,
            overwrite: false,
        };
        let answer = self.service.operate_document(self.request(request)).await?.into_inner();
        done(answer.result, &answer.msg, &[])?;
        Ok(answer.documents)
    }
}

/// The error for something that does not exist.
pub fn missing(message: &str) -> ApiError {
    ApiError { status: axum::http::StatusCode::NOT_FOUND, ..ApiError::of_text(message) }
}

pub fn no_source(id: &str) -> ApiError {
    dm_proto::error::Code::SourceNotFound.error(format!("source config with ID {id} not exists")).into()
}

pub fn no_task(name: &str) -> ApiError {
    dm_proto::error::Code::TaskNotFound.error(format!("task {name} has no source or not exist")).into()
}
