//! Finds the files that C and C++ sources include, whether or not a build file declares them.
//!
//! The scan ignores conditions and follows every candidate of a name, so it finds too much rather than too little.

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    rc::Rc,
};

use regex::bytes::Regex;

use crate::{
    Error, OUTPUT_DIRECTORY,
    files::{Project, is_outside, join, parent},
    lower::Step,
};

/// The extensions of files that are scanned, and of those that count when an include cannot be followed.
const EXTENSIONS: [&str; 20] = [
    "c", "cc", "cpp", "cxx", "c++", "C", "S", "m", "mm", "cu", "h", "hh", "hpp", "hxx", "inc", "inl", "ipp", "tcc",
    "tpp", "def",
];
const DIRECTORY_FLAGS: [&str; 4] = ["-I", "-isystem", "-iquote", "-idirafter"];
/// A file name after a directive, also in `__has_include` and in the definition of a macro.
const NAME_PATTERN: &str =
    r#"(?-u)(?:include(?:_next)?|import|embed|incbin|define\s+\w+)(?:[\s(\\]|/\*.*?\*/)*["<]([^"<>\\\n]+)[\\">]"#;
const COMPUTED_PATTERN: &str = r"(?m-u)^[ \t]*#[ \t]*include[ \t]+\w";

/// The names that a file includes.
#[derive(Default)]
struct Directives {
    names: Vec<String>,
    /// Whether a name comes from a macro, or the file does not exist yet.
    is_incomplete: bool,
}

pub(crate) struct Scanner<'a> {
    project: &'a Project,
    /// The outputs of all steps, with their content if it is known before the build.
    generated: HashMap<String, Option<String>>,
    patterns: [Regex; 2],
    files: HashMap<String, Option<Rc<Directives>>>,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(project: &'a Project, steps: &[Step]) -> Result<Self, Error> {
        let outputs = steps
            .iter()
            .flat_map(|step| step.outputs.iter().map(|path| (path.clone(), step.content.clone())));
        let compile = |pattern| Regex::new(pattern).map_err(|error| Error::new(error.to_string()));
        let patterns = [compile(NAME_PATTERN)?, compile(COMPUTED_PATTERN)?];
        Ok(Self {
            project,
            generated: outputs.collect(),
            patterns,
            files: HashMap::new(),
        })
    }

    /// Returns `None` for a path that is neither a file nor an output.
    fn directives(&mut self, path: &str) -> Option<Rc<Directives>> {
        if let Some(known) = self.files.get(path) {
            return known.clone();
        }
        let parse = |text: &[u8]| Directives {
            names: self.patterns[0]
                .captures_iter(text)
                .map(|name| String::from_utf8_lossy(&name[1]).into())
                .collect(),
            is_incomplete: self.patterns[1].is_match(text),
        };
        let directives = if path.split('/').next() == Some(OUTPUT_DIRECTORY) {
            let output = std::path::Path::new(path)
                .ancestors()
                .find_map(|path| self.generated.get(path.to_str()?));
            let unknown = Directives {
                names: Vec::new(),
                is_incomplete: true,
            };
            output.map(|content| content.as_ref().map_or(unknown, |text| parse(text.as_bytes())))
        } else {
            let file = Some(self.project.watch(path)).filter(|file| file.is_file());
            file.map(|file| parse(&fs::read(file).unwrap_or_default()))
        };
        self.files.entry(path.into()).or_insert(directives.map(Rc::new)).clone()
    }

    /// Adds the included files to a step's inputs.
    pub(crate) fn scan(&mut self, step: &mut Step) {
        let is_source = |path: &&String| path.rsplit_once('.').is_some_and(|(_, end)| EXTENSIONS.contains(&end));
        let mut pending: Vec<_> = step.inputs.iter().filter(is_source).cloned().collect();
        if pending.is_empty() {
            return;
        }
        let (mut directories, mut forced) = (Vec::new(), Vec::new());
        // Response files and scripts that the build writes may hold flags too.
        let written = step
            .inputs
            .iter()
            .filter_map(|path| self.generated.get(path)?.as_deref());
        let split = step
            .arguments
            .iter()
            .map(String::as_str)
            .chain(written)
            .flat_map(str::split_whitespace);
        let words = step
            .arguments
            .iter()
            .map(String::as_str)
            .chain(split.map(|word| word.trim_matches(['\'', '"'])));
        let words: Vec<_> = words.collect();
        for (index, word) in words.iter().enumerate() {
            let next = words.get(index + 1).copied();
            let value = |flag: &&str| {
                word.strip_prefix(flag)
                    .and_then(|rest| if rest.is_empty() { next } else { Some(rest) })
            };
            directories.extend(DIRECTORY_FLAGS.iter().find_map(value).map(|path| join("", path)));
            forced.extend(["-include", "-imacros"].iter().find_map(value));
            let definition = word.strip_prefix("-D").and_then(|text| text.split_once('='));
            forced.extend(definition.map(|(_, name)| name.trim_matches(['"', '<', '>'])));
        }
        let mut directories: BTreeSet<_> = directories.into_iter().collect();
        for directory in directories.iter().map(String::as_str).chain([""]) {
            pending.extend(forced.iter().map(|name| join(directory, name)));
        }
        let (mut seen, mut is_incomplete) = (BTreeSet::new(), false);
        while let Some(path) = pending.pop() {
            let Some(directives) = self.directives(&path).filter(|_| seen.insert(path.clone())) else {
                continue;
            };
            if directives.is_incomplete && !is_incomplete && !is_outside(&path) {
                is_incomplete = true;
                let is_reachable = |path: &&String| directories.iter().any(|d| !d.is_empty() && path.starts_with(d));
                pending.extend(
                    self.generated
                        .iter()
                        .filter(|e| e.1.is_some())
                        .map(|e| e.0)
                        .filter(is_reachable)
                        .cloned(),
                );
            }
            for directory in directories.iter().map(String::as_str).chain([parent(&path)]) {
                pending.extend(directives.names.iter().map(|name| join(directory, name)));
            }
        }
        if is_incomplete {
            directories.extend(seen.iter().map(|path| parent(path).to_owned()));
            for directory in directories
                .iter()
                .filter(|d| !is_outside(d) && !d.starts_with(OUTPUT_DIRECTORY))
            {
                let escape = |c: char| {
                    (!c.is_alphanumeric() && !"/._-".contains(c))
                        .then_some('\\')
                        .into_iter()
                        .chain([c])
                };
                let directory: String = directory.chars().flat_map(escape).collect();
                step.globs
                    .push(join(&directory, &format!("**/*.{{{}}}", EXTENSIONS.join(","))));
            }
        }
        step.inputs.append(&mut seen);
    }
}
