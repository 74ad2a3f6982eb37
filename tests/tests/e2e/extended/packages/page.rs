//! Extracts shell commands from the manual.
use std::fs;

use crate::install::workspace_dir;

/// Returns each second-level heading of `document` that has `sh` code blocks, with those blocks.
pub(super) fn commands_by_heading(document: &str) -> Vec<(String, Vec<String>)> {
    let text = fs::read_to_string(workspace_dir().join(document)).unwrap();
    let sections = text.split("\n## ").map(|section| {
        let blocks = section.split("\n```sh\n").skip(1);
        let blocks = blocks.map(|rest| rest.split_once("\n```").expect("the end of a block").0.to_owned());
        (section.lines().next().unwrap().to_owned(), blocks.collect::<Vec<_>>())
    });
    sections.filter(|(_, blocks)| !blocks.is_empty()).collect()
}

/// Returns the `sh` code blocks under `heading` in `document`.
pub(super) fn commands_under(document: &str, heading: &str) -> Vec<String> {
    commands_by_heading(document).into_iter().find(|(title, _)| title == heading).expect("the heading").1
}
