//! The gRPC service of a master (`pb.Master`), defined by a table with one line per RPC.
use std::{sync::Arc, time::Duration};

use dm_net::mask_response;
use dm_proto::{
    cutover::MAX_CHECK_TIME,
    metadata::FORWARDING_CLUSTER,
    pb::{master_server::Master, *},
};
use tonic::{Request, Response, Status, async_trait, metadata::MetadataMap};

use super::{
    access::{list_access, revoke_keys},
    binlog::{binlog_schema, failed_transactions, handle_error, show_locks, unlock_lock},
    cluster::{audit, list_member, offline_member, operate_cluster, operate_leader, register, snapshot},
    config::{export, get_cfg, operate_document},
    cutover, diff,
    doctor::diagnose,
    forward::{CALL_TIMEOUT, Forwarder, ServiceResponse},
    passwords::change_password,
    report,
    roles::{self, authorize},
    sources::{inspect_source, operate_source, relay, transfer_source},
    status::{list_tables, overview, query_status},
    tasks::{check_task, inspect_task, limit_load, operate_task, reload, start_task, update_task},
    validation::commands as validation,
};
use crate::{alarms::retirement_error, node::Node};

/// The leader's RPCs that a retired cluster still serves.
const SERVED_AFTER_RETIREMENT: [&str; 2] = ["operate_cluster", "save_snapshot"];
/// The RPCs that wait for a worker's check, whose duration grows with the schema and with the round trip.
const RUNS_CHECKS: [&str; 5] = ["start_task", "check_task", "update_task", "inspect_task", "operate_cutover"];
/// The RPCs that store a password. Their checks try it even if one more failed login locks the account.
const SUPPLIES_PASSWORD: [&str; 4] = ["start_task", "update_task", "operate_source", "change_password"];

fn time_limit(rpc: &str) -> Duration {
    if RUNS_CHECKS.contains(&rpc) { CALL_TIMEOUT + MAX_CHECK_TIME } else { CALL_TIMEOUT }
}

/// The service on the client port of every master.
pub(crate) struct MasterService {
    node: Arc<Node>,
    forwarder: Forwarder,
}

impl MasterService {
    /// Creates the service of `node`.
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { forwarder: Forwarder::new(Arc::clone(&node)), node }
    }

    /// Rejects a call that is meant for another cluster, which would otherwise report success and have no effect.
    fn check_cluster(&self, rpc: &str, metadata: &MetadataMap) -> Result<(), Status> {
        let own = self.node.consensus.cluster_id().unwrap_or_default();
        if metadata.get(FORWARDING_CLUSTER).is_some_and(|sender| *sender != own) {
            return Err(Status::unavailable("the leader's address belongs to a master of another cluster"));
        }
        match self.node.state(|state, _| retirement_error(state)) {
            Some(error) if !SERVED_AFTER_RETIREMENT.contains(&rpc) => Err(Status::unknown(error.to_string())),
            _ => Ok(()),
        }
    }
}

/// Implements the service from lines of the form `rpc(request) -> response, role("command"), handler;`. The
/// role is a function in `roles.rs`, and the command names the RPC in error messages. An optional
/// `else fallback` can replace an error by a response. The passwords in every result are masked here, for gRPC and
/// for the HTTP APIs, which call this service.
macro_rules! rpcs {
    (
        at_the_leader { $($rpc:ident($request:ty) -> $response:ident, $role:ident($command:literal), $handler:path $(, else $fallback:path)?;)* }
        at_this_master { $($own:ident($own_request:ty) -> $own_response:ident, $own_role:ident($own_command:literal), $own_handler:path;)* }
    ) => {
        #[async_trait]
        impl Master for MasterService {
            $(async fn $rpc(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let caller = authorize(&request, roles::$role(request.get_ref()), $command)?;
                self.check_cluster(stringify!($rpc), request.metadata())?;
                let forward = |mut leader: super::forward::Client, request| {
                    Box::pin(async move { leader.$rpc(request).await }) as super::forward::Forwarded<_>
                };
                $(// dmctl sends a request ID, and tries its other masters only after an error.
                if !request.metadata().contains_key(dm_proto::metadata::REQUEST_ID) {
                    let result = self.forwarder.serve(request, caller, time_limit(stringify!($rpc)), SUPPLIES_PASSWORD.contains(&stringify!($rpc)), $handler, forward).await;
                    let result = result.or_else(|status| $fallback(&status).map(Response::new).ok_or(status));
                    return mask_response(stringify!($response), result);
                })?
                let result = self.forwarder.serve(request, caller, time_limit(stringify!($rpc)), SUPPLIES_PASSWORD.contains(&stringify!($rpc)), $handler, forward).await;
                mask_response(stringify!($response), result)
            })*

            $(async fn $own(&self, request: Request<$own_request>) -> Result<Response<$own_response>, Status> {
                let caller = authorize(&request, roles::$own_role(request.get_ref()), $own_command)?;
                let response = $own_handler(&self.node, &caller, request.into_inner()).await;
                mask_response(stringify!($own_response), Ok(Response::new(response)))
            })*
        }

        $(impl ServiceResponse for $response {
            fn rejected(msg: String) -> Self {
                Self { msg, ..Self::default() }
            }
        })*

        /// The RPCs in the table.
        #[cfg(test)]
        const RPCS: &[&str] = &[$(stringify!($rpc),)* $(stringify!($own),)*];
    };
}

rpcs! {
    at_the_leader {
        query_status(QueryStatusListRequest) -> QueryStatusListResponse, viewer("query-status"), query_status::handle;
        show_ddl_locks(ShowDdlLocksRequest) -> ShowDdlLocksResponse, viewer("shard-ddl-lock"), show_locks::handle;
        list_member(ListMemberRequest) -> ListMemberResponse, viewer("list-member"), list_member::handle;
        get_cfg(GetCfgRequest) -> GetCfgResponse, viewer("config"), get_cfg::handle;
        get_sub_task_cfg(GetSubTaskCfgRequest) -> GetSubTaskCfgResponse, viewer("config"), get_cfg::subtasks;
        get_validation_status(GetValidationStatusRequest) -> GetValidationStatusResponse, viewer("validation status"), validation::status;
        show_audit(ShowAuditRequest) -> ShowAuditResponse, viewer("audit"), audit::handle;
        get_overview(GetOverviewRequest) -> GetOverviewResponse, viewer("query-status"), overview::get_overview, else super::quorum_loss::to_overview;
        get_history(GetHistoryRequest) -> GetHistoryResponse, viewer("top"), overview::get_history;
        list_tables(ListTablesRequest) -> ListTablesResponse, viewer("listing tables"), list_tables::handle;
        get_diff(GetDiffRequest) -> GetDiffResponse, diff_result("diff --status"), diff::get;
        get_cutover(GetCutoverRequest) -> GetCutoverResponse, viewer("cutover --status"), cutover::get;

        start_task(StartTaskRequest) -> StartTaskResponse, operator("start-task"), start_task::handle;
        check_task(CheckTaskRequest) -> CheckTaskResponse, operator("check-task"), check_task::handle;
        inspect_task(InspectTaskRequest) -> InspectTaskResponse, task_inspection("check-task"), inspect_task::handle;
        inspect_source(InspectSourceRequest) -> InspectSourceResponse, source_inspection("checking a source"), inspect_source::handle;
        get_failed_transactions(GetFailedTransactionsRequest) -> GetFailedTransactionsResponse, operator("binlog show"), failed_transactions::handle;
        diagnose(DiagnoseRequest) -> DiagnoseResponse, operator("doctor"), diagnose::handle;
        get_report(GetReportRequest) -> GetReportResponse, operator("report"), report::get;
        list_access(ListAccessRequest) -> ListAccessResponse, operator("cluster list-access"), list_access::handle;
        operate_task(OperateTaskRequest) -> OperateTaskResponse, operator("stop-task, pause-task, resume-task"), operate_task::handle;
        update_task(UpdateTaskRequest) -> UpdateTaskResponse, operator("update-task"), update_task::handle;
        limit_load(LimitLoadRequest) -> LimitLoadResponse, operator("limit-load"), limit_load::handle;
        reload(ReloadRequest) -> ReloadResponse, operator("reload"), reload::handle;
        handle_error(HandleErrorRequest) -> HandleErrorResponse, error_operator("binlog"), handle_error::handle;
        operate_schema(OperateSchemaRequest) -> OperateSchemaResponse, table_definition("binlog-schema"), binlog_schema::handle;
        operate_document(OperateDocumentRequest) -> OperateDocumentResponse, document("changing a template"), operate_document::handle;
        unlock_ddl_lock(UnlockDdlLockRequest) -> UnlockDdlLockResponse, operator("shard-ddl-lock unlock"), unlock_lock::handle;
        transfer_source(TransferSourceRequest) -> TransferSourceResponse, operator("transfer-source"), transfer_source::handle;
        operate_relay(OperateRelayRequest) -> OperateRelayResponse, operator("start-relay, stop-relay"), relay::start_or_stop;
        operate_worker_relay_task(OperateWorkerRelayRequest) -> OperateWorkerRelayResponse, operator("pause-relay, resume-relay"), relay::pause_or_resume;
        purge_worker_relay(PurgeWorkerRelayRequest) -> PurgeWorkerRelayResponse, operator("purge-relay"), relay::purge;
        get_validation_error(GetValidationErrorRequest) -> GetValidationErrorResponse, operator("validation show-error"), validation::list_errors;
        start_validation(StartValidationRequest) -> StartValidationResponse, operator("validation start"), validation::start;
        stop_validation(StopValidationRequest) -> StopValidationResponse, operator("validation stop"), validation::stop;
        operate_validation_error(OperateValidationErrorRequest) -> OperateValidationErrorResponse, operator("validation ignore-error, resolve-error, clear-error"), validation::operate_errors;
        update_validation(UpdateValidationRequest) -> UpdateValidationResponse, operator("validation update"), validation::update;
        operate_diff(OperateDiffRequest) -> OperateDiffResponse, operator("diff"), diff::operate;
        get_diff_sql(GetDiffSqlRequest) -> GetDiffSqlResponse, operator("diff --fix-sql"), diff::get_sql;
        get_repaired_rows(GetRepairedRowsRequest) -> GetRepairedRowsResponse, operator("diff --show-repairs"), diff::get_repaired_rows;

        operate_source(OperateSourceRequest) -> OperateSourceResponse, source("operate-source create, update, stop"), operate_source::handle;
        change_password(ChangePasswordRequest) -> ChangePasswordResponse, admin("change-password"), change_password::handle;
        operate_cutover(OperateCutoverRequest) -> OperateCutoverResponse, cutover("cutover"), cutover::operate;
        offline_member(OfflineMemberRequest) -> OfflineMemberResponse, admin("offline-member"), offline_member::handle;
        encrypt(EncryptRequest) -> EncryptResponse, admin("encrypt"), export::encrypt;
        operate_cluster(OperateClusterRequest) -> OperateClusterResponse, cluster("changing the cluster"), operate_cluster::operate;
        revoke_keys(RevokeKeysRequest) -> RevokeKeysResponse, admin("revoking a key"), revoke_keys::handle;
        save_snapshot(SaveSnapshotRequest) -> SaveSnapshotResponse, admin("snapshot save"), snapshot::save;
        // These return complete files. Without a secret key, `--with-passwords` reveals the passwords.
        list_task_configs(()) -> ListTaskConfigsResponse, admin("config export"), export::tasks;
        list_source_configs(()) -> ListSourceConfigsResponse, admin("config export"), export::sources;

        // A registered worker receives the passwords of its sources, so only a master or a worker may register.
        register_worker(RegisterWorkerRequest) -> RegisterWorkerResponse, registration("registering a worker"), register::handle;
    }
    at_this_master {
        get_master_cfg(GetMasterCfgRequest) -> GetMasterCfgResponse, viewer("config master"), get_cfg::this_master;
        get_master_status(GetMasterStatusRequest) -> GetMasterStatusResponse, master_status("connecting"), operate_cluster::master_status;
        save_local_snapshot(SaveSnapshotRequest) -> SaveSnapshotResponse, admin("snapshot save"), snapshot::save_local;
        operate_leader(OperateLeaderRequest) -> OperateLeaderResponse, admin("operate-leader"), operate_leader::handle;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use prost_reflect::DescriptorPool;

    use super::*;

    #[test]
    fn every_rpc_is_in_the_table() {
        let pool = DescriptorPool::decode(dm_proto::DESCRIPTORS).unwrap();
        let service = pool.get_service_by_name("pb.Master").unwrap();
        let defined: BTreeSet<String> = service.methods().map(|m| m.name().to_lowercase()).collect();
        let lines = RPCS.iter().map(|rpc| rpc.replace('_', "")).collect();
        assert_eq!(defined, lines);
    }
}
