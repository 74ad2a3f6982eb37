//! Ensures that all source tables of one target table use the same kind of conflict token.
use std::collections::HashMap;

use dm_schema::{TableName, TokenMode};

/// The kind of conflict token in use for each target table.
///
/// Two merged source tables may differ in column types, so that one uses key tokens and the other a table
/// token. Their changes of the same key would then not conflict, and could overtake each other.
#[derive(Debug, Default)]
pub(super) struct TokenModes {
    /// The table token of each target table (in lower case), or `None` if its changes are ordered by key.
    by_target: HashMap<TableName, Option<u64>>,
}

/// How to reconcile a table's token mode with the other tables that have the same target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenAdjustment {
    /// The table is the first for its target, or has the same mode as the others.
    Unchanged,
    /// The other tables already use this table token, so this table adopts it.
    Adopt(u64),
    /// The other tables use key tokens. They switch to this table token once their sent changes are applied.
    SwitchAll(u64),
}

impl TokenModes {
    /// Compares a table's token mode with the mode in use for `target`, records the common mode, and returns
    /// what has to change.
    pub(super) fn unify(&mut self, target: &TableName, mode: &TokenMode) -> TokenAdjustment {
        let own = match mode {
            TokenMode::Keys => None,
            TokenMode::Table { token, .. } => Some(*token),
        };
        let key = target.folded();
        let before = *self.by_target.entry(key.clone()).or_insert(own);
        match (before, own) {
            (Some(token), None) => TokenAdjustment::Adopt(token),
            (None, Some(token)) => {
                self.by_target.insert(key, own);
                TokenAdjustment::SwitchAll(token)
            }
            _ => TokenAdjustment::Unchanged,
        }
    }

    /// Forgets the mode of `target` (in lower case). All changes of that table must have been applied.
    pub(super) fn remove(&mut self, target: &TableName) {
        self.by_target.remove(target);
    }

    /// Forgets all modes. All changes must have been applied.
    pub(super) fn clear(&mut self) {
        self.by_target.clear();
    }
}

#[cfg(test)]
mod tests {
    use dm_schema::TableTokenReason;

    use super::*;

    #[test]
    fn the_tables_token_wins() {
        let target = TableName::new("d", "T");
        let table = TokenMode::Table { token: 7, reason: TableTokenReason::NoKey };
        let mut modes = TokenModes::default();
        assert_eq!(modes.unify(&target, &TokenMode::Keys), TokenAdjustment::Unchanged);
        assert_eq!(modes.unify(&target, &TokenMode::Keys), TokenAdjustment::Unchanged);
        assert_eq!(modes.unify(&TableName::new("d", "t"), &table), TokenAdjustment::SwitchAll(7));
        assert_eq!(modes.unify(&target, &TokenMode::Keys), TokenAdjustment::Adopt(7));
        assert_eq!(modes.unify(&target, &table), TokenAdjustment::Unchanged);
        modes.clear();
        assert_eq!(modes.unify(&target, &TokenMode::Keys), TokenAdjustment::Unchanged);
    }
}
