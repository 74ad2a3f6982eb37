//! Whether two definitions, of whatever servers, say the same.
use dm_schema::{Column, Key, TableModel, TypeKind};

/// Whether columns have the same names, places and types in both.
pub fn same_columns(a: &TableModel, b: &TableModel) -> bool {
    a.columns.len() == b.columns.len()
        && a.columns.iter().zip(&b.columns).all(|(a, b)| a.is_named(&b.name) && same_type(a, b))
}

/// Whether keys are of the same columns in both, whatever their names.
pub fn same_keys(a: &TableModel, b: &TableModel) -> bool {
    let keys = |model: &TableModel| {
        let of = |key: &Key| format!("{} {} {} {:?}", key.primary, key.unique, key.special, key.parts);
        let mut keys: Vec<String> = model.keys.iter().map(of).collect();
        keys.sort();
        keys
    };
    keys(a) == keys(b)
}

fn same_type(a: &Column, b: &Column) -> bool {
    let kind = |c: &Column| match c.ty.kind {
        // MariaDB shows it so.
        TypeKind::Json => TypeKind::LongText,
        kind => kind,
    };
    // Some texts leave out what is the default; widths of integers mean nothing.
    let lengths = match (a.ty.length, b.ty.length) {
        (Some(a_length), Some(b_length)) => a_length == b_length || a.ty.kind.is_integer(),
        _ => true,
    };
    kind(a) == kind(b)
        && lengths
        && a.ty.unsigned == b.ty.unsigned
        && a.ty.decimals.unwrap_or(0) == b.ty.decimals.unwrap_or(0)
        && a.ty.labels.len() == b.ty.labels.len()
        && a.ty.members_agree(&b.ty)
}

#[cfg(test)]
mod tests {
    use dm_schema::SqlMode;

    use super::*;

    #[test]
    fn columns_are_compared_as_servers_show_them() {
        let model = |columns: &str| {
            let sql = format!("CREATE TABLE t ({columns})");
            TableModel::parse_create(&sql, SqlMode::default(), "shop", &dm_schema::TableDefaults::default())
                .unwrap()
        };
        let of = |columns: &str, other: &str| same_columns(&model(columns), &model(other));
        assert!(of(
            "id INT, d DECIMAL, v VARCHAR(9)",
            "`ID` int(11), `d` decimal(10,0), `v` varchar(9) DEFAULT NULL"
        ));
        assert!(of("j JSON", "j LONGTEXT"));
        for (one, other) in [
            ("id INT", "id BIGINT"),
            ("id INT", "id INT UNSIGNED"),
            ("id INT", "ib INT"),
            ("id INT", "id INT, v INT"),
            ("a INT, b INT", "b INT, a INT"),
            ("v VARCHAR(9)", "v VARCHAR(10)"),
            ("d DECIMAL(10,2)", "d DECIMAL(10,3)"),
            ("e ENUM('a','b')", "e ENUM('a','c')"),
        ] {
            assert!(!of(one, other), "{one} and {other}");
        }
    }

    #[test]
    fn keys_are_compared_without_their_names() {
        let model = |keys: &str| {
            let sql = format!("CREATE TABLE t (a INT, b INT, {keys})");
            TableModel::parse_create(&sql, SqlMode::default(), "shop", &dm_schema::TableDefaults::default())
                .unwrap()
        };
        let of = |keys: &str, other: &str| same_keys(&model(keys), &model(other));
        assert!(of("PRIMARY KEY (a), KEY x (b)", "KEY y (b), PRIMARY KEY (a)"));
        assert!(!of("PRIMARY KEY (a), KEY x (b)", "PRIMARY KEY (a)"));
        assert!(!of("KEY x (b)", "UNIQUE KEY x (b)"));
        assert!(!of("KEY x (a, b)", "KEY x (b, a)"));
    }
}
