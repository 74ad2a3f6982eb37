//! Pre-check of what the target can do, and of what tables lose there.
use std::collections::BTreeMap;

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{SqlMode, TableModel, TableName, Transcoder, TypeKind, lex::tokenize};
use dm_target::{Feature, Profile, probe};
use mysql_async::Conn;

use super::Items;
use crate::{
    catalog,
    context::target_address,
    failure::{Failure, Next, from_mysql},
    source::SourceIdentity,
    target::errors::classify,
};

const ITEM: &str = "target_profile";

/// Shows the profile; `None` where it can't be found.
pub async fn check(subtask: &SubtaskConfig, items: &mut Items) -> Option<Profile> {
    match probe(&target_address(subtask), &subtask.meta_schema, &subtask.task).await.map_err(|e| classify(&e))
    {
        Ok(profile) => {
            items.tell(ITEM, profile.to_string());
            return Some(profile);
        }
        Err(failure) if failure.next == Next::Unreachable => {
            items.warn(
                ITEM,
                failure.message_with_cause(),
                "No action is needed. The task waits for the target.",
            );
        }
        Err(failure) => items.fail(ITEM, &failure),
    }
    None
}

/// Two tables must not become one because of their letter case alone.
pub fn names(profile: &Profile, pairs: &[(TableName, TableName)], items: &mut Items) {
    let mut seen = BTreeMap::new();
    for (name, to) in pairs.iter().filter(|_| profile.folds_names) {
        if let Some((other, _)) =
            seen.insert(to.quoted().to_lowercase(), (name, to)).filter(|(_, same)| *same != to)
        {
            let message = format!(
                "{other} and {name} would be one table at the target: letter case does not count there"
            );
            let remedy = "Please set `case-sensitive: true`, and give one of them a route to another name.";
            items.fail(
                "table_schema",
                &Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(remedy),
            );
        }
    }
}

/// Rows that a foreign key deletes or changes at the source would stay as they are, where neither end tells the other.
pub async fn cascades(
    profile: &Profile,
    pairs: &[(TableName, TableName)],
    source: &mut Conn,
) -> Result<(), Failure> {
    if !profile.lacks.contains(&Feature::ForeignKeys) || SourceIdentity::read(source).await?.logs_cascades() {
        return Ok(());
    }
    let keys = catalog::foreign_keys(source).await;
    let keys =
        keys.map_err(|e| from_mysql(&e, Scope::Upstream, "fail to read the foreign keys of the source"))?;
    let migrated = |child: &TableName| pairs.iter().any(|(name, _)| name == child);
    let Some((child, ..)) = keys.iter().find(|(child, _, cascades)| *cascades && migrated(child)) else {
        return Ok(());
    };
    let message = format!(
        "a foreign key of {child} cascades: the source does not log what it changes, and the target does not execute it"
    );
    let remedy = "Please use a target with foreign keys (TiDB from 6.6 on, with `tidb_enable_foreign_key`), or exclude the table with block-allow-list.";
    Err(Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(remedy))
}

/// What of a definition the target would refuse, and what it would take without its effect.
pub fn lacking(profile: &Profile, model: &TableModel, create: &str) -> (Vec<String>, Vec<String>) {
    let tokens = tokenize(create, SqlMode::default()).unwrap_or_default();
    let says = |word: &str| tokens.iter().any(|token| token.is_word(word));
    let (mut refused, mut ignored) = (Vec::new(), Vec::new());
    for feature in &profile.lacks {
        let (used, what) = match feature {
            Feature::FulltextKeys => (says("FULLTEXT"), "FULLTEXT keys"),
            Feature::DescendingKeys => (says("DESC"), "the descending order of keys"),
            Feature::Checks => (says("CHECK"), "CHECK constraints"),
            Feature::ForeignKeys => (!model.foreign_keys.is_empty(), "foreign keys"),
            Feature::NumberFormats => {
                let rounds = tokens
                    .windows(2)
                    .any(|t| (t[0].is_word("FLOAT") || t[0].is_word("DOUBLE")) && t[1].is_punct('('));
                (rounds || says("ZEROFILL"), "ZEROFILL and the digits of FLOAT(m,d)")
            }
            Feature::SpatialTypes => {
                (model.columns.iter().any(|c| c.ty.kind == TypeKind::Geometry), "spatial types")
            }
            Feature::Subpartitions => (says("SUBPARTITION"), "subpartitions"),
            Feature::InvisibleColumns => {
                (model.columns.iter().any(|c| c.invisible), "that columns are invisible")
            }
            Feature::ExpressionKeys => (
                model.keys.iter().flat_map(|key| &key.parts).any(|part| part.column.is_none()),
                "keys of expressions",
            ),
            Feature::AlterAlgorithms | Feature::ListedParents => continue,
        };
        match feature {
            _ if !used => {}
            Feature::ExpressionKeys => {
                ignored.push(format!("the target refuses most {what}: {}", model.name))
            }
            Feature::SpatialTypes | Feature::Subpartitions => {
                refused.push(format!("the target has no {what}: {}", model.name))
            }
            _ => ignored.push(format!("the target ignores {what}: {}", model.name)),
        }
    }
    for column in model.columns.iter().filter(|c| !profile.converts_text && c.ty.kind.is_text()) {
        let Some(charset) = column.charset.as_deref().filter(|charset| *charset != "ascii") else { continue };
        let stops = match (Transcoder::of(charset), column.ty.kind) {
            (Transcoder::AsciiOnly | Transcoder::Unknown, _) => {
                "can't be converted exactly, and a value beyond ASCII"
            }
            (Transcoder::Table(_) | Transcoder::Gb18030, TypeKind::TinyText | TypeKind::Text) => {
                "has more bytes as UTF-8, and a value that outgrows its TEXT type"
            }
            _ => continue,
        };
        ignored.push(format!("{charset} {stops} stops the task: column {} of {}", column.name, model.name));
    }
    (refused, ignored)
}
