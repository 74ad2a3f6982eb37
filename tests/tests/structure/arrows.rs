//! Which file of a crate needs which other one, and for what.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::{Attribute, ImplItemFn, Item, ItemUse, Macro, Visibility, visit, visit::Visit};

use crate::modules::{Modules, Path, Target, attributes, imports, is_test, text_of};

/// (a file, one that it needs) and the names that it takes from there.
pub type Arrows = BTreeMap<(usize, usize), BTreeSet<String>>;

/// The arrows of a crate. A name leads to the file that defines it, through whichever module it was re-exported;
/// a re-export by itself is none. A method call is none either: the type may have its methods in several files.
pub fn arrows(modules: &Modules) -> Arrows {
    let mut arrows = Arrows::new();
    for (id, module) in modules.all.iter().enumerate() {
        let mut uses = Uses { modules, module: id, arrows: &mut arrows };
        module.items.iter().for_each(|item| uses.visit_item(item));
    }
    arrows
}

struct Uses<'a> {
    modules: &'a Modules,
    module: usize,
    arrows: &'a mut Arrows,
}

impl Uses<'_> {
    fn add(&mut self, targets: Vec<Target>) {
        let from = self.modules.all[self.module].file;
        for target in targets {
            if let Target::Item { file, name } = target
                && file != from
            {
                self.arrows.entry((from, file)).or_default().insert(name);
            }
        }
    }

    fn path(&mut self, path: &[String]) {
        self.add(self.modules.resolve(self.module, path));
    }
}

impl Visit<'_> for Uses<'_> {
    fn visit_item(&mut self, item: &Item) {
        if !is_test(attributes(item)) {
            visit::visit_item(self, item);
        }
    }

    fn visit_impl_item_fn(&mut self, item: &ImplItemFn) {
        if !is_test(&item.attrs) {
            visit::visit_impl_item_fn(self, item);
        }
    }

    fn visit_attribute(&mut self, _: &Attribute) {}

    fn visit_item_use(&mut self, item: &ItemUse) {
        if !matches!(item.vis, Visibility::Inherited) {
            return;
        }
        for (path, _) in imports(&item.tree) {
            let targets = self.modules.resolve(self.module, &path);
            // Of an imported module the paths in the code say what is needed.
            if !targets.iter().any(|target| matches!(target, Target::Module(_))) {
                self.add(targets);
            }
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let names: Path = path.segments.iter().map(|segment| text_of(&segment.ident)).collect();
        self.path(&names);
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &Macro) {
        self.visit_path(&call.path);
        for path in paths_in(call.tokens.clone()) {
            self.path(&path);
        }
    }
}

/// The paths in what a macro is given, which may be no Rust expression.
fn paths_in(tokens: TokenStream) -> Vec<Path> {
    let mut paths = vec![Path::new()];
    // What stands before the token: `.` makes it a field or method, `::` a part of the path.
    let mut before = String::new();
    for token in tokens {
        match token {
            TokenTree::Ident(ident) => {
                if !before.ends_with("::") {
                    paths.push(Path::new());
                }
                if before != "."
                    && let Some(path) = paths.last_mut()
                {
                    path.push(text_of(&ident));
                }
                before.clear();
            }
            TokenTree::Punct(punct) => before.push(punct.as_char()),
            TokenTree::Group(group) => {
                paths.extend(paths_in(group.stream()));
                paths.push(Path::new());
                before.clear();
            }
            TokenTree::Literal(_) => before.clear(),
        }
    }
    paths.retain(|path| !path.is_empty());
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arrows of a crate of these files, as `from > to: names`.
    fn arrows_of(files: &[(&str, &str)]) -> Vec<String> {
        let read = |name: &str| files.iter().find(|file| file.0 == name).map(|file| file.1.to_owned());
        let modules = Modules::read(files[0].0, &read);
        let name = |file: usize| modules.files[file].trim_end_matches(".rs");
        let line = |((from, to), names): (&(usize, usize), &BTreeSet<String>)| {
            let names: Vec<_> = names.iter().map(String::as_str).collect();
            format!("{} > {}: {}", name(*from), name(*to), names.join(" "))
        };
        let mut lines: Vec<_> = arrows(&modules).iter().map(line).collect();
        lines.sort();
        lines
    }

    #[test]
    fn paths_lead_to_the_file_that_defines_the_name() {
        let found = arrows_of(&[
            ("lib.rs", "mod a; mod b; mod shapes; pub use shapes::Shape;"),
            ("a.rs", "use crate::Shape; fn f(x: super::b::Big) { self::g(); b::no(); } fn g() {}"),
            (
                "b.rs",
                "use super::shapes; pub struct Big; impl Big { fn f() { shapes::round::Round::new(); } }",
            ),
            ("shapes/mod.rs", "pub mod round; mod square; pub use square::*;"),
            ("shapes/round.rs", "pub struct Round;"),
            ("shapes/square.rs", "pub enum Shape { A }"),
        ]);
        assert_eq!(found, ["a > b: Big", "a > shapes/square: Shape", "b > shapes/round: Round"]);
    }

    #[test]
    fn a_module_and_a_function_may_have_one_name() {
        let found = arrows_of(&[
            ("main.rs", "mod page; use page::page; fn main() { page(); page::other(); }"),
            ("page.rs", "pub fn page() {} pub fn other() {}"),
        ]);
        assert_eq!(found, ["main > page: other page"]);
    }

    #[test]
    fn what_is_only_in_tests_or_comments_does_not_count() {
        let found = arrows_of(&[
            ("lib.rs", "mod a; mod b; #[cfg(test)] mod tests;"),
            ("a.rs", "/// [`super::b::B`]\npub struct A; #[cfg(test)] mod tests { use crate::b::B; }"),
            ("b.rs", "pub struct B; impl B { #[cfg(test)] fn f(_: crate::a::A) {} }"),
        ]);
        assert_eq!(found, [""; 0]);
    }

    #[test]
    fn imports_in_functions_and_paths_in_macros_count() {
        let found = arrows_of(&[
            ("lib.rs", "mod a; mod b; mod c;"),
            ("a.rs", r#"fn f() { use super::b::Kind::*; println!("{}", x.c(crate::c::WORD)); }"#),
            ("b.rs", "pub enum Kind { One }"),
            ("c.rs", "names! { pub const WORD: &str = \"\"; }"),
        ]);
        assert_eq!(found, ["a > b: Kind", "a > c: WORD"]);
    }

    #[test]
    fn a_re_export_counts_where_its_name_is_used() {
        let found = arrows_of(&[
            ("lib.rs", "mod a; mod b;"),
            ("a.rs", "pub use super::b::{Used, Unused}; fn f() { Used::new(); }"),
            ("b.rs", "pub struct Used; pub struct Unused;"),
        ]);
        assert_eq!(found, ["a > b: Used"]);
    }
}
