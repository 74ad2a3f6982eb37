//! The minimum role for each request. The RPC table in `service.rs` names one of these functions for each
//! RPC.
use dm_net::Caller;
use dm_proto::{
    config::Role,
    pb::{
        ClusterOp, CutoverOp, DocumentOp, ErrorOp, GetDiffRequest, GetMasterStatusRequest,
        HandleErrorRequest, InspectSourceRequest, InspectTaskRequest, OperateClusterRequest,
        OperateCutoverRequest, OperateDocumentRequest, OperateSchemaRequest, OperateSourceRequest,
        RegisterWorkerRequest, SchemaOp, SourceOp,
    },
};
use tonic::{Request, Status};

/// The only paths of the client port that a worker-only certificate may request. The RPC's own role then applies.
const WORKER_PATHS: [&str; 3] =
    ["/pb.Master/GetMasterStatus", "/pb.Master/RegisterWorker", "/pb.Master/OperateSource"];

/// What a request requires of its caller.
pub(super) enum Requirement {
    Role(Role),
    /// The caller must be a member, and a worker-only certificate must be that of this worker.
    Worker {
        name: String,
        address: String,
    },
}

impl From<Role> for Requirement {
    fn from(role: Role) -> Self {
        Self::Role(role)
    }
}

/// Returns the minimum role for a path of the client port.
pub(crate) fn role_for_path(path: &str) -> Role {
    if WORKER_PATHS.contains(&path) { Role::Worker } else { Role::Viewer }
}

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

/// Requires a member that may act as the registering worker.
pub(super) fn registration(request: &RegisterWorkerRequest) -> Requirement {
    Requirement::Worker { name: request.name.clone(), address: request.address.clone() }
}

/// Lets every caller identify a master, and requires another master to make it connect to workers.
pub(super) fn master_status(request: &GetMasterStatusRequest) -> Role {
    if request.probe_workers.is_empty() { Role::Worker } else { Role::Node }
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

/// Lets every caller show sources, because a stopping worker waits until it has none. Requires an admin to change them.
pub(super) fn source(request: &OperateSourceRequest) -> Role {
    if request.op() == SourceOp::ShowSource { Role::Worker } else { Role::Admin }
}

/// Requires an operator to check a stored source, and an admin to check a source file.
pub(super) fn source_inspection(request: &InspectSourceRequest) -> Role {
    if request.file.is_empty() { Role::Operator } else { Role::Admin }
}

/// Requires an operator to check a task on stored sources, and an admin to check it with source files.
pub(super) fn task_inspection(request: &InspectTaskRequest) -> Role {
    if request.source_files.is_empty() { Role::Operator } else { Role::Admin }
}

/// Returns the caller of `request` if it is the `needed` one. `command` names the operation in the error.
pub(super) fn authorize<Q>(
    request: &Request<Q>,
    needed: impl Into<Requirement>,
    command: &str,
) -> Result<Caller, Status> {
    // The authentication layer of the port has stored the caller.
    let caller = request.extensions().get::<Caller>().cloned();
    let caller = caller.ok_or_else(|| Status::internal("the request has no authenticated caller"))?;
    let checked = match needed.into() {
        Requirement::Role(role) => caller.require_role(role, command),
        Requirement::Worker { name, address } => caller.require_worker(&name, &address, command),
    };
    match checked {
        Ok(()) => Ok(caller),
        Err(error) => Err(dm_net::reject_request(&caller.name, &error)),
    }
}
