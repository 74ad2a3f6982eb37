//! Formats log lines as DM does: `[time] [LEVEL] [file:line] [message] [key=value]`, or JSON.
//!
//! The fields of the event come first, then those of its spans, from the innermost outwards. Only spans of
//! level ERROR, which carry context such as the task and source, add fields. Spans of libraries use lower
//! levels. Every line has its passwords masked.
use std::{
    fmt::{self, Write as _},
    io::Write,
};

use chrono::Local;
use dm_proto::{config::LogConfig, masking::mask_passwords};
use parking_lot::Mutex;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id},
};
use tracing_subscriber::{
    Layer,
    layer::Context,
    registry::{LookupSpan, Scope},
};

use crate::log_redaction::{may_log_rows, redact_field};

/// Local time with its UTC offset, as in DM.
const TIME_FORMAT: &str = "%Y/%m/%d %H:%M:%S%.3f %:z";

/// Returns whether `metadata` describes a span whose fields are added to every line logged within it.
pub(crate) fn is_context_span(metadata: &Metadata<'_>) -> bool {
    metadata.is_span() && *metadata.level() == Level::ERROR
}

/// Writes one line for each event.
pub(crate) struct LogLines<W> {
    json: bool,
    redact: bool,
    out: Mutex<W>,
}

impl<W: Write> LogLines<W> {
    /// Creates a layer that writes to `out` in the format of `config`.
    pub(crate) fn new(config: &LogConfig, out: W) -> Self {
        Self { json: config.json, redact: config.redact, out: Mutex::new(out) }
    }

    /// Returns an empty set of fields for an event or a span.
    fn fields_for(&self, metadata: &Metadata<'_>) -> Fields {
        Fields { redact: self.redact && may_log_rows(metadata.target()), ..Fields::default() }
    }
}

impl<S, W> Layer<S> for LogLines<W>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: Write + Send + 'static,
{
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        if !is_context_span(span.metadata()) {
            return;
        }

        let mut fields = self.fields_for(span.metadata());
        attributes.record(&mut fields);
        span.extensions_mut().insert(fields);
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut fields = self.fields_for(event.metadata());
        event.record(&mut fields);
        fields.add_span_fields(context.event_scope(event));

        let line = if self.json {
            fields.format_json(event.metadata())
        } else {
            fields.format_text(event.metadata())
        };
        // A failure to write the log cannot be reported anywhere.
        let _ = self.out.lock().write_all(line.as_bytes());
    }
}

#[derive(Default)]
struct Fields {
    /// Whether the text of the fields may have row values that must not be logged.
    redact: bool,
    message: String,
    others: Vec<(&'static str, String)>,
}

impl Fields {
    /// Adds the fields of the enclosing spans. For a repeated name, the innermost value takes precedence.
    fn add_span_fields<'a, S: LookupSpan<'a>>(&mut self, spans: Option<Scope<'a, S>>) {
        for span in spans.into_iter().flatten() {
            let extensions = span.extensions();
            for (name, value) in extensions.get::<Self>().iter().flat_map(|fields| &fields.others) {
                if self.others.iter().all(|(known, _)| known != name) {
                    self.others.push((name, value.clone()));
                }
            }
        }
    }

    fn format_text(&self, metadata: &Metadata<'_>) -> String {
        let now = format_timestamp();
        let level = metadata.level();
        let caller = caller(metadata);

        let mut line = format!("[{now}] [{level}] [{caller}] [{}]", quote_if_needed(&self.message));
        for (name, value) in &self.others {
            // Writing to a String does not fail.
            let _ = write!(line, " [{name}={}]", quote_if_needed(value));
        }
        line.push('\n');
        line
    }

    fn format_json(&self, metadata: &Metadata<'_>) -> String {
        let mut line = serde_json::Map::new();
        line.insert("level".into(), metadata.level().as_str().into());
        line.insert("time".into(), format_timestamp().into());
        line.insert("caller".into(), caller(metadata).into());
        line.insert("message".into(), self.message.as_str().into());
        for (name, value) in &self.others {
            line.insert((*name).into(), value.as_str().into());
        }
        format!("{}\n", serde_json::Value::Object(line))
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        let value = mask_passwords(value);
        match field.name() {
            // A message is the first field, and a later field of that name is data.
            "message" if self.message.is_empty() => self.message = value.into_owned(),
            name if self.redact => self.others.push((name, redact_field(name, &value))),
            name => self.others.push((name, value.into_owned())),
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.others.push((field.name(), value.to_string()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.others.push((field.name(), value.to_string()));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.others.push((field.name(), value.to_string()));
    }
}

fn format_timestamp() -> String {
    Local::now().format(TIME_FORMAT).to_string()
}

/// Returns the `file:line` of the log statement.
fn caller(metadata: &Metadata<'_>) -> String {
    let file = metadata.file().and_then(|path| path.rsplit('/').next()).unwrap_or("unknown");
    format!("{file}:{}", metadata.line().unwrap_or(0))
}

/// Quotes `text` as a JSON string if it is empty or contains characters that would make a log field
/// ambiguous.
fn quote_if_needed(text: &str) -> String {
    let plain = !text.is_empty()
        && text.chars().all(|c| !c.is_whitespace() && !c.is_control() && !matches!(c, '[' | ']' | '"' | '='));
    if plain { text.to_owned() } else { serde_json::Value::from(text).to_string() }
}

#[cfg(test)]
mod tests {
    use std::{io, sync::Arc};

    use tracing::{debug_span, error_span, info, subscriber::with_default};
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[derive(Clone, Default)]
    struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

    impl Write for SharedBuffer {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn capture_log(json: bool, work: impl FnOnce()) -> String {
        capture_with(&LogConfig { level: "info".into(), file: None, json, redact: false }, work)
    }

    fn capture_with(config: &LogConfig, work: impl FnOnce()) -> String {
        let out = SharedBuffer::default();
        with_default(tracing_subscriber::registry().with(LogLines::new(config, out.clone())), work);
        let bytes = out.0.lock().clone();
        String::from_utf8(bytes).unwrap()
    }

    fn in_spans() {
        let subtask = error_span!("subtask", task = "orders", source = "mysql 1");
        let _subtask = subtask.enter();
        let library = debug_span!("library", bytes = 7);
        let _library = library.enter();
        info!(task = "other", epoch = 3, "unit starts");
    }

    #[test]
    fn a_line_has_the_fields_of_its_spans() {
        let text = capture_log(false, in_spans);
        let (_, fields) = text.split_once("[INFO] ").unwrap();
        let (_, fields) = fields.split_once("] ").unwrap();
        assert_eq!(fields, "[\"unit starts\"] [task=other] [epoch=3] [source=\"mysql 1\"]\n");
    }

    #[test]
    fn json_line_has_the_fields_of_its_spans() {
        let line: serde_json::Value = serde_json::from_str(&capture_log(true, in_spans)).unwrap();
        assert_eq!(line["message"], "unit starts");
        assert_eq!([&line["task"], &line["source"], &line["epoch"]], ["other", "mysql 1", "3"]);
        assert!(line.get("bytes").is_none());
    }

    #[test]
    fn redaction_keeps_only_known_fields_numbers_and_codes() {
        let config = LogConfig { level: "info".into(), file: None, json: false, redact: true };
        let text = capture_with(&config, || {
            let error = "Error 1062 (23000): Duplicate entry 'ada' for key 'PRIMARY'";
            info!(target: "dm_worker_sync", table = "t", rows = 2, new_field = "ada", error, "failed");
            info!(target: "dm_net::listener", error = "mysql://u:pw@h refused", "rejected");
        });
        assert!(
            text.contains("[failed] [table=t] [rows=2] [new_field=?] [error=\"? Server error 1062.\"]\n"),
            "{text}"
        );
        assert!(text.contains("[rejected] [error=\"mysql://u:******@h refused\"]\n"), "{text}");
    }

    #[test]
    fn ambiguous_values_are_quoted() {
        assert_eq!(quote_if_needed("plain"), "plain");
        assert_eq!(quote_if_needed("two words"), "\"two words\"");
        assert_eq!(quote_if_needed("a]b"), "\"a]b\"");
        assert_eq!(quote_if_needed("line\nbreak"), "\"line\\nbreak\"");
        assert_eq!(quote_if_needed(""), "\"\"");
    }
}
