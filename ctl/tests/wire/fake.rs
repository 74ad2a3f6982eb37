//! A fake gRPC master that returns canned responses and records the requests.

use dm_proto::pb::master_server::{Master, MasterServer};
use dm_proto::pb::{self, Stage, UnitType};
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tonic::{Request, Response, Status};

/// The error of a master that cannot reach a leader.
pub(crate) const NO_LEADER: &str =
    "[code=38043:class=dm-master:scope=internal:level=high], Message: no leader";

/// A fake master, which serves until the test's runtime shuts down.
#[derive(Clone, Default)]
pub(crate) struct FakeMaster {
    /// A description of each request received.
    pub calls: Arc<Mutex<Vec<String>>>,
    /// The number of upcoming requests to reject as unavailable.
    pub unavailable: Arc<Mutex<u32>>,
    /// If set, requests fail because there is no leader.
    pub leaderless: Arc<Mutex<bool>>,
    /// If set, requests hang, and the channel reports that a request has arrived.
    pub hang: Arc<Mutex<Option<tokio::sync::watch::Sender<bool>>>>,
    /// If set, the master has no secret key to encrypt exported passwords.
    pub without_key: Arc<Mutex<bool>>,
    /// The request ID of the last `OperateTask` request.
    pub request: Arc<Mutex<String>>,
    pub diffs: Arc<Mutex<crate::fake_diff::FakeDiffs>>,
    pub cutover: Arc<Mutex<crate::fake_cutover::FakeCutover>>,
}

impl FakeMaster {
    /// Starts serving on a free local port and returns its address.
    pub(crate) async fn serve(&self) -> SocketAddr {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
        let service = MasterServer::new(self.clone());
        tokio::spawn(tonic::transport::Server::builder().add_service(service).serve_with_incoming(incoming));
        address
    }

    pub(crate) fn calls(&self) -> Vec<String> {
        self.calls.lock().clone()
    }

    /// Records a request, then hangs or fails if the test has configured a fault.
    async fn record(&self, call: String) -> Result<(), Status> {
        self.calls.lock().push(call);
        let hang = self.hang.lock().as_ref().map(|freeze| freeze.send_replace(true)).is_some();
        if hang {
            std::future::pending::<()>().await;
        }
        let mut left = self.unavailable.lock();
        if *left > 0 {
            *left -= 1;
            return Err(Status::unavailable("going away"));
        }
        if *self.leaderless.lock() {
            return Err(Status::unknown(NO_LEADER));
        }
        Ok(())
    }
}

fn source_success(source: &str) -> pb::CommonWorkerResponse {
    pb::CommonWorkerResponse {
        result: true,
        msg: String::new(),
        source: source.into(),
        worker: "worker1".into(),
    }
}

macro_rules! master {
    ({ $($real:item)* } $($name:ident($request:ty) -> $response:ty;)*) => {
        #[tonic::async_trait]
        impl Master for FakeMaster {
            $($real)*
            $(async fn $name(&self, _: Request<$request>) -> Result<Response<$response>, Status> {
                Err(Status::unimplemented(stringify!($name)))
            })*
        }
    };
}

master! {
    {
        async fn start_task(
            &self,
            request: Request<pb::StartTaskRequest>,
        ) -> Result<Response<pb::StartTaskResponse>, Status> {
            let adopt = request.metadata().contains_key("raftdm-adopt-meta");
            let r = request.into_inner();
            let text = format!("start {:?} remove={} adopt={adopt} {}", r.sources, r.remove_meta, r.start_time);
            self.record(text).await?;
            let check_result = "pre-check is passed. ".to_owned();
            let mut sources = vec![source_success("mysql-replica-01")];
            if r.task.contains("broken") {
                (sources[0].result, sources[0].msg) = (false, "no disk".to_owned());
            }
            Ok(Response::new(pb::StartTaskResponse { result: true, msg: String::new(), sources, check_result }))
        }

        async fn operate_task(
            &self,
            request: Request<pb::OperateTaskRequest>,
        ) -> Result<Response<pb::OperateTaskResponse>, Status> {
            let name = request.metadata().get("raftdm-request").unwrap().to_str().unwrap().to_owned();
            let before = std::mem::replace(&mut *self.request.lock(), name.clone());
            let repeated = match request.metadata().contains_key("raftdm-repeated") {
                true if before == name => " again",
                true => " again, as another one",
                false => "",
            };
            let r = request.into_inner();
            self.record(format!("{:?} {} {:?}{repeated}", r.op(), r.name, r.sources)).await?;
            if r.name == "boom" {
                return Err(Status::unknown(NO_LEADER));
            }
            let sources = vec![source_success("mysql-replica-01")];
            Ok(Response::new(pb::OperateTaskResponse { op: r.op, result: true, msg: String::new(), sources }))
        }

        async fn query_status(
            &self,
            request: Request<pb::QueryStatusListRequest>,
        ) -> Result<Response<pb::QueryStatusListResponse>, Status> {
            let deadline = request.metadata().contains_key("grpc-timeout");
            let r = request.into_inner();
            self.record(format!("query {:?} {:?} deadline={deadline}", r.name, r.sources)).await?;
            if r.name == "missing" {
                let msg = "task missing has no source or not exist".to_owned();
                return Ok(Response::new(pb::QueryStatusListResponse { msg, ..Default::default() }));
            }
            let subtask = |name: &str| pb::SubTaskStatus {
                name: name.into(),
                stage: Stage::Running.into(),
                unit: UnitType::Sync.into(),
                ..Default::default()
            };
            let status = pb::SourceStatus { source: "mysql-replica-01".into(), ..Default::default() };
            let source = pb::QueryStatusResponse {
                result: true,
                msg: String::new(),
                source_status: Some(status),
                sub_task_status: vec![subtask("task2"), subtask("task1")],
            };
            let sources = vec![source];
            Ok(Response::new(pb::QueryStatusListResponse { result: true, msg: String::new(), sources }))
        }

        async fn operate_source(
            &self,
            request: Request<pb::OperateSourceRequest>,
        ) -> Result<Response<pb::OperateSourceResponse>, Status> {
            let r = request.into_inner();
            let text = format!("{:?} {} {:?} {}", r.op(), r.config.len(), r.source_id, r.worker_name);
            self.record(text).await?;
            let sources = vec![source_success("mysql-replica-01")];
            Ok(Response::new(pb::OperateSourceResponse { result: true, msg: String::new(), sources }))
        }

        async fn list_member(
            &self,
            request: Request<pb::ListMemberRequest>,
        ) -> Result<Response<pb::ListMemberResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("members {} {} {} {:?}", r.leader, r.master, r.worker, r.names)).await?;
            Ok(Response::new(pb::ListMemberResponse { result: true, ..Default::default() }))
        }

        async fn offline_member(
            &self,
            request: Request<pb::OfflineMemberRequest>,
        ) -> Result<Response<pb::OfflineMemberResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("offline {} {}", r.r#type, r.name)).await?;
            let result = r.name != "busy";
            let msg = if result { String::new() } else { "still online".to_owned() };
            Ok(Response::new(pb::OfflineMemberResponse { result, msg }))
        }

        async fn operate_leader(
            &self,
            request: Request<pb::OperateLeaderRequest>,
        ) -> Result<Response<pb::OperateLeaderResponse>, Status> {
            self.record(format!("{:?}", request.into_inner().op())).await?;
            Ok(Response::new(pb::OperateLeaderResponse { result: true, msg: String::new() }))
        }

        async fn get_cfg(
            &self,
            request: Request<pb::GetCfgRequest>,
        ) -> Result<Response<pb::GetCfgResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("{:?} {}", r.r#type(), r.name)).await?;
            Ok(Response::new(pb::GetCfgResponse { result: true, msg: String::new(), cfg: "name: t\n".to_owned() }))
        }

        async fn encrypt(
            &self,
            request: Request<pb::EncryptRequest>,
        ) -> Result<Response<pb::EncryptResponse>, Status> {
            let plaintext = request.into_inner().plaintext;
            self.record("encrypt".to_owned()).await?;
            let result = plaintext != "no key";
            let msg = if result { String::new() } else { "secret key not initialized".to_owned() };
            Ok(Response::new(pb::EncryptResponse { result, msg, ciphertext: format!("<{plaintext}>") }))
        }

        async fn list_task_configs(&self, _: Request<()>) -> Result<Response<pb::ListTaskConfigsResponse>, Status> {
            self.record("tasks".to_owned()).await?;
            let named = |name: &str| (name.to_owned(), format!("name: {name}\n"));
            let task_configs = [named("t1"), named("shop/eu")].into();
            Ok(Response::new(pb::ListTaskConfigsResponse { result: true, task_configs, ..Default::default() }))
        }

        async fn list_source_configs(
            &self,
            request: Request<()>,
        ) -> Result<Response<pb::ListSourceConfigsResponse>, Status> {
            self.record("sources".to_owned()).await?;
            let hides = *self.without_key.lock() && !request.metadata().contains_key("raftdm-with-passwords");
            let password = if hides { "from: {password: '******'}\n" } else { "" };
            let source_configs = [("s1".to_owned(), format!("source-id: s1\n{password}"))].into();
            Ok(Response::new(pb::ListSourceConfigsResponse { result: true, source_configs, ..Default::default() }))
        }

        async fn transfer_source(
            &self,
            request: Request<pb::TransferSourceRequest>,
        ) -> Result<Response<pb::TransferSourceResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("transfer {} {}", r.source, r.worker)).await?;
            Ok(Response::new(pb::TransferSourceResponse { result: true, msg: String::new() }))
        }

        async fn change_password(
            &self,
            request: Request<pb::ChangePasswordRequest>,
        ) -> Result<Response<pb::ChangePasswordResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("password {:?} {:?} {:?} {}", r.source, r.task, r.password, r.skip_check)).await?;
            Ok(Response::new(pb::ChangePasswordResponse { result: true, ..Default::default() }))
        }

        async fn limit_load(
            &self,
            request: Request<pb::LimitLoadRequest>,
        ) -> Result<Response<pb::LimitLoadResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("limit {} {:?} {} {}", r.task, r.sources, r.rows_per_second, r.bytes_per_second)).await?;
            let sources = vec![source_success("mysql-replica-01")];
            Ok(Response::new(pb::LimitLoadResponse { result: true, msg: String::new(), sources }))
        }

        async fn reload(&self, request: Request<pb::ReloadRequest>) -> Result<Response<pb::ReloadResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("reload {} {:?} {:?} {}", r.task, r.sources, r.tables, r.dry_run)).await?;
            Ok(Response::new(pb::ReloadResponse { result: true, msg: String::new(), tables: r.tables }))
        }

        async fn show_ddl_locks(
            &self,
            request: Request<pb::ShowDdlLocksRequest>,
        ) -> Result<Response<pb::ShowDdlLocksResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("locks {} {:?}", r.task, r.sources)).await?;
            Ok(Response::new(pb::ShowDdlLocksResponse { result: true, ..Default::default() }))
        }

        async fn unlock_ddl_lock(
            &self,
            request: Request<pb::UnlockDdlLockRequest>,
        ) -> Result<Response<pb::UnlockDdlLockResponse>, Status> {
            let r = request.into_inner();
            let (op, force) = (r.op().as_str_name(), r.force_remove);
            let shard = format!("{:?} {}.{}", r.sources, r.database, r.table);
            self.record(format!("unlock {} {op} owner={} force={force} {shard}", r.id, r.replace_owner)).await?;
            Ok(Response::new(pb::UnlockDdlLockResponse { result: true, msg: String::new() }))
        }

        async fn get_report(
            &self,
            request: Request<pb::GetReportRequest>,
        ) -> Result<Response<pb::GetReportResponse>, Status> {
            self.record(format!("report {}", request.into_inner().task)).await?;
            Ok(Response::new(pb::GetReportResponse { result: true, report: Some(Default::default()), ..Default::default() }))
        }

        async fn show_audit(
            &self,
            request: Request<pb::ShowAuditRequest>,
        ) -> Result<Response<pb::ShowAuditResponse>, Status> {
            self.record(format!("audit {}", request.into_inner().limit)).await?;
            let command = pb::AuditedCommand {
                time: "2026-01-02T03:04:05Z".into(),
                who: "ada".into(),
                command: "start-task t1 on s1".into(),
                outcome: "done".into(),
            };
            Ok(Response::new(pb::ShowAuditResponse { result: true, msg: String::new(), commands: vec![command] }))
        }

        async fn handle_error(
            &self,
            request: Request<pb::HandleErrorRequest>,
        ) -> Result<Response<pb::HandleErrorResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("{:?} {} {:?} [{}] {:?}", r.op(), r.task, r.sources, r.binlog_pos, r.sqls)).await?;
            let mut sources = vec![source_success("mysql-replica-01")];
            if r.op() == pb::ErrorOp::List {
                sources[0].msg = "[{\"op\":1,\"task\":\"t\",\"binlogPos\":\"(b.000001, 4)\"}]".to_owned();
            }
            Ok(Response::new(pb::HandleErrorResponse { result: true, msg: String::new(), sources }))
        }

        async fn operate_relay(
            &self,
            request: Request<pb::OperateRelayRequest>,
        ) -> Result<Response<pb::OperateRelayResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("{:?} {} {:?}", r.op(), r.source, r.worker)).await?;
            Ok(Response::new(pb::OperateRelayResponse { result: true, ..Default::default() }))
        }

        async fn operate_worker_relay_task(
            &self,
            request: Request<pb::OperateWorkerRelayRequest>,
        ) -> Result<Response<pb::OperateWorkerRelayResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("{:?} {:?}", r.op(), r.sources)).await?;
            let sources = r.sources.iter().map(|s| source_success(s)).collect();
            Ok(Response::new(pb::OperateWorkerRelayResponse { op: r.op, result: true, msg: String::new(), sources }))
        }

        async fn purge_worker_relay(
            &self,
            request: Request<pb::PurgeWorkerRelayRequest>,
        ) -> Result<Response<pb::PurgeWorkerRelayResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("purge {:?} {} {}", r.sources, r.filename, r.sub_dir)).await?;
            Ok(Response::new(pb::PurgeWorkerRelayResponse { result: true, ..Default::default() }))
        }

        async fn operate_schema(
            &self,
            request: Request<pb::OperateSchemaRequest>,
        ) -> Result<Response<pb::OperateSchemaResponse>, Status> {
            let r = request.into_inner();
            self.record(format!(
                "{:?} {} {:?} {}.{} [{}] flush={} sync={} from={}{}",
                r.op(), r.task, r.sources, r.database, r.table, r.schema, r.flush, r.sync, r.from_source, r.from_target
            ))
            .await?;
            let sources = vec![source_success("mysql-replica-01")];
            Ok(Response::new(pb::OperateSchemaResponse { result: true, msg: String::new(), sources }))
        }

        async fn operate_cutover(&self, request: Request<pb::OperateCutoverRequest>) -> Result<Response<pb::OperateCutoverResponse>, Status> {
            let r = request.into_inner();
            let argument = if r.force { "force" } else { r.plan_digest.as_str() };
            self.record(format!("{:?} {argument}", r.op()).trim_end().to_owned()).await?;
            self.cutover.lock().operate(r).map(Response::new)
        }

        async fn get_cutover(&self, request: Request<pb::GetCutoverRequest>) -> Result<Response<pb::GetCutoverResponse>, Status> {
            self.cutover.lock().get(request.get_ref()).map(Response::new)
        }

        async fn operate_diff(&self, request: Request<pb::OperateDiffRequest>) -> Result<Response<pb::OperateDiffResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("{:?} {:?} {:?} {:?}", r.op(), r.mode(), r.sources, r.tables)).await?;
            Ok(Response::new(self.diffs.lock().operate(r)))
        }

        async fn get_diff(&self, request: Request<pb::GetDiffRequest>) -> Result<Response<pb::GetDiffResponse>, Status> {
            self.diffs.lock().get(request.get_ref()).map(Response::new)
        }

        async fn get_diff_sql(&self, request: Request<pb::GetDiffSqlRequest>) -> Result<Response<pb::GetDiffSqlResponse>, Status> {
            Ok(Response::new(self.diffs.lock().sql(request.get_ref())))
        }

        async fn start_validation(
            &self,
            request: Request<pb::StartValidationRequest>,
        ) -> Result<Response<pb::StartValidationResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("validate {:?} {:?} {:?} {:?}", r.task_name, r.sources, r.mode, r.start_time)).await?;
            Ok(Response::new(pb::StartValidationResponse { result: true, msg: "success".into(), sources: Vec::new() }))
        }

        async fn get_validation_error(
            &self,
            request: Request<pb::GetValidationErrorRequest>,
        ) -> Result<Response<pb::GetValidationErrorResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("errors {} {:?}", r.task_name, r.err_state())).await?;
            let error = pb::ValidationError {
                id: "1".into(),
                source: "mysql-replica-01".into(),
                src_table: "`db`.`t`".into(),
                src_data: "[1, a]".into(),
                dst_table: "`db`.`t`".into(),
                dst_data: "[]".into(),
                error_type: "Expected rows not exist".into(),
                status: pb::ValidateErrorState::NewErr.into(),
                time: "2022-05-01 12:00:00".into(),
                message: String::new(),
            };
            Ok(Response::new(pb::GetValidationErrorResponse { result: true, msg: String::new(), error: vec![error] }))
        }

        async fn operate_validation_error(
            &self,
            request: Request<pb::OperateValidationErrorRequest>,
        ) -> Result<Response<pb::OperateValidationErrorResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("{:?} {} {} all={}", r.op(), r.task_name, r.err_id, r.is_all_error)).await?;
            Ok(Response::new(pb::OperateValidationErrorResponse { result: true, msg: String::new() }))
        }

        async fn update_validation(
            &self,
            request: Request<pb::UpdateValidationRequest>,
        ) -> Result<Response<pb::UpdateValidationResponse>, Status> {
            let r = request.into_inner();
            self.record(format!("cutover {} {:?} [{}] [{}]", r.task_name, r.sources, r.binlog_pos, r.binlog_gtid)).await?;
            Ok(Response::new(pb::UpdateValidationResponse { result: true, msg: String::new(), sources: Vec::new() }))
        }
    }
    get_overview(pb::GetOverviewRequest) -> pb::GetOverviewResponse;
    get_repaired_rows(pb::GetRepairedRowsRequest) -> pb::GetRepairedRowsResponse;
    list_tables(pb::ListTablesRequest) -> pb::ListTablesResponse;
    get_history(pb::GetHistoryRequest) -> pb::GetHistoryResponse;
    inspect_source(pb::InspectSourceRequest) -> pb::InspectSourceResponse;
    get_failed_transactions(pb::GetFailedTransactionsRequest) -> pb::GetFailedTransactionsResponse;
    inspect_task(pb::InspectTaskRequest) -> pb::InspectTaskResponse;
    diagnose(pb::DiagnoseRequest) -> pb::DiagnoseResponse;
    update_task(pb::UpdateTaskRequest) -> pb::UpdateTaskResponse;
    operate_document(pb::OperateDocumentRequest) -> pb::OperateDocumentResponse;
    check_task(pb::CheckTaskRequest) -> pb::CheckTaskResponse;
    register_worker(pb::RegisterWorkerRequest) -> pb::RegisterWorkerResponse;
    get_sub_task_cfg(pb::GetSubTaskCfgRequest) -> pb::GetSubTaskCfgResponse;
    get_master_cfg(pb::GetMasterCfgRequest) -> pb::GetMasterCfgResponse;
    get_master_status(pb::GetMasterStatusRequest) -> pb::GetMasterStatusResponse;
    save_snapshot(pb::SaveSnapshotRequest) -> pb::SaveSnapshotResponse;
    save_local_snapshot(pb::SaveSnapshotRequest) -> pb::SaveSnapshotResponse;
    list_access(pb::ListAccessRequest) -> pb::ListAccessResponse;
    revoke_keys(pb::RevokeKeysRequest) -> pb::RevokeKeysResponse;
    operate_cluster(pb::OperateClusterRequest) -> pb::OperateClusterResponse;
    stop_validation(pb::StopValidationRequest) -> pb::StopValidationResponse;
    get_validation_status(pb::GetValidationStatusRequest) -> pb::GetValidationStatusResponse;
}
