//! Flags that control matching.

use super::{Completion, Flag, Group::Search, switch, valued};
use crate::flags::low::{Binary, Boundary, Case, Encoding, EngineChoice, Mmap};

const ENGINES: &[&str] = &["default", "pcre2", "auto"];

pub(super) const FLAGS: &[Flag] = &[
    switch("case-sensitive", Search, |low, _| {
        low.case = Case::Sensitive;
        Ok(())
    })
    .short('s')
    .help(
        "Search case-sensitively (the default).",
        "Search case-sensitively. This is the default, and overrides --ignore-case and --smart-case.",
    ),
    switch("crlf", Search, |low, v| {
        low.crlf = v.on();
        low.null_data &= !low.crlf;
        Ok(())
    })
    .no("no-crlf")
    .help(
        "Treat CRLF as the line terminator.",
        "Treat a carriage return before a line feed as part of the line terminator, so that $ matches before it. \
         This overrides --null-data.",
    ),
    valued("dfa-size-limit", Search, "NUM+SUFFIX?", |low, v| {
        low.dfa_size_limit = Some(v.memory()?);
        Ok(())
    })
    .help(
        "Set the size limit of the regex DFA.",
        "Limit the memory of the DFA that the regex engine builds during a search, in bytes. Raise it if a large \
         pattern is slow. Accepts the suffixes K, M and G.",
    ),
    valued("encoding", Search, "ENCODING", |low, v| {
        if !v.on() {
            low.encoding = Encoding::Auto;
            return Ok(());
        }
        let label = v.text()?;
        low.encoding = match label.as_str() {
            "auto" => Encoding::Auto,
            "none" => Encoding::Raw,
            label => Encoding::Named(grep_searcher::Encoding::new(label)?),
        };
        Ok(())
    })
    .short('E')
    .no("no-encoding")
    .completes(Completion::Encoding)
    .help(
        "Set the text encoding of files.",
        "Set the text encoding. With auto, the default, a byte order mark selects UTF-8 or UTF-16, and other files \
         are assumed to be UTF-8 compatible. With none, raw bytes are searched, including any byte order mark. \
         Other values are labels of the WHATWG Encoding Standard, such as latin1 or shift_jis.\n\n\
         --no-encoding restores auto.",
    ),
    valued("engine", Search, "ENGINE", |low, v| {
        low.engine = v.choice(
            ENGINES,
            &[EngineChoice::Default, EngineChoice::Pcre2, EngineChoice::Auto],
        )?;
        Ok(())
    })
    .choices(ENGINES)
    .help(
        "Choose the regex engine.",
        "Choose the regex engine. default is consistently fast but lacks look-around and backreferences. pcre2 \
         supports both. auto uses PCRE2 only for patterns that the default engine rejects. This flag, --pcre2 and \
         --auto-hybrid-regex override each other.",
    ),
    switch("fixed-strings", Search, |low, v| {
        low.fixed_strings = v.on();
        Ok(())
    })
    .short('F')
    .no("no-fixed-strings")
    .help(
        "Treat patterns as literal strings.",
        "Treat patterns as literal strings rather than regular expressions.",
    ),
    switch("ignore-case", Search, |low, _| {
        low.case = Case::Insensitive;
        Ok(())
    })
    .short('i')
    .help(
        "Search case-insensitively.",
        "Search case-insensitively, using Unicode's simple case folding. This overrides --case-sensitive and \
         --smart-case.",
    ),
    switch("invert-match", Search, |low, v| {
        low.invert_match = v.on();
        Ok(())
    })
    .short('v')
    .no("no-invert-match")
    .help(
        "Print lines that do not match.",
        "Print the lines that do not match any of the patterns.",
    ),
    switch("line-regexp", Search, |low, _| {
        low.boundary = Some(Boundary::Line);
        Ok(())
    })
    .short('x')
    .help(
        "Match whole lines only.",
        "Match only whole lines, as if every pattern were enclosed in ^ and $. This overrides --word-regexp.",
    ),
    valued("max-count", Search, "NUM", |low, v| {
        low.max_count = Some(v.number()?);
        Ok(())
    })
    .short('m')
    .help(
        "Stop after NUM matching lines per file.",
        "Stop searching a file after NUM matching lines. With --multiline, a match that spans lines counts once. \
         With 0, nothing is searched.",
    ),
    switch("mmap", Search, |low, v| {
        low.mmap = if v.on() { Mmap::Always } else { Mmap::Never };
        Ok(())
    })
    .no("no-mmap")
    .help(
        "Search with memory maps.",
        "Map files into memory instead of reading them in blocks. This is the default when only a few files are \
         named. A file that is truncated during the search is reported as an ordinary error.",
    ),
    switch("multiline", Search, |low, v| {
        low.multiline = v.on();
        low.stop_on_nonmatch &= !low.multiline;
        Ok(())
    })
    .short('U')
    .no("no-multiline")
    .help(
        "Allow matches to span lines.",
        "Allow matches to span lines: patterns may contain \\n, and \\s and [^a] match line terminators. Each file \
         is held in memory in full. This overrides --stop-on-nonmatch.",
    ),
    switch("multiline-dotall", Search, |low, v| {
        low.multiline_dotall = v.on();
        Ok(())
    })
    .no("no-multiline-dotall")
    .help(
        "With -U, let a dot match line terminators.",
        "With --multiline, let a dot match line terminators, like (?s) in a pattern. This has no effect without \
         --multiline.",
    ),
    switch("no-unicode", Search, |low, v| {
        low.no_unicode = v.on();
        Ok(())
    })
    .no("unicode")
    .help(
        "Disable Unicode mode.",
        "Restrict classes such as \\w, \\d and \\s, the dot and case folding to ASCII, like (?-u) in a pattern. \
         This can be faster, and lets patterns match invalid UTF-8. It applies to both regex engines.",
    ),
    switch("null-data", Search, |low, _| {
        low.crlf = false;
        low.null_data = true;
        Ok(())
    })
    .help(
        "Use NUL as the line terminator.",
        "Use NUL as the line terminator in input and output, for example for the output of find -print0. This \
         disables binary file detection and overrides --crlf.",
    ),
    switch("pcre2", Search, |low, v| {
        low.engine = if v.on() {
            EngineChoice::Pcre2
        } else {
            EngineChoice::Default
        };
        Ok(())
    })
    .short('P')
    .no("no-pcre2")
    .help(
        "Use the PCRE2 regex engine.",
        "Use PCRE2, which supports look-around and backreferences:\n\n    rg -P '(\\w+) \\1'\n\n\
         Equivalent to --engine=pcre2.",
    ),
    valued("regex-size-limit", Search, "NUM+SUFFIX?", |low, v| {
        low.regex_size_limit = Some(v.memory()?);
        Ok(())
    })
    .help(
        "Set the size limit of a compiled regex.",
        "Limit the size of a compiled pattern in bytes, so that a mistake does not exhaust memory. Accepts the \
         suffixes K, M and G.",
    ),
    switch("smart-case", Search, |low, _| {
        low.case = Case::Smart;
        Ok(())
    })
    .short('S')
    .help(
        "Ignore case unless the pattern has uppercase.",
        "Search case-insensitively unless the pattern has a literal uppercase letter. This overrides \
         --case-sensitive and --ignore-case.",
    ),
    switch("stop-on-nonmatch", Search, |low, _| {
        low.stop_on_nonmatch = true;
        low.multiline = false;
        Ok(())
    })
    .help(
        "Stop at the first non-match after a match.",
        "Stop searching a file at the first non-matching line after a match. This saves time on sorted files. It \
         overrides --multiline.",
    ),
    switch("text", Search, |low, v| {
        low.binary = if v.on() { Binary::Text } else { Binary::Auto };
        Ok(())
    })
    .short('a')
    .no("no-text")
    .help(
        "Search binary files as text.",
        "Treat every file as text, even if it has NUL bytes. The output may then contain arbitrary bytes, including \
         terminal control sequences. This flag and --binary override each other.",
    ),
    valued("threads", Search, "NUM", |low, v| {
        low.threads = Some(v.number()?).filter(|n| *n != 0);
        Ok(())
    })
    .short('j')
    .help(
        "Set the number of search threads.",
        "Set the number of search threads. The default, 0, chooses it from the number of CPUs.",
    ),
    switch("word-regexp", Search, |low, _| {
        low.boundary = Some(Boundary::Word);
        Ok(())
    })
    .short('w')
    .help(
        "Match whole words only.",
        "Match only where no word character directly precedes or follows the match. This overrides --line-regexp.",
    ),
    switch("auto-hybrid-regex", Search, |low, v| {
        low.engine = if v.on() {
            EngineChoice::Auto
        } else {
            EngineChoice::Default
        };
        Ok(())
    })
    .no("no-auto-hybrid-regex")
    .help("Old name of --engine=auto.", "An old name for --engine=auto."),
    switch("no-pcre2-unicode", Search, |low, v| {
        low.no_unicode = v.on();
        Ok(())
    })
    .no("pcre2-unicode")
    .help("Old name of --no-unicode.", "An old name for --no-unicode."),
];
