//! Checks the Chinese translation of advice against the sentences in the Rust source files.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::LazyLock,
};

use anyhow::{Result, ensure};
use dm_proto::advice::TRUNCATE_SLOT;
use dm_tests::Cluster;
use regex::{Captures, Regex};
use serde_json::json;

use super::browser::Browser;

/// All advice in these paths must have a translation. Other advice may fall back to English.
const TRANSLATED_PATHS: [&str; 8] = [
    "proto/src/finding.rs",
    "raft-master/src/leader/offline_cause.rs",
    "proto/src/error/codes.rs",
    "raft-master/src/overview",
    "raft-master/src/cutover_advice.rs",
    "raft-master/src/api/doctor/diagnose.rs",
    "raft-master/src/api/doctor/members.rs",
    "worker/check/src/doctor",
];

/// Matches a string literal. Comments and quote characters also match, so that they cannot start a literal.
static LITERAL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?s)//[^\n]*|'\\?"'|"((?:[^"\\]|\\.)*)"(;?)"#).unwrap());
static STATEMENT: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#""(?:\{\w*\};?|[A-Z]{3}[^"]*;)""#).unwrap());
static VARIABLE_PART: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(`)[^`]*`|\{[^{}]*\}").unwrap());
static SENTENCE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(?:\{\} ?)*([A-Z`].* .*\.)(?:\{\})*$").unwrap());

fn repository_path(path: &str) -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("..").join(path)
}

/// Returns the sentences of a string literal, with numbered placeholders for code and format arguments.
fn sentence_patterns(literal: &str) -> Vec<String> {
    let text: String = literal.split("\\\n").map(str::trim_start).collect();
    let text = text.replace("\\\"", "\"").replace(TRUNCATE_SLOT, "");
    let text = STATEMENT.replace_all(&text, "`statement`");
    let text = VARIABLE_PART.replace_all(&text, "${1}{}${1}");
    let number_placeholders = |sentence: Captures<'_>| {
        let count = sentence[1].matches("{}").count();
        (1..=count).fold(sentence[1].to_owned(), |text, n| text.replacen("{}", &format!("{{{n}}}"), 1))
    };
    text.split_inclusive(". ")
        .filter_map(|part| SENTENCE.captures(part.trim()))
        .map(number_placeholders)
        .collect()
}

fn sentences_in(path: &Path) -> BTreeSet<String> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| sentences_in(&entry.unwrap().path())).collect();
    }
    let file = fs::read_to_string(path).unwrap();
    let code = file.split("\nmod tests {").next().unwrap();
    // In the error catalogue, the workaround is the literal that ends an entry.
    let is_advice = |found: &Captures<'_>| !path.ends_with("codes.rs") || found[0].ends_with(';');
    let literals = LITERAL.captures_iter(code).filter(is_advice).filter_map(|found| found.get(1));
    literals.flat_map(|literal| sentence_patterns(literal.as_str())).collect()
}

#[test]
fn all_advice_of_errors_and_findings_has_a_translation() {
    let table = fs::read_to_string(repository_path("raft-master/web/advice.zh.json")).unwrap();
    let table: BTreeMap<String, String> = serde_json::from_str(&table).unwrap();
    let mut missing = BTreeSet::new();
    for path in TRANSLATED_PATHS {
        let sentences = sentences_in(&repository_path(path));
        assert!(!sentences.is_empty(), "no advice was found in {path}");
        missing.extend(sentences.into_iter().filter(|sentence| !table.contains_key(sentence)));
    }
    assert!(missing.is_empty(), "add these sentences to raft-master/web/advice.zh.json: {missing:#?}");
}

#[tokio::test]
async fn translated_advice_keeps_names_and_commands() -> Result<()> {
    let (cluster, browser) = tokio::try_join!(Cluster::start(1, 0), Browser::start())?;
    browser.open(&format!("http://{}/dashboard/", cluster.member("m1")?.addr())).await?;
    browser.click("header", "中文").await?;
    // The script fills each pattern with awkward values, and surrounds it with sentences that are unknown.
    let script = r#"return (async () => {
        const { loadAdvice, translateAdvice } = await import('./advice.js');
        await loadAdvice();
        const code = n => n % 2 ? '"DROP TABLE `a. B`.`$& {1}' + n + '`;"' : '`dmctl a. B' + n + '`';
        const value = (placeholder, n) => placeholder[0] == '`' ? code(n) : 'db.$&-' + n;
        const isCorrect = ([english, chinese]) => {
            const values = [];
            const text = english.replace(/`\{\d+\}`|\{\d+\}/g, found => values[values.length] = value(found, values.length));
            const expected = chinese.replace(/\{(\d+)\}/g, (_, n) => values[n - 1]);
            return translateAdvice(`Unknown. ${text} Unknown too.`) == `Unknown.${expected} Unknown too.`
                && values.every(value => expected.includes(value)) && !expected.includes('undefined');
        };
        return Object.entries(await (await fetch('advice.zh.json')).json()).filter(entry => !isCorrect(entry));
    })()"#;
    let wrong = browser.run_script(script, &[]).await?;
    ensure!(wrong == json!([]), "these entries are not translated correctly: {wrong:#}");
    Ok(())
}
