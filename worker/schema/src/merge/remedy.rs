//! Finds what the operator can run in place of a shard's blocked statement.
//!
//! After the remedy, the target must accept the rows of every shard. Their values may be wrong, which a repair corrects.
//! The rules here only draft the clauses. A draft is offered after a merge of it has shown that result.

use super::{
    alter_statement::{AlterStatement, Clause, ClauseKind, classify_clause},
    compatibility::{Incompatibility, can_be_omitted, fits, incompatibilities, lost_values},
    lossless_change::{add_for_one_shard, common_column, set_aside_clause},
    shard_merge::ShardMerge,
    shard_state::clause_kinds,
    split::extract_unique_key,
};
use crate::{
    ddl::quote_names,
    lex::{TokenKind, tokenize_or_empty},
    model::{Column, Generated, Key, KeyPart, TableModel},
    name::TableName,
    quote::quote_identifier,
    sql_mode::SqlMode,
};

/// The statement in which clauses are drafted. The table's name has no effect on a merge.
const DRAFT_HEAD: &str = "ALTER TABLE `t`";

/// The way to end the wait at a shard's statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConflictRemedy {
    /// The target accepts the shard's rows as it is.
    Skip,
    /// The target accepts them after these statements, which name the shard.
    Replace(String),
    /// No table that was tried holds the rows of all shards.
    Unknown,
}

impl ShardMerge {
    /// Returns the remedy for the blocked `statements`, which give the shard `name` the definition `after`.
    pub fn find_remedy(&self, statements: &[String], name: &TableName, after: &TableModel) -> ConflictRemedy {
        // The second draft leaves the target's keys alone, in case the shard's new key needs a blocked column.
        for changes_keys in [true, false] {
            let mut drafted = Vec::new();
            let mut merge = self.clone().with_resets(false);
            for sql in statements {
                drafted.push(Draft::new(&mut merge, after, changes_keys).rewrite(sql));
            }
            let remaining = Draft::new(&mut merge, after, changes_keys).accept_rows(self.definition.as_ref());
            drafted.push(remaining);
            drafted.retain(|clauses| !clauses.is_empty());

            if let Some(remedy) = self.verify_draft(&drafted, name, after) {
                return remedy;
            }
        }
        ConflictRemedy::Unknown
    }

    /// Merges the drafted statements as `binlog replace` would. Returns `None` unless the result suits every shard.
    fn verify_draft(
        &self,
        drafted: &[Vec<String>],
        name: &TableName,
        after: &TableModel,
    ) -> Option<ConflictRemedy> {
        let mut forced = self.clone().with_resets(false).with_kept_rows(None);
        let mut has_effect = false;
        for clauses in drafted {
            let mut table = forced.target.clone();
            let Some(run) = forced.force_alter(&format!("{DRAFT_HEAD} {}", clauses.join(", "))) else {
                continue;
            };
            if self.kept_rows.is_some() && lost_values(&table, &run).is_some() {
                return None;
            }
            table.apply_alter(&run, SqlMode::default()).ok()?;
            has_effect = true;
        }
        if !forced.suits_all_shards(self, after) {
            return None;
        }

        // A draft without effect becomes a skip, unless the shard joins a staging column that exists already, which a
        // skip would not record.
        if !has_effect && forced.state.renamed == self.state.renamed {
            return Some(ConflictRemedy::Skip);
        }
        let statements = Vec::from_iter(drafted.iter().map(|clauses| format_statement(name, clauses)));
        Some(ConflictRemedy::Replace(statements.join(" ")))
    }

    /// Returns whether the target accepts each shard's rows as well as it did in the merge `before`.
    fn suits_all_shards(&self, before: &Self, after: &TableModel) -> bool {
        let own_before =
            before.definition.as_ref().map(|own| own.with_renamed_columns(&before.state.renamed));
        let own_after = after.with_renamed_columns(&self.state.renamed);
        let loses_key = self.is_keyless() && !before.is_keyless() && after.identity_key().is_some();

        let others_fit = before.others.iter().zip(&self.others).all(|(old, new)| {
            new.shape.as_ref().is_none_or(|shape| self.fits_as_well(shape, before, old.shape.as_ref()))
        });
        // No repair corrects the values of a generated column, so the target must compute each new column as the
        // shard does.
        let is_new =
            |column: &&Column| own_before.as_ref().is_some_and(|own| own.column(&column.name).is_none());
        let is_miscomputed = |column: &Column| {
            self.target.column(&column.name).is_some_and(Column::is_generated)
                && self.computes_differently(column)
        };
        let computes_wrong_values = own_after.columns.iter().filter(is_new).any(is_miscomputed);

        others_fit
            && !loses_key
            && !computes_wrong_values
            && self.fits_as_well(&own_after, before, own_before.as_ref())
    }

    /// Returns whether `shard` has no problem with the target that its `previous` definition did not have `before`.
    fn fits_as_well(&self, shard: &TableModel, before: &Self, previous: Option<&TableModel>) -> bool {
        let known = previous.map(|previous| before.write_problems(previous)).unwrap_or_default();
        self.write_problems(shard).iter().all(|problem| known.contains(problem))
    }

    /// Returns the reasons why the target would reject the rows of `shard`.
    fn write_problems(&self, shard: &TableModel) -> Vec<Incompatibility> {
        let target = self.target.without_columns(self.extracted_columns.iter().map(String::as_str));
        let mut problems = Vec::from_iter(incompatibilities(&target, shard));
        // A key that the shard has given up rejects only some rows, and the operator may have wanted it, so it is no
        // problem. A unique key counts only if it gets the same value in every row of the shard.
        problems.retain(|problem| !matches!(problem, Incompatibility::UniqueKey(_)));

        let is_constant = |part: &KeyPart| {
            let column = part.column.as_ref().and_then(|name| target.column(name));
            column.is_some_and(|c| shard.column(&c.name).is_none() && !c.nullable && !c.auto_increment)
        };
        let rejects_second_row = |key: &&Key| key.parts.iter().all(is_constant);
        let keys = self.target.unique_keys().filter(rejects_second_row);
        problems.extend(keys.map(|key| Incompatibility::UniqueKey(key.name.clone())));
        problems
    }
}

/// The clauses of one statement of a remedy. Each is applied to `merge` as it is drafted.
struct Draft<'a> {
    merge: &'a mut ShardMerge,
    /// The shard's definition after the blocked statements.
    shard: &'a TableModel,
    changes_keys: bool,
    clauses: Vec<String>,
    /// Whether a clause on a column was blocked. Until the repair, that column's values need not be unique.
    has_blocked_column: bool,
}

impl<'a> Draft<'a> {
    fn new(merge: &'a mut ShardMerge, shard: &'a TableModel, changes_keys: bool) -> Self {
        Self { merge, shard, changes_keys, clauses: Vec::new(), has_blocked_column: false }
    }

    /// Returns the clauses of `sql` that need no wait, with a substitute for each clause on a column that does.
    fn rewrite(mut self, sql: &str) -> Vec<String> {
        let Some(mut alter) = AlterStatement::parse(sql).filter(AlterStatement::is_alter_table) else {
            return Vec::new();
        };
        self.merge.follow_missed_promotions(&clause_kinds(sql));
        self.merge.begin_own_change(sql);
        self.merge.remove_void_clauses(&mut alter);
        let keys: Vec<Clause> = alter.clauses.iter_mut().filter_map(extract_unique_key).collect();
        alter.clauses.extend(keys);
        alter.sort_clauses();

        for clause in &alter.clauses {
            if !self.keep_clause(&alter, clause) {
                self.substitute(&clause.kind);
            }
        }
        self.merge.definition = self.merge.definition.take().and_then(|mut definition| {
            definition.apply_alter(sql, SqlMode::default()).ok()?;
            Some(definition)
        });
        self.clauses
    }

    /// Adds a clause if it needs no wait, and returns whether it did.
    fn keep_clause(&mut self, alter: &AlterStatement, clause: &Clause) -> bool {
        let is_on_key = matches!(clause.kind, ClauseKind::AddKey | ClauseKind::DropKey(_));
        if is_on_key && !self.changes_keys {
            return false;
        }
        let mut merged = self.merge.clone();
        let Ok(run) = merged.merge_clause(alter, clause) else { return false };
        if self.has_blocked_column
            && merged.target.unique_keys().count() > self.merge.target.unique_keys().count()
        {
            return false;
        }
        *self.merge = merged;

        // A replacement defers a change of a column as usual, so the draft keeps such a clause as written. But it runs
        // other clauses and disregards kept rows, so in those cases the draft gets only what the merge would run now.
        let is_merged_again = match clause.kind {
            ClauseKind::AddColumn(_) => true,
            ClauseKind::DropColumn(_) | ClauseKind::ChangeColumn(..) => self.merge.kept_rows.is_none(),
            _ => false,
        };
        self.clauses.extend(if is_merged_again { Some(clause.text.clone()) } else { run });
        true
    }

    /// Adds the clauses that take the place of a blocked one. Only a clause on a column gets a substitute, because the
    /// shard's rows need no other.
    fn substitute(&mut self, blocked: &ClauseKind) {
        match blocked {
            ClauseKind::AddColumn(name) => {
                self.store_computed_values(name);
                self.accept_column(name);
            }
            ClauseKind::ChangeColumn(from, to) if self.shard.column(from).is_some() => self.accept_column(to),
            ClauseKind::ChangeColumn(from, to) => self.accept_rename(from, to),
            _ => return,
        }
        self.has_blocked_column = true;
    }

    /// Makes a generated column an ordinary one if the shards compute it differently, so that it gets each shard's values.
    /// Servers cannot do that with a virtual column.
    fn store_computed_values(&mut self, name: &str) {
        let Some((wanted, existing)) = self.shard.column(name).zip(self.merge.target.column(name)) else {
            return;
        };
        if existing.generated == Generated::Stored
            && wanted.is_generated()
            && self.merge.computes_differently(wanted)
        {
            let ordinary = Column { generated: Generated::No, nullable: true, ..existing.clone() };
            self.push(format!("MODIFY COLUMN {}", ordinary.definition()));
        }
    }

    fn accept_rename(&mut self, from: &str, to: &str) {
        let Some(old) = self.merge.target.column(from).cloned() else { return self.accept_column(to) };
        let is_free = self.merge.target.column(to).is_none() && !self.is_used_by_others(from);
        if is_free && self.shard.column(to).is_some_and(|wanted| fits(wanted, &old)) {
            let renamed = Column { name: to.to_owned(), ..old };
            return self.push(format!("CHANGE COLUMN {} {}", quote_identifier(from), renamed.definition()));
        }

        // The target has both names until the last shard has given up the old one.
        self.drop_if_mergeable(from);
        self.accept_column(to);
    }

    /// Adds the clauses after which the target holds the values of the shard's column `name`.
    fn accept_column(&mut self, name: &str) {
        let Some(wanted) = self.shard.column(name) else { return };
        let Some(existing) = self.merge.target.column(&self.merge.target_name(name)).cloned() else {
            return self.push(add_for_one_shard(wanted));
        };
        if fits(wanted, &existing) {
            return;
        }
        if let Some(common) = common_column(&existing, wanted) {
            let common = Column { name: name.to_owned(), ..common };
            return self.push(format!("MODIFY COLUMN {}", common.definition()));
        }

        // No type holds both. The new column is a staging column while other shards use the old one.
        if self.merge.kept_rows.is_some() && !self.is_used_by_others(&existing.name) {
            self.push(set_aside_clause(&existing));
        } else {
            self.push(format!("DROP COLUMN {}", quote_identifier(name)));
        }
        self.push(add_for_one_shard(wanted));
    }

    /// Returns the clauses that the shard's rows still need, as after CREATE TABLE or a change of the table's character
    /// set. A column that is as it was `before` stays as the user has prepared it.
    fn accept_rows(mut self, before: Option<&TableModel>) -> Vec<String> {
        let shard = self.shard;
        for column in &shard.columns {
            if before.is_none_or(|before| before.column(&column.name) != Some(column)) {
                self.accept_column(&column.name);
            }
        }

        let written = shard.with_renamed_columns(&self.merge.state.renamed);
        let target =
            self.merge.target.without_columns(self.merge.extracted_columns.iter().map(String::as_str));
        for column in
            target.columns.iter().filter(|c| written.column(&c.name).is_none() && !can_be_omitted(c))
        {
            // A failure needs no handling here: without the clause, the verification rejects the draft.
            if let Ok(clause) = self.merge.omittable_clause(column) {
                self.push(clause);
            }
        }
        self.clauses
    }

    /// Drops a column from the shard, unless that would remove it from the target while other rows need it.
    fn drop_if_mergeable(&mut self, name: &str) {
        let text = format!("DROP COLUMN {}", quote_identifier(name));
        if let Some(alter) = AlterStatement::parse(&format!("{DRAFT_HEAD} {text}")) {
            self.keep_clause(&alter, &Clause { text, kind: ClauseKind::DropColumn(name.to_owned()) });
        }
    }

    fn is_used_by_others(&self, column: &str) -> bool {
        self.merge.others.iter().any(|other| other.shape.is_none() || other.column(column).is_some())
    }

    fn push(&mut self, text: String) {
        let alter = AlterStatement::parse(&format!("{DRAFT_HEAD} {text}"));
        if let Some((alter, kind)) = alter.zip(classify_clause(&text)) {
            self.merge.force_clause(&alter, &Clause { text: text.clone(), kind });
        }
        self.clauses.push(text);
    }
}

/// Returns the statement for a command line. It has backticks only if a name needs them, because they also delimit the
/// command in a message.
fn format_statement(table: &TableName, clauses: &[String]) -> String {
    let quoted = clauses.join(", ");
    let bare = without_backticks(&quoted);

    // The worker quotes the names again, which restores the text unless it takes a name for a keyword. In that case
    // the backticks stay.
    let as_read = |clauses: &str| quote_names(&format!("{DRAFT_HEAD} {clauses}")).into_owned();
    let clauses = if as_read(&bare) == as_read(&quoted) { bare } else { quoted };
    format!("ALTER TABLE {} {clauses};", without_backticks(&table.quoted()))
}

/// Removes the backticks around the names that begin with a letter, and consist of letters, digits and underscores.
fn without_backticks(sql: &str) -> String {
    let is_plain = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let mut text = sql.to_owned();
    for token in tokenize_or_empty(sql, SqlMode::default()).iter().rev() {
        if token.kind == TokenKind::QuotedIdent
            && let Some(name) = token.identifier()
            && is_plain(&name)
        {
            text.replace_range(token.start..token.end, &name);
        }
    }
    text
}
