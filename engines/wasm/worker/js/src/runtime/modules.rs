//! Finds and reads a Worker's modules. They are read once, so a restart runs the same code.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use parking_lot::Mutex;
use rquickjs::{
    Ctx, Exception, Module, Result,
    loader::{ImportAttributes, Loader, Resolver},
};

use super::{extension_names, limits, require};
use crate::{LoadError, Location, NodeCompat, WorkerConfig, wasm::WasmModule};

const MAX_MODULE_BYTES: u64 = 64 << 20;
/// The CPU time for compiling at load. Unlike V8, QuickJS compiles every function at once, which takes seconds for the
/// bundle of a large framework.
const COMPILE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Sources {
    directory: PathBuf,
    main: String,
    /// JavaScript by module name, which is a path relative to `directory`.
    modules: BTreeMap<String, String>,
    /// The default exports of the modules that are `.wasm` files.
    wasm_modules: BTreeMap<String, Arc<WasmModule>>,
    /// The files of the modules that a bundler has renamed.
    renamed: BTreeMap<String, PathBuf>,
    files: BTreeSet<PathBuf>,
    /// The position of the latest import that failed, and its error.
    failed_import: Option<(Location, String)>,
    is_running: bool,
    node_compat: NodeCompat,
    cpu_limit: Duration,
}

impl Sources {
    /// Takes the main module's text from `config`, if it has one.
    pub(super) fn new(config: &mut WorkerConfig) -> Self {
        let (source, main) = (config.source.take(), &config.main);
        let name = main.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Sources {
            directory: main.parent().unwrap_or(main).to_owned(),
            modules: source.map(|source| (name.clone(), source)).into_iter().collect(),
            main: name,
            wasm_modules: BTreeMap::new(),
            renamed: config.wasm_files.iter().cloned().collect(),
            files: BTreeSet::new(),
            failed_import: None,
            is_running: false,
            node_compat: config.node_compat(),
            cpu_limit: config.limits.cpu,
        }
    }

    /// Compiles the main module and its imports, and then starts the turn in which they run.
    pub(super) fn declare_main<'js>(this: &Mutex<Self>, ctx: &Ctx<'js>) -> Result<Module<'js>> {
        let name = this.lock().main.clone();
        let read = this.lock().read(&name);
        read.map_err(|error| Exception::throw_message(ctx, &format!("cannot read {name}: {error}")))?;
        let cpu_limit = this.lock().cpu_limit;
        limits::start_turn(cpu_limit.max(COMPILE_TIMEOUT));
        let main = Self::declare(this, ctx, &name);
        limits::start_turn(cpu_limit);
        main
    }

    fn declare<'js>(this: &Mutex<Self>, ctx: &Ctx<'js>, name: &str) -> Result<Module<'js>> {
        // Compiling resolves the module's imports, which locks `this` again.
        let source = this.lock().modules.get(name).cloned().unwrap_or_default();
        crate::web::prepare_regexp(ctx, &source)?;
        let module = Module::declare(ctx.clone(), name, source)?;
        let wasm = this.lock().wasm_modules.get(name).cloned();
        if let Some(wasm) = wasm {
            module.meta()?.set("module", wasm.into_object(ctx)?)?;
        }
        Ok(module)
    }

    /// Returns whether the main module appears to use the service worker syntax. Its exports are known only later.
    pub(super) fn is_service_worker(&self) -> bool {
        self.modules.get(&self.main).is_some_and(|source| {
            source.contains("addEventListener") && !source.contains("export default") && !source.contains("as default")
        })
    }

    /// Returns the files that were read. Later imports cannot leave the main module's directory.
    pub(super) fn finish_loading(&mut self) -> Vec<PathBuf> {
        self.is_running = true;
        self.files()
    }

    /// Returns the files that the load has read or looked for so far.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        self.files.iter().cloned().collect()
    }

    /// Splits an exception's description into its message and its innermost position in a module.
    pub(super) fn error(&mut self, text: &str) -> LoadError {
        let (message, stack) = text.split_once("\n    at ").unwrap_or((text, ""));
        let frame = |frame: &str| {
            // An error's own properties follow its last frame.
            let frame = frame.split(" {").next()?;
            let (rest, column) = frame.trim_end_matches(')').rsplit_once(':')?;
            let (rest, line) = rest.rsplit_once(':')?;
            let name = self
                .modules
                .keys()
                .find(|name| rest == *name || rest.ends_with(&format!("({name}")))?;
            Some(Location {
                file: self.directory.join(name),
                line: line.parse().ok()?,
                column: column.parse().ok()?,
            })
        };
        let location = match &self.failed_import {
            Some((location, error)) if message.ends_with(error) => Some(location.clone()),
            _ => stack.split("\n    at ").find_map(frame),
        };
        let message = message.strip_prefix("Error: ").unwrap_or(message).to_owned();
        LoadError {
            message,
            location,
            files: self.files(),
        }
    }

    fn read(&mut self, name: &str) -> io::Result<()> {
        if self.modules.contains_key(name) {
            return Ok(());
        }
        let renamed = self.renamed.get(name).cloned();
        let path = renamed.unwrap_or_else(|| self.directory.join(name));
        if !self.is_running {
            self.files.insert(path.clone());
        }
        let metadata = fs::metadata(&path)?;
        if !metadata.is_file() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "not a file"));
        } else if metadata.len() > MAX_MODULE_BYTES {
            return Err(io::Error::other("larger than 64 MiB"));
        }
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let source = match path.extension().and_then(|extension| extension.to_str()) {
            Some("wasm") => {
                let module = WasmModule::import(path)?;
                self.wasm_modules.insert(name.to_owned(), module);
                "export default import.meta.module".to_owned()
            }
            Some("ts" | "mts" | "tsx" | "jsx") => return Err(io::Error::other("TypeScript and JSX need esbuild")),
            Some("txt" | "html" | "sql") => format!("export default {}", quoted(&fs::read_to_string(&path)?)),
            Some("bin") => {
                format!(
                    "export default Uint8Array.fromBase64('{}').buffer",
                    BASE64_STANDARD.encode(fs::read(&path)?)
                )
            }
            Some("json") => {
                let text = fs::read_to_string(&path)?;
                let text = text.trim_start_matches('\u{feff}');
                serde_json::from_str::<serde::de::IgnoredAny>(text)?;
                format!("export default JSON.parse({})", quoted(text))
            }
            _ => fs::read_to_string(&path)?,
        };
        self.modules.insert(name.to_owned(), source);
        Ok(())
    }

    /// Returns the name of the built-in module that a specifier stands for, if it stands for one.
    fn resolve_builtin(&self, specifier: &str) -> io::Result<Option<&'static str>> {
        // `buffer/` and `process/browser` select npm's copies of these modules, and a bundle has them as `node:` too.
        let wanted = specifier.trim_end_matches("/browser.js").trim_end_matches("/browser");
        let wanted = wanted.trim_end_matches('/');
        let is_bare = NodeCompat::Full.bare_modules().contains(&wanted);
        let is_node = is_bare || wanted.starts_with("node:");
        if !is_node && !wanted.starts_with("cloudflare:") {
            return Ok(None);
        }
        if let Some(refusal) = self.node_compat.refusal(wanted).filter(|_| is_node) {
            return Err(io::Error::other(refusal));
        }
        let prefix = if is_bare { "node:" } else { "" };
        let name = extension_names().find(|name| name.strip_prefix(prefix) == Some(wanted));
        name.map(Some)
            .ok_or_else(|| io::Error::other("the module is unsupported"))
    }

    /// Reads the module that `importer` calls `specifier`, and returns its name.
    fn resolve(&mut self, importer: &str, specifier: &str) -> io::Result<String> {
        if let Some(name) = self.resolve_builtin(specifier)? {
            return Ok(name.to_owned());
        } else if let Some((scheme, _)) = specifier.split_once(':') {
            return Err(io::Error::other(format!("`{scheme}:` modules are unsupported")));
        } else if !specifier.starts_with("./") && !specifier.starts_with("../") {
            return Err(io::Error::other(
                "only relative imports work without bundling; packages need esbuild",
            ));
        }
        let mut parts: Vec<&str> = importer.split('/').collect();
        parts.pop();
        // wrangler accepts `./x.wasm?module` for `./x.wasm`.
        for part in specifier.trim_end_matches("?module").split('/') {
            match part {
                "" | "." => {}
                ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
                _ => parts.push(part),
            }
        }
        let name = if parts.is_empty() {
            "index".into()
        } else {
            parts.join("/")
        };
        if self.is_running && name.starts_with("..") && !self.modules.contains_key(&name) {
            return Err(io::Error::other(
                "a request cannot import files outside the main module's directory",
            ));
        }
        for name in ["", ".js", ".mjs", "/index.js"].map(|suffix| format!("{name}{suffix}")) {
            match self.read(&name) {
                Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
                result => return result.map(|()| name),
            }
        }
        Err(io::Error::other("file not found"))
    }

    /// Returns the position of the quoted specifier, which QuickJS does not report.
    fn find_import(&self, importer: &str, specifier: &str) -> Option<Location> {
        let source = self.modules.get(importer)?;
        let offset = ['"', '\'']
            .iter()
            .filter_map(|quote| source.find(&format!("{quote}{specifier}{quote}")))
            .min()?;
        let before = &source[..offset];
        let (line, column) = (
            before.split('\n').count(),
            before.rsplit('\n').next()?.chars().count() + 1,
        );
        Some(Location {
            file: self.directory.join(importer),
            line: line as u32,
            column: column as u32,
        })
    }
}

pub(super) struct ModuleLoader(pub(super) Arc<Mutex<Sources>>);

impl Resolver for ModuleLoader {
    fn resolve<'js>(
        &mut self,
        ctx: &Ctx<'js>,
        base: &str,
        name: &str,
        _: Option<ImportAttributes<'js>>,
    ) -> Result<String> {
        let result = self.0.lock().resolve(base, name);
        result.map_err(|error| {
            let message = format!("cannot import `{name}`: {error}");
            let location = self.0.lock().find_import(base, name);
            self.0.lock().failed_import = location.map(|location| (location, message.clone()));
            Exception::throw_message(ctx, &message)
        })
    }
}

impl Loader for ModuleLoader {
    fn load<'js>(&mut self, ctx: &Ctx<'js>, name: &str, _: Option<ImportAttributes<'js>>) -> Result<Module<'js>> {
        if self.0.lock().modules.contains_key(name) {
            Sources::declare(&self.0, ctx, name)
        } else {
            declare_builtin(ctx, name)
        }
    }
}

/// Declares a module with the exports of an extension.
fn declare_builtin<'js>(ctx: &Ctx<'js>, name: &str) -> Result<Module<'js>> {
    let exports = require(ctx, name)?;
    let mut source = "const { exports } = import.meta; export default exports.default ?? exports;".to_owned();
    for (index, key) in exports.keys::<String>().enumerate() {
        let key = key?;
        if key != "default" {
            source += &format!("const e{index} = exports[{key:?}]; export {{ e{index} as {key:?} }};");
        }
    }
    let module = Module::declare(ctx.clone(), name, source)?;
    module.meta()?.set("exports", exports)?;
    Ok(module)
}
