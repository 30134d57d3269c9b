//! Flags that control the output.

use super::{Completion, Flag, Group::Output, switch, valued};
use crate::error::ValueError;
use crate::flags::low::{Buffering, ColorChoice, Context, LowArgs, Separator, Sort, SortBy, Special};
use crate::flags::values::Value;
use bstr::ByteVec;

const WHEN: &[&str] = &["never", "auto", "always", "ansi"];
const ORDERS: &[&str] = &["none", "path", "modified", "accessed", "created"];

fn sort(low: &mut LowArgs, v: Value, reverse: bool) -> Result<(), ValueError> {
    let by = [
        None,
        Some(SortBy::Path),
        Some(SortBy::Modified),
        Some(SortBy::Accessed),
        Some(SortBy::Created),
    ];
    low.sort = v.choice(ORDERS, &by)?.map(|by| Sort { by, reverse });
    Ok(())
}

pub(super) const FLAGS: &[Flag] = &[
    valued("after-context", Output, "NUM", |low, v| {
        let lines = v.number()?;
        low.context.set(|_, after, _| *after = Some(lines));
        Ok(())
    })
    .short('A')
    .help(
        "Print NUM lines after each match.",
        "Print NUM lines after each match. This takes precedence over --context, and overrides --passthru.",
    ),
    valued("before-context", Output, "NUM", |low, v| {
        let lines = v.number()?;
        low.context.set(|before, _, _| *before = Some(lines));
        Ok(())
    })
    .short('B')
    .help(
        "Print NUM lines before each match.",
        "Print NUM lines before each match. This takes precedence over --context, and overrides --passthru.",
    ),
    switch("block-buffered", Output, |low, v| {
        low.buffer = if v.on() { Buffering::Block } else { Buffering::Auto };
        Ok(())
    })
    .no("no-block-buffered")
    .help(
        "Force block buffering.",
        "Write output in large blocks. This is the default when output is not a terminal. This flag and \
         --line-buffered override each other.",
    ),
    switch("byte-offset", Output, |low, v| {
        low.byte_offset = v.on();
        Ok(())
    })
    .short('b')
    .no("no-byte-offset")
    .help(
        "Print the byte offset of each line.",
        "Print the 0-based byte offset of each line in its file, or of each match with --only-matching.",
    ),
    valued("color", Output, "WHEN", |low, v| {
        let all = [ColorChoice::Never, ColorChoice::Auto, ColorChoice::Always, ColorChoice::Ansi];
        low.color = v.choice(WHEN, &all)?;
        Ok(())
    })
    .choices(WHEN)
    .help(
        "When to use colour.",
        "One of never, always, auto (the default: when output is a terminal that supports colour), or ansi (always, \
         with ANSI escape sequences).",
    ),
    valued("colors", Output, "COLOR_SPEC", |low, v| {
        low.colors.push(v.text()?.parse()?);
        Ok(())
    })
    .help(
        "Configure colours and styles.",
        "Set a colour or style as {type}:{attribute}:{value}. The type is path, line, column, highlight or match. \
         The attribute is fg, bg or style. The value is a colour (red, blue, green, cyan, magenta, yellow, white, \
         black, a number up to 255, or three comma-separated numbers) or a style (bold, intense, underline or \
         italic, each with an optional no prefix). {type}:none clears all settings of a type. Can be repeated:\n\n    \
         rg --colors 'path:fg:blue' --colors 'match:style:underline' error",
    ),
    switch("column", Output, |low, v| {
        low.column = Some(v.on());
        Ok(())
    })
    .no("no-column")
    .help(
        "Print the column of the first match.",
        "Print the 1-based byte column of the first match in each line. This implies --line-number.",
    ),
    valued("context", Output, "NUM", |low, v| {
        let lines = v.number()?;
        low.context.set(|_, _, both| *both = Some(lines));
        Ok(())
    })
    .short('C')
    .help(
        "Print NUM lines before and after each match.",
        "Print NUM lines around each match. --before-context and --after-context take precedence. This overrides \
         --passthru.",
    ),
    valued("context-separator", Output, "SEPARATOR", |low, v| {
        low.context_separator = Separator(v.separator()?);
        Ok(())
    })
    .no("no-context-separator")
    .help(
        "Set the separator between context groups.",
        "Set the line printed between non-adjacent groups of context (default: --). Escapes such as \\x7F and \\t \
         are supported. An empty value prints an empty line, and --no-context-separator prints nothing.",
    ),
    valued("field-context-separator", Output, "SEPARATOR", |low, v| {
        low.field_context_separator = Separator(v.separator()?);
        Ok(())
    })
    .help(
        "Set the field separator for context lines.",
        "Set the separator between the path, line number and text of a context line (default: -). Escapes such as \
         \\x7F and \\t are supported, and it may be empty.",
    ),
    valued("field-match-separator", Output, "SEPARATOR", |low, v| {
        low.field_match_separator = Separator(v.separator()?);
        Ok(())
    })
    .help(
        "Set the field separator for matching lines.",
        "Set the separator between the path, line number and text of a matching line (default: :). Escapes such as \
         \\x7F and \\t are supported, and it may be empty.",
    ),
    switch("heading", Output, |low, v| {
        low.heading = Some(v.on());
        Ok(())
    })
    .no("no-heading")
    .help(
        "Print each path once, above its matches.",
        "Print the path once above a file's matches, rather than on every line. This is the default on a terminal.",
    ),
    switch("help", Output, |low, _| {
        low.special = Some(Special::HelpLong);
        Ok(())
    })
    .short('h')
    .help(
        "Show help; --help shows the details.",
        "Show help: one line per flag with -h, and full descriptions with --help.",
    ),
    valued("hostname-bin", Output, "COMMAND", |low, v| {
        low.hostname_bin = v.program();
        Ok(())
    })
    .completes(Completion::Program)
    .help(
        "Get the hostname for hyperlinks from COMMAND.",
        "Run COMMAND to get the hostname for hyperlinks, if the system's is unsuitable. It runs at most once, \
         without arguments. If it fails, the system's hostname is used.",
    ),
    valued("hyperlink-format", Output, "FORMAT", |low, v| {
        low.hyperlink_format = v.text()?.parse()?;
        Ok(())
    })
    .help(
        "Set the format of hyperlinks.",
        "Print paths as terminal hyperlinks. FORMAT is a URL with the variables {path}, {host}, {line}, {column} \
         and {wslprefix}, or an alias: none (the default), default, or an editor such as vscode. {column} requires \
         {line}, and with {line} the line numbers are links too. Links are printed only when colour is enabled.",
    ),
    switch("include-zero", Output, |low, v| {
        low.include_zero = v.on();
        Ok(())
    })
    .no("no-include-zero")
    .help(
        "Include files without matches in counts.",
        "With --count or --count-matches, also print files that have no match.",
    ),
    switch("line-buffered", Output, |low, v| {
        low.buffer = if v.on() { Buffering::Line } else { Buffering::Auto };
        Ok(())
    })
    .no("no-line-buffered")
    .help(
        "Force line buffering.",
        "Flush output after every line, for example in a pipeline after tail -f. This is the default on a terminal. \
         This flag and --block-buffered override each other.",
    ),
    switch("line-number", Output, |low, _| {
        low.line_number = Some(true);
        Ok(())
    })
    .short('n')
    .help("Print line numbers.", "Print 1-based line numbers. This is the default on a terminal."),
    switch("no-line-number", Output, |low, _| {
        low.line_number = Some(false);
        Ok(())
    })
    .short('N')
    .help("Do not print line numbers.", "Do not print line numbers, even on a terminal."),
    valued("max-columns", Output, "NUM", |low, v| {
        low.max_columns = Some(v.number()?).filter(|n| *n != 0);
        Ok(())
    })
    .short('M')
    .help(
        "Omit lines longer than NUM bytes.",
        "Replace lines longer than NUM bytes with a note that they match. 0 means no limit.",
    ),
    switch("max-columns-preview", Output, |low, v| {
        low.max_columns_preview = v.on();
        Ok(())
    })
    .no("no-max-columns-preview")
    .help(
        "Print the start of lines omitted by -M.",
        "Print the part of a long line that fits within --max-columns. This has no effect without that flag.",
    ),
    switch("null", Output, |low, _| {
        low.null = true;
        Ok(())
    })
    .short('0')
    .help(
        "Print a NUL byte after each path.",
        "Follow every path with a NUL byte instead of a colon or line terminator, for use with xargs -0.",
    ),
    switch("only-matching", Output, |low, _| {
        low.only_matching = true;
        Ok(())
    })
    .short('o')
    .help(
        "Print only the matched parts of lines.",
        "Print only the matched text, with each match on its own line. Empty matches are omitted.",
    ),
    valued("path-separator", Output, "SEPARATOR", |low, v| {
        let given = v.text()?;
        let bytes = Vec::unescape_bytes(&given);
        low.path_separator = match bytes[..] {
            [] => None,
            [byte] => Some(byte),
            _ => return Err(ValueError::PathSeparator { given, length: bytes.len() }),
        };
        Ok(())
    })
    .help(
        "Set the path separator for output.",
        "Set the single byte that separates the components of printed paths (default: the system's). Escapes such \
         as \\x7F are supported. An empty value restores the default.",
    ),
    switch("passthru", Output, |low, _| {
        low.context = Context::Everything;
        Ok(())
    })
    .alias(&["passthrough"])
    .help(
        "Print all lines, matching or not.",
        "Print every line of each file and highlight the matches. This flag and the context flags (--after-context, \
         --before-context and --context) override each other.",
    ),
    switch("pretty", Output, |low, _| {
        low.color = ColorChoice::Always;
        low.heading = Some(true);
        low.line_number = Some(true);
        Ok(())
    })
    .short('p')
    .help(
        "Use colours, headings and line numbers.",
        "Format output as on a terminal, for example for a pager. Equivalent to --color=always --heading \
         --line-number.",
    ),
    switch("quiet", Output, |low, _| {
        low.quiet = true;
        Ok(())
    })
    .short('q')
    .help(
        "Print nothing; only set the exit code.",
        "Print nothing and stop at the first match. The exit code shows whether there was one. With --files, it \
         shows whether there is any file to search.",
    ),
    valued("replace", Output, "REPLACEMENT", |low, v| {
        low.replace = Some(v.text()?.into_bytes());
        Ok(())
    })
    .short('r')
    .help(
        "Replace each match in the output.",
        "Print REPLACEMENT instead of each match. Files are not modified. $0 is the whole match, $1 the first \
         group, $name or ${name} a named group, and $$ a dollar sign. With --only-matching nothing else is printed.\n\n    \
         rg '(\\w+)@(\\w+)' -or '$2'",
    ),
    valued("sort", Output, "SORTBY", |low, v| sort(low, v, false)).choices(ORDERS).help(
        "Sort results in ascending order.",
        "Sort files by none (the default), path, modified, accessed or created. Files with an unknown timestamp \
         come last. Results sorted by path appear during the search, while sorting by time lists all files first. \
         Unlike in ripgrep, a sorted search still uses multiple threads.",
    ),
    valued("sortr", Output, "SORTBY", |low, v| sort(low, v, true)).choices(ORDERS).help(
        "Sort results in descending order.",
        "Like --sort, in descending order. All files are listed first.",
    ),
    switch("trim", Output, |low, v| {
        low.trim = v.on();
        Ok(())
    })
    .no("no-trim")
    .help("Trim leading whitespace from lines.", "Remove leading ASCII whitespace from printed lines."),
    switch("vimgrep", Output, |low, _| {
        low.vimgrep = true;
        Ok(())
    })
    .help(
        "Print one line per match, for editors.",
        "Print each match on its own line with its path, line and column. A line with several matches is printed \
         once per match.",
    ),
    switch("with-filename", Output, |low, _| {
        low.with_filename = Some(true);
        Ok(())
    })
    .short('H')
    .help(
        "Print paths, even for a single file.",
        "Print the path of each file, even if only one is searched. This flag and --no-filename override each \
         other.",
    ),
    switch("no-filename", Output, |low, _| {
        low.with_filename = Some(false);
        Ok(())
    })
    .short('I')
    .help("Do not print paths.", "Do not print paths. This flag and --with-filename override each other."),
    switch("sort-files", Output, |low, v| {
        low.sort = v.on().then_some(Sort { by: SortBy::Path, reverse: false });
        Ok(())
    })
    .no("no-sort-files")
    .help("Old name of --sort=path.", "An old name for --sort=path."),
];
