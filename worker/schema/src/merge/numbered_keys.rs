//! Finds the target's names of foreign keys that the source has numbered.
//!
//! MariaDB 12.1 names unnamed foreign keys `1`, `2` and so on within each table. Other servers need names that are
//! unique in the database, so only a key's definition identifies it on both.

use crate::{
    alter_table::{AlterTable, Dropped, Operation},
    model::{ForeignKey, TableModel, same_name},
    quote::quote_identifier,
};

/// Returns an ALTER TABLE with the target's name for each numbered foreign key that it drops. `source` is the source's
/// table before the statement. A name that `source` does not have stays as it is.
pub fn resolve_numbered_foreign_keys(sql: &str, source: &TableModel, target: &TableModel) -> String {
    let Some(alter) = AlterTable::recognise(sql) else { return sql.to_owned() };
    let mut resolved = sql.to_owned();
    let mut candidates = Vec::from_iter(&target.foreign_keys);

    // The text is edited from its end, so that the earlier offsets stay valid.
    for clause in alter.clauses.iter().rev() {
        if !matches!(clause.operation, Operation::Drop(Dropped::ForeignKey | Dropped::Constraint)) {
            continue;
        }
        let Some(token) = clause.first_operand() else { continue };
        let Some(name) = token.identifier().filter(|name| name.parse::<u32>().is_ok()) else { continue };
        let Some(dropped) = source.foreign_keys.iter().find(|key| key.is_named(&name)) else { continue };

        let has_same_parent = |key: &ForeignKey| same_name(&key.parent_table, &dropped.parent_table);
        // A route may have renamed the parent, so its name decides only between several keys.
        let best = (0..candidates.len())
            .filter(|index| is_same_relation(candidates[*index], dropped))
            .max_by_key(|index| has_same_parent(candidates[*index]));
        if let Some(own) = best.and_then(|index| candidates.remove(index).name.as_deref()) {
            resolved.replace_range(token.start..token.end, &quote_identifier(own));
        }
    }
    resolved
}

fn is_same_relation(a: &ForeignKey, b: &ForeignKey) -> bool {
    a.cascades == b.cascades
        && a.columns.len() == b.columns.len()
        && a.columns.iter().zip(&b.columns).all(|(a, b)| same_name(a, b))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::model::TableDefaults;
    use crate::sql_mode::SqlMode;

    fn table(keys: [&str; 2]) -> TableModel {
        let create = format!(
            "CREATE TABLE t (a INT, b INT, {} FOREIGN KEY (a) REFERENCES p (id), {} FOREIGN KEY (b) REFERENCES p (id))",
            keys[0], keys[1]
        );
        TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
    }

    #[test]
    fn a_number_is_resolved_by_the_definition_of_its_key() {
        let target = table(["CONSTRAINT `t_ibfk_7`", "CONSTRAINT `t_ibfk_1`"]);
        for (source, clause, expected) in [
            (["", ""], "DROP FOREIGN KEY `1`", "DROP FOREIGN KEY `t_ibfk_7`"),
            (["CONSTRAINT `4`", ""], "DROP CONSTRAINT IF EXISTS `5`", "DROP CONSTRAINT IF EXISTS `t_ibfk_1`"),
            (["CONSTRAINT `t_ibfk_1`", ""], "DROP FOREIGN KEY `1`", "DROP FOREIGN KEY `1`"),
            (["", ""], "DROP KEY `1`", "DROP KEY `1`"),
        ] {
            let resolved =
                resolve_numbered_foreign_keys(&format!("ALTER TABLE t {clause}"), &table(source), &target);
            assert_eq!(resolved, format!("ALTER TABLE t {expected}"));
        }
    }
}
