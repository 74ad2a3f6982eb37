//! The `dmctl binlog` commands that end the advice for a transaction that has failed.
//!
//! The worker sends their text a second time in the [`StopPoint`], so a master can take them out of the advice without
//! knowing their words.

use super::{Advice, Mark, shell_word};
use crate::worker::StopPoint;

/// Introduces the commands. Masters of earlier releases search for this text, and their workers send nothing else.
const SKIP_COMMAND_PREFIX: &str = "To skip it:";

impl StopPoint {
    /// Creates the stop point for the transaction at `file:pos`. `gtid` is empty if the source has no GTIDs.
    pub fn new(file: String, pos: u64, gtid: String) -> Self {
        Self { file, pos, gtid, ..Self::default() }
    }

    /// Returns `workaround` followed by the `dmctl binlog skip` and `dmctl binlog replace` commands for this
    /// position, which have the mark [`Mark::SkipCommands`]. Stores their text for [`Self::strip_commands`].
    pub fn append_commands(&mut self, workaround: impl Into<Advice>, task: &str, source: &str) -> Advice {
        let task = shell_word(task);
        let source = shell_word(source);
        let arguments = format!("{task} --binlog-pos {}:{} -s {source}", self.file, self.pos);
        self.commands = format!(
            "{SKIP_COMMAND_PREFIX} `dmctl binlog skip {arguments}`; to run other statements in its place: \
             `dmctl binlog replace {arguments} \"SQL;\"`. Afterwards, `dmctl diff {task} --repair` makes the rows \
             equal."
        );

        workaround.into().followed_by(Advice::from(&self.commands).marked(Mark::SkipCommands))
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
