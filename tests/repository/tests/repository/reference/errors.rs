//! Generates `errors.md` from the error codes in `dm_proto::error`.

use dm_proto::error::{Code, Verdict, with_task};

use super::page::{assert_page_up_to_date, capitalized, markdown_table};

const HEAD: &str = "# Error codes

Errors have the same format in logs, in `dmctl` and in the HTTP API:

```text
[code=20031:class=config:scope=internal:level=medium], Message: ..., RawCause: ..., Workaround: ...
```

`Message` says what failed, and on which task, source, table or position. `RawCause` is the error of the database server or the operating system. `Workaround`
says what to do, and may be more specific than this table.

If the retry is **automatic**, the task retries by itself. If it is **manual**, the task stays failed until you fix the cause and run `dmctl resume-task`.
For a rejected request, **manual** means that the same request will be rejected again.

";

#[test]
fn errors_page_is_up_to_date() {
    let rows = Code::all().iter().map(|entry| {
        let retry = match entry.verdict {
            Verdict::Retryable => "automatic",
            _ => "manual",
        };
        // Without a task name, `query-status` lists all tasks, which also helps if the name was wrong.
        let advice = with_task(entry.workaround, "TASK").replace("query-status TASK", "query-status");
        let advice = advice.strip_prefix("Please ").map_or_else(|| advice.clone(), capitalized);
        vec![entry.number.to_string(), entry.meaning.to_owned(), advice, retry.to_owned()]
    });
    assert_page_up_to_date(
        "errors.md",
        &format!("{HEAD}{}", markdown_table(&["Code", "What happened", "What to do", "Retry"], rows)),
    );
}
