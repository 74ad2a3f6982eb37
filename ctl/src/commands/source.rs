//! `operate-source` and `transfer-source`.

use crate::args::{OperateSource, TransferSource};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::read_config;
use crate::jsonpb;
use dm_proto::config::{SourceConfig, did_you_mean};
use dm_proto::pb::{OperateSourceRequest, SourceOp, TransferSourceRequest};

pub(crate) const SOURCE_OPERATIONS: [&str; 4] = ["create", "update", "stop", "show"];
pub(super) const SAMPLE_SOURCE_FILE: &str = include_str!("sample-source.yaml");

/// Runs `operate-source`, which creates, updates, removes or shows sources.
pub(super) async fn operate_source(
    context: &mut Context,
    args: OperateSource,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let mut words = args.words.into_iter();
    let word = words.next().unwrap_or_default();
    let op = match word.as_str() {
        "create" => SourceOp::StartSource,
        "update" => SourceOp::UpdateSource,
        "stop" => SourceOp::StopSource,
        "show" => SourceOp::ShowSource,
        other => {
            let suggestion = did_you_mean(other, SOURCE_OPERATIONS);
            return Err(Failure::message(format!("invalid operate '{other}' on source{suggestion}")));
        }
    };

    let mut request = OperateSourceRequest { op: op.into(), source_id: sources, ..Default::default() };
    for file in words {
        match read_config(&file) {
            // `stop` also accepts the ID of a source in place of its file.
            Err(_) if op == SourceOp::StopSource => request.source_id.push(file),
            Err(failure) => return Err(failure),
            Ok(text) => {
                SourceConfig::check_yaml(&text)?;
                request.config.push(text);
            }
        }
    }

    let no_source_given =
        request.config.is_empty() && (request.source_id.is_empty() || op != SourceOp::StopSource);
    if no_source_given && op != SourceOp::ShowSource {
        return Err(Failure::message("operate-source create/update/stop should specify config-file(s)"));
    }
    if let Some(worker) = args.worker {
        if op != SourceOp::StartSource {
            return Err(Failure::message(
                "operate-source create should specify worker-name, others should not",
            ));
        }
        request.worker_name = worker;
    }

    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.operate_source(r).await)
        .await?;
    jsonpb::format_message(&response, "OperateSourceResponse")
}

pub(super) async fn transfer_source(context: &mut Context, args: TransferSource) -> Result<String, Failure> {
    let request = TransferSourceRequest { source: args.source_id, worker: args.worker_id };
    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.transfer_source(r).await)
        .await?;
    jsonpb::format_message(&response, "TransferSourceResponse")
}
