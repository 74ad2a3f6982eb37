//! `list-member`, `offline-member` and `operate-leader`.

use crate::args::{LeaderOperation, ListMember, OfflineMember};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::MemberKind;
use dm_proto::pb::{
    LeaderOp, ListMemberRequest, OfflineMemberRequest, OfflineMemberResponse, OperateLeaderRequest,
};

pub(super) async fn list_members(context: &mut Context, args: ListMember) -> Result<String, Failure> {
    let ListMember { leader, master, worker, name: names } = args;
    let request = ListMemberRequest { leader, master, worker, names };
    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.list_member(r).await)
        .await?;
    jsonpb::format_message(&response, "ListMemberResponse")
}

/// Removes a master or worker from the cluster. Unlike most commands, it exits with 1 if the masters reject
/// it.
pub(super) async fn offline_member(context: &mut Context, args: OfflineMember) -> Result<String, Failure> {
    let kind = if args.master { MemberKind::Master } else { MemberKind::Worker };
    let mut response = OfflineMemberResponse { result: true, msg: String::new() };
    for name in args.name {
        let request = OfflineMemberRequest { r#type: kind.into(), name, if_exists: args.if_exists };
        let call =
            context.masters.call(request, CallOptions::default(), async |mut c, r| c.offline_member(r).await);
        response = call.await?;
        if !response.result {
            return Err(Failure::message(format!("offline member failed:{}", response.msg)));
        }
    }
    jsonpb::format_message(&response, "OfflineMemberResponse")
}

/// Evicts the connected master from leadership, or cancels the eviction. Fails if several master addresses
/// were given.
pub(super) async fn operate_leader(context: &mut Context, op: LeaderOperation) -> Result<String, Failure> {
    if context.masters.has_multiple_addresses() {
        let message = "operate-leader applies to one master: specify only its address with --master-addr";
        return Err(Failure::message(message));
    }
    let op = match op {
        LeaderOperation::Evict => LeaderOp::EvictLeaderOp,
        LeaderOperation::CancelEvict => LeaderOp::CancelEvictLeaderOp,
    };
    let request = OperateLeaderRequest { op: op.into() };
    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.operate_leader(r).await)
        .await?;
    jsonpb::format_message(&response, "OperateLeaderResponse")
}
