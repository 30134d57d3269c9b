//! Lists what callers may rely on, one line for each promise. A compatible change only adds lines.

use std::collections::{BTreeMap, BTreeSet};

use syn::{Attribute, Fields, ImplItem, Item, TraitItem, punctuated::Punctuated};

use crate::{
    modules::{Modules, Segments, declaration, is_for_tests, is_public, join},
    signature::{of_bounds, of_function, of_generics, of_path, of_type},
};

/// Pairs of a member's path below an item, such as `::new` or nothing, and its promise.
type Promises = Vec<(String, String)>;

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes.iter().any(|a| a.path().is_ident("non_exhaustive"))
}

fn listed(names: impl IntoIterator<Item = String>) -> String {
    let sorted: BTreeSet<_> = names.into_iter().collect();
    format!("{{{}}}", Vec::from_iter(sorted).join(", "))
}

fn member(name: &syn::Ident, promises: impl IntoIterator<Item = String>) -> Promises {
    promises
        .into_iter()
        .map(|promise| (format!("::{name}"), promise))
        .collect()
}

fn derived(attributes: &[Attribute]) -> impl Iterator<Item = (String, String)> {
    let lists = attributes.iter().filter(|a| a.path().is_ident("derive"));
    let parsed = lists.filter_map(|a| {
        a.parse_args_with(Punctuated::<syn::Path, syn::Token![,]>::parse_terminated)
            .ok()
    });
    parsed
        .flatten()
        .map(|path| (String::new(), format!("impl {}", of_path(&path))))
}

/// Returns the promises of a struct's fields, or of those of the variant at `prefix`.
fn of_fields(fields: &Fields, attributes: &[Attribute], prefix: &str, owner: &str) -> Promises {
    let name =
        |(index, field): (usize, &syn::Field)| field.ident.as_ref().map_or(index.to_string(), ToString::to_string);
    let visible = || {
        fields
            .iter()
            .enumerate()
            .filter(|(_, field)| !prefix.is_empty() || is_public(&field.vis))
    };
    let typed = visible().map(|field| (format!("{prefix}.{}", name(field)), of_type(&field.1.ty, owner)));
    let mut all: Promises = typed.collect();
    if is_exhaustive(attributes) && all.len() == fields.len() {
        let promise = match fields {
            Fields::Unit => "no fields".to_owned(),
            _ => format!("only the fields {}", listed(visible().map(name))),
        };
        all.push((prefix.to_owned(), promise));
    }
    all
}

fn of_trait(item: &syn::ItemTrait) -> Promises {
    let head = format!("trait{}:{}", of_generics(&item.generics), of_bounds(&item.supertraits));
    let (mut all, mut required) = (vec![(String::new(), head.trim_end_matches(':').to_owned())], Vec::new());
    for inner in &item.items {
        let (name, promises, has_default) = match inner {
            TraitItem::Fn(i) => (&i.sig.ident, of_function(&i.sig, ""), i.default.is_some()),
            TraitItem::Const(i) => (
                &i.ident,
                vec![format!("const {}", of_type(&i.ty, ""))],
                i.default.is_some(),
            ),
            TraitItem::Type(i) => (
                &i.ident,
                vec![format!("type:{}", of_bounds(&i.bounds))],
                i.default.is_some(),
            ),
            _ => continue,
        };
        all.extend(member(name, promises));
        required.extend((!has_default).then(|| name.to_string()));
    }
    all.push((String::new(), format!("requires only {}", listed(required))));
    all
}

fn of_item(item: &Item, owner: &str) -> Promises {
    let own = |promise| vec![(String::new(), promise)];
    match item {
        Item::Fn(i) => of_function(&i.sig, "").into_iter().flat_map(own).collect(),
        Item::Const(i) => own(format!("const {}", of_type(&i.ty, ""))),
        Item::Static(i) => own(format!("static {}", of_type(&i.ty, ""))),
        Item::Type(i) => own(format!("type{} = {}", of_generics(&i.generics), of_type(&i.ty, ""))),
        Item::Trait(i) => of_trait(i),
        Item::Struct(i) => {
            let mut all = own(format!("struct{}", of_generics(&i.generics)));
            all.extend(derived(&i.attrs).chain(of_fields(&i.fields, &i.attrs, "", owner)));
            all
        }
        Item::Enum(i) => {
            let mut all = own(format!("enum{}", of_generics(&i.generics)));
            all.extend(derived(&i.attrs));
            for variant in &i.variants {
                let prefix = format!("::{}", variant.ident);
                all.extend(of_fields(&variant.fields, &variant.attrs, &prefix, owner));
                all.extend((!is_exhaustive(&variant.attrs)).then(|| (prefix, "variant".to_owned())));
            }
            if is_exhaustive(&i.attrs) {
                let names = i.variants.iter().map(|variant| variant.ident.to_string());
                all.extend(own(format!("only the variants {}", listed(names))));
            }
            all
        }
        _ => Vec::new(),
    }
}

fn segments(path: &syn::Path) -> Segments {
    path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}

fn of_impl(block: &syn::ItemImpl, owner: &str) -> Promises {
    if let Some((_, path, _)) = &block.trait_ {
        // A derived implementation has no lifetime to show, and a written one may replace it.
        return vec![(String::new(), format!("impl {}", of_path(path).replace("<'de>", "")))];
    }
    let of_member = |item: &ImplItem| match item {
        ImplItem::Fn(i) if is_public(&i.vis) && !is_for_tests(&i.attrs) => {
            member(&i.sig.ident, of_function(&i.sig, owner))
        }
        ImplItem::Const(i) if is_public(&i.vis) => member(&i.ident, [format!("const {}", of_type(&i.ty, owner))]),
        _ => Vec::new(),
    };
    block.items.iter().flat_map(of_member).collect()
}

/// Returns the promises of every definition that is `pub`.
fn by_definition(modules: &Modules) -> BTreeMap<Segments, Promises> {
    let mut all = BTreeMap::<_, Promises>::new();
    for (path, module) in &modules.all {
        for item in &module.items {
            if let Some((name, true)) = declaration(item) {
                let definition = join(path, &name);
                all.entry(definition).or_default().extend(of_item(item, &name));
            }
        }
    }
    let exported: BTreeSet<Segments> = all.keys().cloned().collect();
    let is_private =
        |definition: &Segments| modules.all.contains_key(&definition[..1]) && !exported.contains(definition);
    for (path, module) in &modules.all {
        for item in &module.items {
            let Item::Impl(block) = item else { continue };
            let syn::Type::Path(ty) = &*block.self_ty else { continue };
            let traits = block
                .trait_
                .iter()
                .flat_map(|(_, name, _)| modules.resolve(path, &segments(name)));
            if is_for_tests(&block.attrs) || traits.into_iter().any(|definition| is_private(&definition)) {
                continue;
            }
            for definition in modules.resolve(path, &segments(&ty.path)) {
                if let Some(promises) = all.get_mut(&definition) {
                    promises.extend(of_impl(block, &of_path(&ty.path)));
                }
            }
        }
    }
    all
}

/// Returns each alias that only gives a type another name, with that type's definition.
fn aliases(modules: &Modules) -> BTreeMap<Segments, Segments> {
    let mut all = BTreeMap::new();
    for (path, module) in &modules.all {
        for item in &module.items {
            let Item::Type(alias) = item else { continue };
            let syn::Type::Path(ty) = &*alias.ty else { continue };
            let argument_count = ty.path.segments.last().map_or(0, |last| match &last.arguments {
                syn::PathArguments::AngleBracketed(arguments) => arguments.args.len(),
                _ => 0,
            });
            if argument_count == alias.generics.params.len() {
                let targets = modules.resolve(path, &segments(&ty.path));
                all.extend(
                    targets
                        .into_iter()
                        .map(|target| (join(path, &alias.ident.to_string()), target)),
                );
            }
        }
    }
    all
}

/// The exported items of a checkout.
pub(crate) struct Snapshot {
    /// `PATH: PROMISE` for every path that a caller can write.
    pub(crate) lines: BTreeSet<String>,
    /// Pairs of an exported name and the name of its definition, where they differ.
    pub(crate) other_names: BTreeSet<(String, String)>,
}

pub(crate) fn promises(modules: &Modules) -> Snapshot {
    let (definitions, aliases) = (by_definition(modules), aliases(modules));
    let (mut lines, mut other_names) = (BTreeSet::new(), BTreeSet::new());
    let crates = modules.all.keys().filter(|path| path.len() == 1);
    let mut pending: Vec<_> = crates.map(|path| (path[0].clone(), vec![path.clone()])).collect();
    while let Some((prefix, ancestors)) = pending.pop() {
        for (name, definition) in ancestors.last().into_iter().flat_map(|scope| modules.exports(scope)) {
            let path = format!("{prefix}::{name}");
            let promises = definitions.get(&definition);
            let target = aliases.get(&definition);
            let defined_name = target.unwrap_or(&definition).last().filter(|defined| **defined != name);
            other_names.extend(defined_name.map(|defined| (name, defined.clone())));
            let own = promises
                .into_iter()
                .chain(target.and_then(|target| definitions.get(target)))
                .flatten();
            lines.extend(own.map(|(member, promise)| format!("{path}{member}: {promise}")));
            if !modules.all.contains_key(&definition) {
                lines.extend(
                    promises
                        .is_none()
                        .then(|| format!("{path}: use {}", definition.join("::"))),
                );
            } else if (promises.is_some() || definition.len() == 1) && !ancestors.contains(&definition) {
                pending.push((path, [ancestors.clone(), vec![definition]].concat()));
            }
        }
    }
    Snapshot { lines, other_names }
}
