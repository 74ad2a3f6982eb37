//! Advice for the operator, as a list of typed parts.
//!
//! A sentence is written once, for the user of a task file, and is parsed into parts when it becomes an [`Advice`]. The
//! methods named `for_*` adapt the parts of one type to another reader, and leave the words around them alone. The
//! crate's README describes the notation.

mod commands;
mod flags;
mod parse;
mod skip_commands;

use std::{
    borrow::Cow,
    fmt,
    ops::{Add, AddAssign, Deref},
};

pub use commands::{shell_word, with_subtask, with_task};
pub use flags::{REPAIR_ALTERNATIVE, SAME_SERVER_ALTERNATIVE};
pub use parse::TRUNCATE_SLOT;

use commands::Command;

/// What the operator should do about an error or a problem.
///
/// The value dereferences to its text, which is what travels over the wire. Join advice with `+`, because `format!`
/// keeps only the text, and loses each [`Mark`] and each [`Advice::or_with_script`].
#[derive(Clone, Default)]
pub struct Advice {
    parts: Vec<Part>,
    /// The text of all parts.
    text: String,
}

#[derive(Clone)]
enum Part {
    Text(String),
    /// A command of dmctl, which may still lack the names of the task and the source.
    Command(Command),
    /// A key of the task file, and the flag of `dmctl migrate` that sets it.
    Setting {
        key: String,
        flag: &'static str,
    },
    /// The words "the source" or "the target". In "the target table", they are an attribute.
    Server {
        words: String,
        role: Role,
        is_attribute: bool,
    },
    /// Statements with their quotes. No reader changes them.
    Sql(String),
    /// A passage that one kind of reader gets in other words.
    Choice {
        usual: Advice,
        reader: Reader,
        instead: Advice,
    },
    /// A passage that later code replaces.
    Marked(Mark, Advice),
}

#[derive(Clone, Copy)]
enum Role {
    Source,
    Target,
}

#[derive(Clone, Copy)]
enum Reader {
    /// The user of `dmctl migrate`, who has no task file.
    Flags,
    /// The user who gets the statements of all problems as one script.
    Script,
}

/// Names a passage, so that code which knows more than its author can replace it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// General advice, which the exact statement replaces once the servers have confirmed the cause.
    General,
    /// The commands that skip or replace the transaction that has failed.
    SkipCommands,
    /// The place for the statements that empty the target tables before a reload. See [`TRUNCATE_SLOT`].
    TruncateStatements,
    /// The way to proceed without an object that cannot be migrated.
    IgnoreObjects,
}

impl Advice {
    /// Marks the whole advice as one passage.
    #[must_use]
    pub fn marked(self, mark: Mark) -> Self {
        Part::Marked(mark, self).into()
    }

    /// Returns whether a passage has this mark.
    pub fn has_mark(&self, mark: Mark) -> bool {
        self.any_part(&|part| matches!(part, Part::Marked(found, _) if *found == mark))
    }

    /// Replaces each passage that has this mark. `replace` receives the passage.
    #[must_use]
    pub fn replace_marked(&self, mark: Mark, replace: impl Fn(Self) -> Self) -> Self {
        self.replace_parts(&|part| match part {
            Part::Marked(found, passage) if *found == mark => Some(replace(passage.clone())),
            _ => None,
        })
    }

    /// Creates a sentence that only points to the statements of its problem. The heading of a script replaces it.
    pub fn pointing_to_sql(sentence: impl Into<Self>) -> Self {
        sentence.into().or_with_script("")
    }

    /// Sets what [`Self::for_script`] says instead of this advice.
    #[must_use]
    pub fn or_with_script(self, instead: impl Into<Self>) -> Self {
        Part::Choice { usual: self, reader: Reader::Script, instead: instead.into() }.into()
    }

    /// Appends `next` after a space, unless this advice is empty.
    #[must_use]
    pub fn followed_by(self, next: impl Into<Self>) -> Self {
        if self.is_empty() { self + next } else { self + " " + next }
    }

    /// Inserts the task's name into the commands, so that they can be pasted into a shell. For the task `shop`,
    /// `resume-task` becomes `dmctl resume-task shop`, and `start-task --remove-meta` gets the file name `shop.yaml`.
    #[must_use]
    pub fn for_task(&self, task: &str) -> Self {
        self.complete_commands(task, None)
    }

    /// Works like [`Self::for_task`], and also restricts the commands to `source`.
    #[must_use]
    pub fn for_subtask(&self, task: &str, source: &str) -> Self {
        self.complete_commands(task, Some(source))
    }

    /// Adds `FILE:POS` to the commands for the event that has failed. Without it, they work only while the worker reports
    /// that event, which a worker that has just started does not.
    #[must_use]
    pub fn at_position(&self, position: &str) -> Self {
        self.replace_parts(&|part| match part {
            Part::Command(command) => Some(Part::Command(command.at_position(position)?).into()),
            _ => None,
        })
    }

    /// Names the servers by their addresses. The target of a reverse task is what its operator calls the source, so
    /// after a switch these words would send a command to the wrong server.
    #[must_use]
    pub fn for_reverse_task(&self, source_address: &str, target_address: &str) -> Self {
        self.replace_parts(&|part| {
            let Part::Server { words, role, is_attribute } = part else { return None };
            let article = if *is_attribute { &words[.."the ".len()] } else { "" };
            let address = match role {
                Role::Source => source_address,
                Role::Target => target_address,
            };
            Some(Part::Text(format!("{article}{address}")).into())
        })
    }

    /// Names the flags of `dmctl migrate` instead of the keys of a task file, and omits what needs such a file.
    #[must_use]
    pub fn for_flags(&self) -> Self {
        let adapted = self.replace_parts(&|part| match part {
            Part::Setting { flag, .. } => Some(Part::Text((*flag).to_owned()).into()),
            Part::Choice { reader: Reader::Flags, instead, .. } => Some(instead.clone()),
            _ => None,
        });

        // An omitted last sentence leaves the space before it.
        let omits_sentence = self.any_part(
            &|part| matches!(part, Part::Choice { reader: Reader::Flags, instead, .. } if instead.is_empty()),
        );
        if omits_sentence { adapted.trim_end().into() } else { adapted }
    }

    /// Replaces the commands that need a running cluster, for a private cluster that stops with `dmctl migrate`.
    #[must_use]
    pub fn for_stopped_cluster(&self) -> Self {
        self.replace_parts(&|part| match part {
            Part::Command(command) if command.observes_cluster() => {
                Some("another run of `dmctl migrate`".into())
            }
            _ => None,
        })
    }

    /// Returns the text for `dmctl migrate`, which prints the statements of all problems as one script.
    pub fn for_script(&self) -> String {
        let adapted = self.replace_parts(&|part| match part {
            Part::Choice { reader: Reader::Script, instead, .. } => Some(instead.clone()),
            _ => None,
        });

        // An omitted first sentence leaves the space after it.
        adapted.trim_start().to_owned()
    }

    fn complete_commands(&self, task: &str, source: Option<&str>) -> Self {
        self.replace_parts(&|part| match part {
            Part::Command(command) => Some(Part::Command(command.completed(task, source)?).into()),
            _ => None,
        })
    }

    /// Replaces each part for which `replacement` returns a value. Looks inside the passages that stay.
    fn replace_parts(&self, replacement: &dyn Fn(&Part) -> Option<Self>) -> Self {
        let mut result = Self::default();
        for part in &self.parts {
            match (replacement(part), part) {
                (Some(advice), _) => result += advice,
                (None, Part::Marked(mark, passage)) => {
                    result.push(Part::Marked(*mark, passage.replace_parts(replacement)));
                }
                (None, Part::Choice { usual, reader, instead }) => result.push(Part::Choice {
                    usual: usual.replace_parts(replacement),
                    reader: *reader,
                    instead: instead.replace_parts(replacement),
                }),
                (None, _) => result.push(part.clone()),
            }
        }
        result
    }

    fn any_part(&self, is_wanted: &dyn Fn(&Part) -> bool) -> bool {
        self.parts.iter().any(|part| match part {
            _ if is_wanted(part) => true,
            Part::Marked(_, passage) | Part::Choice { usual: passage, .. } => passage.any_part(is_wanted),
            _ => false,
        })
    }

    fn push(&mut self, part: Part) {
        self.text.push_str(part.text());
        self.parts.push(part);
    }
}

impl Part {
    /// Returns what the user of a task file reads.
    fn text(&self) -> &str {
        match self {
            Self::Text(text) | Self::Sql(text) => text,
            Self::Command(command) => command.text(),
            Self::Setting { key, .. } => key,
            Self::Server { words, .. } => words,
            Self::Choice { usual, .. } => usual,
            Self::Marked(_, passage) => passage,
        }
    }
}

impl From<Part> for Advice {
    fn from(part: Part) -> Self {
        Self { text: part.text().to_owned(), parts: vec![part] }
    }
}

impl From<&str> for Advice {
    fn from(text: &str) -> Self {
        parse::parse(text)
    }
}

impl From<String> for Advice {
    fn from(text: String) -> Self {
        parse::parse(&text)
    }
}

impl From<&String> for Advice {
    fn from(text: &String) -> Self {
        parse::parse(text)
    }
}

impl From<Cow<'_, str>> for Advice {
    fn from(text: Cow<'_, str>) -> Self {
        parse::parse(&text)
    }
}

impl From<Advice> for String {
    fn from(advice: Advice) -> Self {
        advice.text
    }
}

impl<T: Into<Advice>> AddAssign<T> for Advice {
    fn add_assign(&mut self, next: T) {
        let next = next.into();
        self.text.push_str(&next.text);
        self.parts.extend(next.parts);
    }
}

impl<T: Into<Advice>> Add<T> for Advice {
    type Output = Self;

    fn add(mut self, next: T) -> Self {
        self += next;
        self
    }
}

impl Deref for Advice {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl AsRef<str> for Advice {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

/// Compares the text only, so that an error equals its copy from the wire.
impl<T: AsRef<str>> PartialEq<T> for Advice {
    fn eq(&self, other: &T) -> bool {
        self.text == other.as_ref()
    }
}

impl Eq for Advice {}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl fmt::Debug for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marked_passage_is_replaced_whatever_surrounds_it() {
        let general = Advice::from("Fix it, then run `resume-task`.").marked(Mark::General);
        let advice = (Advice::from("Fix it. ") + general).followed_by("Or wait.").for_task("t");
        assert!(advice.has_mark(Mark::General) && !advice.has_mark(Mark::SkipCommands));
        assert_eq!(advice, "Fix it. Fix it, then run `dmctl resume-task t`. Or wait.");
        assert_eq!(advice.replace_marked(Mark::General, |_| "Drop it.".into()), "Fix it. Drop it. Or wait.");
    }

    #[test]
    fn a_slot_is_invisible_until_it_is_filled() {
        let advice = Advice::from(format!("Empty the tables{TRUNCATE_SLOT}, then wait."));
        assert_eq!(advice, "Empty the tables, then wait.");
        let filled = advice.replace_marked(Mark::TruncateStatements, |_| " with \"TRUNCATE t;\"".into());
        assert_eq!(filled, "Empty the tables with \"TRUNCATE t;\", then wait.");
    }

    #[test]
    fn a_script_replaces_the_sentences_that_point_to_statements() {
        let otherwise = Advice::from("Or run this on the target.").or_with_script("Or run it on the target.");
        let advice = Advice::pointing_to_sql("Run this SQL.").followed_by(otherwise);
        assert_eq!(advice, "Run this SQL. Or run this on the target.");
        assert_eq!(advice.for_reverse_task("new:1", "old:2").for_script(), "Or run it on old:2.");
    }

    #[test]
    fn a_quoted_value_before_a_statement_hides_no_setting() {
        let advice = Advice::from(
            "near ENUM(\"NEW\"), Workaround: Change `objects`, or run \"DROP TABLE `objects`;\".",
        );
        assert_eq!(
            advice.for_flags(),
            "near ENUM(\"NEW\"), Workaround: Change --objects, or run \"DROP TABLE `objects`;\"."
        );
    }

    #[test]
    fn a_stray_backtick_in_a_quoted_error_hides_no_setting() {
        let advice = Advice::from("near '`a', Workaround: Change `objects`, or run `dmctl doctor`.");
        assert_eq!(
            advice.for_flags().for_stopped_cluster(),
            "near '`a', Workaround: Change --objects, or run another run of `dmctl migrate`."
        );
    }
}
