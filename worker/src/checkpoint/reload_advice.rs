//! The way back to equal tables where a task can't go on from where it stands: its tables are copied again.
use std::{sync::Arc, time::Duration};

use dm_proto::error::Code;
use tracing::warn;

use crate::{context::SubtaskContext, failure::Failure, rules::Rules, source::Definitions};

/// Stands in remedies for the names of the tables.
const COPIED: &str = "the copied tables at the target";
/// So many names help; more hide the rest of the text.
const NAMED: usize = 20;
/// The failure is not held back for longer: the source may be what has failed.
const LIST: Duration = Duration::from_secs(5);

/// What a person does to have the tables copied again.
pub fn load_anew() -> &'static str {
    Code::LoadNotRestartable.entry().workaround
}

/// What a person does where the source has another history than the one that was followed.
pub fn follow_again() -> &'static str {
    Code::SourceLacksTransactions.entry().workaround
}

/// Puts the names of the tables into a remedy that speaks of all that were copied.
pub async fn with_tables(failure: Failure, context: &SubtaskContext) -> Failure {
    if !failure.error.workaround.contains(COPIED) {
        return failure;
    }
    let names = match tokio::time::timeout(LIST, targets(context)).await {
        Ok(Ok(names)) if !names.is_empty() => names,
        Ok(Ok(_)) => return failure,
        Ok(Err(error)) => {
            warn!(%error, "the copied tables can't be named");
            return failure;
        }
        Err(_) => {
            warn!("the source did not list its tables in time: the copied ones can't be named");
            return failure;
        }
    };
    let text = failure.error.workaround.replace(COPIED, &format!("{COPIED} ({})", shown(&names)));
    failure.workaround(text)
}

/// Where the source's tables go, each once.
async fn targets(context: &SubtaskContext) -> Result<Vec<String>, Failure> {
    let rules = Rules::new(&context.subtask)?;
    let tables = Definitions::new(Arc::clone(&context.source)).tables().await?;
    let mut names = Vec::new();
    for table in tables {
        names.extend(rules.target_of(&table)?.map(|target| target.to_string()));
    }
    names.sort_unstable();
    names.dedup();
    Ok(names)
}

fn shown(names: &[String]) -> String {
    let first = names[..names.len().min(NAMED)].join(", ");
    match names.len().saturating_sub(NAMED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_has_the_place_for_the_names() {
        for code in [Code::LoadNotRestartable, Code::SourceLacksTransactions, Code::MetaMissingAtTarget] {
            assert!(code.entry().workaround.contains(COPIED), "{code:?}");
        }
        let name = |i| format!("`a`.`t{i}`");
        assert_eq!(shown(&[name(1), name(2)]), "`a`.`t1`, `a`.`t2`");
        let many: Vec<String> = (0..NAMED + 3).map(name).collect();
        assert!(shown(&many).ends_with("`a`.`t19` and 3 more"));
    }
}
