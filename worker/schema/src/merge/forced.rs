//! Merges the statements on which the operator has decided. They never wait for other shards.

use super::{
    already_applied::is_clause_applied,
    alter_statement::{AlterStatement, Clause, ClauseKind},
    compatibility::writer_conflict,
    renames::column_renames,
    shard_merge::ShardMerge,
    shard_state::clause_kinds,
};
use crate::model::TableModel;

impl ShardMerge {
    /// Records that the shard's statement `sql` is not executed on the target.
    pub fn skip_alter(&mut self, sql: &str) {
        self.follow_missed_promotions(&clause_kinds(sql));
        self.state.record_skipped(sql, &self.turn);
        // A rename that another source has executed also applies to this source's other shards.
        let target = &self.target;
        let renames = column_renames(sql).into_iter();
        self.renames.extend(
            renames.filter(|(from, to)| target.column(from).is_none() && target.column(to).is_some()),
        );
    }

    /// Records that other statements have run in place of the shard's statement `sql`, which has given the shard the
    /// definition `after`. The target may have other values in each column that `sql` has changed.
    pub fn record_replaced(&mut self, sql: &str, after: &TableModel) {
        let mut touched = Vec::new();
        for kind in clause_kinds(sql) {
            match kind {
                ClauseKind::AddColumn(name) | ClauseKind::DropColumn(name) => touched.push(name),
                ClauseKind::ChangeColumn(from, to) => touched.extend([from, to]),
                _ => {}
            }
        }
        // The statement that ends an online schema change names no column, so the definitions are compared too.
        if let Some(before) = &self.definition {
            let changed = after.columns.iter().filter(|column| before.column(&column.name) != Some(*column));
            let removed = before.columns.iter().filter(|column| after.column(&column.name).is_none());
            touched.extend(changed.chain(removed).map(|column| column.name.clone()));
        }

        for name in touched {
            let target_name = self.target_name(&name);
            if self.target.column(&target_name).is_none() {
                continue;
            }
            if after.column(&name).is_some() {
                self.stop_matching_by(&target_name);
            } else {
                self.state.dropped_columns.entry(target_name.to_lowercase()).or_insert(self.turn.latest);
            }
        }
    }

    /// Returns the name of the target column to which the shard writes its column `name`.
    pub(super) fn target_name(&self, name: &str) -> String {
        self.state.renamed.get(&name.to_lowercase()).map_or(name, String::as_str).to_owned()
    }

    /// Returns whether the merged statements have changed the target table `before` in a way that invalidates the SQL of
    /// a source which is still writing.
    pub fn disturbs_writers(&self, before: &TableModel) -> bool {
        self.others.iter().any(|other| !other.is_waiting && !other.writer_is_informed)
            && writer_conflict(before, &self.target).is_some()
    }

    /// Works like [`Self::merge_alter`] for a statement that the operator has supplied or forced. Returns the clauses
    /// whose result the target lacks, even if they conflict with other shards, or `None` if nothing is left to run.
    pub fn force_alter(&mut self, sql: &str) -> Option<String> {
        let Some(mut alter) = AlterStatement::parse(sql) else { return Some(sql.to_owned()) };
        self.follow_missed_promotions(&clause_kinds(sql));

        let written = alter.clauses.clone();
        alter.sort_clauses();
        let mut run = Vec::new();
        for clause in &alter.clauses {
            run.extend(self.force_clause(&alter, clause).map(|text| (clause, text)));
        }

        if run.len() == written.len() && run.iter().all(|(clause, text)| clause.text == *text) {
            return Some(sql.to_owned());
        }
        if run.iter().all(|(clause, _)| clause.kind == ClauseKind::AlgorithmOrLock) {
            return None;
        }

        // Some clauses, such as ORDER BY, must stay last, so the clauses get their written order back.
        run.sort_by_key(|(clause, _)| written.iter().position(|other| other == *clause));
        Some(alter.sql_with(&run.into_iter().map(|(_, text)| text).collect::<Vec<_>>()))
    }

    /// Returns the clause to run in place of `clause`, if any. A change of a column is merged as usual if that needs no
    /// wait, so that the other shards can continue.
    pub(super) fn force_clause(&mut self, alter: &AlterStatement, clause: &Clause) -> Option<String> {
        use ClauseKind::{AddColumn, AddKey, ChangeColumn, DropColumn};
        self.is_forced = true;

        if matches!(clause.kind, AddColumn(_) | DropColumn(_) | ChangeColumn(..)) {
            let mut merged = self.clone();
            if let Ok(run) = merged.merge_clause(alter, clause) {
                *self = merged;
                return run;
            }
        }

        if let AddColumn(name) = &clause.kind
            && self.allows_staging
            && self.state.dropped_columns.contains_key(&name.to_lowercase())
        {
            // The shard would wait for other sources to drop the old column. A staging column needs no wait.
            let mut staged = self.clone();
            if let Ok(run) = staged.join_staging_column(alter, &clause.text, name) {
                *self = staged;
                return run;
            }
        }

        let clause = clause.with_target_names(&self.state.renamed);
        let has = |column: &str| self.target.column(column).is_some();
        let is_applied = match &clause.kind {
            AddColumn(name) => has(name),
            ChangeColumn(from, to) => !has(from) && has(to),
            AddKey if self.has_equivalent_key(alter, &clause.text) => true,
            _ => is_clause_applied(alter, &clause, &self.target, &self.create),
        };

        let sql = alter.sql_with(std::slice::from_ref(&clause.text));
        if is_applied {
            self.skip_alter(&sql);
            return None;
        }

        // A clause that does not fit the model is returned all the same, so that the target reports the error.
        if let Ok(next) = self.target_after(alter, &clause.text) {
            self.target = next;
        }
        if let AddColumn(name) = &clause.kind {
            self.record_created_column(name);
        }
        self.renames.extend(column_renames(&sql));
        Some(clause.text)
    }
}
