//! A task goes on, perhaps by other rules.
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{Attachment, CheckpointUpdate, Resume};
use tracing::{info, warn};

use super::{
    obstacles::CATCH_UP,
    verdict::{ADDED_TABLES, GoesOn, Verdict},
};
use crate::{
    checkpoint::{
        DmTables,
        followed::{AddedTo, Former},
        same_source,
    },
    context::SubtaskContext,
    failure::Failure,
    rules::stored::rules_text,
    source,
    target::{self, errors::target_failure},
    transaction::text::short,
};

/// Another text once anything has been applied, also a part of a transaction.
fn applied(resume: &Resume) -> String {
    let parts = resume.parts.iter().map(|part| format!(" {}+{}", part.txn, part.ordinal));
    let statements = resume.done_ddl.iter().map(|ddl| format!(" {}+{}", ddl.txn_text, ddl.ordinal));
    resume.executed.to_string() + &parts.chain(statements).collect::<String>()
}

fn former(now: &str, resume: &Resume) -> Result<Former, Failure> {
    let note = resume.load.as_ref().map(|load| load.note.as_slice()).unwrap_or_default();
    let schemas = resume.checkpoint.as_ref().map(|c| c.schemas.as_slice()).unwrap_or_default();
    Former::read(now, &resume.rules, note, schemas, &applied(resume))
}

/// Says whether added tables have to be loaded first, and refuses rules that would leave rows out.
pub async fn to_load(context: &SubtaskContext, resume: &Resume) -> Result<Option<AddedTo>, Failure> {
    let Some(checkpoint) = &resume.checkpoint else { return Ok(None) };
    let now = rules_text(&context.subtask);
    let mut former = former(&now, resume)?;
    let Some(rules) = former.rules.clone().filter(|rules| !former.unchanged && *rules != now) else {
        return Ok(None);
    };
    let (subtask, source, executed) = (&context.subtask, &context.source, &resume.executed);
    // Then DM has run the task last, and its rules are not known.
    if DmTables::read(context, false).await?.checkpoint.is_some_and(|dm| dm.is_ahead_of(executed)) {
        return Ok(None);
    }
    let changed = checkpoint.definitions.iter().flatten();
    former.met.extend(changed.map(|row| TableName::new(&row.schema, &row.table)));
    let task = GoesOn { subtask, others: &context.others, source, former: &former, executed };
    info!("the task's rules are others than before: looking for tables that they add");
    let mut source = source::connect(source).await?;
    let mut target = target::connect(subtask).await?;
    let verdict = task.verdict(&mut source, &mut target).await?;
    for conn in [source, target] {
        // It was only read from.
        drop(conn.disconnect().await);
    }
    match verdict {
        Verdict::GoOn => Ok(None),
        Verdict::Load(tables) => {
            if let Some(ddl) = resume.unfinished_ddl.as_ref().filter(|ddl| ddl.txn.is_some()) {
                let sql = short(&String::from_utf8_lossy(&ddl.sql));
                let message =
                    format!("{tables} can't be loaded while the task stands at this statement: {sql}");
                return Err(Failure::new(Code::TablesAdded, message).workaround(CATCH_UP));
            }
            // The snapshot has to have all that the stream has passed.
            same_source(context, checkpoint, executed).await?;
            info!(%tables, "added tables are loaded before the stream goes on");
            Ok(Some(AddedTo { rules, executed: applied(resume) }))
        }
        Verdict::Refuse(failure) if former.certain && !subtask.ignore_checks.contains(ADDED_TABLES) => {
            Err(failure)
        }
        // What an older build has let pass, or a person has answered for, goes on.
        Verdict::Refuse(failure) => {
            warn!(%failure, "it can't be checked which tables the task's new rules add; the task goes on");
            Ok(None)
        }
    }
}

/// Remembers by which rules the stream runs from here on.
pub async fn store_rules(
    context: &SubtaskContext,
    attachment: &Attachment,
    resume: &Resume,
) -> Result<(), Failure> {
    let now = rules_text(&context.subtask);
    let former = former(&now, resume)?;
    if former.unchanged {
        return Ok(());
    }
    let rules = Some(former.then(now, &applied(resume)).encode());
    let stored = attachment.checkpoint(CheckpointUpdate { rules, ..CheckpointUpdate::default() }).await;
    stored.map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))
}
