//! `errors.md`: the table of `dm_proto::error`.

use dm_proto::error::{Code, Verdict, with_task};

use crate::page::{capitalized, compare, table};

const HEAD: &str = "# Error codes

An error looks like this, in logs, in `dmctl` and in the HTTP API:

```text
[code=20031:class=config:scope=internal:level=medium], Message: ..., RawCause: ..., Workaround: ...
```

`Message` names the task, source, table or position. `RawCause` is what a database server or the operating system has said. `Workaround`
says what to do; it may be more exact than the advice in this table. Commands are those of `dmctl`.

After an error a task either **tries again** by itself, or **waits** until you have acted and execute `resume-task`. In a request that was
refused, \"waits\" means that the same request will be refused again.

";

#[test]
fn errors() {
    let rows = Code::all().iter().map(|entry| {
        let then = match entry.verdict {
            Verdict::Retryable => "tries again",
            _ => "waits",
        };
        // Without a name it shows all tasks, also those whose name was wrong.
        let advice = with_task(entry.workaround, "TASK").replace("query-status TASK", "query-status");
        let advice = advice.strip_prefix("Please ").map_or_else(|| advice.clone(), capitalized);
        vec![entry.number.to_string(), entry.meaning.to_owned(), advice, then.to_owned()]
    });
    compare("errors.md", &format!("{HEAD}{}", table(&["Code", "What happened", "What to do", "Then"], rows)));
}
