//! The differences between two table definitions.
//!
//! The diff is exact, and each caller filters out the differences that do not matter to it. It covers what
//! [`TableModel`] compares, so it ignores CHECK constraints, comments, partitioning and the text of expressions. Whether
//! the values of one column fit into another is a separate question: see [`crate::ColumnFit`].

use super::column::Column;
use super::key::{ForeignKey, Key};
use super::table::TableModel;
use super::types::TypeKind;

/// One difference between an old and a new table definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference<'a> {
    /// Only the old table has a column with this name.
    ColumnRemoved(&'a Column),
    /// Only the new table has a column with this name.
    ColumnAdded(&'a Column),
    /// The column has a different ordinal position, possibly because an earlier column was added or removed.
    ColumnMoved(&'a Column),
    /// One attribute of a column differs.
    ColumnChanged {
        /// The column in the old table.
        old: &'a Column,
        /// The column in the new table.
        new: &'a Column,
        /// The attribute that differs.
        attribute: ColumnAttribute,
    },
    /// An index of the old table has no counterpart with the same kind and key parts.
    KeyRemoved(&'a Key),
    /// An index of the new table has no counterpart with the same kind and key parts.
    KeyAdded(&'a Key),
    /// Two indexes differ only in their names.
    KeyRenamed {
        /// The index in the old table.
        old: &'a Key,
        /// The index in the new table.
        new: &'a Key,
    },
    /// Only the old table has this foreign key.
    ForeignKeyRemoved(&'a ForeignKey),
    /// Only the new table has this foreign key.
    ForeignKeyAdded(&'a ForeignKey),
    /// A table option differs.
    OptionChanged(TableOption),
}

/// An attribute in which two columns can differ. Each is a field of [`Column`] or of its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ColumnAttribute {
    /// The spelling of the name. In a table diff, only the letter case can differ.
    Name,
    Kind,
    Length,
    Decimals,
    Unsigned,
    /// The members of an ENUM or SET.
    Members,
    Nullable,
    Charset,
    Collation,
    Generated,
    Invisible,
    AutoIncrement,
    OnUpdateNow,
    Default,
}

/// An option in which two tables can differ. Each is a field of [`TableModel`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TableOption {
    Charset,
    Collation,
    Engine,
    Sequence,
    SystemVersioned,
}

impl Difference<'_> {
    /// Returns whether the names, order or data types of the columns differ. Different spellings of one type do not
    /// count, so the definitions may come from different servers.
    pub fn changes_column_layout(&self) -> bool {
        let Self::ColumnChanged { old, new, attribute } = self else {
            return matches!(self, Self::ColumnRemoved(_) | Self::ColumnAdded(_) | Self::ColumnMoved(_));
        };

        let old = &old.ty;
        let new = &new.ty;
        match attribute {
            ColumnAttribute::Kind => !old.kind.is_equivalent(new.kind),
            // A definition may omit the default length, and the display width of an integer has no effect, so only
            // two explicit lengths of another type count as different.
            ColumnAttribute::Length => old.length.is_some() && new.length.is_some() && !old.kind.is_integer(),
            ColumnAttribute::Decimals => old.decimals.unwrap_or(0) != new.decimals.unwrap_or(0),
            ColumnAttribute::Unsigned => true,
            ColumnAttribute::Members => old.labels.len() != new.labels.len() || !old.members_agree(new),
            _ => false,
        }
    }

    /// Returns whether only one of the tables has an index. A renamed index does not count.
    pub fn adds_or_removes_key(&self) -> bool {
        matches!(self, Self::KeyRemoved(_) | Self::KeyAdded(_))
    }
}

impl TypeKind {
    /// Returns whether both types are the same, treating JSON as LONGTEXT because MariaDB prints it that way.
    pub(crate) fn is_equivalent(self, other: Self) -> bool {
        self == other || matches!((self, other), (Self::Json, Self::LongText) | (Self::LongText, Self::Json))
    }
}

impl Column {
    /// Returns the attributes in which `new` differs from this column.
    pub fn diff(&self, new: &Self) -> Vec<ColumnAttribute> {
        let attributes = [
            (ColumnAttribute::Name, self.name != new.name),
            (ColumnAttribute::Kind, self.ty.kind != new.ty.kind),
            (ColumnAttribute::Length, self.ty.length != new.ty.length),
            (ColumnAttribute::Decimals, self.ty.decimals != new.ty.decimals),
            (ColumnAttribute::Unsigned, self.ty.unsigned != new.ty.unsigned),
            (ColumnAttribute::Members, self.ty.labels != new.ty.labels),
            (ColumnAttribute::Nullable, self.nullable != new.nullable),
            (ColumnAttribute::Charset, self.charset != new.charset),
            (ColumnAttribute::Collation, self.collation != new.collation),
            (ColumnAttribute::Generated, self.generated != new.generated),
            (ColumnAttribute::Invisible, self.invisible != new.invisible),
            (ColumnAttribute::AutoIncrement, self.auto_increment != new.auto_increment),
            (ColumnAttribute::OnUpdateNow, self.on_update_now != new.on_update_now),
            (ColumnAttribute::Default, self.default != new.default),
        ];
        attributes.into_iter().filter_map(|(attribute, differs)| differs.then_some(attribute)).collect()
    }
}

impl TableModel {
    /// Returns how `new` differs from this table: first in columns, then in indexes, foreign keys and options. In each
    /// group, additions come last. Columns are matched by name, ignoring case. The table names are not compared.
    pub fn diff<'a>(&'a self, new: &'a Self) -> Vec<Difference<'a>> {
        let mut differences = Vec::new();
        diff_columns(self, new, &mut differences);
        diff_keys(&self.keys, &new.keys, &mut differences);

        let (removed, added) = unmatched(&self.foreign_keys, &new.foreign_keys, ForeignKey::eq);
        differences.extend(removed.into_iter().map(Difference::ForeignKeyRemoved));
        differences.extend(added.into_iter().map(Difference::ForeignKeyAdded));

        let options = [
            (TableOption::Charset, self.charset != new.charset),
            (TableOption::Collation, self.collation != new.collation),
            (TableOption::Engine, self.engine != new.engine),
            (TableOption::Sequence, self.sequence != new.sequence),
            (TableOption::SystemVersioned, self.system_versioned != new.system_versioned),
        ];
        let changed = options.into_iter().filter_map(|(option, differs)| differs.then_some(option));
        differences.extend(changed.map(Difference::OptionChanged));
        differences
    }

    /// Returns whether the columns of both tables have the same names, order and data types.
    pub fn has_same_column_layout(&self, other: &Self) -> bool {
        !self.diff(other).iter().any(Difference::changes_column_layout)
    }
}

/// Appends the column differences to `out`, in the order of the old table, followed by the added columns.
fn diff_columns<'a>(old_table: &'a TableModel, new_table: &'a TableModel, out: &mut Vec<Difference<'a>>) {
    let mut is_matched = vec![false; new_table.columns.len()];
    for (position, old) in old_table.columns.iter().enumerate() {
        let is_in_place = new_table.columns.get(position).is_some_and(|new| new.is_named(&old.name));
        let new_position = if is_in_place { Some(position) } else { new_table.column_index(&old.name) };
        let Some(new_position) = new_position else {
            out.push(Difference::ColumnRemoved(old));
            continue;
        };

        is_matched[new_position] = true;
        if !is_in_place {
            out.push(Difference::ColumnMoved(old));
        }
        let new = &new_table.columns[new_position];
        out.extend(old.diff(new).into_iter().map(|attribute| Difference::ColumnChanged {
            old,
            new,
            attribute,
        }));
    }

    let added = new_table.columns.iter().zip(is_matched).filter(|(_, is_matched)| !is_matched);
    out.extend(added.map(|(new, _)| Difference::ColumnAdded(new)));
}

/// Appends the removed, renamed and added indexes to `out`.
fn diff_keys<'a>(old_keys: &'a [Key], new_keys: &'a [Key], out: &mut Vec<Difference<'a>>) {
    let same_definition = |a: &Key, b: &Key| {
        a.primary == b.primary && a.unique == b.unique && a.special == b.special && a.parts == b.parts
    };

    // Match by name first, so that dropping one of two duplicate indexes does not look like a rename.
    let (removed, mut added) =
        unmatched(old_keys, new_keys, |a, b| a.name == b.name && same_definition(a, b));
    for old in removed {
        out.push(match added.iter().position(|new| same_definition(old, new)) {
            Some(position) => Difference::KeyRenamed { old, new: added.remove(position) },
            None => Difference::KeyRemoved(old),
        });
    }
    out.extend(added.into_iter().map(Difference::KeyAdded));
}

/// Pairs matching items one to one, and returns the items of `old` and of `new` that are left over.
fn unmatched<'a, T>(
    old: &'a [T],
    new: &'a [T],
    matches: impl Fn(&T, &T) -> bool,
) -> (Vec<&'a T>, Vec<&'a T>) {
    let mut removed = Vec::new();
    let mut added = Vec::from_iter(new);
    for item in old {
        match added.iter().position(|other| matches(item, other)) {
            Some(position) => {
                added.remove(position);
            }
            None => removed.push(item),
        }
    }
    (removed, added)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SqlMode, TableDefaults};

    fn table(definition: &str) -> TableModel {
        let sql = format!("CREATE TABLE t {definition}");
        TableModel::parse_create(&sql, SqlMode::default(), "shop", &TableDefaults::default()).unwrap()
    }

    #[test]
    fn columns_are_matched_by_name() {
        let (old, new) = (table("(a INT, b INT, c INT)"), table("(A INT NOT NULL, c INT, d INT)"));
        let changed =
            |attribute| Difference::ColumnChanged { old: &old.columns[0], new: &new.columns[0], attribute };
        assert!(old.diff(&old).is_empty());
        assert_eq!(
            old.diff(&new),
            [
                changed(ColumnAttribute::Name),
                changed(ColumnAttribute::Nullable),
                Difference::ColumnRemoved(&old.columns[1]),
                Difference::ColumnMoved(&old.columns[2]),
                Difference::ColumnAdded(&new.columns[2]),
            ]
        );
    }

    #[test]
    fn each_column_attribute_is_reported() {
        for (old, new, attribute) in [
            ("INT", "BIGINT", ColumnAttribute::Kind),
            ("CHAR(2)", "CHAR(3)", ColumnAttribute::Length),
            ("DECIMAL(9,2)", "DECIMAL(9,3)", ColumnAttribute::Decimals),
            ("INT", "INT UNSIGNED", ColumnAttribute::Unsigned),
            ("SET('a')", "SET('b')", ColumnAttribute::Members),
            ("TEXT CHARACTER SET ascii", "TEXT CHARACTER SET latin1", ColumnAttribute::Charset),
            ("TEXT COLLATE ascii_bin", "TEXT COLLATE ascii_general_ci", ColumnAttribute::Collation),
            ("INT", "INT AS (1) STORED", ColumnAttribute::Generated),
            ("INT", "INT INVISIBLE", ColumnAttribute::Invisible),
            ("INT NOT NULL", "INT NOT NULL AUTO_INCREMENT", ColumnAttribute::AutoIncrement),
            ("DATETIME", "DATETIME ON UPDATE CURRENT_TIMESTAMP", ColumnAttribute::OnUpdateNow),
            ("INT", "INT DEFAULT 1", ColumnAttribute::Default),
        ] {
            let column = |definition: &str| table(&format!("(c {definition})")).columns.remove(0);
            assert_eq!(column(old).diff(&column(new)), [attribute]);
        }
    }

    #[test]
    fn duplicate_indexes_are_matched_one_to_one() {
        let old = table("(a INT, b INT, KEY x (a), KEY y (a), KEY z (b))");
        let new = table("(a INT, b INT, KEY y (a), KEY w (b), KEY v (a DESC))");
        assert_eq!(
            old.diff(&new),
            [
                Difference::KeyRemoved(&old.keys[0]),
                Difference::KeyRenamed { old: &old.keys[2], new: &new.keys[1] },
                Difference::KeyAdded(&new.keys[2]),
            ]
        );
    }

    #[test]
    fn foreign_keys_and_options_are_reported() {
        let old = table("(a INT, CONSTRAINT f FOREIGN KEY (a) REFERENCES p (id)) ENGINE=InnoDB");
        let new = table("(a INT, CONSTRAINT f FOREIGN KEY (a) REFERENCES q (id)) ENGINE=MyISAM");
        assert_eq!(
            old.diff(&new),
            [
                Difference::ForeignKeyRemoved(&old.foreign_keys[0]),
                Difference::ForeignKeyAdded(&new.foreign_keys[0]),
                Difference::OptionChanged(TableOption::Engine),
            ]
        );
    }

    #[test]
    fn column_layout_ignores_how_servers_spell_a_type() {
        let same =
            |a: &str, b: &str| table(&format!("({a})")).has_same_column_layout(&table(&format!("({b})")));
        assert!(same(
            "id INT, d DECIMAL, v VARCHAR(9)",
            "`ID` int(11), `d` decimal(10,0), `v` varchar(9) DEFAULT NULL"
        ));
        assert!(same("j JSON", "j LONGTEXT"));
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
            assert!(!same(one, other), "{one} and {other}");
        }
    }

    #[test]
    fn a_renamed_index_is_neither_added_nor_removed() {
        let model = |keys: &str| table(&format!("(a INT, b INT, {keys})"));
        let same = |a: &str, b: &str| !model(a).diff(&model(b)).iter().any(Difference::adds_or_removes_key);
        assert!(same("PRIMARY KEY (a), KEY x (b)", "KEY y (b), PRIMARY KEY (a)"));
        assert!(!same("PRIMARY KEY (a), KEY x (b)", "PRIMARY KEY (a)"));
        assert!(!same("KEY x (b)", "UNIQUE KEY x (b)"));
        assert!(!same("KEY x (a, b)", "KEY x (b, a)"));
    }
}
