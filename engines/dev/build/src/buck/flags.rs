//! Finds the files and directories that the flags of compilers and linkers name.

use std::collections::BTreeSet;

use crate::buck::files::join;

/// Options whose value is searched for headers.
const DIRECTORY_FLAGS: &str = "-I -isystem -iquote -idirafter -cxx-isystem --include-directory \
    --include-directory-after --embed-dir";
/// Options whose value is included before the source.
const FORCED_FLAGS: &str = "-include --include -imacros --imacros";
/// Options whose value is a file that is only read. Those that write one, such as `-Map`, must not be listed.
const FILE_FLAGS: &str = "-T --script -script --version-script -version-script --dynamic-list --retain-symbols-file \
    --symbol-ordering-file --just-symbols -specs --specs --config -include-pch -fplugin -fprofile-use \
    -fprofile-instr-use -fprofile-sample-use -fauto-profile -fsanitize-ignorelist -fsanitize-blacklist --target";
const LIBRARY_EXTENSIONS: [&str; 6] = [".a", ".o", ".so", ".rlib", ".ld", ".lds"];
/// Prefixes of a word that passes flags on to another program.
const FORWARDING_PREFIXES: [&str; 4] = ["-Clink-arg=", "-Clink-args=", "link-arg=", "link-args="];
const FORWARDING_FLAGS: [&str; 4] = ["-Xpreprocessor", "-Xclang", "-Xassembler", "-Xlinker"];

/// The words of a command, as its preprocessor, assembler and linker receive them.
#[derive(Default)]
pub(crate) struct Flags {
    words: Vec<String>,
    response_files: BTreeSet<String>,
}

impl Flags {
    /// Adds an argument. `read` returns the content of the file in an `@file`.
    pub(crate) fn push(&mut self, word: &str, read: &dyn Fn(&str) -> Option<String>) {
        let forwarded = FORWARDING_PREFIXES.iter().find_map(|prefix| word.strip_prefix(prefix));
        let word = forwarded.unwrap_or(word);
        if let Some(list) = ["-Wp,", "-Wa,", "-Wl,"].iter().find_map(|it| word.strip_prefix(it)) {
            list.split(',').for_each(|word| self.push(word, read));
        } else if let Some(path) = word.strip_prefix('@').map(|path| join("", path)) {
            if self.response_files.insert(path.clone()) {
                self.push_text(&read(&path).unwrap_or_default(), read);
            }
        } else if !FORWARDING_FLAGS.contains(&word) {
            self.words.push(word.to_owned());
        }
    }

    /// Adds the words of a script or response file, split both with and without regard to quotes.
    pub(crate) fn push_text(&mut self, text: &str, read: &dyn Fn(&str) -> Option<String>) {
        for word in text.split_whitespace() {
            self.push(word.trim_matches(['\'', '"']), read);
        }
        if text.contains(['\'', '"', '\\']) {
            unquote(text).iter().for_each(|word| self.push(word, read));
        }
    }

    /// Returns the values of options, which are attached, follow a `=`, or are the next word.
    fn values<'a>(&'a self, flags: &'a str) -> impl Iterator<Item = &'a str> {
        flags.split(' ').flat_map(move |flag| {
            self.words
                .iter()
                .enumerate()
                .filter_map(move |(index, word)| match word.strip_prefix(flag)? {
                    "" => self.words.get(index + 1).map(String::as_str),
                    rest if flag.starts_with("--") => rest.strip_prefix('='),
                    rest => Some(rest.trim_start_matches('=')),
                })
        })
    }

    pub(crate) fn include_directories(&self) -> BTreeSet<String> {
        self.values(DIRECTORY_FLAGS).map(|path| join("", path)).collect()
    }

    /// Returns the names that are included without a directive, or that a macro may supply to one.
    pub(crate) fn forced_includes(&self) -> Vec<&str> {
        let defined = self.values("-D").filter_map(|text| text.split_once('='));
        let defined = defined.map(|(_, name)| name.trim_matches(['"', '<', '>']));
        self.values(FORCED_FLAGS).chain(defined).collect()
    }

    /// Returns the possible paths of response files, linker scripts, profiles and libraries. Most do not exist.
    pub(crate) fn files(&self) -> BTreeSet<String> {
        // rustc puts a kind or a crate's name before a `=`.
        fn value(text: &str) -> &str {
            text.rsplit('=').next().unwrap_or(text)
        }
        let is_library = |path: &&str| LIBRARY_EXTENSIONS.iter().any(|end| path.ends_with(end));
        let libraries = self.words.iter().map(|word| value(word)).filter(is_library);
        let mut files = self.response_files.clone();
        files.extend(libraries.chain(self.values(FILE_FLAGS)).map(|path| join("", path)));
        for directory in BTreeSet::from_iter(self.values("-L --library-path").map(value)) {
            for name in self.values("-l --library").map(value) {
                let names = match name.strip_prefix(':') {
                    Some(exact) => vec![exact.to_owned()],
                    None => vec![format!("lib{name}.a"), format!("lib{name}.so")],
                };
                files.extend(names.iter().map(|name| join(directory, name)));
            }
        }
        files
    }
}

/// Splits a text as gcc splits a response file.
pub(crate) fn unquote(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote, mut characters) = (Vec::new(), String::new(), None, text.chars());
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', _) => word.extend(characters.next()),
            ('\'' | '"', None) => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            (_, None) if character.is_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}
