//! Flags that do something other than printing lines, and flags about messages.

use super::{Flag, Group::*, switch, valued};
use crate::flags::low::{Generate, Logging as Level, Mode, OutputMode, Special};

const KINDS: &[&str] = &[
    "man",
    "complete-bash",
    "complete-zsh",
    "complete-fish",
    "complete-powershell",
];

pub(super) const FLAGS: &[Flag] = &[
    switch("count", Modes, |low, _| {
        low.mode = Mode::Search(OutputMode::Count);
        Ok(())
    })
    .short('c')
    .help(
        "Print the number of matching lines per file.",
        "Print the number of matching lines for each file that has any. With --only-matching this acts like \
         --count-matches. Output modes override each other.",
    ),
    switch("count-matches", Modes, |low, _| {
        low.mode = Mode::Search(OutputMode::CountMatches);
        Ok(())
    })
    .help(
        "Print the number of matches per file.",
        "Print the number of matches for each file that has any. A line may have several. With --invert-match this \
         acts like --count.",
    ),
    switch("files-with-matches", Modes, |low, _| {
        low.mode = Mode::Search(OutputMode::Paths);
        Ok(())
    })
    .short('l')
    .help(
        "Print the paths of files that match.",
        "Print only the paths of files that match, stopping at the first match in each.",
    ),
    switch("files-without-match", Modes, |low, _| {
        low.mode = Mode::Search(OutputMode::PathsWithout);
        Ok(())
    })
    .help(
        "Print the paths of files that do not match.",
        "Print only the paths of files that have no match.",
    ),
    switch("json", Modes, |low, v| {
        if v.on() {
            low.mode = Mode::Search(OutputMode::Json);
        } else if low.mode == Mode::Search(OutputMode::Json) {
            low.mode = Mode::default();
        }
        Ok(())
    })
    .no("no-json")
    .help(
        "Print results as JSON lines.",
        "Print one JSON object per line. Its type is begin or end (of a file with a match), match, context or \
         summary. Paths and lines are {\"text\": ...}, or {\"bytes\": ...} in base64 if they are not UTF-8.",
    ),
    switch("debug", Logging, |low, _| {
        low.logging = Some(Level::Debug);
        Ok(())
    })
    .help(
        "Print debug messages.",
        "Print debug messages to standard error, including why files are skipped.",
    ),
    switch("no-ignore-messages", Logging, |low, v| {
        low.no_ignore_messages = v.on();
        Ok(())
    })
    .no("ignore-messages")
    .help(
        "Suppress errors about ignore files.",
        "Suppress error messages about invalid ignore files.",
    ),
    switch("no-messages", Logging, |low, v| {
        low.no_messages = v.on();
        Ok(())
    })
    .no("messages")
    .help(
        "Suppress errors about unreadable files.",
        "Suppress error messages about files that cannot be read. Command-line errors are still shown, and the exit \
         code is unaffected.",
    ),
    switch("stats", Logging, |low, v| {
        low.stats = v.on();
        Ok(())
    })
    .no("no-stats")
    .help(
        "Print statistics at the end.",
        "Print the numbers of matches, lines, files and bytes, and the elapsed time. This is implied by --json and \
         has no effect with --files.",
    ),
    switch("trace", Logging, |low, _| {
        low.logging = Some(Level::Trace);
        Ok(())
    })
    .help(
        "Print very verbose debug messages.",
        "Print much more detailed messages than --debug.",
    ),
    switch("files", Other, |low, _| {
        low.mode = Mode::Files;
        Ok(())
    })
    .help(
        "List the files that would be searched.",
        "Print the paths of the files that would be searched, without searching them. All positional arguments are \
         paths.",
    ),
    valued("generate", Other, "KIND", |low, v| {
        let all = [
            Generate::Man,
            Generate::Bash,
            Generate::Zsh,
            Generate::Fish,
            Generate::PowerShell,
        ];
        low.mode = Mode::Generate(v.choice(KINDS, &all)?);
        Ok(())
    })
    .choices(KINDS)
    .help(
        "Generate a man page or shell completions.",
        "Write a man page or a shell completion script to standard output.",
    ),
    switch("no-config", Other, |low, _| {
        low.no_config = true;
        Ok(())
    })
    .help(
        "Do not read the configuration file.",
        "Do not read the file named by RIPGREP_CONFIG_PATH. This flag has no effect inside that file.",
    ),
    switch("no-index", Other, |low, v| {
        low.no_index = v.on();
        Ok(())
    })
    .no("index")
    .help(
        "Search every file, without the index.",
        "Do not use the tree's index to skip files. The results are the same.",
    ),
    switch("pcre2-version", Other, |low, _| {
        low.special = Some(Special::VersionPcre2);
        Ok(())
    })
    .help(
        "Print the PCRE2 version.",
        "Print the PCRE2 version and whether JIT compilation is available.",
    ),
    switch("type-list", Other, |low, _| {
        low.mode = Mode::Types;
        Ok(())
    })
    .help(
        "List the file types and their globs.",
        "Print every file type and its globs, with the changes of --type-add and --type-clear.",
    ),
    switch("version", Other, |low, _| {
        low.special = Some(Special::VersionLong);
        Ok(())
    })
    .short('V')
    .help(
        "Print the version.",
        "Print the version. --version also lists the build features.",
    ),
];
