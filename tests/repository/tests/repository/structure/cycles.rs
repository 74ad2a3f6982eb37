//! Checks that the top-level directories of each crate, and the files of the load, do not import each other in a cycle.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    sync::LazyLock,
};

use regex::Regex;

use crate::{repository_files, workspace};

/// Maps each directory to the sibling directories that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

#[test]
fn directories_do_not_import_each_other_in_a_cycle() {
    let files = repository_files();
    let crates = files.iter().map(String::as_str).filter(|file| file.ends_with("/src/"));
    let mut cycles = BTreeMap::new();
    for parent in crates {
        let imports = imports_between_children(parent, &files);
        assert!(parent != "worker/core/src/" || !imports.is_empty(), "found no imports in {parent}");
        cycles.insert(parent, only_cycles(imports));
    }
    cycles.retain(|_, imports| !imports.is_empty());
    assert!(cycles.is_empty(), "move what these directories share into a lower module: {cycles:#?}");
}

#[test]
fn files_of_the_load_do_not_import_each_other_in_a_cycle() {
    let files = repository_files();
    let modules: BTreeMap<&str, &String> = (files.iter())
        .filter(|file| file.starts_with("worker/load/src/"))
        .filter_map(|file| Some((file.strip_suffix(".rs")?.trim_end_matches("/mod"), file)))
        .collect();
    let mut imports = Imports::new();
    for (module, file) in &modules {
        let code = fs::read_to_string(workspace().join(file)).expect("a source file");
        let paths = imported_paths(file, &code);
        // An item belongs to the module before its name, and a module that is named alone is imported itself.
        let is_last = |path: &&String| !paths.iter().any(|longer| longer.starts_with(&format!("{path}/")));
        let owners = paths.iter().filter(is_last).filter_map(|path| {
            let mut ancestors = Path::new(path).ancestors().filter_map(Path::to_str);
            ancestors.find(|ancestor| modules.contains_key(ancestor))
        });
        imports.insert((*module).to_owned(), owners.filter(|to| to != module).map(str::to_owned).collect());
    }
    assert!(
        imports["worker/load/src/rounds/settle"].contains("worker/load/src/rounds/state"),
        "{imports:#?}"
    );
    let cycles = only_cycles(imports);
    assert!(cycles.is_empty(), "move what these files share into a lower module: {cycles:#?}");
}

fn imports_between_children(parent: &str, files: &[String]) -> Imports {
    let mut imports = Imports::new();
    for file in files.iter().filter(|file| file.ends_with(".rs") && !file.ends_with("tests.rs")) {
        let Some((from, _)) = file.strip_prefix(parent).and_then(|rest| rest.split_once('/')) else {
            continue;
        };
        let code = fs::read_to_string(workspace().join(file)).expect("a source file");
        for path in imported_paths(file, &code) {
            let to = path.strip_prefix(parent).and_then(|rest| rest.split('/').next());
            imports
                .entry(from.to_owned())
                .or_default()
                .extend(to.filter(|to| *to != from).map(str::to_owned));
        }
    }
    imports.retain(|_, targets| !targets.is_empty());
    imports
}

/// Resolves the `crate::` and `super::` paths of a file, except in comments and unit tests, to repository paths.
fn imported_paths(file: &str, code: &str) -> Vec<String> {
    static TOKEN: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"//.*|\w+(::\{?)?|\}").expect("a valid pattern"));
    let module: Vec<&str> = file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    let root = &module[..=module.iter().position(|name| *name == "src").expect("a file in src")];
    let code = code.split("mod tests {").next().unwrap_or_default();
    let (mut paths, mut open_groups, mut path) = (Vec::new(), Vec::new(), Vec::new());
    for token in TOKEN.find_iter(code).map(|token| token.as_str()) {
        match token.trim_end_matches([':', '{']) {
            "}" => drop(open_groups.pop()),
            "crate" => path = root.to_vec(),
            "self" if token != "self" => path = module.clone(),
            "super" if path.is_empty() => path = module[..module.len() - 1].to_vec(),
            "super" => drop(path.pop()),
            _ if path.is_empty() => continue,
            name => {
                path.push(name);
                paths.push(path.join("/"));
            }
        }
        if token.ends_with('{') {
            open_groups.push(path.clone());
        } else if !token.ends_with("::") {
            path = open_groups.last().cloned().unwrap_or_default();
        }
    }
    paths
}

/// Repeatedly removes the directories that import nothing or are not imported, which leaves the cycles.
fn only_cycles(mut imports: Imports) -> Imports {
    loop {
        let previous = imports.clone();
        imports.retain(|from, targets| {
            targets.retain(|to| previous.contains_key(to));
            !targets.is_empty() && previous.values().any(|targets| targets.contains(from))
        });
        if imports == previous {
            return imports;
        }
    }
}

#[test]
fn imports_and_cycles_are_detected() {
    let code = "use crate::{a::{X}, b}; // crate::c\nuse std::{d}; fn f() { super::super::e(g) }";
    assert_eq!(imported_paths("src/u/v.rs", code), ["src/a", "src/a/X", "src/b", "src/e"]);
    let edges = [("a", "b"), ("b", "c"), ("c", "b"), ("d", "e")];
    let imports = edges.map(|(from, to)| (from.to_owned(), BTreeSet::from([to.to_owned()])));
    assert!(only_cycles(imports.into()).keys().eq(["b", "c"]));
}
