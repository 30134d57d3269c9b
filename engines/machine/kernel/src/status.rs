//! A kernel's release, taint flags, modules and Rust support.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use qd_core::filter::FieldType;
use qd_core::{Bytes, Fields, Schema, ValueRef};
use serde_json::{Value, json};

use crate::report::demangle;
use crate::{Entry, ReportKind, Source, Taint};

const MAX_CONFIG_BYTES: u64 = 4 << 20;
const MAX_MODULES: usize = 4096;

/// A loaded module. A log reveals only its name, its taint flags and sometimes that it has Rust code.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Module {
    /// The name.
    pub name: String,
    /// The size in memory, in bytes.
    pub size: Option<u64>,
    /// The reference count.
    pub references: Option<u64>,
    /// The modules that depend on it.
    pub used_by: Option<Vec<String>>,
    /// The flags with which it taints the kernel.
    pub taint: Option<Taint>,
    /// Whether it has Rust symbols. `None` if its symbols are not visible.
    pub is_rust: Option<bool>,
}

impl Module {
    /// Returns the fields for filters.
    pub fn schema() -> Schema {
        Schema::empty()
            .with("name", FieldType::Keyword, "the module's name")
            .with("language", FieldType::Keyword, "Rust or C")
            .with("size", FieldType::Bytes, "the size in memory")
            .with("references", FieldType::Number, "the reference count")
            .with("tainted", FieldType::Bool, "whether it taints the kernel")
            .with_values("language", ["Rust", "C"])
    }

    /// Returns `Rust` or `C`, if known.
    pub fn language(&self) -> Option<&'static str> {
        self.is_rust.map(|is_rust| if is_rust { "Rust" } else { "C" })
    }

    /// Returns the module as a JSON object. Unknown values are null.
    pub fn to_json(&self) -> Value {
        json!({
            "name": self.name,
            "language": self.language(),
            "size": self.size,
            "references": self.references,
            "taint": self.taint.map(Taint::letters),
            "used_by": self.used_by,
        })
    }
}

impl Fields for Module {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        Some(match name {
            "name" => ValueRef::Str(&self.name),
            "language" => ValueRef::Str(self.language()?),
            "size" => ValueRef::Bytes(Bytes(self.size?)),
            "references" => ValueRef::Uint(self.references?),
            "tainted" => ValueRef::Bool(self.taint?.0 != 0),
            _ => return None,
        })
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        found(&self.name) || self.language().is_some_and(found)
    }
}

/// The facts about a kernel, either from its machine or from its log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KernelStatus {
    /// The release, as `uname -r` prints it.
    pub release: Option<String>,
    /// The taint flags. For a log they are those of its last report.
    pub taint: Option<Taint>,
    /// Whether the kernel was built with `CONFIG_RUST`.
    pub has_rust: Option<bool>,
    /// Where `has_rust` comes from: a file's path, or `the log`.
    pub rust_evidence: Option<String>,
    /// The Rust compiler that built it.
    pub rust_compiler: Option<String>,
    /// The number of Rust symbols in the kernel and its modules. `None` if `/proc/kallsyms` is hidden.
    pub rust_symbols: Option<u64>,
    /// The loaded modules, if known.
    pub modules: Option<Vec<Module>>,
}

impl KernelStatus {
    /// The notice for a host whose `rust_symbols` is `None`.
    pub const HIDDEN_SYMBOLS: &str = "cannot read /proc/kallsyms, so Rust modules cannot be told from C modules";

    /// Returns why `modules` is `None` for a source.
    pub fn explain_missing_modules(source: &Source) -> String {
        match source {
            Source::Host => "cannot read /proc/modules".to_owned(),
            _ => format!(
                "the log of {} lists no modules; only an oops or a warning does",
                source.name()
            ),
        }
    }

    /// Reads the running kernel's state from `proc`, `boot` and `lib` below `root`, which is normally `/`. Listing the
    /// symbols takes the kernel about a tenth of a second.
    pub fn read(root: &Path) -> KernelStatus {
        let release = fs::read_to_string(root.join("proc/sys/kernel/osrelease"));
        let mut status = KernelStatus {
            release: release.ok().map(|release| release.trim().to_owned()),
            taint: read_taint(root),
            modules: read_modules(root),
            ..KernelStatus::default()
        };
        status.read_symbols(root);
        status.read_config(root);
        status
    }

    /// Updates the taint flags and modules. The symbols are only read again if other modules are loaded.
    pub fn refresh(&mut self, root: &Path) {
        let mut modules = read_modules(root);
        let (old, new) = (self.modules.iter().flatten(), modules.iter().flatten());
        if old.map(|module| &module.name).ne(new.map(|module| &module.name)) {
            *self = KernelStatus::read(root);
            return;
        }
        for (new, old) in modules.iter_mut().flatten().zip(self.modules.iter().flatten()) {
            new.is_rust = old.is_rust;
        }
        (self.taint, self.modules) = (read_taint(root), modules);
    }

    /// Adds what an entry of a log reveals. A boot message discards what was known before.
    pub fn observe(&mut self, entry: &Entry) {
        let Some(report) = &entry.report else {
            if let Some(banner) = entry.message().strip_prefix("Linux version ") {
                *self = KernelStatus::default();
                self.release = banner.split(' ').next().map(str::to_owned);
            }
            return;
        };
        if report.release.is_some() && report.release != self.release {
            *self = KernelStatus::default();
            self.release.clone_from(&report.release);
        }
        self.taint = report.taint.or(self.taint);
        if let Some(names) = &report.modules {
            let known = self.modules.take().unwrap_or_default();
            let module = |text: &String| {
                let (name, letters) = text.split_once('(').unwrap_or((text, ""));
                Module {
                    name: name.to_owned(),
                    taint: Some(Taint::from_letters(letters)),
                    is_rust: known
                        .iter()
                        .find(|module| module.name == name)
                        .and_then(|module| module.is_rust),
                    ..Module::default()
                }
            };
            self.modules = Some(names.iter().take(MAX_MODULES).map(module).collect());
        }
        let rust_frames = || report.frames.iter().filter(|frame| frame.is_rust());
        if report.kind == ReportKind::RustPanic || rust_frames().next().is_some() {
            (self.has_rust, self.rust_evidence) = (Some(true), Some("the log".to_owned()));
        }
        for name in rust_frames().filter_map(|frame| frame.module.as_ref()) {
            let modules = self.modules.get_or_insert_default();
            if let Some(module) = modules.iter_mut().find(|module| module.name == *name) {
                module.is_rust = Some(true);
            } else if modules.len() < MAX_MODULES {
                modules.push(Module {
                    name: name.clone(),
                    is_rust: Some(true),
                    ..Module::default()
                });
            }
        }
    }

    /// Returns the names of the modules that are known to have Rust code.
    pub fn rust_modules(&self) -> Vec<&str> {
        let modules = self
            .modules
            .iter()
            .flatten()
            .filter(|module| module.is_rust == Some(true));
        modules.map(|module| module.name.as_str()).collect()
    }

    /// Returns labels and values for display. Unknown values are dashes.
    pub fn details(&self) -> Vec<(&'static str, String)> {
        let rust = self.has_rust.zip(self.rust_evidence.as_ref());
        let rust =
            rust.map(|(has_rust, evidence)| format!("{} (from {evidence})", if has_rust { "yes" } else { "no" }));
        let modules = self.modules.as_ref();
        let names = Some(self.rust_modules().join(" ")).filter(|names| !names.is_empty());
        let is_known = modules.is_some_and(|modules| modules.iter().all(|module| module.is_rust.is_some()));
        let details = [
            ("release", self.release.clone()),
            ("taint", self.taint.map(|taint| taint.to_string())),
            ("modules", modules.map(|modules| modules.len().to_string())),
            ("CONFIG_RUST", rust),
            ("rustc", self.rust_compiler.clone()),
            ("Rust symbols", self.rust_symbols.map(|count| count.to_string())),
            ("Rust modules", names.or(is_known.then(|| "none".to_owned()))),
        ];
        details
            .map(|(label, value)| (label, value.unwrap_or_else(|| "-".to_owned())))
            .into()
    }

    /// Returns the status as a JSON object. Unknown values are null.
    pub fn to_json(&self) -> Value {
        let meanings = |taint: Taint| Vec::from_iter(taint.flags().map(|(_, meaning)| meaning));
        json!({
            "release": self.release,
            "taint": self.taint.map(Taint::letters),
            "taint_reasons": self.taint.map(meanings),
            "modules": self.modules.as_ref().map(Vec::len),
            "rust": {
                "enabled": self.has_rust,
                "evidence": self.rust_evidence,
                "compiler": self.rust_compiler,
                "symbols": self.rust_symbols,
                "modules": self.modules.as_ref().map(|_| self.rust_modules()),
            },
        })
    }

    /// Counts Rust symbols. Nothing else marks a Rust module, and the names are visible even if the addresses are not.
    fn read_symbols(&mut self, root: &Path) {
        let Ok(file) = File::open(root.join("proc/kallsyms")) else {
            return;
        };
        let (mut reader, mut line) = (BufReader::with_capacity(64 << 10, file), String::new());
        let (mut count, mut has_rust) = (None, HashMap::<String, bool>::new());
        while reader.read_line(&mut line).is_ok_and(|length| length > 0) {
            let mut words = line.split_ascii_whitespace().skip(1);
            // While a module initializes, its list also has the symbols that it imports.
            let is_defined = !matches!(words.next(), Some("U" | "u" | "w" | "v"));
            let is_rust = words
                .next()
                .is_some_and(|name| is_defined && name.starts_with("_R") && demangle(name).is_some());
            *count.get_or_insert(0) += u64::from(is_rust);
            if let Some(module) = words.next() {
                *has_rust.entry(module.trim_matches(['[', ']']).to_owned()).or_default() |= is_rust;
            }
            line.clear();
        }
        for module in self.modules.iter_mut().flatten() {
            module.is_rust = has_rust.get(&module.name).copied();
        }
        (self.rust_symbols, self.has_rust) = (count, count.map(|count| count > 0));
        self.rust_evidence = count.map(|_| "/proc/kallsyms".to_owned());
    }

    fn read_config(&mut self, root: &Path) {
        let release = self.release.as_deref().unwrap_or_default();
        let paths = [
            "proc/config.gz".to_owned(),
            format!("boot/config-{release}"),
            format!("lib/modules/{release}/config"),
        ];
        let Some((path, config)) = paths
            .iter()
            .find_map(|path| Some((path, read_config(&root.join(path))?)))
        else {
            return;
        };
        let value = |key: &str| {
            config
                .lines()
                .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        };
        let has_rust = value("CONFIG_RUST") == Some("y");
        // A configuration on disk can belong to another build of the same release. The symbols cannot.
        if has_rust || self.has_rust != Some(true) {
            (self.has_rust, self.rust_evidence) = (Some(has_rust), Some(format!("/{path}")));
        }
        let compiler = value("CONFIG_RUSTC_VERSION_TEXT").filter(|_| has_rust);
        self.rust_compiler = compiler.map(|text| text.trim_matches('"').to_owned());
    }
}

fn read_config(path: &Path) -> Option<String> {
    let file = File::open(path).ok()?;
    let is_gzip = path.extension().is_some_and(|extension| extension == "gz");
    let reader: Box<dyn Read> = if is_gzip {
        Box::new(flate2::read::GzDecoder::new(file))
    } else {
        Box::new(file)
    };
    let mut text = String::new();
    reader.take(MAX_CONFIG_BYTES).read_to_string(&mut text).ok()?;
    text.contains("CONFIG_").then_some(text)
}

fn read_taint(root: &Path) -> Option<Taint> {
    fs::read_to_string(root.join("proc/sys/kernel/tainted"))
        .ok()?
        .trim()
        .parse()
        .ok()
        .map(Taint)
}

/// Parses lines of `NAME SIZE REFERENCES USER,USER, STATE ADDRESS (FLAGS)`, and sorts them by name.
fn read_modules(root: &Path) -> Option<Vec<Module>> {
    let text = match fs::read_to_string(root.join("proc/modules")) {
        Ok(text) => text,
        // A kernel without CONFIG_MODULES has no such file.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && root.join("proc/version").exists() => {
            String::new()
        }
        Err(_) => return None,
    };
    let parse = |line: &str| {
        let words = Vec::from_iter(line.split(' '));
        let [name, size, references, users, ..] = words[..] else {
            return None;
        };
        let users = users
            .split(',')
            .filter(|user| !matches!(*user, "" | "-" | "[permanent]"));
        Some(Module {
            name: name.to_owned(),
            size: size.parse().ok(),
            references: references.parse().ok(),
            used_by: Some(users.map(str::to_owned).collect()),
            taint: Some(Taint::from_letters(words.get(6).copied().unwrap_or_default())),
            is_rust: None,
        })
    };
    let mut modules = Vec::from_iter(text.lines().filter_map(parse));
    modules.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    Some(modules)
}
