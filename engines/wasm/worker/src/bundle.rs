//! Decides whether a script needs bundling, and runs the project's esbuild.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use qd_worker_js::NodeCompat;
use serde::{Deserialize, de::IgnoredAny};

use crate::{
    LoadError, Position, Project,
    dotenv::regex,
    project::{has_extension, is_trusted, read_text},
    source_map::{BUNDLE_NAME, SourceMap},
    watch::Inputs,
    wrangler::Config,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Locations of esbuild below `node_modules`: the project's, wrangler's with npm, and any dependency's with pnpm.
const ESBUILD_DIRS: [&str; 3] = ["esbuild", "wrangler/node_modules/esbuild", ".pnpm/node_modules/esbuild"];
/// wrangler's options. Later ones override them.
const OPTIONS: &str = "--bundle --format=esm --target=es2022 --conditions=workerd,worker,browser \
    --loader:.js=jsx --loader:.mjs=jsx --loader:.cjs=jsx --loader:.txt=text --loader:.html=text --loader:.sql=text \
    --loader:.bin=binary --define:process.env.NODE_ENV=\"development\" \
    --define:globalThis.process.env.NODE_ENV=\"development\" --define:global.process.env.NODE_ENV=\"development\" \
    --loader:.wasm=copy \
    --external:cloudflare:* --sourcemap=external --sources-content=false --log-level=error --color=false";
/// The two files of `next/og`. Every Next.js bundle imports them, but only generating an image uses them.
const NEXT_IMAGE_FILE: &str = r#""[^"]*/@vercel/og/(?:resvg|yoga)\.wasm\?module""#;
const NEXT_IMAGE_EXTERNALS: [&str; 2] = [
    "--external:*/@vercel/og/resvg.wasm?module",
    "--external:*/@vercel/og/yoga.wasm?module",
];
/// Gives CommonJS packages the built-in modules. esbuild's own `require` calls a variable of this name if there is one.
const REQUIRE_BANNER: &str = "--banner:js=import { createRequire as __qdCreateRequire } from 'node:module'; \
    const require = __qdCreateRequire('/');";
/// An import, or something else that only a bundler resolves. It may also match in a comment or a string.
const IMPORT: &str = r#"(?x) (?:from|import\s*\(?) \s* ["'] ([A-Za-z0-9_@./:~\#$?=-]+) ["']
    | require\s*\( | module\.exports | process\.env\.NODE_ENV"#;
/// An error in esbuild's output, with its position if it has one.
const ERROR: &str = r"(?m)^. \[ERROR\] (.*)(?:\n\n +(.+):([0-9]+):([0-9]+):$)?";

/// One module that contains a script and all its imports.
pub(crate) struct Bundle {
    pub(crate) code: String,
    pub(crate) map: SourceMap,
    /// The name under which the code imports each `.wasm` file, and that file.
    pub(crate) wasm_files: Vec<(String, PathBuf)>,
}

/// The way to run a script.
pub(crate) enum Script {
    /// The runtime reads the files. Each entry is an import that it cannot resolve, and the error to report if it has to.
    Plain(Vec<(String, LoadError)>),
    Bundled(Bundle),
}

#[derive(Deserialize)]
struct Metafile {
    inputs: BTreeMap<PathBuf, InputFile>,
    outputs: BTreeMap<PathBuf, OutputFile>,
}

#[derive(Deserialize)]
struct OutputFile {
    inputs: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
struct InputFile {
    imports: Vec<Import>,
}

#[derive(Deserialize)]
struct Import {
    path: String,
}

impl Metafile {
    /// Returns the name that esbuild has given to its copy of each `.wasm` file, and the original.
    fn wasm_files(&self, root: &Path) -> Vec<(String, PathBuf)> {
        let copies = self.outputs.iter().filter(|(path, _)| has_extension(path, &["wasm"]));
        copies
            .filter_map(|(path, output)| {
                let original = output.inputs.keys().next()?.trim_end_matches("?module");
                Some((path.file_name()?.to_str()?.to_owned(), root.join(original)))
            })
            .collect()
    }

    /// Returns the imports, such as `util/strings`, that were taken for a Node.js module because of their first part.
    fn misdirected_imports(&self) -> BTreeSet<&str> {
        let builtins = NodeCompat::Full.bare_modules();
        let imports = self.inputs.values().flat_map(|file| &file.imports);
        let paths = imports.filter_map(|import| import.path.strip_prefix("node:"));
        // The runtime knows these two as other names of its own modules.
        let is_copy = |path: &str| path.ends_with('/') || path.starts_with("process/browser");
        paths
            .filter(|path| path.contains('/') && !is_copy(path) && !builtins.contains(path))
            .collect()
    }
}

impl Config {
    /// Returns the compatibility flags and date.
    pub(crate) fn compatibility(&self) -> (Vec<String>, Option<String>) {
        let flags = self.compatibility_flags.iter().map(|flag| flag.value.clone());
        let date = self.compatibility_date.as_ref().map(|date| date.value.clone());
        (flags.collect(), date)
    }

    fn node_compat(&self) -> NodeCompat {
        let (flags, date) = self.compatibility();
        NodeCompat::from_flags(&flags, date.as_deref())
    }
}

/// Bundles `main` if it needs that.
pub(crate) fn prepare(project: &Project, main: &Path, inputs: &mut Inputs) -> Result<Script, LoadError> {
    let config = &project.config;
    let is_plain = has_extension(main, &["js", "mjs"]);
    if is_plain && config.no_bundle {
        return Ok(Script::Plain(Vec::new()));
    }
    let mut unresolved = Vec::new();
    let is_optional = is_plain && config.define.is_empty() && config.alias.is_empty();
    if is_optional {
        unresolved = scan(main, config.node_compat(), inputs)?;
        if unresolved.is_empty() {
            return Ok(Script::Plain(unresolved));
        }
    }
    match find_esbuild(main.parent().unwrap_or(main)) {
        Some(esbuild) => run(&esbuild, project, main, &BTreeSet::new(), false, inputs).map(Script::Bundled),
        None => {
            inputs.is_incomplete = true;
            match is_optional {
                true => Ok(Script::Plain(unresolved)),
                false => Err(LoadError::new(
                    needs_esbuild(&format!("bundle {}", main.display())),
                    None,
                )),
            }
        }
    }
}

fn needs_esbuild(operation: &str) -> String {
    format!(
        "cannot {operation}: esbuild not found in node_modules or PATH; run `npm install`, or `npm install esbuild`"
    )
}

/// Returns the error for an import that no tool can resolve.
fn refuse_import(specifier: &str, compat: NodeCompat) -> Option<String> {
    let reason = compat.refusal(specifier).filter(|_| is_node_module(specifier))?;
    Some(format!("cannot import `{specifier}`: {reason}"))
}

fn is_node_module(specifier: &str) -> bool {
    specifier.starts_with("node:") || NodeCompat::Full.bare_modules().contains(&specifier)
}

/// Returns the options that leave Node.js modules to the runtime.
fn node_options(compat: NodeCompat) -> Vec<String> {
    let options: &[&str] = match compat {
        NodeCompat::Full => &["--external:node:*", REQUIRE_BANNER],
        NodeCompat::Modules => &["--external:node:*"],
        NodeCompat::AsyncHooks => &["--external:node:async_hooks"],
        _ => &[],
    };
    // As in wrangler, a built-in module takes precedence over a package of the same name.
    let names = compat.bare_modules().into_iter().filter(|name| !name.contains('/'));
    let aliases = names.map(|name| format!("--alias:{name}=node:{name}"));
    options.iter().map(|&option| option.to_owned()).chain(aliases).collect()
}

/// Follows relative imports, and returns those that the runtime cannot resolve.
fn scan(main: &Path, compat: NodeCompat, inputs: &mut Inputs) -> Result<Vec<(String, LoadError)>, LoadError> {
    let imports = regex(IMPORT)?;
    let (mut pending, mut seen, mut unresolved) = (vec![main.to_owned()], BTreeSet::new(), Vec::new());
    while let Some(file) = pending.pop() {
        let text = read_text(&file)?;
        for import in imports.captures_iter(&text) {
            let Some(found) = import.get(1).or(import.get(0)) else {
                continue;
            };
            let specifier = found.as_str();
            if specifier.starts_with("cloudflare:")
                || (is_node_module(specifier) && compat.refusal(specifier).is_none())
            {
                continue;
            }
            let target = file.with_file_name(specifier.trim_end_matches("?module"));
            let is_missing = specifier.starts_with('.') && (target.is_dir() || !inputs.add(&target));
            let is_native = has_extension(&target, &["js", "mjs", "json", "txt", "html", "sql", "bin", "wasm"]);
            if specifier.starts_with('.') && is_native && !is_missing {
                if has_extension(&target, &["js", "mjs"]) && seen.insert(target.canonicalize().ok()) {
                    pending.push(target);
                }
            } else if unresolved.len() < qd_tree::MAX_ERRORS {
                let message = refuse_import(specifier, compat).unwrap_or_else(|| match is_missing && is_native {
                    true => format!("cannot import `{specifier}`: file not found"),
                    false => needs_esbuild(&format!("resolve `{specifier}`")),
                });
                let position = Position::from_offset(&file, &text, found.start());
                unresolved.push((specifier.to_owned(), LoadError::new(message, Some(position))));
            }
        }
    }
    Ok(unresolved)
}

/// Returns the nearest esbuild in `node_modules`, or else the one in PATH.
fn find_esbuild(dir: &Path) -> Option<PathBuf> {
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let modules = dir
        .ancestors()
        .map(|dir| dir.join("node_modules"))
        .filter(|modules| is_trusted(modules));
    let packages = modules.flat_map(|modules| ESBUILD_DIRS.map(|package| modules.join(package)));
    // The package's own file may be a wrapper that needs Node.js. The program is in a package beside it.
    let native = format!("../@esbuild/linux-{arch}/bin/esbuild");
    let installed = packages.flat_map(|package| [package.join(&native), package.join("bin/esbuild")]);
    let path = std::env::var_os("PATH").unwrap_or_default();
    let global = std::env::split_paths(&path)
        .filter(|dir| dir.is_absolute())
        .map(|dir| dir.join("esbuild"));
    installed.chain(global).find(|file| file.is_file())
}

/// Runs esbuild. The imports in `ordinary` are not Node.js modules, although they start with the name of one.
///
/// If a file of `next/og` is missing, it runs again with `stub_images`, which puts empty objects in their place.
fn run(
    esbuild: &Path,
    project: &Project,
    main: &Path,
    ordinary: &BTreeSet<&str>,
    stub_images: bool,
    inputs: &mut Inputs,
) -> Result<Bundle, LoadError> {
    let failed = |cause: io::Error| LoadError::new(format!("cannot run {}: {cause}", esbuild.display()), None);
    let (config, root) = (&project.config, &project.root);
    let scratch = tempfile::tempdir().map_err(failed)?;
    let dir = scratch.path().canonicalize().map_err(failed)?;
    let mut command = Command::new(esbuild);
    command.current_dir(root).arg(main).args(OPTIONS.split(' '));
    command.arg(format!("--outfile={}", dir.join(BUNDLE_NAME).display()));
    command.arg(format!("--metafile={}", dir.join("meta.json").display()));
    command.args(node_options(config.node_compat()));
    if stub_images {
        command.args(NEXT_IMAGE_EXTERNALS);
    }
    command.args(ordinary.iter().map(|path| format!("--alias:{path}={path}")));
    command.args((config.keep_names != Some(false)).then_some("--keep-names"));
    command.args(
        config
            .define
            .iter()
            .map(|(name, value)| format!("--define:{name}={value}")),
    );
    command.args(
        config
            .alias
            .iter()
            .map(|(name, target)| format!("--alias:{name}={target}")),
    );
    command.args(
        config
            .loaders
            .iter()
            .map(|(extension, loader)| format!("--loader:{extension}={loader}")),
    );
    command.args(config.tsconfig.iter().map(|file| format!("--tsconfig={file}")));
    command.args(config.jsx_factory.iter().map(|name| format!("--jsx-factory={name}")));
    command.args(config.jsx_fragment.iter().map(|name| format!("--jsx-fragment={name}")));
    inputs.add(&root.join("package.json"));
    inputs.add(&root.join(config.tsconfig.as_deref().unwrap_or("tsconfig.json")));
    let log = File::create(dir.join("log")).map_err(failed)?;
    if !run_to_end(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log)).map_err(failed)? {
        let log = String::from_utf8_lossy(&fs::read(dir.join("log")).map_err(failed)?).into_owned();
        if !stub_images && regex(&format!("Could not resolve {NEXT_IMAGE_FILE}"))?.is_match(&log) {
            return run(esbuild, project, main, ordinary, true, inputs);
        }
        // A failed build does not list its inputs.
        inputs.is_incomplete = true;
        let errors = parse_errors(&log, root, config.node_compat(), inputs)?;
        return Err(
            LoadError::join(errors).unwrap_or_else(|| failed(io::Error::other(format!("it failed\n{}", log.trim()))))
        );
    }
    let invalid = |error: serde_json::Error| failed(error.into());
    let metafile: Metafile = serde_json::from_str(&read_text(&dir.join("meta.json"))?).map_err(invalid)?;
    let misdirected: BTreeSet<&str> = metafile.misdirected_imports().union(ordinary).copied().collect();
    if misdirected.len() > ordinary.len() {
        return run(esbuild, project, main, &misdirected, stub_images, inputs);
    }
    for file in metafile.inputs.keys() {
        inputs.add(&root.join(file));
    }
    let mut map: SourceMap =
        serde_json::from_str(&read_text(&dir.join(format!("{BUNDLE_NAME}.map")))?).map_err(invalid)?;
    map.resolve_sources(&dir);
    // esbuild makes a Uint8Array of a binary file, where wrangler makes an ArrayBuffer.
    let binary = regex(r#"(?m)(_default[0-9]* = __toBinary[0-9]*\("[A-Za-z0-9+/=]*"\));$"#)?;
    let code = binary
        .replace_all(&read_text(&dir.join(BUNDLE_NAME))?, "$1.buffer;")
        .into_owned();
    let stubbed = regex(&format!("(?m)^import ([A-Za-z0-9_$]+) from {NEXT_IMAGE_FILE};$"))?;
    let code = stubbed.replace_all(&code, "var $1 = {};").into_owned();
    let wasm_files = metafile.wasm_files(root);
    Ok(Bundle { code, map, wasm_files })
}

/// Runs a command with a timeout, and returns whether it succeeded.
fn run_to_end(command: &mut Command) -> io::Result<bool> {
    let (mut child, start) = (command.spawn()?, Instant::now());
    while start.elapsed() < TIMEOUT {
        match child.try_wait()? {
            Some(status) => return Ok(status.success()),
            None => std::thread::sleep(POLL_INTERVAL),
        }
    }
    child.kill().and_then(|()| child.wait())?;
    Err(io::ErrorKind::TimedOut.into())
}

/// Extracts the errors of esbuild's log. The excerpts are left out, because a line of code may contain a secret.
fn parse_errors(log: &str, root: &Path, compat: NodeCompat, inputs: &mut Inputs) -> Result<Vec<LoadError>, LoadError> {
    let mut errors = Vec::new();
    for error in regex(ERROR)?.captures_iter(log) {
        let group = |index| error.get(index).map_or("", |group| group.as_str());
        let position = group(3)
            .parse()
            .ok()
            .zip(group(4).parse::<u32>().ok())
            .map(|(line, column)| {
                let (file, column) = (root.join(group(2)), column.saturating_add(1));
                inputs.add(&file);
                Position { file, line, column }
            });
        let specifier = group(1).split('"').nth(1).unwrap_or_default();
        let refusal = match group(1).split(" \"").next() {
            Some("Could not resolve") if specifier.starts_with(['.', '/']) => refuse_import(specifier, compat),
            Some("Could not resolve") => refuse_import(specifier, compat).or_else(|| {
                Some(format!(
                    "cannot import `{specifier}`: package not found; run `npm install`"
                ))
            }),
            _ => None,
        };
        errors.push(LoadError::new(refusal.as_deref().unwrap_or(group(1)), position));
    }
    Ok(errors)
}
