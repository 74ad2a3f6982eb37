//! Verifies that the target aborts a request after a failed compare-and-swap.

use bytes::Bytes;
use dm_dial::error_number::{ER_COLUMNACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, GUARD_FAILED};

use crate::error::TargetError;
use crate::link::Link;
use crate::literal::text_literal;
use crate::names::MetaNames;
use crate::spec::TargetSpec;

// The statements of the self-test are ROLLBACK, BEGIN, INSERT, swap, guard, SET, swap, guard, SET and COMMIT.
const FIRST_SWAP: usize = 3;
const SECOND_GUARD: usize = 7;

/// Tests the fence on a scratch row that is never committed. A matching swap must pass its guard, and a
/// second swap with the same `seq` must abort the request with error 1242. That error closes the connection.
pub(super) async fn verify_fence(
    mut link: Link,
    spec: &TargetSpec,
    names: &MetaNames,
) -> Result<(), TargetError> {
    let not_held = |what: String| TargetError::FenceNotHeld { what };
    let key = u32::MAX - (rand::random::<u32>() >> 2);
    let row = format!("`source_id` = {} AND `stream` = {key} AND `lane` = -2", text_literal(&spec.source_id));
    let swap = format!(
        "UPDATE {} SET `seq` = `seq` + 1, `low` = 'x' WHERE {row} AND `epoch` = 7 AND `seq` = 5;",
        names.lane
    );
    let begin = spec.profile.begin;
    let guard = spec.profile.guard.rows(1);
    let text = format!(
        "ROLLBACK;{begin};INSERT INTO {} (`source_id`, `stream`, `lane`, `cluster_id`, `epoch`, `attempt`, `seq`, \
         `generation`, `low`, `done`) VALUES ({}, {key}, -2, '', 7, 0, 5, 0, '', '');\
         {swap}{guard};SET @dm_first = 1;{swap}{guard};SET @dm_second = 1;COMMIT",
        names.lane,
        text_literal(&spec.source_id),
    );

    match link.send_request(text.as_bytes(), &Bytes::new(), spec.limits.statement).await {
        Ok(_) => {
            return Err(not_held("the self-test continued after a statement that had to fail".to_owned()));
        }
        Err(e) => match e.error {
            TargetError::Sql { code: GUARD_FAILED, .. } if e.statement == SECOND_GUARD => {}
            // A missing privilege, a lock or a read-only server says nothing about the fence, so these errors are
            // returned unchanged.
            error @ TargetError::Sql {
                code: ER_TABLEACCESS_DENIED_ERROR | ER_COLUMNACCESS_DENIED_ERROR,
                ..
            } => return Err(error),
            error if error.is_transient() => return Err(error),
            TargetError::Sql { .. } if e.statement >= FIRST_SWAP => {
                return Err(not_held(format!(
                    "statement {} of the self-test failed: {}",
                    e.statement,
                    e.error.user_cause()
                )));
            }
            other => return Err(other),
        },
    }
    Ok(())
}
