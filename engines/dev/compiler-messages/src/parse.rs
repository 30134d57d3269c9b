//! Finds the messages of compilers and linkers in a task's output.

use std::{path::Path, sync::LazyLock};

use regex::{Captures, Regex};

use crate::{
    Diagnostic, Range, Severity, reports,
    source::{ColumnUnit, Sources},
};

const MAX_NOTES: usize = 50;
/// The limit on the characters of a message or note. C++ templates produce far longer ones.
const MAX_MESSAGE_CHARS: usize = 2000;
/// The number of final lines that explain a failure without a recognized error.
const FAILURE_LINES: usize = 15;

/// For each format: the tool, the start of a message, and the start of the lines that continue it. The first match wins.
/// `AT` stands for `:line:column`, and `LEVEL` for the severity.
#[rustfmt::skip]
const FORMATS: &[(&str, &str, &str)] = &[
    ("rustc", r"LEVEL(?:\[(?<code>\w+)\])?: (?<message>.*)\n *--> (?<path>.+?)AT$", r"[ \d.]|note|help"),
    ("rustc", r"(?<path>\S.*?\.rs)AT: LEVEL(?:\[(?<code>\w+)\])?: (?<message>.*)", " "),
    ("ruff", r"(?<code>[A-Z]+\d+|[a-z-]+):? (?:\[\*\] )?(?<message>.*)\n *--> PYTHON$", r"[ \d]|note|help"),
    ("ruff", r"PYTHON: (?<code>[A-Z]+\d+|invalid-syntax):? (?:\[\*\] )?(?<message>.*)", " "),
    ("tsc", r"(?:(?<path>\S.*?)\((?<line>\d+),(?<column>\d+)\): )?LEVEL (?<code>TS\d+): (?<message>.*)", " "),
    ("tsc", r"(?<path>\S.*?)AT - LEVEL (?<code>TS\d+): (?<message>.*)", r"[ \d]|$"),
    ("esbuild", r"[✘X▲] \[(?<level>ERROR|WARNING)\] (?<message>.*?)(?: \[(?<code>[a-z-]+)\])?(?:\n\n {4}(?<path>\S.*)AT:)?$", " |$"),
    ("esbuild", r"(?<path>\S.*?)AT: (?<level>ERROR): (?<message>.*)", ">>>"),
    ("eslint", r"(?<path>/.*?)AT: (?<message>.*) \[(?:Error|Warning)(?:/(?<code>\S+))?\]$", ">>>"),
    ("go", r"(?:vet: )?(?<path>\S+\.go)AT: (?<message>.*)", "\t"),
    ("cc", r"(?:\S*[/-])?(?:g?cc|[gc]\+\+|cc1|cc1plus|clang|clang\+\+)(?:-[\d.]+)?: LEVEL: (?<message>.*)", ">>>"),
    ("ld", r"(?:LINKER: )?(?<path>\S[^:\n]*):(?:(?<line>\d+):?)?(?:\(\S+\):)? (?<message>(?:undefined reference to|multiple definition of) .*)", ">>>"),
    ("ld", r"LINKER: (?:LEVEL: )?(?<message>.*)", ">>>"),
    ("cc", r"(?<path>(?:\S.*?)?[./][\w+-]+|<.+?>)(?::(?<line>\d+)(?::(?<column>\d+))?)?: (?<level>(?:fatal )?error|warning|note): (?<message>.*?)(?: \[(?<code>-[Wf]\S+)\])?$", ">>>"),
];
const ABBREVIATIONS: [(&str, &str); 4] = [
    (
        "PYTHON",
        r"(?<path>\S.*?\.(?:pyi?|ipynb|toml))(?::cell (?<cell>\d+))?AT",
    ),
    ("AT", r":(?<line>\d+):(?<column>\d+)"),
    ("LEVEL", r"(?<level>(?:fatal )?error|warning)"),
    ("LINKER", r"(?:\S*[/-])?(?:ld(?:\.\w+)?|lld|mold)"),
];
/// The lines that gcc, clang and ld print before the message that they belong to.
const PREAMBLE: &str = r"In file included from | +from \S.*:\d+[:,]$|\S.*: (?:In |in function |  +\S).*";
/// Colour codes, hyperlinks and other escape sequences.
const ESCAPES: &str = r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(?:\x07|\x1b\\)|[ -/]*[0-~])";

struct Patterns {
    formats: Vec<(&'static str, Regex, Regex)>,
    preamble: Regex,
    escapes: Regex,
}

static PATTERNS: LazyLock<Option<Patterns>> = LazyLock::new(|| {
    let compile = |pattern: &str| {
        let expand = |text: String, (name, value): &(&str, &str)| text.replace(name, value);
        Regex::new(&ABBREVIATIONS.iter().fold(format!(r"(?m)\A(?:{pattern})"), expand)).ok()
    };
    let formats = (FORMATS.iter()).map(|(tool, start, rest)| Some((*tool, compile(start)?, compile(rest)?)));
    Some(Patterns {
        formats: formats.collect::<Option<_>>()?,
        preamble: compile(PREAMBLE)?,
        escapes: Regex::new(ESCAPES).ok()?,
    })
});

/// The result of a build task.
#[derive(Debug, Clone, Copy)]
pub struct TaskOutput<'a> {
    /// The task's name.
    pub task: &'a str,
    /// The project's directory, as an absolute path.
    pub root: &'a Path,
    /// The directory that the command ran in, absolute or relative to the root.
    pub directory: &'a Path,
    /// Standard output and error, with any colour codes. Secrets must already be redacted.
    pub output: &'a [u8],
    /// The reason if the task failed, such as `exit status 1`. A failed task always has an error among its findings.
    pub failure: Option<&'a str>,
}

impl TaskOutput<'_> {
    /// Returns the findings. It reads the source files that they name, to convert columns.
    pub fn parse(&self) -> Vec<Diagnostic> {
        let Some(patterns) = &*PATTERNS else { return Vec::new() };
        let text = String::from_utf8_lossy(self.output);
        let text = patterns.escapes.replace_all(&text, "");
        let text = String::from_iter(text.lines().flat_map(|line| [line.trim_end(), "\n"])).replace('\r', "\n");
        let mut findings = self.scan(&text, patterns);
        findings.extend(reports::scan(self, &text));
        let has_error = findings.iter().any(|found| found.severity == Severity::Error);
        if let Some(reason) = self.failure.filter(|_| !has_error) {
            let lines = text.lines().rev().filter(|line| !line.trim().is_empty());
            let mut notes: Vec<_> = lines.take(FAILURE_LINES).map(shorten).collect();
            notes.reverse();
            findings.push(Diagnostic {
                tool: "task",
                message: format!("{} failed: {reason}", self.task),
                notes,
                ..Diagnostic::default()
            });
        }
        let task = Some(self.task.into());
        findings.iter_mut().for_each(|found| found.task.clone_from(&task));
        findings
    }

    fn scan(&self, text: &str, patterns: &Patterns) -> Vec<Diagnostic> {
        let mut sources = Sources::new(self.root, self.directory);
        let is_gcc = ["\u{2018}", ": In ", ": At top level"]
            .iter()
            .any(|mark| text.contains(mark));
        let (mut findings, mut preamble) = (Vec::<Diagnostic>::new(), Vec::new());
        let (mut rest, mut continuation) = (text, None::<&Regex>);
        while !rest.is_empty() {
            let line = rest.lines().next().unwrap_or_default();
            let format =
                (patterns.formats.iter()).find_map(|(tool, start, more)| Some((*tool, start.captures(rest)?, more)));
            let length = format.as_ref().map_or(line.len(), |(_, found, _)| found[0].len());
            rest = rest.get(length + 1..).unwrap_or_default();
            let mut notes = Vec::new();
            match format {
                Some((_, found, _)) if group(&found, "level") == Some("note") => {
                    notes = std::mem::take(&mut preamble);
                    notes.push(shorten(line));
                }
                // The compiler's driver repeats the failure of the linker.
                _ if line.contains(": error: linker command failed") => {}
                Some((tool, found, more)) if tool != "ld" || !line.ends_with(':') => {
                    let mut diagnostic = convert(tool, &found);
                    // GNU ld gives neither its errors nor its remarks a level.
                    if tool == "ld" && (self.failure.is_none() || line.contains("warning: ") || line.contains("NOTE: "))
                    {
                        diagnostic.severity = Severity::Warning;
                    }
                    // Go's checkers give no level either.
                    if tool == "go" && self.failure.is_none() {
                        diagnostic.severity = Severity::Warning;
                    }
                    diagnostic.notes = std::mem::take(&mut preamble);
                    let unit = |source: &str| match tool {
                        "cc" => ColumnUnit::from_caret(rest, source, number(&found, "column"), is_gcc),
                        "tsc" | "eslint" => ColumnUnit::Utf16,
                        "esbuild" | "go" => ColumnUnit::Bytes,
                        _ => ColumnUnit::Chars,
                    };
                    if let Some(path) = group(&found, "path") {
                        sources.locate(&mut diagnostic, path, &unit);
                    }
                    // esbuild's JavaScript API logs its errors, and then throws an exception that lists some again.
                    let is_same = |other: &Diagnostic| {
                        (&other.path, other.range, other.tool) == (&diagnostic.path, diagnostic.range, tool)
                    };
                    let is_listed = tool == "esbuild" && line.contains(": ERROR: ");
                    if !is_listed || !findings.iter().rev().take(MAX_NOTES).any(is_same) {
                        findings.push(diagnostic);
                    }
                    continuation = Some(more);
                }
                _ if continuation.is_some_and(|more| more.is_match(line)) => {
                    // Quoted source lines and bare underlines are left out, since a viewer shows the file itself.
                    let is_source = line.trim_start().starts_with(|c: char| c.is_ascii_digit());
                    let label = line.trim_start_matches(|c| " \t|^-~=_>+.\u{2502}\u{2575}".contains(c));
                    notes.extend((!is_source && !label.is_empty()).then(|| shorten(label)));
                }
                _ => {
                    continuation = None;
                    if preamble.len() < MAX_NOTES && patterns.preamble.is_match(line) {
                        preamble.push(shorten(line.trim_start()));
                    }
                    sources.follow_make(line);
                }
            }
            if let Some(last) = findings.last_mut().filter(|_| !notes.is_empty()) {
                last.notes.append(&mut notes);
                if last.notes.len() > MAX_NOTES {
                    last.notes.truncate(MAX_NOTES);
                    last.notes.push("(the task's log has more)".to_owned());
                }
            }
        }
        findings
    }
}

fn group<'t>(found: &Captures<'t>, name: &str) -> Option<&'t str> {
    Some(found.name(name)?.as_str())
}

fn number(found: &Captures<'_>, name: &str) -> Option<u32> {
    group(found, name)?.parse().ok().filter(|number| *number > 0)
}

pub(crate) fn shorten(text: &str) -> String {
    match text.char_indices().nth(MAX_MESSAGE_CHARS) {
        Some((end, _)) => format!("{}\u{2026}", &text[..end]),
        None => text.to_owned(),
    }
}

fn convert(tool: &'static str, found: &Captures<'_>) -> Diagnostic {
    let code = group(found, "code");
    Diagnostic {
        tool,
        range: number(found, "line").map(|line| Range {
            line,
            column: match tool {
                // esbuild counts from 0.
                "esbuild" => number(found, "column").unwrap_or(0).checked_add(1),
                _ => number(found, "column"),
            },
            end: None,
        }),
        cell: number(found, "cell"),
        severity: match group(found, "level") {
            Some("warning" | "WARNING") => Severity::Warning,
            _ if tool == "eslint" && code.is_some() => Severity::Lint,
            _ if tool == "ruff" && !matches!(code, Some("invalid-syntax" | "E902")) => Severity::Lint,
            _ => Severity::Error,
        },
        code: code.map(|code| code.replace("-Werror=", "-W").replace("-Werror,", "")),
        message: shorten(group(found, "message").unwrap_or_default()),
        ..Diagnostic::default()
    }
}
