//! Flags that control the input.

use std::path::PathBuf;

use super::{Completion, Flag, Group::Input, switch, valued};
use crate::flags::low::PatternSource;

pub(super) const FLAGS: &[Flag] = &[
    valued("regexp", Input, "PATTERN", |low, v| {
        low.patterns.push(PatternSource::Given(v.text()?));
        Ok(())
    })
    .short('e')
    .help(
        "Search for PATTERN; can be repeated.",
        "Search for PATTERN. If repeated, lines that match any of the patterns are printed. With this flag or \
         --file, all positional arguments are paths.\n\n\
         Use it for a pattern that starts with a dash:\n\n    rg -e -foo",
    ),
    valued("file", Input, "PATTERNFILE", |low, v| {
        low.patterns.push(PatternSource::File(PathBuf::from(v.raw())));
        Ok(())
    })
    .short('f')
    .completes(Completion::File)
    .help(
        "Read patterns from a file, one per line.",
        "Read patterns from a file, one per line, or from standard input for -. Can be repeated and combined with \
         --regexp. An empty line matches everything.",
    ),
    valued("pre", Input, "COMMAND", |low, v| {
        low.pre = v.program();
        if low.pre.is_some() {
            low.search_zip = false;
        }
        Ok(())
    })
    .no("no-pre")
    .completes(Completion::Program)
    .help(
        "Search the output of COMMAND for each file.",
        "Run COMMAND on every file and search its output. It gets the path as its only argument and the file as its \
         standard input. A failing command is an error for that file. An empty COMMAND, or --no-pre, disables this.\n\n\
         Starting a process per file is slow, so use --pre-glob to limit it. This flag overrides --search-zip.",
    ),
    valued("pre-glob", Input, "GLOB", |low, v| {
        low.pre_glob.push(v.text()?);
        Ok(())
    })
    .help(
        "Apply --pre only to files matching GLOB.",
        "Run the --pre command only on files that match GLOB, and search the others directly. Can be repeated. A \
         glob that starts with ! excludes files.",
    ),
    switch("search-zip", Input, |low, v| {
        low.search_zip = v.on();
        if low.search_zip {
            low.pre = None;
        }
        Ok(())
    })
    .short('z')
    .no("no-search-zip")
    .help(
        "Search compressed files.",
        "Search the contents of gzip, bzip2, xz, LZ4, LZMA, Brotli, Zstandard and compress files, recognized by \
         file name. The matching decompression program must be installed. This flag overrides --pre.",
    ),
];
