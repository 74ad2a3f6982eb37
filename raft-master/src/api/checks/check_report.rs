//! Formats pre-check results as DM's text, which dmctl prints verbatim.
use dm_proto::{
    CheckState,
    error::{Code, Error},
    worker::CheckItem,
};
use serde_json::{Map, Value, json};

use crate::api::workers::check::is_failure;

/// The text of a pre-check without findings. DM's text has the trailing space too.
pub(crate) const PASSED: &str = "pre-check is passed. ";
const HEADER: &str = "fail to check synchronization configuration with type";

/// The maximum numbers of results to show. A negative number means no limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReportLimits {
    /// Failures.
    pub errors: i64,
    /// Warnings.
    pub warnings: i64,
}

impl Default for ReportLimits {
    /// Returns the defaults of dmctl.
    fn default() -> Self {
        Self { errors: 10, warnings: 10 }
    }
}

/// The result of a pre-check.
pub(crate) struct CheckReport {
    /// Whether no item failed.
    pub passed: bool,
    /// The value of `checkResult`.
    pub text: String,
    /// The number of failures that the text omits. Its summary still counts them.
    pub omitted_errors: usize,
    /// The number of warnings that the text omits.
    pub omitted_warnings: usize,
}

/// Combines the pre-check items of all sources into DM's report.
pub(crate) fn build_report(items: &[CheckItem], limits: ReportLimits) -> CheckReport {
    let failed = items.iter().filter(|i| is_failure(i)).count();
    let warnings = items.iter().filter(|i| i.state() == CheckState::Warning).count();
    if failed + warnings == 0 {
        return CheckReport { passed: true, text: PASSED.into(), omitted_errors: 0, omitted_warnings: 0 };
    }

    let limit = |n: i64| usize::try_from(n).unwrap_or(usize::MAX);
    let mut errors_left = limit(limits.errors);
    let mut warnings_left = limit(limits.warnings);
    let omitted_errors = failed.saturating_sub(errors_left);
    let omitted_warnings = warnings.saturating_sub(warnings_left);

    let mut results = Vec::new();
    for (id, item) in items.iter().enumerate() {
        let left = match item.state() {
            CheckState::Success => continue,
            CheckState::Warning => &mut warnings_left,
            CheckState::Failure => &mut errors_left,
        };
        if *left > 0 {
            *left -= 1;
            results.push(item_json(id, item));
        }
    }

    let detail = json!({
        "results": results,
        "summary": {
            "passed": failed == 0,
            "total": items.len(),
            "successful": items.len() - failed - warnings,
            "failed": failed,
            "warning": warnings,
        },
    });
    let detail = format_indented(&detail);

    let text = match failed {
        // Omit DM's header, which would make DM's dmctl print the text verbatim instead of JSON.
        0 => format!("{PASSED}There are warnings.\n detail: {detail}"),
        _ => {
            let message = format!("{HEADER}: check was failed, please see detail\n detail: {detail}");
            let mut error = Error::new(Code::CheckFailed, message).with_workaround("");
            error.class = "dm-master".into();
            error.to_string()
        }
    };
    CheckReport { passed: failed == 0, text, omitted_errors, omitted_warnings }
}

/// Formats a warning or failure as an entry of DM's `results` list.
fn item_json(id: usize, item: &CheckItem) -> Value {
    let state = if is_failure(item) { "fail" } else { "warn" };
    let short = match &item.error {
        Some(error) if is_failure(item) => Error::from(error.clone()).to_string(),
        _ => item.message.clone(),
    };

    let mut result = Map::new();
    result.insert("id".into(), json!(id));
    result.insert("name".into(), json!(item.name));
    result.insert("desc".into(), json!(item.message));
    result.insert("state".into(), json!(state));
    result.insert("errors".into(), json!([{ "severity": state, "short_error": short }]));
    if !item.instruction.is_empty() {
        result.insert("instruction".into(), json!(item.instruction));
    }
    Value::Object(result)
}

/// Formats JSON as DM does: indented with tabs, with one extra tab on every line but the first.
fn format_indented(value: &Value) -> String {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
    match serde::Serialize::serialize(value, &mut serializer) {
        Ok(()) => String::from_utf8_lossy(&bytes).replace('\n', "\n\t"),
        Err(error) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(name: &str, state: &str) -> CheckItem {
        CheckItem { name: name.into(), state: state.into(), message: "m".into(), ..Default::default() }
    }

    #[test]
    fn the_number_of_results_is_limited() {
        let items = [
            item("a", "failure"),
            item("b", "warning"),
            item("c", "success"),
            item("d", "failure"),
            item("e", "warning"),
            item("f", "failure"),
        ];
        let seen = |errors, warnings| {
            let verdict = build_report(&items, ReportLimits { errors, warnings });
            assert!(!verdict.passed && verdict.text.contains("\"failed\": 3,"), "{}", verdict.text);
            let names = ["a", "b", "c", "d", "e", "f"].into_iter();
            let names: String =
                names.filter(|n| verdict.text.contains(&format!("\"name\": \"{n}\""))).collect();
            (names, (verdict.omitted_errors, verdict.omitted_warnings))
        };
        assert_eq!(seen(10, 10), ("abdef".to_owned(), (0, 0)));
        assert_eq!(seen(2, 1), ("abd".to_owned(), (1, 1)));
        assert_eq!(seen(0, -1), ("be".to_owned(), (3, 0)));
        assert_eq!(seen(-1, 0), ("adf".to_owned(), (0, 2)));
        assert_eq!(seen(0, 0), (String::new(), (3, 2)));
    }

    #[test]
    fn the_text_matches_dms_format() {
        assert_eq!(
            build_report(&[item("a", "success")], ReportLimits::default()).text,
            "pre-check is passed. "
        );
        let warned = build_report(&[item("a", "success"), item("b", "warning")], ReportLimits::default());
        assert!(warned.passed);
        assert!(!warned.text.contains(HEADER), "dmctl prints such a text raw");
        assert!(warned.text.starts_with(
            "pre-check is passed. There are warnings.\n detail: {\n\t\t\"results\": [\n\t\t\t{\n\t\t\t\t\"id\": 1,"
        ), "{}", warned.text);
        let failed = build_report(&[item("b", "failure")], ReportLimits::default());
        assert!(!failed.passed);
        assert!(failed.text.starts_with("[code=26005:class=dm-master:scope=internal:level=medium], Message: fail to check synchronization configuration with type: check was failed, please see detail\n detail: {"));
        assert!(failed.text.ends_with("\"warning\": 0\n\t\t}\n\t}"));
    }
}
