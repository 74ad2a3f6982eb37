//! Pre-check of the target's capabilities, and of the table features that the target lacks.
use std::collections::BTreeMap;

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{SqlMode, TableModel, TableName, Transcoder, TypeKind, lex::tokenize_or_empty};
use dm_target::{Feature, Profile, probe};
use dm_worker_core::{context::target_address, target_server::classify_target_error};
use dm_worker_db::{
    catalog,
    failure::{Failure, RetryPolicy, from_mysql},
    server::ServerInfo,
};
use mysql_async::Conn;

use crate::{context::Route, items::CheckItems};

const ITEM: &str = "target_profile";

/// Probes the capabilities of the target, and reports them as an item. Returns `None` if the probe fails.
pub(crate) async fn check_target_profile(subtask: &SubtaskConfig, items: &mut CheckItems) -> Option<Profile> {
    let probed = probe(&target_address(subtask), &subtask.meta_schema, &subtask.task).await;
    match probed.map_err(|e| classify_target_error(&e)) {
        Ok(profile) => {
            items.pass_with_message(ITEM, profile.to_string());
            return Some(profile);
        }
        Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => {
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

/// Reports a failure if a case-insensitive target would merge two tables whose target names differ only in
/// letter case.
pub(crate) fn check_name_case(profile: &Profile, routes: &[Route], items: &mut CheckItems) {
    if !profile.folds_names {
        return;
    }

    let mut seen = BTreeMap::new();
    for route in routes {
        // Shards that are routed to exactly the same name are merged on purpose.
        if let Some(previous) = seen.insert(route.target.quoted().to_lowercase(), route)
            && previous.target != route.target
        {
            let other = &previous.source;
            let name = &route.source;
            let message = format!(
                "tables {other} and {name} would become one table, because table names on the target are \
                 case-insensitive"
            );
            let remedy = "Set `case-sensitive: true`, and route one of the tables to a different name.";
            items.fail(
                "table_schema",
                &Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(remedy),
            );
        }
    }
}

/// Fails if a migrated table has a cascading foreign key, the source does not log cascades, and the target
/// does not enforce foreign keys. The child rows on the target would stay unchanged.
pub(crate) async fn check_cascade_support(
    profile: &Profile,
    routes: &[Route],
    source: &mut Conn,
) -> Result<(), Failure> {
    if !profile.lacks.contains(&Feature::ForeignKeys) || ServerInfo::of_source(source).await?.logs_cascades()
    {
        return Ok(());
    }

    let keys = catalog::list_foreign_keys(source).await;
    let keys =
        keys.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the foreign keys of the source"))?;
    let migrated = |child: &TableName| routes.iter().any(|route| route.source == *child);
    let Some(key) = keys.iter().find(|key| key.cascades && migrated(&key.child)) else {
        return Ok(());
    };

    let child = &key.child;
    let message = format!(
        "table {child} has a cascading foreign key, but the source does not log cascaded changes and the \
         target does not perform them"
    );
    let remedy = "Use a target that enforces foreign keys (TiDB 6.6 or later with `tidb_enable_foreign_key`), or \
     exclude the table with block-allow-list.";
    Err(Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(remedy))
}

/// Descriptions of the features of a table that the target lacks.
pub(crate) struct UnsupportedFeatures {
    pub rejected: Vec<String>,
    /// The features that the target ignores or supports only in part.
    pub ignored: Vec<String>,
}

/// Describes the features of a table definition that the target lacks.
pub(crate) fn unsupported_features(
    profile: &Profile,
    model: &TableModel,
    create: &str,
) -> UnsupportedFeatures {
    let tokens = tokenize_or_empty(create, SqlMode::default());
    let has_keyword = |word: &str| tokens.iter().any(|token| token.is_word(word));

    let mut rejected = Vec::new();
    let mut ignored = Vec::new();
    for feature in &profile.lacks {
        let (used, label) = match feature {
            Feature::FulltextKeys => (has_keyword("FULLTEXT"), "FULLTEXT indexes"),
            Feature::DescendingKeys => (has_keyword("DESC"), "the descending order of indexes"),
            Feature::Checks => (has_keyword("CHECK"), "CHECK constraints"),
            Feature::ForeignKeys => (!model.foreign_keys.is_empty(), "foreign keys"),
            Feature::NumberFormats => (has_keyword("ZEROFILL"), "ZEROFILL"),
            Feature::SpatialTypes => {
                (model.columns.iter().any(|c| c.ty.kind == TypeKind::Geometry), "spatial types")
            }
            Feature::Subpartitions => (has_keyword("SUBPARTITION"), "subpartitions"),
            Feature::InvisibleColumns => {
                (model.columns.iter().any(|c| c.invisible), "the INVISIBLE attribute of columns")
            }
            Feature::ExpressionKeys => (
                model.keys.iter().flat_map(|key| &key.parts).any(|part| part.column.is_none()),
                "functional indexes",
            ),
            Feature::AlterAlgorithms | Feature::ListedParents => continue,
        };

        match feature {
            _ if !used => {}
            Feature::ExpressionKeys => {
                ignored.push(format!("the target rejects most {label}: {}", model.name))
            }
            Feature::SpatialTypes | Feature::Subpartitions => {
                rejected.push(format!("the target does not support {label}: {}", model.name))
            }
            _ => ignored.push(format!("the target ignores {label}: {}", model.name)),
        }
    }

    for column in model.columns.iter().filter(|c| !profile.converts_text && c.ty.kind.is_text()) {
        let Some(charset) = column.charset.as_deref().filter(|charset| *charset != "ascii") else { continue };
        let problem = match (Transcoder::for_charset(charset), column.ty.kind) {
            (Transcoder::AsciiOnly | Transcoder::Unknown, _) => {
                "cannot be converted exactly, so a non-ASCII value"
            }
            (Transcoder::Table(_) | Transcoder::Gb18030, TypeKind::TinyText | TypeKind::Text) => {
                "needs more bytes as UTF-8, so a value that exceeds its TEXT type"
            }
            _ => continue,
        };
        ignored.push(format!("{charset} {problem} stops the task: column {} of {}", column.name, model.name));
    }
    UnsupportedFeatures { rejected, ignored }
}
