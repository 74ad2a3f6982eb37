//! Limits the commands that have one call and one result for each listed source. Without these limits, a small request could
//! cause a response of gigabytes, which the budget for requests does not foresee.
use std::collections::BTreeSet;

use dm_proto::error::{Code, Error};

use crate::context::LeaderContext;

const MAX_UNKNOWN_SOURCES: usize = 100;
/// No valid name of a task, a table or a file is nearly as long.
const MAX_NAME_BYTES: usize = 1024;

/// Returns `sources` in their order, without repetitions.
pub(crate) fn distinct_sources(sources: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    sources.iter().filter(|source| seen.insert(*source)).cloned().collect()
}

/// Returns the sources that get a result. `names` are the texts of the request that each call or result repeats.
pub(crate) fn fan_out_sources(
    ctx: &LeaderContext,
    requested: &[String],
    names: &[&str],
) -> Result<Vec<String>, Error> {
    if names.iter().any(|name| name.len() > MAX_NAME_BYTES) {
        return Err(Code::RequestTooLarge
            .error(format!("a name in the request has more than {MAX_NAME_BYTES} bytes")));
    }

    let sources = distinct_sources(requested);
    let unknown = ctx.state(|state| sources.iter().filter(|id| !state.sources.contains_key(*id)).count());
    if unknown > MAX_UNKNOWN_SOURCES {
        return Err(
            Code::SourceNotFound.error(format!("the request lists {unknown} sources that do not exist"))
        );
    }
    Ok(sources)
}
