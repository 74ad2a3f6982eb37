//! Waits for a promoted replica that has not applied all of its previous primary's transactions yet.
use dm_proto::advice::Advice;
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    server::{Role, ServerInfo},
};

/// Makes a failure about missing transactions wait for them, if `source` can still receive them. The address of a source
/// can move to a replica before that replica has applied all that it has received.
pub fn wait_for_late_replica(failure: Failure, source: &ServerInfo) -> Failure {
    let follows_nobody =
        source.role() == Role::Primary && source.cluster().is_none() && !source.may_hide_upstream();
    if follows_nobody {
        return failure.edit_workaround(|otherwise| {
            Advice::from(
                "If you can still apply these transactions on this server, do so, then run `resume-task`. If they are \
                 lost: "
            ) + otherwise
        });
    }

    failure.retry_policy(RetryPolicy::Unreachable).edit_workaround(|otherwise| {
        Advice::from(
            "If this server is a replica that is still catching up, no action is needed: the task continues once the \
             server has these transactions. If they are lost: "
        ) + otherwise
    })
}
