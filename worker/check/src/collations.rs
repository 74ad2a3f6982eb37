//! Pre-check of the source's collations that the target does not support.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Flavor;
use dm_proto::error::Scope;
use dm_schema::{TableName, collation::same_rules};
use dm_target::Profile;
use dm_worker_core::{rules::Rules, translation};
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::items::CheckItems;

const ITEM: &str = "collations";
/// With more tables, listing all columns takes too long, so only the default collations are checked.
const MAX_TABLES_FOR_COLUMN_SCAN: usize = 1000;

/// Warns if the load will replace a collation of these source tables, or of their databases, because the
/// target lacks it.
pub(crate) async fn check_collations(
    tables: &[&TableName],
    rules: &Rules,
    source: &mut Conn,
    target: &Profile,
    items: &mut CheckItems,
) {
    match collation_replacements(tables, rules, source, target).await {
        Ok(replaced) if replaced.is_empty() => items.pass(ITEM),
        Ok(replaced) => {
            let list: Vec<String> =
                replaced.iter().map(|(from, to)| format!("{from} becomes {to}")).collect();
            items.warn(
                ITEM,
                format!("the target does not support some collations of the source: {}", list.join(", ")),
                "Values may compare and sort differently on the target. If that matters, create the \
                 tables on the target before you start the task, or use a newer target server.",
            );
        }
        Err(failure) => items.fail(ITEM, &failure),
    }
}

/// Maps each collation that these tables or their databases use and the target lacks to its replacement.
/// Omits replacements with the same comparison rules, and skips column collations above
/// [`MAX_TABLES_FOR_COLUMN_SCAN`] tables.
async fn collation_replacements(
    tables: &[&TableName],
    rules: &Rules,
    source: &mut Conn,
    target: &Profile,
) -> Result<BTreeMap<String, String>, Failure> {
    let failed = |e| from_mysql(&e, Scope::Upstream, "cannot list the collations of the source's tables");
    let schemas: BTreeSet<&str> = tables.iter().map(|t| t.schema.as_str()).collect();
    let mut used = catalog::list_default_collations(source, &schemas).await.map_err(failed)?;
    if tables.len() <= MAX_TABLES_FOR_COLUMN_SCAN {
        used.extend(catalog::list_column_collations(source, &schemas).await.map_err(failed)?);
    }

    let tables: BTreeSet<&TableName> = tables.iter().copied().collect();
    // A row without a table name has the default collation of a database.
    let is_migrated = |schema: &str, table: &str| match table {
        "" => schemas.contains(schema),
        table => tables.contains(&TableName::new(schema, table)),
    };
    let mut used: BTreeSet<String> = used
        .into_iter()
        .filter(|(schema, table, _)| is_migrated(schema, table))
        .map(|(_, _, name)| rules.transform.converted_collation(&name))
        .collect();
    // The item `transform` refuses a named collation that the target lacks, so that one is never replaced.
    if let Some(named) =
        rules.transform.config().charset.as_ref().and_then(|charset| charset.collation.as_ref())
    {
        used.remove(named);
    }

    // The flavour of the source does not affect the translation of collations.
    let dialect = translation::definition_dialect(Flavor::MySql, target);
    let mut replaced = BTreeMap::new();
    for name in used {
        dialect.translate(&format!("COLLATE {name}"), |from, to| {
            if !same_rules(from, to) {
                replaced.insert(from.to_owned(), to.to_owned());
            }
        });
    }
    Ok(replaced)
}
