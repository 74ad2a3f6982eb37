//! Generates `errors.md` from the error codes in `dm_proto::error`.

use std::ops::RangeInclusive;

use dm_proto::error::{Code, Entry, Verdict, with_task};

use super::page::{assert_page_up_to_date, capitalized};

const HEAD: &str = "# Error codes

Each code has a heading on this page, so you can link to one as `errors.md#10006`. If you have a symptom but no code, start with
[troubleshooting](troubleshooting.md).

Errors have the same format in logs, in `dmctl` and in the HTTP API:

```text
[code=20031:class=config:scope=internal:level=medium], Message: ..., RawCause: ..., Workaround: ...
```

`Message` says what failed, and on which task, source, table or position. `RawCause` is the error of the database server or the
operating system. `Workaround` says what to do, and may be more specific than this page.

A task retries automatically after the errors that are marked as *retried*. After any other error, the task stays failed until you
fix the cause and run `dmctl resume-task`. A rejected command will be rejected again.

## Errors of tasks and commands
";

/// The advice for these errors only inverts their meaning, so the page omits it.
const FILE_ERRORS: RangeInclusive<i32> = 20_000..=20_999;
const FILE_ERRORS_HEAD: &str = "
## Errors in task and source files

The error names the key, and says how to correct it. See [configuration files](configuration.md).
";

/// Formats the section of one code. Its heading is only the number, which makes that number its anchor.
fn format_section(entry: &Entry) -> String {
    let mark = if entry.verdict == Verdict::Retryable { " *Retried.*" } else { "" };
    format!("\n### {}\n\n{}{mark}\n", entry.number, entry.meaning)
}

fn format_advice(entry: &Entry) -> String {
    // Without a task name, `query-status` lists all tasks, which also helps if the name was wrong.
    let advice = with_task(entry.workaround, "TASK").replace("query-status TASK", "query-status");
    let advice = advice.strip_prefix("Please ").map_or_else(|| advice.clone(), capitalized);
    format!("\n**What to do:** {advice}\n")
}

#[test]
fn errors_page_is_up_to_date() {
    let mut page = HEAD.to_owned();
    let mut file_errors = FILE_ERRORS_HEAD.to_owned();
    for entry in Code::all() {
        if FILE_ERRORS.contains(&entry.number) {
            file_errors += &format_section(entry);
        } else {
            page += &format_section(entry);
            page += &format_advice(entry);
        }
    }
    assert_page_up_to_date("errors.md", &(page + &file_errors));
}
