//! Checks the repository's structure: no import cycles between directories, and no dead references in documents.

mod cycles;
mod documents;
