//! Reads the fixed parts of DM's error format.
//!
//! DM's responses carry an error as one string, and their JSON form must not gain fields. The header, the locations and the
//! statement in that string have a fixed syntax on which DM's users rely. Only this module parses them, and nothing depends on
//! the wording around them.
use crate::{
    error::{Code, shell_word},
    worker::StopPoint,
};

/// Introduces the `dmctl binlog` commands at the end of a workaround. Masters of earlier releases search for this text.
const SKIP_COMMAND_PREFIX: &str = "To skip it:";

/// Returns the number in each `[code=N:...]` header of `text`, the outermost error first.
pub fn code_numbers(text: &str) -> impl Iterator<Item = i32> {
    text.split("[code=").skip(1).filter_map(|rest| rest.split(':').next()?.parse().ok())
}

/// Returns true if `text` is, or quotes, an error with `code`.
pub fn has_code(text: &str, code: Code) -> bool {
    code_numbers(text).any(|number| number == code.number())
}

/// Removes the leading `startLocation: [..], endLocation: [..]` from an error message.
pub fn strip_locations(mut message: &str) -> &str {
    for location in ["startLocation: [", "endLocation: ["] {
        if let Some((_, rest)) = message.strip_prefix(location).and_then(|rest| rest.split_once(']')) {
            message = rest.trim_start_matches([',', ':', ' ']);
        }
    }
    message
}

/// Returns true if an error message quotes a binlog statement as `origin SQL: [..]`.
pub fn has_origin_sql(message: &str) -> bool {
    message.contains("origin SQL: [")
}

impl StopPoint {
    /// Creates the stop point for the transaction at `file:pos`. `gtid` is empty if the source has no GTIDs.
    pub fn new(file: String, pos: u64, gtid: String) -> Self {
        Self { file, pos, gtid, ..Self::default() }
    }

    /// Returns `workaround` followed by the `dmctl binlog skip` and `dmctl binlog replace` commands for this
    /// position. Stores the added text for [`Self::strip_commands`].
    pub fn append_commands(&mut self, workaround: &str, task: &str, source: &str) -> String {
        let (task, source) = (shell_word(task), shell_word(source));
        let arguments = format!("{task} --binlog-pos {}:{} -s {source}", self.file, self.pos);
        self.commands = format!(
            "{SKIP_COMMAND_PREFIX} `dmctl binlog skip {arguments}`; to run other statements in its place: \
             `dmctl binlog replace {arguments} \"SQL;\"`. Afterwards, `dmctl diff {task} --repair` makes the rows \
             equal."
        );
        let separator = if workaround.is_empty() { "" } else { " " };
        format!("{workaround}{separator}{}", self.commands)
    }

    /// Returns `workaround` without the commands that [`Self::append_commands`] added. Advice before them is
    /// kept. So is advice after them, unless the stop point comes from an earlier release that did not store
    /// the commands.
    pub fn strip_commands(&self, workaround: &str) -> String {
        if !self.commands.is_empty() {
            return workaround.replace(&format!(" {}", self.commands), "");
        }
        // Workers of earlier versions send only the combined text.
        workaround.split(&format!(" {SKIP_COMMAND_PREFIX}")).next().unwrap_or_default().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_read_from_nested_errors() {
        let text = Code::SourceExists.error("outer").with_cause(Code::NotLeader.error("inner")).to_string();
        assert_eq!(code_numbers(&text).next(), Some(Code::SourceExists.number()));
        assert!(has_code(&text, Code::NotLeader) && !has_code(&text, Code::TaskNotFound));
    }

    #[test]
    fn appended_commands_can_be_stripped() {
        let mut stop = StopPoint::new("bin.000001".into(), 4, String::new());
        let workaround = stop.append_commands("Create the table.", "shop", "s1");
        assert!(workaround.contains("`dmctl binlog skip shop --binlog-pos bin.000001:4 -s s1`"));
        assert_eq!(stop.strip_commands(&workaround), "Create the table.");
        assert_eq!(
            stop.strip_commands(&format!("First. {workaround} Last.")),
            "First. Create the table. Last."
        );
        assert_eq!(
            StopPoint::default().strip_commands(&workaround),
            "Create the table.",
            "an earlier version"
        );
    }
}
