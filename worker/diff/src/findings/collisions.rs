//! The rows whose repair has collided with another row in a unique key.
use std::collections::{HashMap, HashSet};

use dm_schema::diff::Side;

use crate::{
    plan::{Chunk, TablePlan},
    session::Values,
};

/// The keys must fit into one query. Further collisions are left to the next pass.
const MAX_COLLISIONS: usize = 2_000;

/// The keys of source rows, by their identities.
#[derive(Default)]
pub(crate) struct Collisions(HashMap<u128, (Side, Values)>);

impl Collisions {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a row that was read from `side`, unless the list is full.
    pub(crate) fn add(&mut self, plan: &TablePlan, identity: u128, side: Side, row: &Values) {
        self.append(Self(HashMap::from([(identity, (side, plan.key_of(row)))])));
    }

    /// Adds as many rows of `other` as fit.
    pub(crate) fn append(&mut self, other: Self) {
        self.0.extend(other.0.into_iter().take(MAX_COLLISIONS - self.0.len()));
    }

    /// Returns a chunk that contains the rows, and their identities.
    pub(crate) fn into_chunk(self, plan: &TablePlan) -> (Chunk, HashSet<u128>) {
        let mut keys: HashMap<Side, Vec<_>> = HashMap::new();
        for (side, key) in self.0.values() {
            keys.entry(*side).or_default().push(key.as_slice());
        }

        let condition = |to| {
            let lookups = keys.iter().map(|(from, keys)| plan.comparison.lookup_condition(*from, to, keys));
            (to, format!("({})", Vec::from_iter(lookups).join(" OR ")))
        };
        let chunk = if plan.comparison.supports_lookup() {
            Chunk::Keys(plan.sides(&Chunk::WholeTable).into_iter().map(condition).collect())
        } else {
            Chunk::WholeTable
        };
        (chunk, self.0.keys().copied().collect())
    }
}
