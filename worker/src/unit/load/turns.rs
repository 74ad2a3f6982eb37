//! Which table of a plan a connection of the snapshot takes next.
use std::collections::{HashMap, VecDeque};

use super::table::LoadTable;

/// Places in the plan of the tables that nobody has taken, by [`LoadTable::reader`].
pub struct Turns(HashMap<Option<usize>, VecDeque<usize>>);

impl Turns {
    pub fn new(tables: &[LoadTable]) -> Self {
        let mut left: HashMap<_, VecDeque<_>> = HashMap::new();
        for (place, table) in tables.iter().enumerate() {
            left.entry(table.reader).or_default().push_back(place);
        }
        Self(left)
    }

    /// The first table that this connection may read, and those that wait behind it.
    pub fn coming(&mut self, reader: usize) -> &mut VecDeque<usize> {
        let first =
            |of: &Option<usize>| self.0.get(of).and_then(VecDeque::front).copied().unwrap_or(usize::MAX);
        let of = std::cmp::min_by_key(None, Some(reader), first);
        self.0.entry(of).or_default()
    }

    pub fn take(&mut self, reader: usize) -> Option<usize> {
        self.coming(reader).pop_front()
    }
}
