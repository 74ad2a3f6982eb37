//! Deduplicates requests by id.
use std::collections::VecDeque;

/// Number of ids kept. It exceeds the number of requests that clients can have waiting during an election.
const MAX_REQUEST_IDS: usize = 1000;

/// The ids of the most recent requests. Without them, a request retried after an unknown outcome would be
/// executed twice, possibly undoing another client's request in between.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests(VecDeque<Vec<u8>>);

impl Requests {
    /// Returns whether this id is among those of the most recently executed requests.
    pub fn contains(&self, request: &[u8]) -> bool {
        // Search backwards, because a retried request is recent.
        self.0.iter().rev().any(|kept| kept == request)
    }

    /// Records a request id, evicting the oldest if the list is full.
    pub fn push(&mut self, request: Vec<u8>) {
        if self.0.len() >= MAX_REQUEST_IDS {
            self.0.pop_front();
        }
        self.0.push_back(request);
    }

    /// Returns the ids, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.0.iter()
    }

    /// Rebuilds the list from a snapshot's ids, oldest first.
    pub fn restore(requests: Vec<Vec<u8>>) -> Self {
        Self(requests.into())
    }
}
