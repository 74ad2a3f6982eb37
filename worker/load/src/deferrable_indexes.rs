//! Selects the indexes of a table that can be added after its rows.
use dm_schema::{Key, TableModel, quote_identifier};

/// Returns whether an index can be added later, because its absence only slows down reads.
fn is_deferrable(key: &Key, model: &TableModel) -> bool {
    let first = key.parts.first().and_then(|part| part.column.as_ref());
    // The server requires an index on an AUTO_INCREMENT column, so an index that starts with that column must stay.
    let is_auto_increment =
        first.and_then(|name| model.column(name)).is_some_and(|column| column.auto_increment);
    !key.unique && !key.special && !is_auto_increment
}

/// Returns the name of the deferrable index that a line of `SHOW CREATE TABLE` defines, if any.
pub(crate) fn deferrable_index_name<'m>(line: &str, model: &'m TableModel) -> Option<&'m str> {
    let key = line.strip_prefix("  KEY ")?;
    let matches_line = |k: &&Key| key.starts_with(&(quote_identifier(&k.name) + " "));
    model.keys.iter().filter(|k| is_deferrable(k, model)).find(matches_line).map(|k| k.name.as_str())
}

/// Removes the deferrable indexes from the output of `SHOW CREATE TABLE`.
pub(crate) fn without_deferred_indexes(create: &str, model: &TableModel) -> String {
    let mut kept: Vec<&str> = Vec::new();
    let mut is_in_column_list = true;
    for line in create.lines().filter(|line| deferrable_index_name(line, model).is_none()) {
        // If the last element of the list is removed, the element before it must lose its comma.
        if is_in_column_list && line.starts_with(')') {
            is_in_column_list = false;
            if let Some(last) = kept.last_mut() {
                *last = last.strip_suffix(',').unwrap_or(last);
            }
        }
        kept.push(line);
    }
    kept.join("\n")
}

pub(crate) fn has_deferrable_indexes(model: &TableModel) -> bool {
    model.foreign_keys.is_empty() && model.keys.iter().any(|key| is_deferrable(key, model))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::TableName;
    use dm_worker_core::tables::parse_definition;

    use super::*;

    fn model(create: &str) -> TableModel {
        parse_definition(create, &TableName::new("d", "t")).unwrap()
    }

    #[test]
    fn only_ordinary_secondary_indexes_are_deferred() {
        let create = "CREATE TABLE `t` (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `a` int DEFAULT NULL COMMENT '),\\n  KEY `a` (`a`)',\n  \
                      `b` text,\n  PRIMARY KEY (`a`),\n  UNIQUE KEY `u` (`b`(9)),\n  KEY `count` (`id`),\n  KEY `a` (`a`),\n  \
                      FULLTEXT KEY `f` (`b`),\n  KEY `a``b` (`a`,`b`(3))\n) ENGINE=InnoDB";
        let without = without_deferred_indexes(create, &model(create));
        let kept = create.replace(",\n  KEY `a` (`a`),\n  FULLTEXT", ",\n  FULLTEXT");
        assert_eq!(without, kept.replace(",\n  KEY `a``b` (`a`,`b`(3))\n", "\n"));
        assert_eq!(model(&without).keys.len(), 4);
    }
}
