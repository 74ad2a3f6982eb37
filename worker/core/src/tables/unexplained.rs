//! Compares a target table with its source's definition, if no record shows how the worker has left the table.
//!
//! Only what the source's DDL or the target's limits account for is the worker's own. Every other difference may be the
//! user's work, which a rebuild would destroy.
use dm_schema::{
    Column, ColumnAttribute, Difference, Key, SqlMode, TableModel, TableOption, TypeKind,
    charset::default_collation, lex::tokenize_or_empty, normalise_charset, quote_identifier,
};
use dm_table_state::storage_options;
use dm_target::{Feature, Profile};

use crate::{checkpoint::StoredTable, rules::Rules};

/// Further keywords that a server prints only if a statement has asked for them.
const EXPLICIT_OPTIONS: [&str; 7] = [
    "ROW_FORMAT",
    "KEY_BLOCK_SIZE",
    "COMPRESSION",
    "STATS_PERSISTENT",
    "STATS_AUTO_RECALC",
    "STATS_SAMPLE_PAGES",
    "INVISIBLE",
];

/// Describes the first difference of a target table that the `tracked` definition at the same position and the
/// task's `rules` do not explain.
pub(super) fn unexplained_difference(
    tracked: &StoredTable,
    target_create: &str,
    rules: &Rules,
    profile: &Profile,
) -> Option<String> {
    let name = tracked.name();
    let printed = StoredTable::from_create(&name, target_create.to_owned());
    let source = tracked.model().and_then(|model| rules.comparable_source(&name, &model));
    let target = printed.model().and_then(|model| rules.comparable_target(&name, &model));
    let (Ok(source), Ok(target)) = (source, target) else {
        return Some("its definition cannot be parsed".to_owned());
    };

    let comparison = Comparison {
        source: &source,
        target: &target,
        differences: source.diff(&target),
        profile,
        // A statement from the binlog can inherit a collation from its database, which is not tracked.
        has_all_collations: tracked.charset.is_empty(),
    };
    let described = comparison.differences.iter().find_map(|difference| comparison.describe(*difference));
    described.or_else(|| unexplained_part(tracked, target_create, &target))
}

/// Describes the first option, comment or CHECK constraint of the target that no statement of the source has.
fn unexplained_part(tracked: &StoredTable, target_create: &str, target: &TableModel) -> Option<String> {
    let mut on_target = unmodelled_parts(target_create);

    // Each occurrence on the source explains only one on the target.
    let statements = tracked.altered.iter().map(|ddl| &ddl.sql).chain([&tracked.create]);
    for explained in statements.flat_map(|sql| unmodelled_parts(sql)) {
        if let Some(index) = on_target.iter().position(|part| *part == explained) {
            on_target.remove(index);
        }
    }
    if target.columns.iter().any(is_generated_key) {
        on_target.retain(|part| part.keyword != "INVISIBLE");
    }

    on_target.first().map(|part| format!("only the target has {}", part.description))
}

/// Returns whether MySQL has added the column under `sql_generate_invisible_primary_key`.
pub(super) fn is_generated_key(column: &Column) -> bool {
    column.invisible && column.is_named("my_row_id")
}

/// Returns a column whose values only the target has.
pub fn foreign_column<'t>(source: &TableModel, target: &'t TableModel) -> Option<&'t Column> {
    let is_stored = |column: &Column| !column.is_generated() && !is_generated_key(column);
    target.columns.iter().find(|column| source.column(&column.name).is_none() && is_stored(column))
}

/// An option, a comment or a CHECK constraint, which a [`TableModel`] lacks.
#[derive(PartialEq, Eq)]
pub(super) struct UnmodelledPart {
    pub keyword: &'static str,
    pub description: String,
}

pub(super) fn unmodelled_parts(sql: &str) -> Vec<UnmodelledPart> {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let explicit =
        EXPLICIT_OPTIONS.into_iter().filter(|option| tokens.iter().any(|token| token.is_word(option)));
    let options = storage_options(sql).into_iter().chain(explicit);
    let mut parts =
        Vec::from_iter(options.map(|keyword| UnmodelledPart { keyword, description: keyword.to_owned() }));

    for (at, token) in tokens.iter().enumerate() {
        let mut following = tokens[at + 1..].iter().take(2);
        // MariaDB adds a CHECK with `json_valid` to each JSON column, so that constraint does not count.
        if token.is_word("CHECK") && !following.clone().any(|next| next.is_word("json_valid")) {
            parts.push(UnmodelledPart { keyword: "CHECK", description: "a CHECK constraint".to_owned() });
        } else if token.is_word("COMMENT")
            && let Some(text) = following.find_map(|next| next.string_value())
        {
            parts.push(UnmodelledPart { keyword: "COMMENT", description: format!("the comment {text:?}") });
        }
    }
    parts
}

struct Comparison<'a> {
    source: &'a TableModel,
    target: &'a TableModel,
    differences: Vec<Difference<'a>>,
    profile: &'a Profile,
    has_all_collations: bool,
}

impl Comparison<'_> {
    fn describe(&self, difference: Difference<'_>) -> Option<String> {
        let Self { source, target, .. } = *self;
        let (text, name) = match difference {
            Difference::ColumnAdded(column) if !is_generated_key(column) => {
                ("only the target has column", &column.name)
            }
            Difference::ColumnRemoved(column) if !is_generated_key(column) => {
                ("the target lacks column", &column.name)
            }
            Difference::ColumnChanged { old, new, attribute }
                if difference.changes_column_layout() || self.is_redefined(old, new, attribute) =>
            {
                ("the target has its own definition of column", &old.name)
            }
            Difference::KeyAdded(key) if !self.is_implied(key) && !self.source_has_variant(key) => {
                ("only the target has index", &key.name)
            }
            Difference::KeyRemoved(key) if is_portable(key) && !self.target_has_variant(key) => {
                ("the target lacks index", &key.name)
            }
            Difference::KeyRenamed { new, .. } if !self.is_implied(new) => {
                ("only the target has index", &new.name)
            }
            // A route changes the parent of a key, so the keys are only counted.
            Difference::ForeignKeyAdded(_) | Difference::ForeignKeyRemoved(_) => {
                let counts = |table: &TableModel| {
                    (table.foreign_keys.len(), table.foreign_keys.iter().filter(|key| key.cascades).count())
                };
                let is_changed =
                    counts(source) != counts(target) && !self.profile.lacks.contains(&Feature::ForeignKeys);
                return is_changed.then(|| "the target has its own foreign keys".to_owned());
            }
            Difference::OptionChanged(TableOption::Charset | TableOption::Collation) => {
                let is_changed = self.has_other_collation(
                    (&source.charset, &source.collation),
                    (&target.charset, &target.collation),
                );
                return is_changed.then(|| "the target has its own default collation".to_owned());
            }
            _ => return None,
        };
        Some(format!("{text} {}", quote_identifier(name)))
    }

    fn is_redefined(&self, old: &Column, new: &Column, attribute: ColumnAttribute) -> bool {
        // Servers differ in the implicit attributes of TIMESTAMP and generated columns, so those attributes are
        // ignored.
        let is_implicit = old.ty.kind == TypeKind::Timestamp || old.is_generated();
        match attribute {
            ColumnAttribute::Generated | ColumnAttribute::AutoIncrement => true,
            ColumnAttribute::Nullable | ColumnAttribute::OnUpdateNow => !is_implicit,
            ColumnAttribute::Default => !is_implicit && has_other_default(old, new),
            ColumnAttribute::Charset | ColumnAttribute::Collation => {
                self.has_other_collation((&old.charset, &old.collation), (&new.charset, &new.collation))
            }
            _ => false,
        }
    }

    /// Returns whether the target's character set and collation (the second pair) differ from the source's (the first).
    /// The target replaces those that it does not support, so such a difference does not count.
    fn has_other_collation(
        &self,
        (charset, collation): (&Option<String>, &Option<String>),
        (own_charset, own_collation): (&Option<String>, &Option<String>),
    ) -> bool {
        let (Some(charset), Some(own_charset)) = (charset, own_charset) else { return false };
        if charset != own_charset {
            return self.profile.default_collations.keys().any(|known| normalise_charset(known) == *charset);
        }

        let wanted = collation.as_deref().or(default_collation(charset));
        let is_supported = self
            .profile
            .collations
            .iter()
            .any(|known| Some(known.replace("utf8_", "utf8mb3_").as_str()) == wanted);
        (self.has_all_collations || collation.is_some())
            && is_supported
            && wanted != own_collation.as_deref().or(default_collation(charset))
    }

    /// Returns whether the source has an unmatched variant of an index of the target.
    fn source_has_variant(&self, key: &Key) -> bool {
        self.differences
            .iter()
            .any(|difference| matches!(difference, Difference::KeyRemoved(other) if are_variants(key, other)))
    }

    /// Returns whether the target has an unmatched variant of an index of the source.
    fn target_has_variant(&self, key: &Key) -> bool {
        self.differences
            .iter()
            .any(|difference| matches!(difference, Difference::KeyAdded(other) if are_variants(key, other)))
    }

    /// Returns whether the target has added the index by itself, for a foreign key or for a generated primary key.
    fn is_implied(&self, key: &Key) -> bool {
        let names = column_names(key);
        let serves =
            |columns: &[String]| columns.iter().map(|name| name.to_lowercase()).eq(names.iter().cloned());
        let is_for_foreign_key = !key.unique
            && !key.special
            && self.source.foreign_keys.iter().any(|foreign| serves(&foreign.columns));

        let first_column = names.first().and_then(|name| self.target.column(name));
        is_for_foreign_key || first_column.is_some_and(is_generated_key)
    }
}

/// Returns whether two indexes differ at most in their names, their prefixes and DESC.
fn are_variants(a: &Key, b: &Key) -> bool {
    a.unique == b.unique && a.special == b.special && column_names(a) == column_names(b)
}

fn column_names(key: &Key) -> Vec<String> {
    key.parts.iter().filter_map(|part| Some(part.column.as_ref()?.to_lowercase())).collect()
}

/// Returns whether every target keeps such an index.
fn is_portable(key: &Key) -> bool {
    !key.special && !key.implicit && key.parts.iter().all(|part| part.column.is_some())
}

/// A column's default, as far as it can be compared between servers.
#[derive(PartialEq)]
enum ColumnDefault {
    Absent,
    /// A number, or a string of letters and digits. All servers print those alike.
    Plain(String),
    Incomparable,
}

impl ColumnDefault {
    fn of(column: &Column) -> Self {
        let text = column.default.as_deref().filter(|text| !text.eq_ignore_ascii_case("NULL"));
        let Some(text) = text else { return Self::Absent };

        let value = text.trim_matches('\'');
        let is_quoted = value != text;
        match value.parse::<f64>() {
            Ok(number) => Self::Plain(number.to_string()),
            Err(_) if is_quoted && value.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
                Self::Plain(value.to_owned())
            }
            Err(_) => Self::Incomparable,
        }
    }
}

/// Returns whether two columns are known to have different defaults.
fn has_other_default(old: &Column, new: &Column) -> bool {
    // A target may not support the default of a TEXT column, so only the defaults of simple types are compared.
    let is_comparable = old.ty.kind.is_integer()
        || matches!(old.ty.kind, TypeKind::Decimal | TypeKind::Char | TypeKind::VarChar);
    if !is_comparable {
        return false;
    }

    match (ColumnDefault::of(old), ColumnDefault::of(new)) {
        (ColumnDefault::Incomparable, _) | (_, ColumnDefault::Incomparable) => false,
        (old, new) => old != new,
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::config::TaskConfig;
    use dm_schema::TableName;

    use super::*;

    #[test]
    fn only_differences_in_spelling_are_explained() {
        let create = "CREATE TABLE `t` (`id` int NOT NULL, `s` varchar(9) DEFAULT 'a', `n` int DEFAULT 1 COMMENT 'count', \
                      PRIMARY KEY (`id`), KEY `s` (`s` DESC)) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin";
        let tracked = StoredTable::from_create(&TableName::new("d", "t"), create.to_owned());
        let profile = Profile { collations: vec!["utf8mb4_bin".to_owned()], ..Profile::default() };
        let task = "name: t\ntask-mode: all\ntarget-database: {host: h, port: 1, user: u}\nmysql-instances: [{source-id: s}]";
        let rules = Rules::new(&TaskConfig::parse(task).unwrap().subtasks[0]).unwrap();
        for (from, to, expected) in [
            ("int", "int(11)", ""),
            (" DESC", "", ""),
            ("DEFAULT 1", "DEFAULT '1'", ""),
            (", KEY `s`", ", FULLTEXT KEY `f` (`s`), KEY `s`", "only the target has index `f`"),
            (", KEY `s` (`s` DESC)", "", "the target lacks index `s`"),
            ("'a'", "'b'", "the target has its own definition of column `s`"),
            ("'count'", "'mine'", "only the target has the comment \"mine\""),
            ("DESC)", "DESC), CHECK (`n` > 0)", "only the target has a CHECK constraint"),
            ("=utf8mb4_bin", "=utf8mb4_unicode_ci", "the target has its own definition of column `s`"),
        ] {
            let found = unexplained_difference(&tracked, &create.replace(from, to), &rules, &profile);
            assert_eq!(found.unwrap_or_default(), expected, "{to}");
        }
    }
}
