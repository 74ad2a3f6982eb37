//! The minimum role for each request. The RPC table in `service.rs` names one of these functions for each
//! RPC.
use dm_net::Caller;
use dm_proto::{
    config::Role,
    pb::{
        ClusterOp, CutoverOp, DocumentOp, ErrorOp, GetDiffRequest, GetMasterStatusRequest,
        HandleErrorRequest, InspectSourceRequest, InspectTaskRequest, OperateClusterRequest,
        OperateCutoverRequest, OperateDocumentRequest, OperateSchemaRequest, OperateSourceRequest, SchemaOp,
        SourceOp,
    },
};
use tonic::{Request, Status};

/// Requires the viewer role, for read-only requests that expose no secrets.
pub(super) fn viewer<Q>(_: &Q) -> Role {
    Role::Viewer
}

/// Requires the operator role, for requests that change tasks or expose table rows.
pub(super) fn operator<Q>(_: &Q) -> Role {
    Role::Operator
}

/// Requires the admin role, for requests that change sources or members.
pub(super) fn admin<Q>(_: &Q) -> Role {
    Role::Admin
}

/// Requires the caller to be a master or a worker.
pub(super) fn node<Q>(_: &Q) -> Role {
    Role::Node
}

/// Requires a viewer to identify a master, and another master to make it connect to workers.
pub(super) fn master_status(request: &GetMasterStatusRequest) -> Role {
    if request.probe_workers.is_empty() { Role::Viewer } else { Role::Node }
}

/// Requires a viewer to check the members, and an admin to change the cluster.
pub(super) fn cluster(request: &OperateClusterRequest) -> Role {
    if request.op() == ClusterOp::CheckMembers { Role::Viewer } else { Role::Admin }
}

/// Requires a viewer to list binlog operators, and an operator to change them.
pub(super) fn error_operator(request: &HandleErrorRequest) -> Role {
    if request.op() == ErrorOp::List { Role::Viewer } else { Role::Operator }
}

/// Requires a viewer to show a table definition, and an operator for other schema operations.
pub(super) fn table_definition(request: &OperateSchemaRequest) -> Role {
    if request.op() == SchemaOp::GetSchema { Role::Viewer } else { Role::Operator }
}

/// Requires a viewer to show the counts of a diff, and an operator to show its rows.
pub(super) fn diff_result(request: &GetDiffRequest) -> Role {
    if request.samples { Role::Operator } else { Role::Viewer }
}

/// Requires an operator for the checklist of a cutover, and an admin for the operations that change accounts or
/// that send the caller's SQL to the databases.
pub(super) fn cutover(request: &OperateCutoverRequest) -> Role {
    let sends_sql = request
        .queries
        .as_ref()
        .is_some_and(|queries| queries.compare_results || !queries.statements.is_empty());
    if matches!(request.op(), CutoverOp::Check | CutoverOp::CheckQueries) && !sends_sql {
        Role::Operator
    } else {
        Role::Admin
    }
}

/// Requires a viewer to list documents, and an operator to change them.
pub(super) fn document(request: &OperateDocumentRequest) -> Role {
    if request.op() == DocumentOp::ListDocuments { Role::Viewer } else { Role::Operator }
}

/// Requires a viewer to show sources, and an admin to change them.
pub(super) fn source(request: &OperateSourceRequest) -> Role {
    if request.op() == SourceOp::ShowSource { Role::Viewer } else { Role::Admin }
}

/// Requires an operator to check a stored source, and an admin to check a source file.
pub(super) fn source_inspection(request: &InspectSourceRequest) -> Role {
    if request.file.is_empty() { Role::Operator } else { Role::Admin }
}

/// Requires an operator to check a task on stored sources, and an admin to check it with source files.
pub(super) fn task_inspection(request: &InspectTaskRequest) -> Role {
    if request.source_files.is_empty() { Role::Operator } else { Role::Admin }
}

/// Returns the caller of `request` if it has the `needed` role. `command` names the operation in the error.
pub(super) fn authorize<Q>(request: &Request<Q>, needed: Role, command: &str) -> Result<Caller, Status> {
    // The authentication layer of the port has stored the caller.
    let caller = request.extensions().get::<Caller>().cloned();
    let caller = caller.ok_or_else(|| Status::internal("the request has no authenticated caller"))?;
    match caller.require_role(needed, command) {
        Ok(()) => Ok(caller),
        Err(error) => Err(dm_net::reject_request(&caller.name, &error)),
    }
}
