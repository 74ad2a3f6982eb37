//! `cluster list-access`: the grants that the members apply now, their keys, and the revoked keys.
use std::collections::BTreeMap;

use dm_proto::pb::{GrantView, ListAccessRequest, ListAccessResponse, MemberKeyView, RevokedKeyView};
use futures::future::join_all;

use super::members::ClusterMember;
use crate::{
    api::{cluster::audit::format_time, doctor::members::format_name_list},
    context::LeaderContext,
    handler_error::HandlerError,
};

/// Queries all members, because each reads its grants from its own file.
pub(crate) async fn handle(
    ctx: LeaderContext,
    _: ListAccessRequest,
) -> Result<ListAccessResponse, HandlerError> {
    let mut response = ListAccessResponse { result: true, revoked: revoked_keys(&ctx), ..Default::default() };
    if ctx.node.settings.security.config().is_none() {
        response.msg =
            "This cluster does not use TLS. Everybody who has its join token has full access, and \
                        without a token everybody who reaches a port."
                .to_owned();
        return Ok(response);
    }

    let members = ClusterMember::list(&ctx);
    let answers = join_all(members.iter().map(|member| member.access_facts(&ctx))).await;
    let mut responders = Vec::new();
    let mut granting: BTreeMap<(String, String), Vec<&ClusterMember>> = BTreeMap::new();
    for (member, answer) in members.iter().zip(answers) {
        let key = match answer {
            Ok(Some(facts)) => {
                responders.push(member);
                for grant in facts.grants {
                    granting.entry(grant).or_default().push(member);
                }
                facts.key
            }
            Ok(None) => "unknown: runs an earlier version".to_owned(),
            Err(_) => "unknown: does not respond".to_owned(),
        };
        response.members.push(MemberKeyView { member: member.to_string(), key });
    }

    if responders.len() < members.len() {
        response.msg = "The grants of the members with an unknown key are missing.".to_owned();
    }
    for ((name, role), granting) in granting {
        response.grants.push(GrantView { name, role, on: describe_members(&granting, &members) });
    }
    Ok(response)
}

fn revoked_keys(ctx: &LeaderContext) -> Vec<RevokedKeyView> {
    let mut revoked = ctx.state(|state| Vec::from_iter(state.revoked_keys.clone()));
    revoked.sort_by_key(|(_, revocation)| revocation.at_ms);
    let views = revoked.into_iter().map(|(key, revocation)| RevokedKeyView {
        holder: revocation.holder,
        time: format_time(revocation.at_ms).unwrap_or_default(),
        key,
    });
    views.collect()
}

/// Names `some` of `all` members, as in `all masters; workers w1, w2`.
fn describe_members(some: &[&ClusterMember], all: &[ClusterMember]) -> String {
    let mut parts = Vec::new();
    for (kind, is_master) in [("masters", true), ("workers", false)] {
        let is_of_kind = |member: &ClusterMember| member.master.is_some() == is_master;
        let names = some.iter().filter(|member| is_of_kind(member)).map(|member| member.name.as_str());
        let names = Vec::from_iter(names);
        if names.is_empty() {
            continue;
        }
        if names.len() == all.iter().filter(|member| is_of_kind(member)).count() {
            parts.push(format!("all {kind}"));
        } else {
            parts.push(format!("{kind} {}", format_name_list(names)));
        }
    }
    parts.join("; ")
}
