//! The event that the notification program receives.
//!
//! An event leaves the machine, and a server's error can quote a row. So an event has only names, numbers, positions and
//! constant text, and never the message or the cause of an error.
use chrono::{DateTime, SecondsFormat, Utc};
use dm_proto::{
    error::Code,
    error_text::{code_numbers, server_error_number},
    pb::Finding,
};
use serde_json::{Map, Value};

/// One notification.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    name: &'static str,
    /// The sentences for the operator.
    text: String,
    fields: Map<String, Value>,
}

impl Event {
    pub(super) fn new(name: &'static str, task: &str, text: String) -> Self {
        Self { name, text, fields: Map::new() }.with_name("task", task)
    }

    /// Creates the last event of `dmctl migrate`. Only the codes of the `error` are used. `task` is empty if the command
    /// was invalid.
    pub fn command_exited(task: &str, exit_code: u8, error: &str) -> Self {
        let command = match task {
            "" => "`dmctl migrate`".to_owned(),
            task => format!("`dmctl migrate` for task {task}"),
        };

        let event = if exit_code == 0 {
            Self::new("finished", task, format!("{command} has exited with code 0."))
        } else {
            Self::new("failed", task, format!("{command} has exited with code {exit_code}."))
                .with_error(code_numbers(error).next().unwrap_or_default(), error)
                .with_sentence("Its output has the details.")
        };
        event.with("exitCode", exit_code)
    }

    /// Returns the name of the event, such as `stopped`.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.fields.insert(field.to_owned(), value.into());
        self
    }

    /// Adds a field unless `name` is empty.
    pub(super) fn with_name(self, field: &str, name: &str) -> Self {
        if name.is_empty() { self } else { self.with(field, name) }
    }

    pub(super) fn with_sentence(mut self, sentence: &str) -> Self {
        self.text = format!("{} {sentence}", self.text);
        self
    }

    /// Adds our error code with its constant meaning, and the number of the server's error in `cause`.
    pub(super) fn with_error(mut self, code: i32, cause: &str) -> Self {
        if code != 0 {
            let meaning =
                Code::from_number(code).map_or("unknown to this version.", |code| code.entry().meaning);
            self = self.with("code", code).with_sentence(&format!("Error {code}: {meaning}"));
        }
        if let Some(number) = server_error_number(cause) {
            self = self.with("serverError", number).with_sentence(&format!("Server error {number}."));
        }
        self
    }

    /// Adds the parts of a finding that cannot contain a row.
    pub(super) fn with_finding(self, finding: &Finding) -> Self {
        self.with_name("reason", &finding.kind)
            .with_name("position", &finding.place)
            .with_error(finding.code, &finding.cause)
    }

    /// Formats the event as one line of JSON.
    pub(super) fn to_line(&self, sender: &str, time: DateTime<Utc>) -> String {
        let mut object = Map::new();
        object.insert("event".to_owned(), self.name.into());
        object.insert("time".to_owned(), time.to_rfc3339_opts(SecondsFormat::Secs, true).into());
        object.insert("sender".to_owned(), sender.into());
        object.extend(self.fields.clone());
        object.insert("text".to_owned(), self.text.as_str().into());
        format!("{}\n", Value::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_numbers_of_an_error_reach_the_event() {
        let cause = "Error 1062 (23000): Duplicate entry 'ann@example.com' for key 'email'";
        let error = Code::DatabaseExecute.error("cannot insert 'ann@example.com'").with_cause(cause);

        let line =
            Event::command_exited("shop", 2, &error.to_string()).to_line("dmctl", DateTime::UNIX_EPOCH);

        let expected = serde_json::json!({
            "event": "failed", "time": "1970-01-01T00:00:00Z", "sender": "dmctl", "task": "shop",
            "code": 10006, "serverError": 1062, "exitCode": 2,
            "text": "`dmctl migrate` for task shop has exited with code 2. Error 10006: A statement failed on the \
                     target. Server error 1062. Its output has the details.",
        });
        assert_eq!(line, format!("{expected}\n"));
    }
}
