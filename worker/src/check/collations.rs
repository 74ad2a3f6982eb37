//! Pre-check of the collations that the target does not know: what they become there is said before anything is made.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Flavor;
use dm_proto::error::Scope;
use dm_schema::{TableName, collation::same_rules};
use dm_target::Profile;
use mysql_async::Conn;

use super::Items;
use crate::{
    catalog,
    failure::{Failure, from_mysql},
    translation,
};

const ITEM: &str = "collations";
/// With more tables a server takes too long to list all columns, and the defaults have to do.
const MOST_TABLES: usize = 1000;

/// Of these tables of the source, and their databases.
pub async fn check(tables: &[&TableName], source: &mut Conn, target: &Profile, items: &mut Items) {
    match replaced(tables, source, target).await {
        Ok(replaced) if replaced.is_empty() => items.pass(ITEM),
        Ok(replaced) => {
            let list: Vec<String> =
                replaced.iter().map(|(from, to)| format!("{from} becomes {to}")).collect();
            items.warn(
                ITEM,
                format!("the target does not know all collations of the source: {}", list.join(", ")),
                "Other values may be equal, or in another order, there. If that matters, please make the tables at the target by hand before the start, or use a newer server.",
            );
        }
        Err(failure) => items.fail(ITEM, &failure),
    }
}

async fn replaced(
    tables: &[&TableName],
    source: &mut Conn,
    target: &Profile,
) -> Result<BTreeMap<String, String>, Failure> {
    let failed = |e| from_mysql(&e, Scope::Upstream, "cannot list the collations of the source's tables");
    let mut used = catalog::list_default_collations(source).await.map_err(failed)?;
    if tables.len() <= MOST_TABLES {
        used.extend(catalog::list_column_collations(source).await.map_err(failed)?);
    }
    let schemas: BTreeSet<&str> = tables.iter().map(|t| t.schema.as_str()).collect();
    let tables: BTreeSet<&TableName> = tables.iter().copied().collect();
    let concerned = |schema: &str, table: &str| match table {
        "" => schemas.contains(schema),
        table => tables.contains(&TableName::new(schema, table)),
    };
    let used: BTreeSet<String> = used
        .into_iter()
        .filter(|(schema, table, _)| concerned(schema, table))
        .map(|(_, _, name)| name)
        .collect();
    // Which family the source is of does not matter to collations.
    let dialect = translation::between(Flavor::MySql, target);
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
