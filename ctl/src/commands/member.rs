//! `list-member`, `offline-member` and `operate-leader`.

use crate::args::{LeaderOperation, ListMember, OfflineMember};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::pb::{LeaderOp, ListMemberRequest, OfflineMemberRequest, OperateLeaderRequest};

pub(super) async fn list(context: &mut Context, args: ListMember) -> Result<String, Failure> {
    let ListMember { leader, master, worker, name: names } = args;
    let request = ListMemberRequest { leader, master, worker, names };
    let answer = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.list_member(r).await)
        .await?;
    jsonpb::print(&answer, "ListMemberResponse")
}

/// Unlike other commands, it has exit code 1 when the masters refuse it.
pub(super) async fn offline(context: &mut Context, args: OfflineMember) -> Result<String, Failure> {
    let kind = if args.master { "master" } else { "worker" };
    let request = OfflineMemberRequest { r#type: kind.to_owned(), name: args.name };
    let answer = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.offline_member(r).await)
        .await?;
    if !answer.result {
        return Err(Failure::message(format!("offline member failed:{}", answer.msg)));
    }
    jsonpb::print(&answer, "OfflineMemberResponse")
}

/// The command is about the master that is called, so exactly one has to be named.
pub(super) async fn operate_leader(context: &mut Context, op: LeaderOperation) -> Result<String, Failure> {
    if context.masters.are_several() {
        let why = "operate-leader is about one master: name it alone with --master-addr";
        return Err(Failure::message(why));
    }
    let op = match op {
        LeaderOperation::Evict => LeaderOp::EvictLeaderOp,
        LeaderOperation::CancelEvict => LeaderOp::CancelEvictLeaderOp,
    };
    let request = OperateLeaderRequest { op: op.into() };
    let answer = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.operate_leader(r).await)
        .await?;
    jsonpb::print(&answer, "OperateLeaderResponse")
}
