//! Loads Starlark files and gives the prelude its native functions, as `_qd`.

#![allow(unsafe_code, reason = "starlark's derive macros implement unsafe traits")]

mod load;

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::HashMap,
    rc::Rc,
};

use anyhow::{Context, bail};
use qd_build_graph::Location;
use starlark::{
    ErrorKind, PrintHandler,
    any::ProvidesStaticType,
    codemap::FileSpan,
    environment::{FrozenModule, Globals, GlobalsBuilder, LibraryExtension as Extension, Module},
    eval::Evaluator,
    starlark_module,
    values::{
        Heap, Value,
        dict::{AllocDict, DictRef},
        list_or_tuple::UnpackListOrTuple,
        none::NoneType,
    },
};

use crate::buck::{
    Error,
    child::{Job, Message},
    files::{GLOB_OPTIONS, Project, is_outside, join, parent, read_text},
    object, tools,
};

const PRELUDE_NAME: &str = "<prelude>";
/// One module, so that its files share private names. Its public names are the globals of all build files.
const PRELUDE: &str = concat!(
    include_str!("prelude/core.bzl"),
    include_str!("prelude/actions.bzl"),
    include_str!("prelude/analysis.bzl"),
    include_str!("prelude/general.bzl"),
    include_str!("prelude/configuration.bzl"),
    include_str!("prelude/scripts.bzl"),
    include_str!("prelude/download.bzl"),
    include_str!("prelude/cxx.bzl"),
    include_str!("prelude/prebuilt.bzl"),
    include_str!("prelude/rust.bzl"),
    include_str!("prelude/cargo.bzl"),
    include_str!("prelude/library.bzl"),
);
/// The deepest call stack while a file loads, and during analysis, where each level of dependencies takes a few calls.
const MAX_LOAD_CALLS: usize = 200;
const MAX_ANALYSIS_CALLS: usize = 20_000;

/// The state of one evaluation.
#[derive(ProvidesStaticType)]
struct Session<'a> {
    project: &'a Project,
    job: &'a Job,
    report: &'a dyn Fn(Message),
    prelude: OnceCell<(FrozenModule, Globals)>,
    /// A project's own `prelude.bzl`, whose symbols are visible in its build files.
    custom_prelude: OnceCell<FrozenModule>,
    modules: RefCell<HashMap<String, FrozenModule>>,
    /// The files that are being evaluated, outermost first.
    loading: RefCell<Vec<String>>,
    /// The target that is being analysed.
    target: RefCell<Option<(String, Location)>>,
    listings: RefCell<HashMap<String, Rc<Vec<String>>>>,
    next_id: Cell<u32>,
}

/// Evaluates a job, and returns the result of the prelude's `_list` or `_plan`.
pub(crate) fn evaluate(project: &Project, job: &Job, report: &dyn Fn(Message)) -> Result<serde_json::Value, Error> {
    let session = Session {
        project,
        job,
        report,
        prelude: OnceCell::new(),
        custom_prelude: OnceCell::new(),
        modules: RefCell::default(),
        loading: RefCell::default(),
        target: RefCell::default(),
        listings: RefCell::default(),
        next_id: Cell::new(0),
    };
    session.run().map_err(|error| session.locate(&error))
}

fn base_globals() -> GlobalsBuilder {
    use Extension::*;
    let extensions = [
        StructType, RecordType, EnumType, Map, Filter, Partial, Print, Pprint, Json, Typing, SetType,
    ];
    GlobalsBuilder::extended_by(&extensions).with(type_function)
}

fn user_location(span: &FileSpan) -> Option<Location> {
    let line = u32::try_from(span.resolve_span().begin.line + 1).ok()?;
    (span.filename() != PRELUDE_NAME && !span.filename().ends_with(".rs")).then(|| Location {
        path: span.filename().into(),
        line,
    })
}

impl<'a> Session<'a> {
    fn run(&self) -> starlark::Result<serde_json::Value> {
        let natives = base_globals().with_namespace("_qd", natives).build();
        let prelude = self.evaluate_text(PRELUDE_NAME, PRELUDE.into(), &natives)?;
        let (mut globals, mut symbols) = (base_globals(), Vec::new());
        globals.frozen_heap().add_reference(prelude.frozen_heap());
        for name in prelude.names() {
            symbols.extend(
                prelude
                    .get(&name)
                    .ok()
                    .and_then(|v| Some((name.as_str(), v.value().unpack_frozen()?))),
            );
        }
        let unsupported = prelude.get_any_visibility("_UNSUPPORTED_GLOBALS")?.0;
        let unsupported = DictRef::from_value(unsupported.value()).context("invalid prelude")?;
        let entries = unsupported.iter();
        symbols.extend(entries.filter_map(|(name, value)| Some((name.unpack_str()?, value.unpack_frozen()?))));
        symbols.iter().for_each(|(name, value)| globals.set(name, *value));
        globals.set("native", starlark::values::structs::AllocStruct(symbols));
        let entry = prelude
            .get_any_visibility(if self.job.is_listing { "_list" } else { "_plan" })?
            .0;
        self.prelude.get_or_init(|| (prelude, globals.build()));
        let custom = join(&self.project.config.cells["prelude"].directory, "prelude.bzl");
        if !self.is_bundled(&custom) {
            let module = self.module(&custom).map_err(anyhow::Error::new)?;
            self.custom_prelude.get_or_init(|| module);
        }

        let module = Module::new();
        let mut eval = Evaluator::new(&module);
        eval.extra = Some(self);
        eval.set_print_handler(self);
        eval.set_max_callstack_size(MAX_ANALYSIS_CALLS)?;
        let (
            Job {
                patterns,
                directory,
                includes_tests,
                ..
            },
            config,
        ) = (self.job, &self.project.config);
        let patterns = Vec::from_iter(patterns.iter().map(|pattern| config.resolve_alias(pattern, directory)));
        let request = (
            (patterns, *includes_tests),
            config.owner(directory),
            config.root_cell.as_str(),
        );
        let result = eval.eval_function(
            entry.owned_value(module.frozen_heap()),
            &[module.heap().alloc(request)],
            &[],
        )?;
        Ok(result.to_json_value()?)
    }

    /// Returns whether our prelude stands in for a file. It also replaces a checkout of buck2's prelude.
    fn is_bundled(&self, path: &str) -> bool {
        let Project { config, root, .. } = self.project;
        config.owner(path).0 == "prelude"
            && (config.root().get("external_cells", "prelude").is_some()
                || root
                    .join(&config.cells["prelude"].directory)
                    .join("native.bzl")
                    .exists()
                || !root.join(path).exists())
    }

    fn module(&self, path: &str) -> Result<FrozenModule, Error> {
        let (_, globals) = self
            .prelude
            .get()
            .ok_or_else(|| Error::new("the prelude cannot load files"))?;
        if let Some(module) = self.modules.borrow().get(path) {
            return Ok(module.clone());
        }
        if let Some(start) = self.loading.borrow().iter().position(|file| file == path) {
            return Err(Error::new(format!(
                "load cycle: {} -> {path}",
                self.loading.borrow()[start..].join(" -> ")
            )));
        }
        let text = read_text(&self.project.watch(path));
        let text = text.map_err(|error| Error::new(format!("cannot load {path}: {error}")))?;
        self.loading.borrow_mut().push(path.into());
        self.report_position();
        let module = self
            .evaluate_text(path, text, globals)
            .map_err(|error| self.locate(&error))?;
        self.loading.borrow_mut().pop();
        self.report_position();
        self.modules.borrow_mut().insert(path.into(), module.clone());
        Ok(module)
    }

    fn evaluate_text(&self, path: &str, text: String, globals: &Globals) -> starlark::Result<FrozenModule> {
        let module = Module::new();
        // A build file declares its targets in this dictionary.
        module.set_extra_value(module.heap().alloc(AllocDict::EMPTY));
        self.custom_prelude
            .get()
            .inspect(|prelude| module.import_public_symbols(prelude));
        let syntax = load::parse(path, text)?;
        let loader = load::Loader::new(self, &syntax);
        let mut eval = Evaluator::new(&module);
        eval.extra = Some(self);
        eval.set_loader(&loader);
        eval.set_print_handler(self);
        eval.set_max_callstack_size(MAX_LOAD_CALLS)?;
        eval.eval_module(syntax, globals)?;
        drop(eval);
        let module = module.freeze()?;
        object::check_conditions().map_err(|error| {
            let location = Location {
                path: path.into(),
                line: 1,
            };
            anyhow::Error::new(Error::at(location, error.to_string()))
        })?;
        Ok(module)
    }

    fn report_position(&self) {
        let file = self.loading.borrow().last().map(|path| {
            (
                path.clone(),
                Location {
                    path: path.clone(),
                    line: 1,
                },
            )
        });
        if let Some((subject, location)) = file.or_else(|| self.target.borrow().clone()) {
            (self.report)(Message::Position(subject, location));
        }
    }

    /// Places an error at the innermost line of the project's own files, or else at the current target.
    fn locate(&self, error: &starlark::Error) -> Error {
        if let ErrorKind::Native(cause) | ErrorKind::Other(cause) = error.kind()
            && let Some(located @ Error { location: Some(_), .. }) = cause.downcast_ref()
        {
            return located.clone();
        }
        let text = error.without_diagnostic().to_string();
        let mut message = text.strip_prefix("fail: ").unwrap_or(&text).to_owned();
        if let Some(rest) = message
            .strip_prefix("Variable ")
            .filter(|rest| rest.contains("` not found"))
        {
            message = format!("unknown rule or variable {}", rest.replacen(" not found", "", 1));
        }
        let calls = error
            .call_stack()
            .frames
            .iter()
            .filter_map(|frame| frame.location.as_ref());
        let mut locations: Vec<_> = calls.chain(error.span()).filter_map(user_location).collect();
        if let Some((label, location)) = self
            .target
            .borrow()
            .as_ref()
            .filter(|_| self.loading.borrow().is_empty())
        {
            message = format!("{label}: {message}");
            locations.insert(0, location.clone());
        }
        let location = locations.pop();
        if let Some(Location { path, line }) = locations.first().filter(|outer| Some(*outer) != location.as_ref()) {
            message += &format!(" (from {path}:{line})");
        }
        Error { location, message }
    }

    fn current_file(&self) -> anyhow::Result<String> {
        self.loading
            .borrow()
            .last()
            .cloned()
            .context("this function is not available during analysis")
    }

    fn from_evaluator<'b>(eval: &Evaluator<'_, 'b, 'a>) -> anyhow::Result<&'b Self> {
        eval.extra
            .and_then(|extra| extra.downcast_ref())
            .context("no evaluation is running")
    }
}

impl PrintHandler for Session<'_> {
    fn println(&self, text: &str) -> starlark::Result<()> {
        (self.report)(Message::Print(text.into()));
        Ok(())
    }
}

#[starlark_module]
fn type_function(builder: &mut GlobalsBuilder) {
    fn r#type<'v>(value: Value<'v>) -> anyhow::Result<&'v str> {
        Ok(object::identity(value).map_or(value.get_type(), |identity| &identity.kind))
    }
}

#[starlark_module]
fn natives(builder: &mut GlobalsBuilder) {
    const arch: &str = std::env::consts::ARCH;

    fn object<'v>(kind: &str, fields: Value<'v>, key: Option<&str>, heap: &'v Heap) -> anyhow::Result<Value<'v>> {
        Ok(object::allocate(heap, kind, fields, key))
    }

    fn is_instance<'v>(value: Value<'v>, expected: Value<'v>, heap: &'v Heap) -> anyhow::Result<bool> {
        Ok(starlark::values::typing::TypeCompiled::new(expected, heap)?.matches(value))
    }

    fn unique_id(eval: &mut Evaluator<'_, '_, '_>) -> anyhow::Result<u32> {
        let next = &Session::from_evaluator(eval)?.next_id;
        Ok(next.replace(next.get() + 1))
    }

    /// Returns the current file's declarations, its path, its cell, and its directory in that cell.
    fn file<'v>(eval: &mut Evaluator<'v, '_, '_>) -> anyhow::Result<Value<'v>> {
        let session = Session::from_evaluator(eval)?;
        let file = session.current_file()?;
        let (cell, package) = session.project.config.owner(parent(&file));
        let declarations = eval.module().extra_value().unwrap_or(Value::new_none());
        Ok(eval.heap().alloc((declarations, file.as_str(), (cell, package))))
    }

    fn is_loading(eval: &mut Evaluator<'_, '_, '_>) -> anyhow::Result<bool> {
        Ok(!Session::from_evaluator(eval)?.loading.borrow().is_empty())
    }

    /// Returns whether a regular expression matches a part of a text.
    fn is_match(pattern: &str, text: &str) -> anyhow::Result<bool> {
        Ok(regex::bytes::Regex::new(pattern)?.is_match(text.as_bytes()))
    }

    /// Runs pkg-config, and returns the words that it prints. Its failure is `None` unless it is required.
    fn pkg_config<'v>(
        arguments: UnpackListOrTuple<&str>,
        is_required: bool,
        eval: &mut Evaluator<'v, '_, '_>,
    ) -> anyhow::Result<Value<'v>> {
        match tools::pkg_config(Session::from_evaluator(eval)?.job, &arguments.items) {
            Ok(words) => Ok(eval.heap().alloc(words)),
            Err(error) if is_required => Err(error.into()),
            Err(_) => Ok(Value::new_none()),
        }
    }

    /// Returns the line of the outermost call.
    fn line(eval: &mut Evaluator<'_, '_, '_>) -> anyhow::Result<u32> {
        let frames = eval.call_stack().frames;
        Ok(frames
            .iter()
            .find_map(|frame| user_location(frame.location.as_ref()?))
            .map_or(1, |found| found.line))
    }

    /// Returns the name and directory of a cell, or `None` for an unknown one that is not required.
    fn cell<'v>(
        alias: &str,
        from: &str,
        is_required: bool,
        eval: &mut Evaluator<'v, '_, '_>,
    ) -> anyhow::Result<Value<'v>> {
        match Session::from_evaluator(eval)?.project.config.resolve(alias, from) {
            Ok((name, cell)) => Ok(eval.heap().alloc((name, cell.directory.as_str()))),
            Err(error) if is_required => Err(error.into()),
            Err(_) => Ok(Value::new_none()),
        }
    }

    /// Returns a value of a cell's configuration, or `None`. An empty name means the root cell.
    fn config<'v>(cell: &str, section: &str, key: &str, eval: &mut Evaluator<'v, '_, '_>) -> anyhow::Result<Value<'v>> {
        let config = &Session::from_evaluator(eval)?.project.config;
        config.read_keys.borrow_mut().insert(format!("{section}.{key}"));
        let value = config.cells.get(cell).unwrap_or(config.root()).get(section, key);
        Ok(value.map_or(Value::new_none(), |value| eval.heap().alloc(value)))
    }

    /// Returns the declarations of a directory's build file, or of the file `name` in it. `None` if there is none.
    fn declarations<'v>(
        directory: &str,
        name: Option<&str>,
        eval: &mut Evaluator<'v, '_, '_>,
    ) -> anyhow::Result<Value<'v>> {
        let session = Session::from_evaluator(eval)?;
        let path = name.map_or_else(
            || session.project.build_file(directory),
            |name| Some(join(directory, name)),
        );
        let path = path.filter(|path| session.project.watch(path).is_file() && !session.is_bundled(path));
        let value = path
            .map(|path| session.module(&path))
            .transpose()?
            .and_then(|module| module.owned_extra_value());
        Ok(value.map_or(Value::new_none(), |value| value.owned_value(eval.frozen_heap())))
    }

    fn packages(directory: &str, eval: &mut Evaluator<'_, '_, '_>) -> anyhow::Result<Vec<String>> {
        let project = Session::from_evaluator(eval)?.project;
        Ok(project
            .walk(directory, true)?
            .iter()
            .map(|path| project.config.owner(path).1.into())
            .collect())
    }

    fn glob(
        include: UnpackListOrTuple<&str>,
        exclude: UnpackListOrTuple<&str>,
        eval: &mut Evaluator<'_, '_, '_>,
    ) -> anyhow::Result<Vec<String>> {
        let session = Session::from_evaluator(eval)?;
        let compile = |text: &&str| match glob::Pattern::new(text) {
            Ok(pattern) if !text.is_empty() && join("", text) == *text && !is_outside(text) => Ok(pattern),
            Ok(_) => bail!("invalid glob `{text}`: expected a path in the package, without `.` or `..`"),
            Err(error) => bail!("invalid glob `{text}`: {}", error.msg),
        };
        let include = include.items.iter().map(compile).collect::<Result<Vec<_>, _>>()?;
        let exclude = exclude.items.iter().map(compile).collect::<Result<Vec<_>, _>>()?;
        let file = session.current_file()?;
        let known = session.listings.borrow().get(&file).cloned();
        let files = known.map_or_else(|| session.project.walk(parent(&file), false).map(Rc::new), Ok)?;
        session.listings.borrow_mut().insert(file, files.clone());
        let matches = |set: &[glob::Pattern], path: &str| set.iter().any(|p| p.matches_with(path, GLOB_OPTIONS));
        Ok(files
            .iter()
            .filter(|path| matches(&include, path) && !matches(&exclude, path))
            .cloned()
            .collect())
    }

    fn exists(path: &str, eval: &mut Evaluator<'_, '_, '_>) -> anyhow::Result<bool> {
        Ok(Session::from_evaluator(eval)?.project.watch(path).exists())
    }

    fn has_program(name: &str, eval: &mut Evaluator<'_, '_, '_>) -> anyhow::Result<bool> {
        Ok(tools::find_program(Session::from_evaluator(eval)?.job, name).is_some())
    }

    /// Sets the target that errors refer to. An empty label means none.
    fn enter(label: &str, path: &str, line: u32, eval: &mut Evaluator<'_, '_, '_>) -> anyhow::Result<NoneType> {
        let session = Session::from_evaluator(eval)?;
        object::check_conditions()?;
        session.target.replace((!label.is_empty()).then(|| {
            (
                label.into(),
                Location {
                    path: path.into(),
                    line,
                },
            )
        }));
        session.report_position();
        Ok(NoneType)
    }
}
