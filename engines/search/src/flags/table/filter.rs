//! Flags about which files are searched.

use std::path::PathBuf;

use super::{Completion, Flag, Group::Filter, switch, valued};
use crate::error::ValueError;
use crate::flags::low::{Binary, LowArgs, TypeChange};

fn no_ignore(low: &mut LowArgs, yes: bool) {
    low.no_ignore_dot = yes;
    low.no_ignore_exclude = yes;
    low.no_ignore_global = yes;
    low.no_ignore_parent = yes;
    low.no_ignore_vcs = yes;
}

pub(super) const FLAGS: &[Flag] = &[
    switch("binary", Filter, |low, v| {
        low.binary = if v.on() { Binary::Search } else { Binary::Auto };
        Ok(())
    })
    .no("no-binary")
    .help(
        "Search binary files and report whether they match.",
        "Search files that contain NUL bytes, and report only that they match. By default, a file found by the \
         directory walk is abandoned at its first NUL byte. Explicitly named files are always searched as with this \
         flag. This flag and --text override each other.",
    ),
    switch("follow", Filter, |low, v| {
        low.follow = v.on();
        Ok(())
    })
    .short('L')
    .no("no-follow")
    .help(
        "Follow symbolic links.",
        "Follow symbolic links to files and directories. Link loops and broken links are reported.",
    ),
    valued("glob", Filter, "GLOB", |low, v| {
        low.globs.push(v.text()?);
        Ok(())
    })
    .short('g')
    .help(
        "Include paths matching GLOB, or exclude with !GLOB.",
        "Search only files whose paths match GLOB, or exclude them if GLOB starts with !. This overrides all other \
         ignore rules. Globs use .gitignore syntax, and the last matching glob wins:\n\n    \
         rg foo -g '*.c' -g '!test/**'",
    ),
    switch("glob-case-insensitive", Filter, |low, v| {
        low.glob_case_insensitive = v.on();
        Ok(())
    })
    .no("no-glob-case-insensitive")
    .help(
        "Match --glob patterns case-insensitively.",
        "Match --glob patterns case-insensitively, like those of --iglob.",
    ),
    switch("hidden", Filter, |low, v| {
        low.hidden = v.on();
        Ok(())
    })
    .short('.')
    .no("no-hidden")
    .help(
        "Search hidden files and directories.",
        "Search files and directories whose names start with a dot. By default they are skipped, unless named \
         explicitly or included by a glob or an ignore rule.",
    ),
    valued("iglob", Filter, "GLOB", |low, v| {
        low.iglobs.push(v.text()?);
        Ok(())
    })
    .help(
        "Like --glob, but case-insensitive.",
        "Like --glob, but case-insensitive.",
    ),
    valued("ignore-file", Filter, "PATH", |low, v| {
        low.ignore_file.push(PathBuf::from(v.raw()));
        Ok(())
    })
    .completes(Completion::File)
    .help(
        "Read extra ignore rules from PATH.",
        "Read extra rules in .gitignore syntax, relative to the current directory. Can be repeated. Later files \
         override earlier ones, and ignore files in the tree override all of them.",
    ),
    switch("ignore-file-case-insensitive", Filter, |low, v| {
        low.ignore_file_case_insensitive = v.on();
        Ok(())
    })
    .no("no-ignore-file-case-insensitive")
    .help(
        "Match ignore rules case-insensitively.",
        "Match the rules in .gitignore and all other ignore files case-insensitively.",
    ),
    valued("max-depth", Filter, "NUM", |low, v| {
        low.max_depth = Some(v.number()?);
        Ok(())
    })
    .short('d')
    .alias(&["maxdepth"])
    .help(
        "Descend at most NUM directory levels.",
        "Limit the depth of the directory walk below each given path. With 0, only the given paths themselves are \
         searched, so directories yield nothing.",
    ),
    valued("max-filesize", Filter, "NUM+SUFFIX?", |low, v| {
        low.max_filesize = Some(v.size()?);
        Ok(())
    })
    .help(
        "Skip files larger than NUM.",
        "Skip files larger than NUM bytes, unless they are named explicitly. Accepts the suffixes K, M and G.",
    ),
    switch("no-ignore", Filter, |low, v| {
        no_ignore(low, v.on());
        Ok(())
    })
    .no("ignore")
    .help(
        "Do not use ignore files.",
        "Do not use .gitignore, .ignore, .rgignore or git's other ignore rules. This implies --no-ignore-dot, \
         --no-ignore-exclude, --no-ignore-global, --no-ignore-parent and --no-ignore-vcs. Files given with \
         --ignore-file still apply.",
    ),
    switch("no-ignore-dot", Filter, |low, v| {
        low.no_ignore_dot = v.on();
        Ok(())
    })
    .no("ignore-dot")
    .help(
        "Do not use .ignore or .rgignore files.",
        "Do not use .ignore or .rgignore files.",
    ),
    switch("no-ignore-exclude", Filter, |low, v| {
        low.no_ignore_exclude = v.on();
        Ok(())
    })
    .no("ignore-exclude")
    .help(
        "Do not use .git/info/exclude.",
        "Do not use a repository's local rules in .git/info/exclude.",
    ),
    switch("no-ignore-files", Filter, |low, v| {
        low.no_ignore_files = v.on();
        Ok(())
    })
    .no("ignore-files")
    .help(
        "Do not use --ignore-file arguments.",
        "Do not use any file given with --ignore-file, before or after this flag.",
    ),
    switch("no-ignore-global", Filter, |low, v| {
        low.no_ignore_global = v.on();
        Ok(())
    })
    .no("ignore-global")
    .help(
        "Do not use git's global ignore file.",
        "Do not use git's global ignore file (core.excludesFile).",
    ),
    switch("no-ignore-parent", Filter, |low, v| {
        low.no_ignore_parent = v.on();
        Ok(())
    })
    .no("ignore-parent")
    .help(
        "Do not use ignore files in parent directories.",
        "Do not use ignore files in the parent directories of the searched paths.",
    ),
    switch("no-ignore-vcs", Filter, |low, v| {
        low.no_ignore_vcs = v.on();
        Ok(())
    })
    .no("ignore-vcs")
    .help(
        "Do not use git's ignore rules.",
        "Do not use .gitignore or git's other ignore rules. .ignore and .rgignore still apply.",
    ),
    switch("no-require-git", Filter, |low, v| {
        low.no_require_git = v.on();
        Ok(())
    })
    .no("require-git")
    .help(
        "Use .gitignore outside git repositories too.",
        "Use .gitignore files even outside a git repository.",
    ),
    switch("one-file-system", Filter, |low, v| {
        low.one_file_system = v.on();
        Ok(())
    })
    .no("no-one-file-system")
    .help(
        "Do not cross file system boundaries.",
        "Stay on the file system of each given path, like find -xdev.",
    ),
    valued("type", Filter, "TYPE", |low, v| {
        low.types.push(TypeChange::Select(v.text()?));
        Ok(())
    })
    .short('t')
    .completes(Completion::FileType)
    .help(
        "Search only files of type TYPE.",
        "Search only files of this type. Can be repeated. --type-list shows all types. The special type all selects \
         every file of a known type.",
    ),
    valued("type-not", Filter, "TYPE", |low, v| {
        low.types.push(TypeChange::Negate(v.text()?));
        Ok(())
    })
    .short('T')
    .completes(Completion::FileType)
    .help(
        "Skip files of type TYPE.",
        "Skip files of this type. --type-list shows all types.",
    ),
    valued("type-add", Filter, "TYPESPEC", |low, v| {
        low.types.push(TypeChange::Add(v.text()?));
        Ok(())
    })
    .help(
        "Add a glob to a new or existing file type.",
        "Add a glob to a new or existing file type. This applies to one invocation; use the configuration file to \
         keep it:\n\n    rg --type-add 'conf:*.{ini,conf,cnf}' -tconf port\n\n\
         A type can also include other types:\n\n    rg --type-add 'back:include:go,sql' -tback port",
    ),
    valued("type-clear", Filter, "TYPE", |low, v| {
        low.types.push(TypeChange::Clear(v.text()?));
        Ok(())
    })
    .help(
        "Remove all globs from a file type.",
        "Remove all globs from a file type. New ones can be added with --type-add.",
    ),
    switch("unrestricted", Filter, |low, _| {
        low.unrestricted = low.unrestricted.saturating_add(1);
        match low.unrestricted {
            1 => no_ignore(low, true),
            2 => low.hidden = true,
            3 => low.binary = Binary::Search,
            _ => return Err(ValueError::TooOften(3)),
        }
        Ok(())
    })
    .short('u')
    .help(
        "Reduce filtering; repeat up to three times.",
        "Reduce filtering. Once means --no-ignore, twice adds --hidden, and three times adds --binary, so rg -uuu \
         searches about the same files as grep -r.",
    ),
];
