//! `audit`.

use crate::args::Audit;
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::jsonpb;
use dm_proto::pb::ShowAuditRequest;

pub(super) async fn show_audit_log(context: &mut Context, args: Audit) -> Result<String, Failure> {
    let request = ShowAuditRequest { limit: args.limit };
    let response =
        context.masters.call(request, CallOptions::default(), async |mut c, r| c.show_audit(r).await).await?;
    jsonpb::format_message(&response, "ShowAuditResponse")
}
