//! Compares the output that a guide shows with that of a command.

use anyhow::{Context as _, Result};
use regex::Regex;

/// Each pattern matches progress lines or values that differ between runs, and has the text that replaces them.
const VARYING: [(&str, &str); 8] = [
    (r"(?m)^(Checking|Copying|Following|Verifying|Switching) .*", ""),
    (r"[ =]/\S+", "PATH"),
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
    (r"\bshop-[0-9a-f]{6}\b", "SOURCE"),
    (r"\s+", " "),
    (r"\d([\d,.:]*\d)?", "0"),
    (r"0 (ms|s|min)\b( 0 s\b)?", "DURATION"),
    // A copy that ends before the first poll has no duration.
    (", in DURATION", ""),
];

/// Fails unless `output` has the text of `shown`, apart from line breaks, numbers and generated names. A line `...`
/// stands for any text, and so do the start and the end of `shown`.
pub(super) fn assert_shown(shown: &str, output: &str) -> Result<()> {
    let normalised_output = normalise(output)?;
    let mut rest = normalised_output.as_str();
    for passage in Regex::new(r"(?m)^ *\.\.\.$")?.split(shown) {
        let found = rest.split_once(normalise(passage)?.trim());
        rest = found.with_context(|| format!("the guide shows:\n{passage}\nbut the output is:\n{output}"))?.1;
    }
    Ok(())
}

fn normalise(text: &str) -> Result<String> {
    VARYING.iter().try_fold(text.to_owned(), |text, (pattern, replacement)| {
        Ok(Regex::new(pattern)?.replace_all(&text, *replacement).into_owned())
    })
}

#[test]
fn only_values_and_marked_omissions_may_differ() {
    let output =
        "Copied    all tables, in 1 s\nFollowing 0 s behind\nCaught up\nVerified  3 rows: all equal\n";
    assert!(
        assert_shown("Copied all tables,\n  in 2 min\nCaught\n...\nVerified 460,000 rows", output).is_ok()
    );
    for outdated in ["Loaded all tables", "all tables\nVerified", "Verified\n...\nCopied"] {
        assert!(assert_shown(outdated, output).is_err(), "{outdated}");
    }
}
