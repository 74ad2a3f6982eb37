//! Calls the gRPC service of this process, which forwards the calls to the leader.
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
    translate::{patch_task_file, source_json, task_json},
};
use crate::{api::MasterService, node::Node};

/// Makes gRPC calls on behalf of the caller of one HTTP request.
#[derive(Clone)]
pub(super) struct Client {
    pub node: Arc<Node>,
    pub service: Arc<MasterService>,
    extensions: Extensions,
}

/// Converts a gRPC response to an error if the operation failed as a whole or on any source. The error has
/// the first reason.
pub(super) fn check_response(result: bool, msg: &str, rows: &[CommonWorkerResponse]) -> Result<(), ApiError> {
    let failed = rows.iter().find(|row| !row.result).map(|row| row.msg.as_str());
    match (result, failed) {
        (true, None) => Ok(()),
        (true, Some(reason)) => Err(ApiError::from_dm_text(reason)),
        (false, reason) if msg.is_empty() => {
            Err(ApiError::from_dm_text(reason.unwrap_or("the operation failed without an error message")))
        }
        (false, _) => Err(ApiError::from_dm_text(msg)),
    }
}

impl Client {
    pub(super) fn new(node: Arc<Node>, service: Arc<MasterService>) -> Self {
        Self { node, service, extensions: Extensions::new() }
    }

    /// Returns a client that acts for the caller that is stored in the `extensions` of an HTTP request.
    pub(super) fn for_request(&self, extensions: Extensions) -> Self {
        Self { extensions, ..self.clone() }
    }

    /// Wraps `message` in a gRPC request with the caller's identity.
    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(MetadataMap::new(), self.extensions.clone(), message)
    }

    /// Builds a request for complete configuration files with this master's own privileges. Viewers may use
    /// it because secrets are masked or removed before the HTTP response.
    fn privileged_request(&self) -> Request<()> {
        let mut request = self.request(());
        let caller = self.extensions.get::<Caller>().map(Caller::with_own_privileges);
        request.extensions_mut().insert(caller.unwrap_or_default());
        request
    }

    /// Returns the configuration files of all sources, with encrypted or masked secrets. Sending such a file
    /// back keeps the stored secrets.
    pub(super) async fn source_files(&self) -> Result<BTreeMap<String, String>, ApiError> {
        let response = self.service.list_source_configs(self.privileged_request()).await?.into_inner();
        check_response(response.result, &response.msg, &[])?;
        Ok(response.source_configs)
    }

    /// Returns a source without its secrets.
    pub(super) async fn source(&self, id: &str) -> Result<Source, ApiError> {
        Ok(source_json(&self.source_file(id).await?)?)
    }

    /// Returns the configuration file of source `id`.
    pub(super) async fn source_file(&self, id: &str) -> Result<String, ApiError> {
        self.source_files().await?.remove(id).ok_or_else(|| source_not_found(id))
    }

    /// Creates, changes or removes a source.
    pub(super) async fn operate_source(
        &self,
        op: SourceOp,
        config: Vec<String>,
        id: Vec<String>,
        worker: Option<String>,
    ) -> Result<(), ApiError> {
        let worker_name = worker.unwrap_or_default();
        let request = OperateSourceRequest { op: op.into(), config, source_id: id, worker_name };
        let response = self.service.operate_source(self.request(request)).await?.into_inner();
        check_response(response.result, &response.msg, &response.sources)
    }

    /// Returns all tasks without their secrets.
    pub(super) async fn tasks(&self) -> Result<BTreeMap<String, TaskConfig>, ApiError> {
        let response = self.service.list_task_configs(self.privileged_request()).await?.into_inner();
        check_response(response.result, &response.msg, &[])?;
        let tasks = response.task_configs.into_iter();
        tasks.map(|(name, file)| Ok((name, TaskConfig::parse(&without_secrets(&file)?)?))).collect()
    }

    /// Returns the configuration file of task `name`.
    async fn task_file(&self, name: &str) -> Result<String, ApiError> {
        let response = self.service.list_task_configs(self.privileged_request()).await?.into_inner();
        check_response(response.result, &response.msg, &[])?;
        response
            .task_configs
            .into_iter()
            .find(|(task, _)| task == name)
            .map(|(_, file)| file)
            .ok_or_else(|| task_not_found(name))
    }

    /// Returns the stored file of task `name` with the changes in `task` applied. Stores nothing.
    pub(super) async fn changed_task_file(&self, name: &str, task: &Task) -> Result<String, ApiError> {
        Ok(patch_task_file(task, &self.task_file(name).await?)?)
    }

    /// Rejects a caller who lacks `role`. An operation with several steps calls this first, so that it is not
    /// rejected halfway.
    pub(super) fn require_role(&self, role: Role, action: &str) -> Result<(), ApiError> {
        let caller = self.extensions.get::<Caller>().cloned().unwrap_or_default();
        caller.require_role(role, action).map_err(|error| dm_net::reject_request(&caller.name, &error).into())
    }

    /// Returns a task without its secrets.
    pub(super) async fn task(&self, name: &str) -> Result<Task, ApiError> {
        self.tasks().await?.get(name).map(task_json).ok_or_else(|| task_not_found(name))
    }

    /// Pauses, resumes or removes a task. With `forget`, the next start of the task deletes its checkpoint on
    /// the target.
    pub(super) async fn operate_task(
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
        let response = self.service.operate_task(request).await?.into_inner();
        check_response(response.result, &response.msg, &response.sources)
    }

    /// Runs `query-status`. An empty `task` or `sources` selects all.
    pub(super) async fn status(
        &self,
        task: &str,
        sources: Vec<String>,
    ) -> Result<Vec<QueryStatusResponse>, ApiError> {
        let request = QueryStatusListRequest { name: task.to_owned(), sources };
        let response = self.service.query_status(self.request(request)).await?.into_inner();
        if !response.result {
            // The query fails only if the source or task does not exist.
            return Err(not_found(&response.msg));
        }
        Ok(response.sources)
    }

    /// Runs `binlog-schema` for one source and returns its output.
    pub(super) async fn schema(&self, request: OperateSchemaRequest) -> Result<String, ApiError> {
        let response = self.service.operate_schema(self.request(request)).await?.into_inner();
        check_response(response.result, &response.msg, &response.sources)?;
        Ok(response.sources.into_iter().next().unwrap_or_default().msg)
    }

    /// Lists the cluster members that `request` selects.
    pub(super) async fn members(&self, request: ListMemberRequest) -> Result<Vec<Members>, ApiError> {
        let response = self.service.list_member(self.request(request)).await?.into_inner();
        check_response(response.result, &response.msg, &[])?;
        Ok(response.members)
    }

    /// Applies `op` to a stored document, such as a task template. Returns that document, or all documents of
    /// `kind` if `name` is empty.
    pub(super) async fn operate_document(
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
        let response = self.service.operate_document(self.request(request)).await?.into_inner();
        check_response(response.result, &response.msg, &[])?;
        Ok(response.documents)
    }
}

/// Creates a 404 error.
pub(super) fn not_found(message: &str) -> ApiError {
    ApiError { status: axum::http::StatusCode::NOT_FOUND, ..ApiError::from_dm_text(message) }
}

pub(super) fn source_not_found(id: &str) -> ApiError {
    dm_proto::error::Code::SourceNotFound.error(format!("source config with ID {id} not exists")).into()
}

pub(super) fn task_not_found(name: &str) -> ApiError {
    dm_proto::error::Code::TaskNotFound.error(format!("task {name} has no source or not exist")).into()
}
