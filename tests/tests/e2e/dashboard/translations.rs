//! Checks the Chinese translation against the page's source files.

use std::{collections::BTreeSet, fs, path::Path};

use regex::Regex;

fn collect_scripts(dir: &Path, found: &mut Vec<(String, String)>) {
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() {
            collect_scripts(&path, found);
        } else if name.ends_with(".js") {
            found.push((name, fs::read_to_string(path).unwrap()));
        }
    }
}

mod smoke {
    use super::*;

    #[test]
    fn every_text_has_a_chinese_translation_with_the_same_placeholders() {
        let mut files = Vec::new();
        collect_scripts(
            &Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("../raft-master/web"),
            &mut files,
        );
        let (used, pair) = (
            Regex::new(r#"\bt\(\s*"([^"]*)""#).unwrap(),
            Regex::new(r#"(?m)^  (?:"([^"]*)"|(\w+)):\s+"([^"]*)""#).unwrap(),
        );
        let used: BTreeSet<String> =
            files.iter().flat_map(|(_, text)| used.captures_iter(text).map(|c| c[1].to_owned())).collect();
        let value = Regex::new(r"\{\w+\}").unwrap();
        let values = |text: &str| {
            value.find_iter(text).map(|found| found.as_str().to_owned()).collect::<BTreeSet<_>>()
        };
        let mut translated = BTreeSet::new();
        for found in pair.captures_iter(&files.iter().find(|(name, _)| name == "zh.js").unwrap().1) {
            let english = found.get(1).or(found.get(2)).unwrap().as_str();
            assert_eq!(values(english), values(&found[3]), "{english}");
            translated.insert(english.to_owned());
        }
        assert!(used.len() > 200, "too few calls of t() were found");
        let mismatched: Vec<&String> = used.symmetric_difference(&translated).collect();
        assert!(mismatched.is_empty(), "not translated, or not used: {mismatched:?}");
    }
}
