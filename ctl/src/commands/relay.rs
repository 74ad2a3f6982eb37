//! `start-relay`, `stop-relay`, `pause-relay`, `resume-relay`, `purge-relay`.

use crate::args::{PurgeRelay, RelayWorkers};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::pb::{
    OperateRelayRequest, OperateWorkerRelayRequest, PurgeWorkerRelayRequest, RelayOp, RelayOpV2,
};

fn require_single_source(sources: Vec<String>) -> Result<String, Failure> {
    match <[String; 1]>::try_from(sources) {
        Ok([source]) => Ok(source),
        Err(_) => Err(Failure::message("specify exactly one source with -s")),
    }
}

pub(super) async fn start_or_stop_relay(
    context: &mut Context,
    op: RelayOpV2,
    args: RelayWorkers,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let source = require_single_source(sources)?;
    if !args.worker.is_empty() {
        context.print_notice(
            "[warn] worker names are ignored: the relay log is always on the worker that serves the source",
        );
    }

    let request = OperateRelayRequest { op: op.into(), source, worker: args.worker };
    let options = CallOptions::default();
    let response = context.masters.call(request, options, async |mut c, r| c.operate_relay(r).await).await?;
    jsonpb::format_message(&response, "OperateRelayResponse")
}

pub(super) async fn pause_or_resume_relay(
    context: &mut Context,
    op: RelayOp,
    sources: Vec<String>,
) -> Result<String, Failure> {
    if sources.is_empty() {
        return Err(Failure::message("specify at least one source with -s"));
    }
    let request = OperateWorkerRelayRequest { op: op.into(), sources };
    let options = CallOptions::default();
    let response =
        context.masters.call(request, options, async |mut c, r| c.operate_worker_relay_task(r).await).await?;
    jsonpb::format_message(&response, "OperateWorkerRelayResponse")
}

/// Runs `purge-relay`, which deletes the relay log files of one source that precede the given file.
pub(super) async fn purge_relay(
    context: &mut Context,
    args: PurgeRelay,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let sources = vec![require_single_source(sources)?];
    let unquoted = |word: String| word.trim_matches(|c| c == '"' || c == '\'').to_owned();
    let filename = unquoted(args.filename);
    let sub_dir = unquoted(args.sub_dir);
    if filename.is_empty() {
        return Err(Failure::message("specify the first relay log file to keep with --filename"));
    }
    if sub_dir.is_empty() {
        context.print_notice(
            "[warn] no --sub-dir specified for --filename, the latest one that has it will be used",
        );
    }

    let request = PurgeWorkerRelayRequest { sources, filename, sub_dir, ..Default::default() };
    let options = CallOptions::default();
    let response =
        context.masters.call(request, options, async |mut c, r| c.purge_worker_relay(r).await).await?;
    jsonpb::format_message(&response, "PurgeWorkerRelayResponse")
}
