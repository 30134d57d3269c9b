//! Parses Starlark files and resolves their `load` statements.

use anyhow::{Context, anyhow};
use starlark::{
    environment::{FrozenModule, Module},
    eval::{Evaluator, FileLoader},
    syntax::{AstModule, Dialect, DialectTypes},
};

use super::{Session, user_location};
use crate::buck::files::{is_outside, join, parent, read_text};

const DIALECT: Dialect = Dialect {
    enable_types: DialectTypes::ParseOnly,
    ..Dialect::AllOptionsInternal
};

/// Parses a file. Annotations are not checked, so those in the syntax of older buck2 releases are replaced.
pub(super) fn parse(path: &str, mut text: String) -> starlark::Result<AstModule> {
    loop {
        let error = match AstModule::parse(path, text.clone(), &DIALECT) {
            Ok(syntax) => return Ok(syntax),
            Err(error) => error,
        };
        let is_annotation = error.without_diagnostic().to_string().contains("in type expression");
        let span = error.span().filter(|_| is_annotation).map(|it| it.span);
        let range = span.map(|span| span.begin().get() as usize..span.end().get() as usize);
        let is_old = |old: &str| (old.starts_with(['"', '\'', '[']) || old.ends_with(".type")) && !old.contains('\n');
        match range.filter(|range| text.get(range.clone()).is_some_and(is_old)) {
            Some(range) => text.replace_range(range, "str"),
            None => return Err(error),
        }
    }
}

/// A symbol in a `load` statement.
struct Import {
    module: String,
    symbol: String,
    /// The statement's `file:line`.
    place: String,
}

/// The loader of one file.
pub(super) struct Loader<'a, 'b> {
    session: &'b Session<'a>,
    imports: Vec<Import>,
}

impl<'a, 'b> Loader<'a, 'b> {
    pub(super) fn new(session: &'b Session<'a>, syntax: &AstModule) -> Self {
        let mut imports = Vec::new();
        for load in syntax.loads() {
            let place = user_location(&load.span).map(|it| format!("{}:{}", it.path, it.line));
            imports.extend(load.symbols.values().map(|symbol| Import {
                module: load.module_id.into(),
                symbol: (*symbol).into(),
                place: place.clone().unwrap_or_default(),
            }));
        }
        Self { session, imports }
    }

    /// Returns a module with the symbols that the file loads from buck2's prelude or from an external cell. Those that
    /// we lack are placeholders, which fail only the targets that use them.
    fn substitute(&self, name: &str, is_prelude: bool) -> starlark::Result<FrozenModule> {
        let (prelude, globals) = self.session.prelude.get().context("the prelude cannot load files")?;
        let (module, fallback) = (Module::new(), prelude.get_any_visibility("_loaded_symbol")?.0);
        let mut eval = Evaluator::new(&module);
        for Import { symbol, place, .. } in self.imports.iter().filter(|import| import.module == name) {
            let value = match globals
                .iter()
                .find(|(global, _)| is_prelude && *global == symbol.as_str())
            {
                Some((_, value)) => value.to_value(),
                None => {
                    let import = module
                        .heap()
                        .alloc(((symbol.as_str(), name), (place.as_str(), is_prelude)));
                    eval.eval_function(fallback.owned_value(module.frozen_heap()), &[import], &[])?
                }
            };
            module.set(symbol, value);
        }
        drop(eval);
        Ok(module.freeze()?)
    }

    /// Returns a module whose `value` is the content of a JSON or TOML file.
    fn data(&self, path: &str) -> starlark::Result<FrozenModule> {
        let invalid = |cause: &dyn std::fmt::Display| anyhow!("cannot load {path}: {cause}");
        let text = read_text(&self.session.project.watch(path)).map_err(|error| invalid(&error))?;
        let value: serde_json::Value = if path.ends_with(".json") {
            serde_json::from_str(&text).map_err(|error| invalid(&error))?
        } else {
            toml::from_str(&text).map_err(|error| invalid(&error.message()))?
        };
        let module = Module::new();
        module.set("value", module.heap().alloc(&value));
        Ok(module.freeze()?)
    }
}

impl FileLoader for Loader<'_, '_> {
    fn load(&self, name: &str) -> starlark::Result<FrozenModule> {
        let (file, config) = (self.session.current_file()?, &self.session.project.config);
        let path = match name.trim_start_matches('@').split_once("//") {
            Some((alias, rest)) => {
                let from = config.owner(&file).0;
                if config.is_external(config.cell_name(alias, from)) {
                    return self.substitute(name, false);
                }
                let (_, cell) = config.resolve(alias, from).map_err(anyhow::Error::new)?;
                join(&cell.directory, &format!("./{}", rest.replace(':', "/")))
            }
            None => join(parent(&file), name.trim_start_matches(':')),
        };
        match path.rsplit('.').next().filter(|_| !is_outside(&path)) {
            Some("bzl") if self.session.is_bundled(&path) => self.substitute(name, true),
            Some("bzl") => Ok(self.session.module(&path).map_err(anyhow::Error::new)?),
            Some("json" | "toml") => self.data(&path),
            _ => Err(anyhow!("cannot load `{name}`: expected a .bzl, .json or .toml file in the project").into()),
        }
    }
}
