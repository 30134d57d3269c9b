//! The parsed command line, before the environment is considered.

use std::ffi::OsString;
use std::path::PathBuf;

use grep_printer::{HyperlinkFormat, UserColorSpec};

/// The values of all flags, with their defaults.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools)]
pub(crate) struct LowArgs {
    /// A request for help or version output.
    pub(crate) special: Option<Special>,
    pub(crate) mode: Mode,
    /// Arguments that are not flags: a pattern, perhaps, and paths.
    pub(crate) positional: Vec<OsString>,
    /// Where patterns come from, in order.
    pub(crate) patterns: Vec<PatternSource>,

    pub(crate) binary: Binary,
    pub(crate) boundary: Option<Boundary>,
    pub(crate) buffer: Buffering,
    pub(crate) byte_offset: bool,
    pub(crate) case: Case,
    pub(crate) color: ColorChoice,
    pub(crate) colors: Vec<UserColorSpec>,
    pub(crate) column: Option<bool>,
    pub(crate) context: Context,
    pub(crate) context_separator: Separator<b'-', 2>,
    pub(crate) crlf: bool,
    pub(crate) dfa_size_limit: Option<usize>,
    pub(crate) encoding: Encoding,
    pub(crate) engine: EngineChoice,
    pub(crate) field_context_separator: Separator<b'-', 1>,
    pub(crate) field_match_separator: Separator<b':', 1>,
    pub(crate) fixed_strings: bool,
    pub(crate) follow: bool,
    pub(crate) glob_case_insensitive: bool,
    pub(crate) globs: Vec<String>,
    pub(crate) heading: Option<bool>,
    pub(crate) hidden: bool,
    pub(crate) hostname_bin: Option<PathBuf>,
    pub(crate) hyperlink_format: HyperlinkFormat,
    pub(crate) iglobs: Vec<String>,
    pub(crate) ignore_file: Vec<PathBuf>,
    pub(crate) ignore_file_case_insensitive: bool,
    pub(crate) include_zero: bool,
    pub(crate) invert_match: bool,
    pub(crate) line_number: Option<bool>,
    pub(crate) logging: Option<Logging>,
    pub(crate) max_columns: Option<u64>,
    pub(crate) max_columns_preview: bool,
    pub(crate) max_count: Option<u64>,
    pub(crate) max_depth: Option<usize>,
    pub(crate) max_filesize: Option<u64>,
    pub(crate) mmap: Mmap,
    pub(crate) multiline: bool,
    pub(crate) multiline_dotall: bool,
    pub(crate) no_config: bool,
    pub(crate) no_ignore_dot: bool,
    pub(crate) no_ignore_exclude: bool,
    pub(crate) no_ignore_files: bool,
    pub(crate) no_ignore_global: bool,
    pub(crate) no_ignore_messages: bool,
    pub(crate) no_ignore_parent: bool,
    pub(crate) no_ignore_vcs: bool,
    pub(crate) no_index: bool,
    pub(crate) no_messages: bool,
    pub(crate) no_require_git: bool,
    pub(crate) no_unicode: bool,
    pub(crate) null: bool,
    pub(crate) null_data: bool,
    pub(crate) one_file_system: bool,
    pub(crate) only_matching: bool,
    pub(crate) path_separator: Option<u8>,
    pub(crate) pre: Option<PathBuf>,
    pub(crate) pre_glob: Vec<String>,
    pub(crate) quiet: bool,
    pub(crate) regex_size_limit: Option<usize>,
    pub(crate) replace: Option<Vec<u8>>,
    pub(crate) search_zip: bool,
    pub(crate) sort: Option<Sort>,
    pub(crate) stats: bool,
    pub(crate) stop_on_nonmatch: bool,
    pub(crate) unrestricted: u8,
    pub(crate) threads: Option<usize>,
    pub(crate) trim: bool,
    pub(crate) types: Vec<TypeChange>,
    pub(crate) vimgrep: bool,
    pub(crate) with_filename: Option<bool>,
}

/// Help or version output, which needs neither a search nor the configuration file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Special {
    HelpShort,
    HelpLong,
    VersionShort,
    VersionLong,
    VersionPcre2,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Mode {
    /// Search, with this output mode.
    Search(OutputMode),
    /// List the files that would be searched.
    Files,
    /// List the file types.
    Types,
    /// Write a manual page or completions.
    Generate(Generate),
}

impl Default for Mode {
    fn default() -> Self {
        Mode::Search(OutputMode::Lines)
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum OutputMode {
    Lines,
    Paths,
    PathsWithout,
    Count,
    CountMatches,
    Json,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Generate {
    Man,
    Bash,
    Zsh,
    Fish,
    PowerShell,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum PatternSource {
    /// The command line.
    Given(String),
    /// The lines of a file, or of standard input for `-`.
    File(PathBuf),
}

/// The handling of files with NUL bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Binary {
    /// Skip the file unless it was named explicitly.
    #[default]
    Auto,
    /// Search up to the first match and report that the file matches.
    Search,
    /// Treat it as text.
    Text,
}

/// The boundary required around a match.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Boundary {
    Line,
    Word,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Buffering {
    #[default]
    Auto,
    Line,
    Block,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Case {
    #[default]
    Sensitive,
    Insensitive,
    Smart,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum ColorChoice {
    Never,
    #[default]
    Auto,
    Always,
    Ansi,
}

/// Lines around a match.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Context {
    /// All lines of the file.
    Everything,
    /// Line counts. `before` and `after` override `both`, regardless of flag order.
    Lines {
        before: Option<usize>,
        after: Option<usize>,
        both: Option<usize>,
    },
}

impl Default for Context {
    fn default() -> Self {
        Context::Lines {
            before: None,
            after: None,
            both: None,
        }
    }
}

impl Context {
    /// Returns the line counts before and after a match. Both are 0 for `--passthru`.
    pub(crate) fn lines(self) -> (usize, usize) {
        match self {
            Context::Everything => (0, 0),
            Context::Lines { before, after, both } => {
                let both = both.unwrap_or(0);
                (before.unwrap_or(both), after.unwrap_or(both))
            }
        }
    }

    /// Updates the line counts, cancelling `--passthru`.
    pub(crate) fn set(&mut self, change: impl FnOnce(&mut Option<usize>, &mut Option<usize>, &mut Option<usize>)) {
        let (mut b, mut a, mut c) = match *self {
            Context::Everything => (None, None, None),
            Context::Lines { before, after, both } => (before, after, both),
        };
        change(&mut b, &mut a, &mut c);
        *self = Context::Lines {
            before: b,
            after: a,
            both: c,
        };
    }
}

/// An output separator, or `None` if disabled. The default is `N` repetitions of `C`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Separator<const C: u8, const N: usize>(pub(crate) Option<Vec<u8>>);

impl<const C: u8, const N: usize> Default for Separator<C, N> {
    fn default() -> Self {
        Separator(Some(vec![C; N]))
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Encoding {
    /// By the byte order mark, UTF-8 without one.
    #[default]
    Auto,
    /// Not at all: bytes are searched as they are.
    Raw,
    /// This one.
    Named(grep_searcher::Encoding),
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum EngineChoice {
    #[default]
    Default,
    Pcre2,
    Auto,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Logging {
    Debug,
    Trace,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Mmap {
    #[default]
    Auto,
    Always,
    Never,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Sort {
    pub(crate) by: SortBy,
    pub(crate) reverse: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SortBy {
    Path,
    Modified,
    Accessed,
    Created,
}

/// One change to the file types, in the order they were given.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum TypeChange {
    Clear(String),
    Add(String),
    Select(String),
    Negate(String),
}
