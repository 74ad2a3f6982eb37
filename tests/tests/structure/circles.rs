//! No files of a crate need each other in a circle.

use std::{
    collections::{BTreeSet, HashMap},
    fmt::Write,
    fs,
};

use crate::{
    arrows::{Arrows, arrows},
    modules::Modules,
    workspace,
};

const ADVICE: &str = "\nSo a circle is opened: what two files need goes to a file that needs neither; or the lower file gets as an \
    argument what it took from the higher one; or a function moves to the file whose names it uses.";

#[test]
fn no_files_need_each_other_in_a_circle() {
    let root = workspace();
    let mut report = String::new();
    for folder in members() {
        for start in ["lib.rs", "main.rs"] {
            let source = root.join(&folder).join("src");
            if !source.join(start).exists() {
                continue;
            }
            let modules = Modules::read(start, &|name| fs::read_to_string(source.join(name)).ok());
            let arrows = arrows(&modules);
            for circle in circles(modules.files.len(), &arrows) {
                let path = |file: usize| format!("{folder}/src/{}", modules.files[file]);
                let names: Vec<String> = circle.iter().map(|file| path(*file)).collect();
                let _ = writeln!(report, "\n{} files need each other: {}", circle.len(), names.join(" "));
                for ((from, to), names) in &arrows {
                    if circle.contains(from) && circle.contains(to) {
                        let names: Vec<&str> = names.iter().map(String::as_str).collect();
                        let _ = writeln!(report, "  {} -> {}: {}", path(*from), path(*to), names.join(", "));
                    }
                }
            }
        }
    }
    assert!(report.is_empty(), "{report}{ADVICE}");
}

/// The folders of the workspace's crates.
fn members() -> Vec<String> {
    let text = fs::read_to_string(workspace().join("Cargo.toml")).expect("Cargo.toml of the workspace");
    let list = text.split_once("members = [").and_then(|(_, rest)| rest.split_once(']')).expect("members").0;
    list.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Groups of files that reach each other by arrows.
fn circles(files: usize, arrows: &Arrows) -> Vec<BTreeSet<usize>> {
    let mut next: HashMap<usize, Vec<usize>> = HashMap::new();
    for (from, to) in arrows.keys() {
        next.entry(*from).or_default().push(*to);
    }
    let reached: Vec<BTreeSet<usize>> = (0..files)
        .map(|file| {
            let mut reached = BTreeSet::new();
            let mut open = vec![file];
            while let Some(file) = open.pop() {
                let found = next.get(&file).into_iter().flatten();
                open.extend(found.filter(|next| reached.insert(**next)));
            }
            reached
        })
        .collect();
    let circle = |file: usize| -> BTreeSet<usize> {
        reached[file].iter().copied().filter(|other| reached[*other].contains(&file)).collect()
    };
    let circles: BTreeSet<_> = (0..files).map(circle).filter(|circle| circle.len() > 1).collect();
    circles.into_iter().collect()
}

#[test]
fn circles_are_found() {
    let arrows = [(0, 1), (1, 2), (2, 1), (2, 3), (3, 4), (4, 5), (5, 3), (0, 5)];
    let arrows = arrows.into_iter().map(|arrow| (arrow, BTreeSet::new())).collect();
    assert_eq!(circles(6, &arrows), [BTreeSet::from([1, 2]), BTreeSet::from([3, 4, 5])]);
}
