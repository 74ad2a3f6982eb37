//! Tests that dmctl accepts the commands that the manual and the alerts mention.

use anyhow::{Result, anyhow};
use clap::Parser as _;
use dmctl::args::Root;

use super::read_repo_file;

/// Returns the dmctl commands that `text` has in backticks.
pub(crate) fn quoted_commands(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2).map(|span| span.replace('\n', " "));
    quoted.filter(|span| span.starts_with("dmctl ")).collect()
}

/// Returns the contents of the document's code blocks in `language`.
pub(crate) fn code_blocks<'a>(document: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    let blocks = document.split("```").skip(1).step_by(2);
    blocks.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

/// Returns the non-empty lines of the document's `sh` code blocks.
pub(crate) fn shell_lines(document: &str) -> Vec<&str> {
    code_blocks(document, "sh").flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty()).collect()
}

/// Splits a command line into words, as a POSIX shell does.
pub(crate) fn split_words(command: &str) -> Result<Vec<String>> {
    shlex::split(command).ok_or_else(|| anyhow!("{command}: invalid quoting"))
}

/// Fails if dmctl's argument parser rejects `command`.
pub(crate) fn check_syntax(command: &str) -> Result<()> {
    Root::try_parse_from(split_words(command)?)
        .map(drop)
        .map_err(|error| anyhow!("{command}: {}", error.kind()))
}

mod smoke {
    use super::*;

    #[test]
    fn documents_name_commands_that_dmctl_accepts() {
        let mut rejected = Vec::new();
        for name in ["reference/monitoring", "guides/coming-from-dm", "reference/troubleshooting"] {
            let document = read_repo_file(&format!("docs/{name}.md"));
            let prose: String = document.split("```").step_by(2).collect();
            let lines = shell_lines(&document).into_iter().filter(|line| line.starts_with("dmctl "));
            // Sentences mention this command by name.
            let quoted = quoted_commands(&prose).into_iter().filter(|command| command != "dmctl migrate");
            let commands: Vec<String> = lines.map(str::to_owned).chain(quoted).collect();
            assert!(!commands.is_empty(), "{name} has no command");
            rejected.extend(
                commands.iter().filter_map(|c| check_syntax(c).err()).map(|error| format!("{name}: {error}")),
            );
        }
        assert!(rejected.is_empty(), "{rejected:#?}");
        assert!(check_syntax("dmctl binlog skip").is_err(), "the parser accepts an incomplete command");
    }
}
