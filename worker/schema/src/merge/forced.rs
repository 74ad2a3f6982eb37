//! Merges the statements on which the operator has decided. They never wait for other shards.

use super::{
    already_applied::is_clause_applied,
    alter_statement::{AlterStatement, Clause, ClauseKind},
    renames::column_renames,
    shard_merge::ShardMerge,
    shard_state::clause_kinds,
};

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

    /// Works like [`Self::merge_alter`] for a statement that the operator has supplied or forced. Returns the clauses
    /// whose result the target lacks, even if they conflict with other shards.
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
        // Some clauses, such as ORDER BY, must stay last.
        run.sort_by_key(|(clause, _)| written.iter().position(|other| other == *clause));
        Some(alter.sql_with(&run.into_iter().map(|(_, text)| text).collect::<Vec<_>>()))
    }

    /// Returns the clause to run in place of `clause`, if any. A change of a column is merged as usual if that needs no
    /// wait, so that the other shards can continue.
    fn force_clause(&mut self, alter: &AlterStatement, clause: &Clause) -> Option<String> {
        use ClauseKind::{AddColumn, AddKey, ChangeColumn, DropColumn};
        if matches!(clause.kind, AddColumn(_) | DropColumn(_) | ChangeColumn(..)) {
            let mut merged = self.clone();
            if let Ok(run) = merged.merge_clause(alter, clause) {
                *self = merged;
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
        // The target reports the error if the clause does not fit the table.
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
