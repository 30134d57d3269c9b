//! Reads the modules of a checkout's libraries, and resolves the paths in them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    path::Path,
};

use anyhow::{Context, Result};
use proc_macro2::TokenStream;
use syn::{Item, UseTree, Visibility};

use crate::expand::expand;

/// A path's segments. A definition's path starts with its crate.
pub(crate) type Segments = Vec<String>;

/// The directories that hold the libraries.
const ROOTS: [&str; 2] = ["app", "engines"];

struct Import {
    /// `None` for a glob.
    name: Option<String>,
    path: Segments,
    is_public: bool,
}

#[derive(Default)]
pub(crate) struct Module {
    pub(crate) items: Vec<Item>,
    imports: Vec<Import>,
}

#[derive(Default)]
pub(crate) struct Modules {
    pub(crate) all: BTreeMap<Segments, Module>,
    macros: HashMap<String, TokenStream>,
}

pub(crate) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

pub(crate) fn join(module: &[String], name: &str) -> Segments {
    [module, &[name.to_owned()]].concat()
}

pub(crate) fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    let mut lists = attributes.iter().filter_map(|a| a.meta.require_list().ok());
    lists.any(|list| list.path.is_ident("cfg") && list.tokens.to_string() == "test")
}

/// Returns the name that an item defines, and whether it is `pub`.
pub(crate) fn declaration(item: &Item) -> Option<(String, bool)> {
    let (name, visibility, attributes) = match item {
        Item::Const(i) => (&i.ident, &i.vis, &i.attrs),
        Item::Enum(i) => (&i.ident, &i.vis, &i.attrs),
        Item::Fn(i) => (&i.sig.ident, &i.vis, &i.attrs),
        Item::Mod(i) => (&i.ident, &i.vis, &i.attrs),
        Item::Static(i) => (&i.ident, &i.vis, &i.attrs),
        Item::Struct(i) => (&i.ident, &i.vis, &i.attrs),
        Item::Trait(i) => (&i.ident, &i.vis, &i.attrs),
        Item::Type(i) => (&i.ident, &i.vis, &i.attrs),
        _ => return None,
    };
    (!is_for_tests(attributes)).then(|| (name.to_string(), is_public(visibility)))
}

fn add_imports(tree: &UseTree, prefix: &[String], is_public: bool, imports: &mut Vec<Import>) {
    let (original, name) = match tree {
        UseTree::Path(path) => {
            return add_imports(&path.tree, &join(prefix, &path.ident.to_string()), is_public, imports);
        }
        UseTree::Group(group) => {
            return group
                .items
                .iter()
                .for_each(|t| add_imports(t, prefix, is_public, imports));
        }
        UseTree::Glob(_) => {
            return imports.push(Import {
                name: None,
                path: prefix.to_vec(),
                is_public,
            });
        }
        UseTree::Name(name) => (name.ident.to_string(), None),
        UseTree::Rename(rename) => (rename.ident.to_string(), Some(rename.rename.to_string())),
    };
    let path = if original == "self" {
        prefix.to_vec()
    } else {
        join(prefix, &original)
    };
    let name = name.or_else(|| path.last().cloned());
    imports.push(Import { name, path, is_public });
}

impl Modules {
    pub(crate) fn read(checkout: &Path) -> Result<Self> {
        let mut modules = Self::default();
        for root in ROOTS
            .map(|name| checkout.join(name))
            .iter()
            .filter(|root| root.is_dir())
        {
            modules.read_packages(root)?;
        }
        Ok(modules)
    }

    fn read_packages(&mut self, directory: &Path) -> Result<()> {
        let manifest = directory.join("Cargo.toml");
        if let Ok(text) = fs::read_to_string(&manifest) {
            let table: toml::Table = text.parse().with_context(|| manifest.display().to_string())?;
            let text_at = |section, key| table.get(section)?.get(key)?.as_str();
            let root = directory.join(text_at("lib", "path").unwrap_or("src/lib.rs"));
            if let Some(name) = text_at("package", "name").filter(|_| root.is_file()) {
                self.read_file(&root, root.parent().unwrap_or(directory), &[name.replace('-', "_")])?;
            }
        }
        for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() && !["src", "tests", "target"].iter().any(|name| entry.file_name() == *name)
            {
                self.read_packages(&entry.path())?;
            }
        }
        Ok(())
    }

    /// Reads the module at `path`, whose submodules are in `directory`.
    fn read_file(&mut self, file: &Path, directory: &Path, path: &[String]) -> Result<()> {
        let place = || file.display().to_string();
        let parsed = syn::parse_file(&fs::read_to_string(file).with_context(place)?).with_context(place)?;
        self.add_items(parsed.items, directory, path).with_context(place)
    }

    fn add_items(&mut self, items: Vec<Item>, directory: &Path, path: &[String]) -> Result<()> {
        self.all.entry(path.to_vec()).or_default();
        for mut item in items {
            match &mut item {
                Item::Mod(module) if !is_for_tests(&module.attrs) => {
                    let name = module.ident.to_string();
                    let (inner, path) = (directory.join(name.trim_start_matches("r#")), join(path, &name));
                    match module.content.take() {
                        Some((_, items)) => self.add_items(items, &inner, &path)?,
                        None if inner.join("mod.rs").is_file() => {
                            self.read_file(&inner.join("mod.rs"), &inner, &path)?
                        }
                        None => self.read_file(&inner.with_extension("rs"), &inner, &path)?,
                    }
                }
                Item::Macro(call) if !is_for_tests(&call.attrs) => self.add_macro(call, directory, path)?,
                _ => {}
            }
            let module = self.all.entry(path.to_vec()).or_default();
            match item {
                Item::Use(import) if is_for_tests(&import.attrs) => {}
                Item::Use(import) => add_imports(&import.tree, &[], is_public(&import.vis), &mut module.imports),
                item => module.items.push(item),
            }
        }
        Ok(())
    }

    fn add_macro(&mut self, call: &syn::ItemMacro, directory: &Path, path: &[String]) -> Result<()> {
        if let Some(name) = &call.ident {
            self.macros.insert(name.to_string(), call.mac.tokens.clone());
            return Ok(());
        }
        let name = call
            .mac
            .path
            .segments
            .last()
            .map(|s| s.ident.to_string())
            .unwrap_or_default();
        let bitflags = quote::quote! {
            ($(#[$a:meta])* $v:vis struct $name:ident: $bits:ty { $($(#[$b:meta])* const $flag:ident = $value:expr;)* }) => {
                $(#[$a])* $v struct $name($bits);
                impl $name { $(pub const $flag: Self = $value;)* }
            }
        };
        // The other macros of other crates, such as `thread_local!`, export nothing here.
        let Some(rules) = self.macros.get(&name).or((name == "bitflags").then_some(&bitflags)) else {
            return Ok(());
        };
        let place = || format!("cannot expand {name}!");
        let file: syn::File = syn::parse2(expand(rules, &call.mac.tokens).with_context(place)?).with_context(place)?;
        self.add_items(file.items, directory, path)
    }

    /// Returns the definitions that `path` names in `module`: several if a module and a function share the name.
    /// A path into another project's crate is returned as it is.
    pub(crate) fn resolve(&self, module: &[String], path: &[String]) -> BTreeSet<Segments> {
        self.resolve_path(module, path, &mut Vec::new())
    }

    /// `pending` has the lookups that are in progress, because imports may form cycles.
    fn resolve_path(&self, module: &[String], path: &[String], pending: &mut Vec<Segments>) -> BTreeSet<Segments> {
        let mut found = BTreeSet::from([module.to_vec()]);
        for (index, name) in path.iter().enumerate() {
            let mut step = |scope: &Segments| match name.as_str() {
                "self" => BTreeSet::from([scope.clone()]),
                "crate" => BTreeSet::from([scope[..1].to_vec()]),
                "super" => BTreeSet::from([scope[..scope.len() - 1].to_vec()]),
                _ if self.all.contains_key(scope) => self.lookup(scope, name, pending),
                _ => BTreeSet::from([join(scope, name)]),
            };
            // A function of the same name as a module has no members.
            if found.iter().any(|scope| self.all.contains_key(scope)) {
                found.retain(|scope| self.all.contains_key(scope));
            }
            found = found.iter().flat_map(&mut step).collect();
            if index == 0 && found.is_empty() {
                found.insert(vec![name.clone()]);
            }
        }
        found
    }

    fn lookup(&self, scope: &[String], name: &str, pending: &mut Vec<Segments>) -> BTreeSet<Segments> {
        let (key, mut found) = (join(scope, name), BTreeSet::new());
        let Some(module) = self.all.get(scope) else {
            return found;
        };
        if module
            .items
            .iter()
            .filter_map(declaration)
            .any(|(defined, _)| defined == name)
        {
            found.insert(key.clone());
        }
        if pending.contains(&key) {
            return found;
        }
        pending.push(key);
        for import in module
            .imports
            .iter()
            .filter(|import| import.name.as_deref() == Some(name))
        {
            found.extend(self.resolve_path(scope, &import.path, pending));
        }
        for glob in module.imports.iter().filter(|import| import.name.is_none()) {
            if found.is_empty() {
                for source in self.resolve_path(scope, &glob.path, pending) {
                    found.extend(self.lookup(&source, name, pending));
                }
            }
        }
        pending.pop();
        found
    }

    /// Returns the names that `scope` exports, each with a definition.
    pub(crate) fn exports(&self, scope: &[String]) -> BTreeSet<(String, Segments)> {
        let Some(module) = self.all.get(scope) else {
            return BTreeSet::new();
        };
        let defined = module
            .items
            .iter()
            .filter_map(declaration)
            .filter(|(_, is_public)| *is_public);
        let mut all: BTreeSet<_> = defined.map(|(name, _)| (name.clone(), join(scope, &name))).collect();
        for import in module.imports.iter().filter(|import| import.is_public) {
            for target in self.resolve(scope, &import.path) {
                match &import.name {
                    Some(name) => all.extend([(name.clone(), target)]),
                    None if self.all.contains_key(&target) => all.extend(self.exports(&target)),
                    None => all.extend([("*".to_owned(), target)]),
                }
            }
        }
        all
    }
}
