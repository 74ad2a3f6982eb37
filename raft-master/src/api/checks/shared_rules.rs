//! Warnings about rules that several sources of a task share. Each worker checks one source only.
use std::collections::{HashMap, HashSet};

use dm_proto::{CheckState, worker::CheckItem};

/// Merges the pre-check items of all sources. A warning that a rule matches nothing is kept once, and only if
/// the rule matches nothing on every source.
pub(super) fn merge_rule_warnings(items: Vec<CheckItem>) -> Vec<CheckItem> {
    let has_rule = |item: &CheckItem| !item.rule.is_empty();
    let used: HashSet<String> = items
        .iter()
        .filter(|item| has_rule(item) && item.state() == CheckState::Success)
        .map(|item| item.rule.clone())
        .collect();
    let mut times_given: HashMap<String, usize> = HashMap::new();
    for item in items.iter().filter(|item| has_rule(item)) {
        *times_given.entry(item.rule.clone()).or_default() += 1;
    }

    let mut merged = Vec::new();
    for mut item in items {
        if has_rule(&item) {
            // Only the first item of a rule finds its count, so the later ones are dropped.
            let Some(times) = times_given.remove(&item.rule) else { continue };
            if used.contains(&item.rule) {
                continue;
            }
            if times > 1 {
                item.message.push_str("; the same applies to every source that uses this rule");
            }
        }
        merged.push(item);
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(state: &str, rule: &str, message: &str) -> CheckItem {
        CheckItem { state: state.into(), rule: rule.into(), message: message.into(), ..Default::default() }
    }

    #[test]
    fn a_shared_rule_is_reported_only_if_it_matches_on_no_source() {
        let merged = merge_rule_warnings(vec![
            item("success", "", "map"),
            item("warning", "a", "s1: a matches nothing"),
            item("warning", "b", "s1: b matches nothing"),
            item("warning", "", "s1: something else"),
            item("success", "a", ""),
            item("warning", "b", "s2: b matches nothing"),
            item("warning", "c", "s2: c matches nothing"),
            item("warning", "", "s1: something else"),
        ]);
        let texts: Vec<&str> = merged.iter().map(|item| item.message.as_str()).collect();
        let b = "s1: b matches nothing; the same applies to every source that uses this rule";
        assert_eq!(texts, ["map", b, "s1: something else", "s2: c matches nothing", "s1: something else"]);
    }
}
