//! Documents that the cluster stores for its users.
use std::collections::BTreeMap;

use dm_proto::raft::{Outcome, PutDocument};

use crate::outcome::{code, done, refused};

/// Maximum number of documents, which are part of every snapshot.
pub const MAX_DOCUMENTS: usize = 1000;
/// Maximum total size of the documents.
const MAX_BYTES: usize = 64 << 20;
/// The document kind of task templates.
pub const TASK_TEMPLATE: &str = "task template";
/// The kind of the documents that store, by task, the time of the last foreign write that a diff has resolved.
pub(crate) const RESOLVED_WRITE_KIND: &str = "resolved foreign write";

/// Documents by kind and name. The cluster stores them without interpreting them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Documents(BTreeMap<(String, String), String>);

impl Documents {
    /// Returns the name and text of each document of a kind.
    pub fn by_kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = (&'a String, &'a String)> {
        self.0.iter().filter(move |((k, _), _)| k == kind).map(|((_, name), text)| (name, text))
    }

    /// Returns the text of a document.
    pub fn get(&self, kind: &str, name: &str) -> Option<&String> {
        self.0.get(&(kind.to_owned(), name.to_owned()))
    }

    /// Returns whether another document with `bytes` of text is within the limits.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        self.0.len() < MAX_DOCUMENTS && self.0.values().map(String::len).sum::<usize>() + bytes <= MAX_BYTES
    }

    /// Stores a document, or deletes it if the text is empty. Rejects a document that exceeds the limits.
    pub(crate) fn put(&mut self, c: &PutDocument) -> Outcome {
        let key = (c.kind.clone(), c.name.clone());
        if c.text.is_empty() {
            return done(self.0.remove(&key).is_some(), 0);
        }

        let others = self.0.iter().filter(|(k, _)| **k != key).map(|(_, text)| text.len()).sum::<usize>();
        if others + c.text.len() > MAX_BYTES {
            let message = format!("documents may have {MAX_BYTES} bytes together; remove one first");
            return refused(code::OPERATION_INVALID, message);
        }
        if self.0.len() >= MAX_DOCUMENTS && !self.0.contains_key(&key) {
            let message = format!("{MAX_DOCUMENTS} documents are kept already; remove one first");
            return refused(code::OPERATION_INVALID, message);
        }

        let before = self.0.insert(key, c.text.clone());
        done(before.as_ref() != Some(&c.text), 0)
    }

    pub(crate) fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.0.values_mut()
    }

    pub(crate) fn to_image(&self) -> Vec<PutDocument> {
        let document = |((kind, name), text): (&(String, String), &String)| PutDocument {
            kind: kind.clone(),
            name: name.clone(),
            text: text.clone(),
        };
        self.0.iter().map(document).collect()
    }

    pub(crate) fn restore(image: Vec<PutDocument>) -> Self {
        Self(image.into_iter().map(|d| ((d.kind, d.name), d.text)).collect())
    }
}
