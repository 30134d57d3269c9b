//! Reads nginx's configuration: directives, blocks, quotes, comments and includes.
//!
//! The configuration of a server that is down is often invalid, so reading never fails. A directive without its
//! semicolon runs on as it does for nginx, a surplus brace is ignored, and blocks end with their file.

mod tokens;

use std::{collections::HashSet, path::Path, sync::Arc};

use glob::{MatchOptions, Pattern};

use self::tokens::{Token, Tokens};
use crate::files::join;

/// The names of the programs that have this syntax.
pub const PROGRAMS: [&str; 2] = ["nginx", "openresty"];
/// Real configurations nest three or four deep.
const MAX_INCLUDE_DEPTH: usize = 16;
/// Enough for some thousand sites. With the next limit, it bounds files that include each other many times.
const MAX_DIRECTIVES: usize = 200_000;
const MAX_PARSED_BYTES: usize = 64 << 20;

/// A directive such as `listen 80;`, or the head of a block such as `location / {`. Its text is not redacted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directive {
    /// The first word.
    pub name: String,
    /// The other words, without quotes and escapes.
    pub arguments: Vec<String>,
    /// The path of its file.
    pub file: Arc<str>,
    /// The line of its name, from 1.
    pub line: usize,
    /// The line of its semicolon or opening brace.
    pub last_line: usize,
    /// Whether it opens a block.
    pub is_block: bool,
    /// Positions in [`Config::directives`]: its own, its block's, and the one after the last directive inside it.
    index: usize,
    parent: Option<usize>,
    end: usize,
}

impl Directive {
    /// Returns the first argument.
    #[must_use]
    pub fn value(&self) -> Option<&str> {
        self.arguments.first().map(String::as_str)
    }
}

/// The directives of a configuration, in the order in which nginx reads them.
#[derive(Debug, Clone, Default)]
pub struct Config {
    directives: Vec<Directive>,
}

impl Config {
    /// Parses one file. Its `include` directives are listed, but not followed.
    #[must_use]
    pub fn parse(path: &str, text: &str) -> Self {
        Self::from_files([(path, text)])
    }

    /// Parses files, given as path and text with the main file before those that it includes.
    ///
    /// An included file's directives follow each `include` that matches it, in that block. Other files are added at the
    /// top level. No file is opened, so the caller decides what may be read.
    pub fn from_files<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let files = Vec::from_iter(files);
        let mut parser = Parser {
            files: &files,
            directives: Vec::new(),
            open_files: Vec::new(),
            seen: HashSet::new(),
            parsed_bytes: 0,
        };
        for &(path, text) in &files {
            if !parser.seen.contains(path) {
                parser.add_file(path, text, None);
            }
        }
        Self {
            directives: parser.directives,
        }
    }

    /// Returns all directives. A block comes before those in it.
    #[must_use]
    pub fn directives(&self) -> &[Directive] {
        &self.directives
    }

    /// Returns the directives with a name, at any depth.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Directive> {
        self.directives.iter().filter(move |directive| directive.name == name)
    }

    /// Returns the blocks around one of its directives, the innermost first.
    pub fn blocks_around<'a>(&'a self, directive: &Directive) -> impl Iterator<Item = &'a Directive> + use<'a> {
        let parent = move |directive: &Directive| self.directives.get(directive.parent?);
        std::iter::successors(parent(directive), move |block| parent(block))
    }

    /// Returns the directives in one of its blocks, at any depth.
    #[must_use]
    pub fn inside(&self, block: &Directive) -> &[Directive] {
        self.directives.get(block.index + 1..block.end).unwrap_or_default()
    }
}

struct Parser<'a> {
    files: &'a [(&'a str, &'a str)],
    directives: Vec<Directive>,
    /// The files that are being read, the main one first.
    open_files: Vec<&'a str>,
    seen: HashSet<&'a str>,
    parsed_bytes: usize,
}

impl<'a> Parser<'a> {
    fn is_full(&self) -> bool {
        self.directives.len() >= MAX_DIRECTIVES || self.parsed_bytes > MAX_PARSED_BYTES
    }

    fn add_file(&mut self, path: &'a str, text: &'a str, outer: Option<usize>) {
        if self.open_files.contains(&path) || self.open_files.len() >= MAX_INCLUDE_DEPTH || self.is_full() {
            return;
        }
        self.open_files.push(path);
        self.seen.insert(path);
        self.parsed_bytes += text.len() + path.len();
        let file = Arc::<str>::from(path);
        let mut tokens = Tokens::new(text);
        let mut blocks = Vec::new();
        while !self.is_full() {
            let (mut words, mut line) = (Vec::new(), tokens.line);
            let ending = loop {
                match tokens.next() {
                    Some((Token::Word(word), start)) => {
                        if words.is_empty() {
                            line = start;
                        }
                        words.push(word);
                    }
                    other => break other.map(|(token, _)| token),
                }
            };
            let is_block = ending == Some(Token::OpenBrace);
            let index = self.directives.len();
            let parent = blocks.last().copied().or(outer);
            if !words.is_empty() || is_block {
                let mut words = words.into_iter();
                let directive = Directive {
                    name: words.next().unwrap_or_default(),
                    arguments: words.collect(),
                    file: Arc::clone(&file),
                    line,
                    last_line: tokens.line,
                    is_block,
                    index,
                    parent,
                    end: index + 1,
                };
                let is_lua = directive.name.ends_with("_by_lua_block");
                let included = directive
                    .arguments
                    .first()
                    .filter(|_| directive.name == "include")
                    .cloned();
                self.directives.push(directive);
                if is_block && is_lua {
                    tokens.skip_lua_block();
                } else if is_block {
                    blocks.push(index);
                } else if let Some(pattern) = included {
                    self.include(&pattern, parent);
                }
            }
            match ending {
                Some(Token::CloseBrace) => self.close(blocks.pop()),
                Some(_) => {}
                None => break,
            }
        }
        self.close(blocks);
        self.open_files.pop();
    }

    fn close(&mut self, blocks: impl IntoIterator<Item = usize>) {
        let end = self.directives.len();
        for block in blocks {
            self.directives[block].end = end;
        }
    }

    fn include(&mut self, pattern: &str, parent: Option<usize>) {
        // A relative path starts at the main file's directory, whichever file has the directive.
        let directory = self
            .open_files
            .first()
            .and_then(|main| Path::new(main).parent()?.to_str());
        let Ok(pattern) = Pattern::new(&join(&Pattern::escape(directory.unwrap_or_default()), pattern)) else {
            return;
        };
        let options = MatchOptions {
            require_literal_separator: true,
            ..MatchOptions::new()
        };
        let all = self.files.iter().copied();
        let mut matches = Vec::from_iter(all.filter(|(path, _)| pattern.matches_with(path, options)));
        matches.sort_unstable();
        matches.dedup();
        for (path, text) in matches {
            self.add_file(path, text, parent);
        }
    }
}
