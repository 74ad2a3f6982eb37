//! The entry points of the translation, and the rules that replace single words.
use std::{borrow::Cow, sync::Arc};

use dm_binlog::Flavor;

use super::{
    alter, checks, columns,
    edits::Edits,
    expressions, foreign_keys, keys, options,
    outline::Outline,
    servers::{ServerVersion, Servers, Syntax},
};
use crate::{
    alter_table::{Added, AlterTable, ConstraintPrefix, IndexKind, Operation, PartitionOperation, Renamed},
    charset::{default_collation, is_charset, normalise_charset},
    collation::KnownCollations,
    default_collations::{DefaultCollations, charset_name},
    lex::{TextEdit, Token, TokenKind, apply_edits, tokenize, tokenize_or_empty},
    sql_mode::SqlMode,
};

/// Translates the DDL of a source for a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dialect {
    /// The versions of the servers. [`Dialect::between`] assumes the newest ones.
    pub servers: Servers,
    /// The collations of the target. If the set is empty, they are unknown and no collation is replaced.
    collations: Arc<KnownCollations>,
    /// Whether the default collations of the target's character sets differ from those of MySQL and MariaDB.
    pub different_default_collations: bool,
    /// Whether the target's ALTER TABLE algorithms differ from InnoDB's.
    pub different_alter_algorithms: bool,
    /// The target does not know the type names that MySQL prints since 8.0.
    pub old_type_names: bool,
}

impl Dialect {
    /// Creates the translation between two server families, for a target that has `collations`.
    pub fn between(source: Flavor, target: Flavor, collations: KnownCollations) -> Self {
        Dialect {
            servers: Servers {
                source: ServerVersion::parse(source, ""),
                target: ServerVersion::parse(target, ""),
                implicit_timestamps: false,
                tablespaces: Arc::default(),
            },
            collations: Arc::new(collations),
            different_default_collations: false,
            different_alter_algorithms: false,
            old_type_names: target == Flavor::MariaDb,
        }
    }

    /// Returns whether the source and the target belong to the same server family.
    pub fn is_same_family(&self) -> bool {
        self.servers.source.flavor() == self.servers.target.flavor()
    }

    /// Returns the target's replacement for a collation, and whether its comparison rules differ. Returns
    /// `None` if the name is not replaced.
    fn replacement_collation(&self, name: &str) -> Option<(&str, bool)> {
        match self.collations.server_spelling(name) {
            Some(own) => (!own.eq_ignore_ascii_case(name)).then_some((own, false)),
            None => Some((self.collations.closest(name)?, true)),
        }
    }

    /// Returns the type names that the source prints and the target lacks, each with its replacement.
    fn type_replacements(&self) -> &'static [(&'static str, &'static str)] {
        match (self.servers.source.flavor(), self.old_type_names) {
            (Flavor::MySql, true) => &[("geomcollection", "geometrycollection")],
            _ => &[],
        }
    }

    /// Returns whether the source is MySQL and the target is MariaDB.
    pub fn is_to_mariadb(&self) -> bool {
        self.servers.is_to_mariadb()
    }

    /// Rewrites the clauses that the target's grammar lacks or understands differently, and reports to `omitted` what
    /// the target's definition loses. All names in `sql` must be in backticks.
    pub fn adapt<'s>(&self, sql: &'s str, mut omitted: impl FnMut(&str)) -> Cow<'s, str> {
        let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Cow::Borrowed(sql) };
        let mut edits = Edits::new(sql, &tokens);
        let servers = &self.servers;

        if let Some(outline) = Outline::parse(&edits) {
            expressions::remove_introducers(&mut edits, servers);
            expressions::add_introducers(&mut edits, servers);

            // MySQL gets the statement without IGNORE. Where IGNORE has deleted or changed a row on the source, the
            // statement then fails instead.
            if servers.is_to_mysql()
                && let Some(ignore) = outline.ignore
            {
                edits.remove(ignore..ignore + 1);
            }

            for column in &outline.columns {
                columns::adapt_column(&mut edits, servers, column);
            }
            keys::adapt_table_indexes(&mut edits, servers, &outline);
            foreign_keys::rename_numbered_keys(&mut edits, servers, &outline);
            options::adapt_table_options(&mut edits, servers, &outline);

            // The names of the constraints that an ALTER TABLE adds depend on the table, so `adapt_to_table` translates
            // those constraints.
            if checks::remove_unsupported(&mut edits, servers, &outline) && outline.is_create {
                checks::adapt_between_families(&mut edits, servers, &outline, &[]);
            }
            edits.remove_stray_commas(outline.tail);
        } else {
            keys::adapt_index_statement(&mut edits, servers);
            options::adapt_database_options(&mut edits, servers);
        }

        for feature in &edits.omitted {
            omitted(feature);
        }
        edits.finish().map_or(Cow::Borrowed(sql), Cow::Owned)
    }

    /// Returns whether [`Self::adapt_to_table`] can change a statement, so that the target's definition is worth a query.
    pub fn depends_on_table(&self, sql: &str) -> bool {
        let Some(alter) = AlterTable::recognise(sql) else { return false };
        alter.possible_clauses().any(|clause| {
            let is_adapted = match clause.operation {
                Operation::Alter(_) | Operation::Rename(Renamed::Column) => true,
                Operation::ConvertCharset => self.is_to_mariadb(),
                Operation::Modify | Operation::Change => self.servers.is_to_mysql(),
                _ => false,
            };
            // A constraint can also be part of a column definition or of an unknown clause.
            is_adapted || clause.mentions_any(&["CHECK", "CONSTRAINT"])
        })
    }

    /// Completes the translation of an ALTER TABLE. `create` is the target's SHOW CREATE TABLE, printed in the time zone
    /// in which the statement will run. Returns `None` if the statement stays as it is.
    pub fn adapt_to_table(&self, sql: &str, create: &str, mut omitted: impl FnMut(&str)) -> Option<String> {
        let tokens = tokenize(sql, SqlMode::default()).ok()?;
        let printed = tokenize(create, SqlMode::default()).ok()?;
        let table = alter::TargetTable::parse(Edits::new(create, &printed))?;
        let mut edits = Edits::new(sql, &tokens);
        let outline = Outline::parse(&edits).filter(|outline| !outline.is_create)?;

        alter::adapt_alter_table(&mut edits, &self.servers, &outline, &table);
        edits.remove_stray_commas(outline.tail);

        for feature in &edits.omitted {
            omitted(feature);
        }
        edits.finish()
    }

    /// Returns a translated ALTER TABLE in a form that leaves the CHECK constraints of a MySQL table NOT ENFORCED, and
    /// the names of the constraints to enforce afterwards. Returns `None` if there are none.
    ///
    /// `create` is the target's SHOW CREATE TABLE, and `may_have_run` means that it already has the statement's column names.
    pub fn suspend_checks(sql: &str, create: &str, may_have_run: bool) -> Option<(String, Vec<String>)> {
        let tokens = tokenize(sql, SqlMode::default()).ok()?;
        let printed = tokenize(create, SqlMode::default()).ok()?;
        let table = alter::TargetTable::parse(Edits::new(create, &printed))?;
        let mut edits = Edits::new(sql, &tokens);
        let outline = Outline::parse(&edits).filter(|outline| !outline.is_create)?;

        let names = alter::suspend_checks(&mut edits, &outline, &table, may_have_run);
        if names.is_empty() {
            return None;
        }
        Some((edits.finish().unwrap_or_else(|| sql.to_owned()), names))
    }

    /// Explains why a translated statement must not run although the target would accept it.
    pub fn rejection_reason(&self, sql: &str) -> Option<String> {
        if !self.servers.implicit_timestamps {
            return None;
        }
        let tokens = tokenize(sql, SqlMode::default()).ok()?;
        let edits = Edits::new(sql, &tokens);
        columns::rejection_reason(&edits, &self.servers, &Outline::parse(&edits)?)
    }

    /// Explains why an ALTER TABLE must not run on the target's table, whose SHOW CREATE TABLE is `create`.
    pub fn rejection_reason_for_table(&self, sql: &str, create: &str) -> Option<String> {
        let tokens = tokenize(sql, SqlMode::default()).ok()?;
        let printed = tokenize(create, SqlMode::default()).ok()?;
        let table = alter::TargetTable::parse(Edits::new(create, &printed))?;
        alter::rejection_reason(&Edits::new(sql, &tokens), &self.servers, &table)
    }

    /// Returns a statement that removes NO_ZERO_DATE from the session's `sql_mode`, if the target has
    /// `explicit_defaults_for_timestamp=OFF`. It must follow the session's `SET sql_mode`. NO_ZERO_DATE would
    /// reject the zero default that [`Self::adapt`] adds to TIMESTAMP columns, also in every later ALTER
    /// TABLE.
    pub fn session_setting(&self) -> Option<&'static str> {
        self.servers
            .implicit_timestamps
            .then_some("SET sql_mode = REPLACE(@@SESSION.sql_mode, 'NO_ZERO_DATE', '')")
    }

    /// Returns the names of a source table's constraints that must be unique per database on the target, but
    /// only per table on the source.
    pub fn database_wide_check_names(&self, create: &str) -> Vec<String> {
        let Servers { source, target, .. } = self.servers;
        let differ =
            self.servers.is_to_mysql() && source.supports(Syntax::Checks) && target.supports(Syntax::Checks);
        // TiDB stores no CHECK constraints by default, so their names cannot collide there.
        if !differ || target == ServerVersion::TiDb || !create.contains("CONSTRAINT") {
            return Vec::new();
        }

        let tokens = tokenize_or_empty(create, SqlMode::default());
        let edits = Edits::new(create, &tokens);
        let checks =
            Outline::parse(&edits).map(|outline| checks::find_checks(&edits, &outline)).unwrap_or_default();
        checks
            .into_iter()
            .filter_map(|check| check.name)
            .filter(|name| !checks::is_mariadb_generated_name(name))
            .collect()
    }

    /// Replaces the collations, type names, operators and ALTER TABLE algorithms that the target lacks with
    /// equivalents.
    ///
    /// `replaced` receives the old and the new name of each collation whose replacement has different rules.
    /// Comments and literals are unchanged. `sql` must come from [`crate::ddl::DdlStatement::canonical`].
    pub fn translate<'s>(&self, sql: &'s str, replaced: impl FnMut(&str, &str)) -> Cow<'s, str> {
        let default = |charset: &str| {
            let differs =
                is_charset(charset) && (self.different_default_collations || self.replaces_charset(charset));
            differs.then(|| {
                default_collation(charset).map_or_else(|| format!("{charset}_general_ci"), str::to_owned)
            })
        };
        let explicit = DefaultCollations::default().make_explicit_with(sql, SqlMode::default(), default);
        if explicit == sql {
            self.replace_words(sql, replaced)
        } else {
            self.replace_words(&explicit, replaced).into_owned().into()
        }
    }

    fn replaces_charset(&self, charset: &str) -> bool {
        self.collations.supported_charset(charset).is_some_and(|own| normalise_charset(own) != charset)
    }

    /// Replaces the character sets, collations, type names, JSON operators and ALTER TABLE hints that the
    /// target lacks.
    fn replace_words<'s>(&self, sql: &'s str, mut replaced: impl FnMut(&str, &str)) -> Cow<'s, str> {
        let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Cow::Borrowed(sql) };

        let mut changes = Vec::new();
        for (index, token) in tokens.iter().enumerate() {
            if let Some(own) = self.replacement_charset(&tokens[..index], token) {
                changes.push(TextEdit::replace(token, own));
                continue;
            }

            let to = match collation_name(&tokens[..index], token) {
                Some(name) => {
                    let Some((to, rules_differ)) = self.replacement_collation(&name) else { continue };
                    if rules_differ {
                        replaced(&name, to);
                    }
                    to
                }
                None => match self.type_replacements().iter().find(|(from, _)| token.is_word(from)) {
                    Some((_, to)) => to,
                    None => continue,
                },
            };
            changes.push(TextEdit::replace(token, to));
        }

        // `->` and `->>` are replaced for MariaDB. They are also replaced for MySQL 5.7, because they take no
        // introducer, and `adapt` has added one to their paths.
        if self.is_to_mariadb() || !self.servers.target.supports(Syntax::StoredLiteralCharsets) {
            changes.extend(json_operator_edits(&tokens));
        }
        if let Ok(alter) = AlterTable::from_tokens(&tokens) {
            changes.extend(self.algorithm_and_lock_edits(&alter));
        }

        apply_edits(sql, changes)
    }

    /// Returns the target's spelling of the character set in `token`, if it has to replace the token.
    fn replacement_charset(&self, before: &[Token<'_>], token: &Token<'_>) -> Option<&str> {
        let name = charset_name(before.iter(), token)?;
        let own = self.collations.supported_charset(&name)?;

        // Older servers know utf8mb3 only as utf8, and MariaDB's old_mode can make utf8 mean utf8mb4, so the target's
        // own spelling is written.
        let is_ambiguous =
            self.servers.target.flavor() == Flavor::MariaDb && !token.text.to_ascii_lowercase().contains(own);
        (own != name || is_ambiguous).then_some(own)
    }

    /// Returns the text edits that let the target choose `ALGORITHM` and `LOCK`, or that force a table copy.
    /// MySQL's InnoDB needs a copy to add several FULLTEXT indexes at once, and MariaDB to add another
    /// unnamed foreign key.
    fn algorithm_and_lock_edits(&self, alter: &AlterTable<'_>) -> Vec<TextEdit> {
        let count_added = |added| {
            alter
                .clauses_with(Operation::Add(added))
                .filter(|clause| clause.constraint == ConstraintPrefix::Absent)
                .count()
        };
        let needs_copy = match self.servers.target.flavor() {
            Flavor::MySql => {
                count_added(Added::Index(IndexKind::Fulltext)) > 1 && !self.different_alter_algorithms
            }
            // Without a copy, MariaDB assigns the name of the first unnamed foreign key to the second.
            Flavor::MariaDb => count_added(Added::ForeignKey) > 0,
        };
        if self.servers.source == self.servers.target && !needs_copy && !self.different_alter_algorithms {
            return Vec::new();
        }

        let mut changes = Vec::new();
        let mut has_algorithm = false;
        for clause in alter.possible_clauses() {
            let Some(value) = clause.first_operand().filter(|value| value.kind == TokenKind::Word) else {
                continue;
            };
            match clause.operation {
                Operation::Lock => changes.push(TextEdit::replace(value, "DEFAULT")),
                Operation::Algorithm => {
                    has_algorithm = true;
                    if !value.is_word("COPY") {
                        changes.push(TextEdit::replace(value, if needs_copy { "COPY" } else { "DEFAULT" }));
                    }
                }
                _ => {}
            }
        }

        // Nothing can be appended after a partitioning clause, so a statement with PARTITION BY gets no ALGORITHM.
        let repartitions = alter.partition_operation() == Some(PartitionOperation::PartitionBy);
        if needs_copy
            && !has_algorithm
            && !repartitions
            && let Some(last) = alter.tokens().last()
        {
            changes.push(TextEdit::insert(last.end, ", ALGORITHM=COPY"));
        }
        changes
    }
}

/// Returns the text edits that replace `column->'path'` and `column->>'path'` with the equivalent functions.
fn json_operator_edits(tokens: &[Token<'_>]) -> Vec<TextEdit> {
    let mut changes = Vec::new();
    for (index, token) in tokens.iter().enumerate().skip(1) {
        let is_arrow = token.is_punct('-') && tokens.get(index + 1).is_some_and(|t| t.is_punct('>'));
        if !is_arrow {
            continue;
        }
        let unquotes = tokens.get(index + 2).is_some_and(|t| t.is_punct('>'));
        let operand = &tokens[index + 2 + usize::from(unquotes)..];
        let path = operand.iter().find(|t| t.kind != TokenKind::Introducer);
        let Some(path) = path.filter(|t| matches!(t.kind, TokenKind::Str { .. })) else { continue };

        // The column name may be qualified.
        let mut first = index - 1;
        while first >= 2 && tokens[first - 1].is_punct('.') {
            first -= 2;
        }

        let (before, after) =
            if unquotes { ("JSON_UNQUOTE(JSON_EXTRACT(", "))") } else { ("JSON_EXTRACT(", ")") };
        changes.push(TextEdit::insert(tokens[first].start, before));
        changes.push(TextEdit::new(token.start..operand[0].start, ", "));
        changes.push(TextEdit::insert(path.end, after));
    }
    changes
}

/// Returns the collation name in `token` if the preceding tokens end in `COLLATE [=]`.
fn collation_name<'a>(before: &[Token<'a>], token: &Token<'a>) -> Option<Cow<'a, str>> {
    let mut before = before.iter().rev().skip_while(|t| t.is_punct('='));
    if !before.next()?.is_word("COLLATE") {
        return None;
    }
    match token.kind {
        TokenKind::Str { .. } => token.string_value(),
        _ => token.identifier(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(source: Flavor, target: Flavor, sql: &str) -> String {
        let names = match target {
            Flavor::MySql => ["utf8mb4_0900_ai_ci", "utf8mb4_0900_as_cs"],
            Flavor::MariaDb => ["utf8mb4_uca1400_ai_ci", "utf8mb4_uca1400_nopad_ai_ci"],
        };
        let known = KnownCollations::new(names.map(str::to_owned));
        Dialect::between(source, target, known).translate(sql, |_, _| {}).into_owned()
    }

    #[test]
    fn a_collation_is_translated_but_not_in_a_comment() {
        let sql =
            "CREATE TABLE `t` (`a` text COMMENT 'COLLATE utf8mb4_0900_ai_ci') COLLATE=utf8mb4_0900_ai_ci";
        assert_eq!(
            translated(Flavor::MySql, Flavor::MariaDb, sql),
            "CREATE TABLE `t` (`a` text COMMENT 'COLLATE utf8mb4_0900_ai_ci') COLLATE=utf8mb4_uca1400_nopad_ai_ci"
        );
        assert_eq!(translated(Flavor::MySql, Flavor::MySql, sql), sql);
    }

    #[test]
    fn operators_become_functions() {
        let sql = "ALTER TABLE `t` ADD `v` TEXT AS (`j`->>'$.a'), ADD CHECK (`t`.`j` -> '$.b' > 3 AND `a`->'$' = '->')";
        assert_eq!(
            translated(Flavor::MySql, Flavor::MariaDb, sql),
            "ALTER TABLE `t` ADD `v` TEXT AS (JSON_UNQUOTE(JSON_EXTRACT(`j`, '$.a'))), ADD CHECK (JSON_EXTRACT(`t`.`j` , '$.b') > 3 AND \
             JSON_EXTRACT(`a`, '$') = '->')"
        );
        assert_eq!(translated(Flavor::MySql, Flavor::MySql, sql), sql);
    }

    #[test]
    fn algorithm_and_lock_are_adapted_to_the_target() {
        let (maria, mysql) = (Flavor::MariaDb, Flavor::MySql);
        let sql =
            "ALTER TABLE `t` ADD `a` INT, ALGORITHM=NOCOPY, LOCK = NONE PARTITION BY KEY ALGORITHM = 2 (`a`)";
        let other = "ALTER TABLE `t` ADD `a` INT, ALGORITHM=DEFAULT, LOCK = DEFAULT PARTITION BY KEY ALGORITHM = 2 (`a`)";
        assert_eq!(translated(maria, mysql, sql), other);
        assert_eq!(translated(maria, maria, sql), sql);
        let two = "ALTER TABLE `t` ADD FULLTEXT KEY (`a`), ADD FULLTEXT (`b`)";
        for source in [maria, mysql] {
            assert_eq!(translated(source, mysql, two), format!("{two}, ALGORITHM=COPY"));
            let with_hints = format!("{two}, ALGORITHM=INPLACE, LOCK=NONE");
            assert_eq!(
                translated(source, mysql, &with_hints),
                format!("{two}, ALGORITHM=COPY, LOCK=DEFAULT")
            );
        }
        assert_eq!(translated(mysql, maria, two), two);
        let key = "ALTER TABLE `t` ADD FOREIGN KEY (`a`) REFERENCES `p` (`id`)";
        assert_eq!(translated(maria, maria, key), format!("{key}, ALGORITHM=COPY"));
        assert_eq!(translated(maria, mysql, key), key);
    }

    #[test]
    fn a_type_is_translated_and_a_column_of_that_name_is_not() {
        let sql = "CREATE TABLE `t` (`geomcollection` geomcollection)";
        assert_eq!(
            translated(Flavor::MySql, Flavor::MariaDb, sql),
            "CREATE TABLE `t` (`geomcollection` geometrycollection)"
        );
    }

    #[test]
    fn quoted_collations_are_translated_and_columns_of_that_name_are_not() {
        let sql = "ALTER TABLE `t` ADD utf8mb4_uca1400_ai_ci CHAR(3) COLLATE 'utf8mb4_uca1400_as_cs', \
                   COLLATE = `UTF8MB4_uca1400_ai_ci`";
        assert_eq!(
            translated(Flavor::MariaDb, Flavor::MySql, sql),
            "ALTER TABLE `t` ADD utf8mb4_uca1400_ai_ci CHAR(3) COLLATE utf8mb4_0900_as_cs, \
             COLLATE = utf8mb4_0900_ai_ci"
        );
    }
}
