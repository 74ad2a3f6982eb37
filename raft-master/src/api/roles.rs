//! The least role that a caller needs for a request. The rpc table in `service.rs` names one of these functions for each rpc.
use dm_net::Caller;
use dm_proto::{
    config::Role,
    pb::{
        DocumentOp, ErrorOp, HandleErrorRequest, OperateDocumentRequest, OperateSchemaRequest,
        OperateSourceRequest, SchemaOp, SourceOp,
    },
};
use tonic::{Request, Status};

/// May look: what is shown has no secrets.
pub fn viewer<Q>(_: &Q) -> Role {
    Role::Viewer
}

/// May change tasks, and see rows of the databases.
pub fn operator<Q>(_: &Q) -> Role {
    Role::Operator
}

/// May change sources and members.
pub fn admin<Q>(_: &Q) -> Role {
    Role::Admin
}

/// Masters and workers.
pub fn node<Q>(_: &Q) -> Role {
    Role::Node
}

/// Pending error operators may be listed by viewers.
pub fn error_operator(request: &HandleErrorRequest) -> Role {
    if request.op() == ErrorOp::List { Role::Viewer } else { Role::Operator }
}

/// Table definitions may be shown to viewers.
pub fn table_definition(request: &OperateSchemaRequest) -> Role {
    if request.op() == SchemaOp::GetSchema { Role::Viewer } else { Role::Operator }
}

/// Documents may be listed by viewers.
pub fn document(request: &OperateDocumentRequest) -> Role {
    if request.op() == DocumentOp::ListDocuments { Role::Viewer } else { Role::Operator }
}

/// Sources may be shown to viewers.
pub fn source(request: &OperateSourceRequest) -> Role {
    if request.op() == SourceOp::ShowSource { Role::Viewer } else { Role::Admin }
}

/// The caller, if its role is sufficient. `command` is the name that people know.
pub fn authorize<Q>(request: &Request<Q>, needed: Role, command: &str) -> Result<Caller, Status> {
    // The port's authentication has put it there.
    let caller = request.extensions().get::<Caller>().cloned();
    let caller = caller.ok_or_else(|| Status::internal("the request has no authenticated caller"))?;
    match caller.must_be(needed, command) {
        Ok(()) => Ok(caller),
        Err(error) => Err(dm_net::refusal(&caller.name, &error)),
    }
}
