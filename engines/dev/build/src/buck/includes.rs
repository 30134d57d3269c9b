//! Finds the files that C and C++ sources include, whether or not a build file declares them.
//!
//! The scan ignores conditions and follows every candidate of a name, so it finds too much rather than too little.

use std::{
    collections::{BTreeSet, HashMap},
    fs,
    rc::Rc,
};

use regex::bytes::Regex;

use crate::buck::{
    Error, OUTPUT_DIRECTORY,
    files::{Project, is_outside, join, parent, read_text},
    flags::Flags,
    lower::Step,
};

/// The extensions of files that are scanned, and of those that count when an include cannot be followed.
const EXTENSIONS: &str = "c,cc,cpp,cxx,c++,C,s,S,m,mm,cu,h,hh,hpp,hxx,inc,inl,ipp,tcc,tpp,def";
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
        let directives = if is_output(path) {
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

    /// Returns a step's arguments, with the words in them, in response files and in the scripts that the build writes.
    fn flags(&self, step: &Step) -> Flags {
        let read = |path: &str| match self.generated.get(path) {
            Some(content) => content.clone(),
            None => read_text(&self.project.root.join(path))
                .ok()
                .filter(|_| !is_output(path)),
        };
        let mut flags = Flags::default();
        step.arguments.iter().for_each(|word| flags.push(word, &read));
        let written = step.inputs.iter().filter_map(|path| self.generated.get(path)?.as_ref());
        for text in step.arguments.iter().chain(written) {
            flags.push_text(text, &read);
        }
        flags
    }

    /// Adds the files that a step's flags name to its inputs, and those that its sources include.
    pub(crate) fn scan(&mut self, step: &mut Step) {
        // Of the commands that work on copies, only rustc runs in the root.
        if step.is_staged && !step.arguments.iter().any(|word| word == "rustc") {
            return;
        }
        let flags = self.flags(step);
        let exists = |path: &String| !is_output(path) && self.project.watch(path).is_file();
        step.inputs.extend(flags.files().into_iter().filter(exists));
        if !step.is_staged {
            self.scan_sources(step, &flags);
        }
    }

    /// Adds the included files to a step's inputs. For Rust sources, it adds all those in and below their directories.
    fn scan_sources(&mut self, step: &mut Step, flags: &Flags) {
        let crates = step.inputs.iter().filter(|path| path.ends_with(".rs"));
        step.globs.extend(crates.filter_map(|path| glob(parent(path), "rs")));
        let is_source = |path: &&String| EXTENSIONS.split(',').any(|end| path.rsplit('.').next() == Some(end));
        let mut pending: Vec<_> = step.inputs.iter().filter(is_source).cloned().collect();
        if pending.is_empty() {
            return;
        }
        let (mut directories, forced) = (flags.include_directories(), flags.forced_includes());
        for directory in directories.iter().map(String::as_str).chain([""]) {
            pending.extend(forced.iter().map(|name| join(directory, name)));
        }
        let (mut seen, mut searched, mut is_incomplete) = (BTreeSet::new(), BTreeSet::new(), false);
        while let Some(path) = pending.pop() {
            let Some(directives) = self.directives(&path).filter(|_| seen.insert(path.clone())) else {
                continue;
            };
            if directives.is_incomplete && !is_incomplete && !is_outside(&path) {
                is_incomplete = true;
                let is_reachable = |path: &&String| directories.iter().any(|d| !d.is_empty() && path.starts_with(d));
                let written = self.generated.iter().filter(|(_, content)| content.is_some());
                pending.extend(written.map(|(path, _)| path).filter(is_reachable).cloned());
            }
            for name in &directives.names {
                pending.push(join(parent(&path), name));
                if searched.insert(name.clone()) {
                    pending.extend(directories.iter().map(|directory| join(directory, name)));
                }
            }
        }
        if is_incomplete {
            directories.extend(seen.iter().map(|path| parent(path).to_owned()));
            step.globs
                .extend(directories.iter().filter_map(|d| glob(d, EXTENSIONS)));
        }
        step.inputs.append(&mut seen);
    }
}

fn is_output(path: &str) -> bool {
    path.split('/').next() == Some(OUTPUT_DIRECTORY)
}

/// Returns the pattern for the files with these extensions in a source directory, and `None` for any other directory.
fn glob(directory: &str, extensions: &str) -> Option<String> {
    let escape = |text: String, c| text.replace(c, &format!("\\{c}"));
    let escaped = "\\*?[]{}".chars().fold(directory.to_owned(), escape);
    let is_source = !is_outside(directory) && !directory.starts_with(OUTPUT_DIRECTORY);
    is_source.then(|| join(&escaped, &format!("**/*.{{{extensions}}}")))
}
