//! Documents that the cluster stores for its users: task templates and the topology from a deployment tool.
use dm_proto::{
    config::{Endpoint, redact_secrets, restore_secrets},
    error::{Code, Error},
    pb::{DocumentOp, OperateDocumentRequest, OperateDocumentResponse},
    raft::{PutDocument, command::Body},
};
use dm_state::TASK_TEMPLATE;

use crate::{
    api::{
        tasks::{common::stored_config, transform::check_transform_supported},
        workers::credentials::named_credentials,
    },
    context::LeaderContext,
    handler_error::HandlerError,
};

/// The first cluster version that supports the command.
const MIN_CLUSTER_VERSION: u64 = 5;

/// Applies a document operation, then returns the documents that match the request's kind and name, without
/// secrets.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: OperateDocumentRequest,
) -> Result<OperateDocumentResponse, HandlerError> {
    apply_operation(&ctx, &request).await?;

    let found: Vec<(String, String)> = ctx.state(|state| {
        let all = state.documents.by_kind(&request.kind);
        let selected = all.filter(|(name, _)| request.name.is_empty() || **name == request.name);
        selected.map(|(name, text)| (name.clone(), text.clone())).collect()
    });
    let shown = |text: &str| redact_secrets(&ctx.open_config(text)?);
    let documents: Result<_, Error> =
        found.into_iter().map(|(name, text)| Ok((name, shown(&text)?))).collect();
    Ok(OperateDocumentResponse { result: true, msg: String::new(), documents: documents? })
}

/// Commits the creation, update or removal of a document. Does nothing for a list request.
async fn apply_operation(ctx: &LeaderContext, request: &OperateDocumentRequest) -> Result<(), HandlerError> {
    let OperateDocumentRequest { kind, name, .. } = request;
    let op = request.op();
    if op == DocumentOp::ListDocuments {
        return Ok(());
    }

    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;
    // A master that cannot parse one template could list none. Removals and copies of a task have no text.
    if kind == TASK_TEMPLATE
        && let Ok(target) = Endpoint::from_file(&request.text)
    {
        named_credentials(ctx, [&target])?;
    }
    if kind == TASK_TEMPLATE {
        check_transform_supported(ctx, &request.text)?;
    }

    let stored = ctx.state(|state| state.documents.get(kind, name).cloned());
    let text = match (op, stored) {
        (DocumentOp::CreateDocument | DocumentOp::PutDocument, None) => {
            ctx.seal(&ctx.decrypt_passwords(&request.text)?)
        }
        (DocumentOp::CopyTask, found) if found.is_none() || request.overwrite => {
            let missing =
                || Error::new(Code::TaskNotFound, format!("task {name} has no source or not exist"));
            stored_config(ctx, name).ok_or_else(missing)?.to_string()
        }
        (DocumentOp::CreateDocument | DocumentOp::CopyTask, _) => {
            return Err(Error::new(Code::DocumentExists, format!("{kind} {name} already exists")).into());
        }
        (DocumentOp::UpdateDocument | DocumentOp::PutDocument, Some(stored)) => {
            ctx.seal(&restore_secrets(&ctx.decrypt_passwords(&request.text)?, &ctx.open_config(&stored)?)?)
        }
        (DocumentOp::RemoveDocument, Some(_)) => String::new(),
        (DocumentOp::UpdateDocument | DocumentOp::RemoveDocument, None) => {
            return Err(Error::new(Code::DocumentNotFound, format!("{kind} {name} does not exist")).into());
        }
        (DocumentOp::ListDocuments | DocumentOp::InvalidDocumentOp, _) => {
            let message = "unknown operation on a task template or topology document";
            return Err(Error::new(Code::InvalidOperation, message).into());
        }
    };

    let put = PutDocument { kind: kind.clone(), name: name.clone(), text };
    ctx.propose(Body::PutDocument(put)).await?;
    Ok(())
}
