//! The modules of one crate, and which file defines a name.

use std::collections::{HashMap, HashSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::{Attribute, Item, ItemUse, Meta, UseTree, visit::Visit};

/// A path as written, such as `super::table::Entry`.
pub type Path = Vec<String>;

/// All modules that are reached from one `lib.rs` or `main.rs`, without those that are only in tests.
#[derive(Default)]
pub struct Modules {
    /// Names of the files, below the folder of the root file.
    pub files: Vec<String>,
    pub all: Vec<Module>,
}

pub struct Module {
    pub file: usize,
    parent: Option<usize>,
    names: HashMap<String, Vec<Name>>,
    /// `use PATH::*`
    globs: Vec<Path>,
    /// Without modules, which are in `Modules::all`.
    pub items: Vec<Item>,
}

/// What a name in a module stands for. One name may be a module and a function.
enum Name {
    Module(usize),
    Item,
    Import(Path),
}

/// What a path leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Module(usize),
    Item { file: usize, name: String },
}

/// Imports that are being followed: module, name and the number of the import among those of that name.
type Followed = HashSet<(usize, String, usize)>;

impl Modules {
    /// Reads a crate from its root file on; `read` gives the text of a file.
    pub fn read(root: &str, read: &dyn Fn(&str) -> Option<String>) -> Self {
        let mut modules = Self::default();
        let text = read(root).unwrap_or_else(|| panic!("{root} is missing"));
        modules.add_file(root.to_owned(), &text, "", None, read);
        modules
    }

    fn add_file(
        &mut self,
        name: String,
        text: &str,
        folder: &str,
        parent: Option<usize>,
        read: &dyn Fn(&str) -> Option<String>,
    ) -> usize {
        let items = syn::parse_file(text).unwrap_or_else(|error| panic!("{name}: {error}")).items;
        self.files.push(name);
        self.add(self.files.len() - 1, items, folder, parent, read)
    }

    /// Adds a module; `folder` is where the files of its child modules are.
    fn add(
        &mut self,
        file: usize,
        items: Vec<Item>,
        folder: &str,
        parent: Option<usize>,
        read: &dyn Fn(&str) -> Option<String>,
    ) -> usize {
        let module = self.all.len();
        let names = HashMap::new();
        self.all.push(Module { file, parent, names, globs: Vec::new(), items: Vec::new() });
        for item in items.into_iter().filter(|item| !is_test(attributes(item))) {
            let Item::Mod(child) = item else {
                self.all[module].add_item(item);
                continue;
            };
            let name = text_of(&child.ident);
            let inner = format!("{folder}{name}/");
            let id = match child.content {
                Some((_, items)) => self.add(file, items, &inner, Some(module), read),
                None => {
                    let candidates = [format!("{folder}{name}.rs"), format!("{inner}mod.rs")];
                    let found = candidates.into_iter().find_map(|path| read(&path).map(|text| (path, text)));
                    let (path, text) =
                        found.unwrap_or_else(|| panic!("no file for module {name} in {folder}"));
                    self.add_file(path, &text, &inner, Some(module), read)
                }
            };
            self.all[module].name(name, Name::Module(id));
        }
        module
    }

    /// Where a path leads that is written in this module. Empty for names of other crates and local variables.
    pub fn resolve(&self, module: usize, path: &[String]) -> Vec<Target> {
        self.follow(module, path, &mut Followed::new())
    }

    fn follow(&self, module: usize, path: &[String], followed: &mut Followed) -> Vec<Target> {
        let Some((first, rest)) = path.split_first() else { return Vec::new() };
        let mut targets = match first.as_str() {
            "crate" => vec![Target::Module(0)],
            _ => self.look_up(module, first, followed),
        };
        for segment in rest {
            // Only a module has names in it; behind a type follow its variants and functions, which are in the same file.
            if targets.iter().any(|target| matches!(target, Target::Module(_))) {
                let modules = targets.into_iter().filter_map(|target| match target {
                    Target::Module(id) => Some(id),
                    Target::Item { .. } => None,
                });
                targets = modules.flat_map(|id| self.look_up(id, segment, followed)).collect();
            }
        }
        targets
    }

    /// What one name means in a module: its own definitions and imports first, then `*` imports.
    fn look_up(&self, id: usize, name: &str, followed: &mut Followed) -> Vec<Target> {
        let module = &self.all[id];
        match name {
            "self" => return vec![Target::Module(id)],
            "super" => return module.parent.map(Target::Module).into_iter().collect(),
            _ => {}
        }
        let mut targets = Vec::new();
        for (i, meaning) in module.names.get(name).into_iter().flatten().enumerate() {
            match meaning {
                Name::Module(id) => targets.push(Target::Module(*id)),
                Name::Item => targets.push(Target::Item { file: module.file, name: name.to_owned() }),
                Name::Import(path) => {
                    // `use page::page` needs the module `page`, and not itself.
                    let key = (id, name.to_owned(), i);
                    if followed.insert(key.clone()) {
                        targets.extend(self.follow(id, path, followed));
                        followed.remove(&key);
                    }
                }
            }
        }
        if targets.is_empty() {
            for (i, path) in module.globs.iter().enumerate() {
                let key = (id, "*".to_owned(), i);
                if followed.insert(key.clone()) {
                    for target in self.follow(id, path, followed) {
                        if let Target::Module(id) = target {
                            targets.extend(self.look_up(id, name, followed));
                        }
                    }
                    followed.remove(&key);
                }
            }
        }
        targets
    }
}

impl Module {
    fn name(&mut self, name: String, meaning: Name) {
        self.names.entry(name).or_default().push(meaning);
    }

    fn add_item(&mut self, item: Item) {
        // Imports inside functions count as the module's.
        Imports(self).visit_item(&item);
        let ident = match &item {
            Item::Const(item) => Some(&item.ident),
            Item::Enum(item) => Some(&item.ident),
            Item::Fn(item) => Some(&item.sig.ident),
            Item::Static(item) => Some(&item.ident),
            Item::Struct(item) => Some(&item.ident),
            Item::Trait(item) => Some(&item.ident),
            Item::Type(item) => Some(&item.ident),
            Item::Union(item) => Some(&item.ident),
            Item::Macro(item) => {
                for name in defined_in(item.mac.tokens.clone()) {
                    self.name(name, Name::Item);
                }
                item.ident.as_ref()
            }
            _ => None,
        };
        if let Some(ident) = ident {
            self.name(text_of(ident), Name::Item);
        }
        self.items.push(item);
    }
}

struct Imports<'a>(&'a mut Module);

impl Visit<'_> for Imports<'_> {
    fn visit_item_use(&mut self, item: &ItemUse) {
        for (path, name) in imports(&item.tree) {
            match name {
                Some(name) => self.0.name(name, Name::Import(path)),
                None => self.0.globs.push(path),
            }
        }
    }
}

/// The paths of a `use`, each with the name that it gets here; without a name for `*`.
pub fn imports(tree: &UseTree) -> Vec<(Path, Option<String>)> {
    fn walk(tree: &UseTree, mut path: Path, all: &mut Vec<(Path, Option<String>)>) {
        let (end, name) = match tree {
            UseTree::Path(tree) => {
                path.push(text_of(&tree.ident));
                return walk(&tree.tree, path, all);
            }
            UseTree::Group(tree) => return tree.items.iter().for_each(|tree| walk(tree, path.clone(), all)),
            UseTree::Glob(_) => return all.push((path, None)),
            UseTree::Name(tree) => (text_of(&tree.ident), text_of(&tree.ident)),
            UseTree::Rename(tree) => (text_of(&tree.ident), text_of(&tree.rename)),
        };
        // `a::{self}` is the module `a`.
        if end != "self" || path.is_empty() {
            path.push(end.clone());
        }
        let name = if name == "self" { path.last().cloned() } else { Some(name) };
        all.push((path, name));
    }
    let mut all = Vec::new();
    walk(tree, Path::new(), &mut all);
    all
}

/// Names that a macro's text defines: those behind `struct`, `enum` and so on.
fn defined_in(tokens: TokenStream) -> Vec<String> {
    const KEYWORDS: [&str; 7] = ["const", "enum", "fn", "static", "struct", "trait", "type"];
    let mut names = Vec::new();
    let mut before = String::new();
    for token in tokens {
        match token {
            TokenTree::Group(group) => names.extend(defined_in(group.stream())),
            TokenTree::Ident(ident) => {
                let name = text_of(&ident);
                if KEYWORDS.contains(&before.as_str()) {
                    names.push(name.clone());
                }
                before = name;
                continue;
            }
            _ => {}
        }
        before.clear();
    }
    names
}

pub fn text_of(ident: &proc_macro2::Ident) -> String {
    ident.to_string().trim_start_matches("r#").to_owned()
}

pub fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(item) => &item.attrs,
        Item::Enum(item) => &item.attrs,
        Item::Fn(item) => &item.attrs,
        Item::Impl(item) => &item.attrs,
        Item::Macro(item) => &item.attrs,
        Item::Mod(item) => &item.attrs,
        Item::Static(item) => &item.attrs,
        Item::Struct(item) => &item.attrs,
        Item::Trait(item) => &item.attrs,
        Item::Type(item) => &item.attrs,
        Item::Use(item) => &item.attrs,
        _ => &[],
    }
}

/// `#[cfg(test)]`, also as one of several conditions that all must hold.
pub fn is_test(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::List(list) if list.path.is_ident("cfg") => {
            let condition = list.tokens.to_string().replace(' ', "");
            condition == "test" || condition.starts_with("all(test,")
        }
        _ => false,
    })
}
