//! `start-relay`, `stop-relay`, `pause-relay`, `resume-relay`, `purge-relay`.

use crate::args::{PurgeRelay, RelayWorkers};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::pb::{
    OperateRelayRequest, OperateWorkerRelayRequest, PurgeWorkerRelayRequest, RelayOp, RelayOpV2,
};

fn one(sources: Vec<String>) -> Result<String, Failure> {
    match <[String; 1]>::try_from(sources) {
        Ok([source]) => Ok(source),
        Err(_) => Err(Failure::message("name exactly one source with -s")),
    }
}

pub(super) async fn operate(
    context: &mut Context,
    op: RelayOpV2,
    args: RelayWorkers,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let mut before = String::new();
    if !args.worker.is_empty() {
        before.push_str(
            "[warn] there is no need to name workers: the worker that has the source keeps its relay log\n",
        );
    }
    let request = OperateRelayRequest { op: op.into(), source: one(sources)?, worker: args.worker };
    let options = CallOptions::default();
    let answer = context.masters.call(request, options, async |mut c, r| c.operate_relay(r).await).await?;
    Ok(before + &jsonpb::print(&answer, "OperateRelayResponse")?)
}

pub(super) async fn pause_or_resume(
    context: &mut Context,
    op: RelayOp,
    sources: Vec<String>,
) -> Result<String, Failure> {
    if sources.is_empty() {
        return Err(Failure::message("name at least one source with -s"));
    }
    let request = OperateWorkerRelayRequest { op: op.into(), sources };
    let options = CallOptions::default();
    let answer =
        context.masters.call(request, options, async |mut c, r| c.operate_worker_relay_task(r).await).await?;
    jsonpb::print(&answer, "OperateWorkerRelayResponse")
}

pub(super) async fn purge(
    context: &mut Context,
    args: PurgeRelay,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let sources = vec![one(sources)?];
    let unquoted = |word: String| word.trim_matches(|c| c == '"' || c == '\'').to_owned();
    let (filename, sub_dir) = (unquoted(args.filename), unquoted(args.sub_dir));
    if filename.is_empty() {
        return Err(Failure::message("name the first file that stays with --filename"));
    }
    let before = match sub_dir.is_empty() {
        true => "[warn] no --sub-dir specified for --filename, the latest one that has it will be used\n",
        false => "",
    };
    let request = PurgeWorkerRelayRequest { sources, filename, sub_dir, ..Default::default() };
    let options = CallOptions::default();
    let answer =
        context.masters.call(request, options, async |mut c, r| c.purge_worker_relay(r).await).await?;
    Ok(before.to_owned() + &jsonpb::print(&answer, "PurgeWorkerRelayResponse")?)
}
