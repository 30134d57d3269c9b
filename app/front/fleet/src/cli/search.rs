//! `qd fleet search`, and `qd search` with `ssh://` locations.

use std::{collections::HashMap, ffi::OsString, io::Write};

use futures::StreamExt;
use qd_command::{Failure, guard, output};
use qd_fleet::SearchRequest;
use qd_ssh::Url;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{
    args::{HostArgs, SearchArgs},
    request::{self, INTERRUPTED, Notes, Request},
};

const DEFAULT_PATH: &str = "/var/log";
/// With these, each line is a path, a NUL and the rest, so that no name can be misread.
const FORMAT: [&str; 4] = ["--with-filename", "--no-heading", "--null", "--color=never"];
/// ripgrep's exit status for an error.
const EXIT_ERROR: u8 = 2;

fn words(all: &[&str]) -> Vec<String> {
    all.iter().map(|word| (*word).to_owned()).collect()
}

/// Returns grep's arguments for a search that means the same there.
fn grep_arguments(pattern: &str, is_literal: bool, ignores_case: bool) -> Vec<String> {
    let is_literal = is_literal || !pattern.contains(|c| "\\.+*?()|[]{}^$".contains(c));
    let flags = [if is_literal { "-F" } else { "-P" }]
        .into_iter()
        .chain(ignores_case.then_some("-i"));
    words(&Vec::from_iter(flags.chain(["-e", pattern, "--"])))
}

/// Splits a line into paths, each with what follows it. A list of files has no line ends.
fn split(line: &[u8]) -> Vec<(&[u8], &[u8])> {
    match (line.strip_suffix(b"\0"), line.iter().position(|byte| *byte == 0)) {
        (Some(paths), _) => paths.split(|byte| *byte == 0).map(|path| (path, &[][..])).collect(),
        (None, Some(at)) => vec![(&line[..at], &line[at + 1..])],
        (None, None) => vec![(&[], line)],
    }
}

/// Splits `12:text` into the number, whether it is a match and not context, and the text.
fn split_number(rest: &[u8]) -> Option<(u64, bool, &[u8])> {
    let at = rest
        .iter()
        .position(|byte| !byte.is_ascii_digit())
        .filter(|at| b":-".contains(&rest[*at]))?;
    Some((
        str::from_utf8(&rest[..at]).ok()?.parse().ok()?,
        rest[at] == b':',
        &rest[at + 1..],
    ))
}

/// Runs a search on each host, and prints what `format` makes of each line. Returns whether anything matched.
fn search(
    request: &Request,
    searches: impl Fn(usize) -> SearchRequest,
    is_ordered: bool,
    format: impl Fn(&str, &[u8]) -> Vec<u8>,
) -> Result<(Notes, bool), Failure> {
    let mut streams = Vec::new();
    let mut tasks = request.spawn(|index, host| {
        let ((lines, mut received), search) = (mpsc::channel(8), searches(index));
        streams.push(futures::stream::poll_fn(move |cx| {
            received.poll_recv(cx).map(|line| Some((index, line?)))
        }));
        async move { host.search(&search, &lines).await }
    });
    let mut lines = match is_ordered {
        true => futures::stream::iter(streams).flatten().left_stream(),
        false => futures::stream::select_all(streams).right_stream(),
    };
    let written = request.wait(async {
        while let Some((index, line)) = lines.next().await {
            output::write_data(&format(request.name(index), &line))?;
        }
        std::io::stdout().flush()
    });
    let is_closed = !output::is_still_open(written.unwrap_or(Ok(())))?;
    if is_closed {
        tasks.abort_all();
    }
    let (mut own, mut has_match) = (Notes::default(), is_closed);
    let mut notes = request.collect(tasks, |index, summary| {
        has_match |= summary.has_match;
        own.missing.extend(summary.errors.into_iter().map(|text| (index, text)));
        own.warnings.extend(summary.warning.map(|text| (index, text)));
    });
    notes.missing.retain(|(_, reason)| !is_closed || reason != INTERRUPTED);
    own.missing.extend(notes.missing);
    Ok((own, has_match))
}

pub(super) fn run(mut args: SearchArgs) -> Result<(), Failure> {
    let mut query = SearchRequest {
        paths: args.hosts.take_paths(args.path.clone())?,
        ..SearchRequest::default()
    };
    query
        .paths
        .extend(query.paths.is_empty().then(|| DEFAULT_PATH.to_owned()));
    let flags = [
        (args.ignore_case, "--ignore-case"),
        (args.fixed_strings, "--fixed-strings"),
        (true, "--line-number"),
    ];
    let flags = Vec::from_iter(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag));
    query.arguments = [
        args.flags.clone(),
        words(&FORMAT),
        words(&flags),
        words(&["-e", &args.pattern, "--"]),
    ]
    .concat();
    query.grep_arguments =
        (args.flags.is_empty()).then(|| grep_arguments(&args.pattern, args.fixed_strings, args.ignore_case));
    let (request, is_json) = (Request::start(&args.hosts)?, args.hosts.json);
    let format = |host: &str, (path, rest): (&[u8], &[u8])| {
        if !is_json {
            let parts = [host.as_bytes(), path, rest]
                .into_iter()
                .filter(|part| !part.is_empty());
            return [Vec::from_iter(parts).join(&b':'), vec![b'\n']].concat();
        }
        let (line, is_match, text) =
            split_number(rest).map_or((None, true, rest), |(n, is_match, text)| (Some(n), is_match, text));
        let [path, text] = [path, text].map(String::from_utf8_lossy);
        output::json_line(&json!({"host": host, "path": path, "line": line, "match": is_match, "text": text}))
            .into_bytes()
    };
    let format = |host: &str, line: &[u8]| split(line).into_iter().flat_map(|part| format(host, part)).collect();
    let (notes, has_match) = search(&request, |_| query.clone(), false, format)?;
    if is_json {
        request.print_missing_lines(&notes);
    }
    request.finish(&notes)?;
    Failure::check_status((!has_match).into())
}

/// Runs ripgrep's command line, whose paths are locations. The output has those locations for paths.
pub(super) fn run_locations(mut arguments: Vec<String>) -> Result<(), Failure> {
    let (mut hosts, mut paths) = (HostArgs::default(), HashMap::<String, Vec<String>>::new());
    let line = Vec::from_iter(arguments.iter().map(OsString::from));
    if let Some(flag) = guard::is_read_only().then(|| qd_search::program_flag(&line)).flatten() {
        guard::check_change(&format!("`qd search {flag}`"))?;
    }
    for location in qd_search::paths(&line) {
        let location = location.to_string_lossy();
        let url = Url::parse(&location).filter(|url| !url.path.is_empty());
        let url = url.ok_or_else(|| {
            Failure::usage(format!(
                "invalid path `{location}` among other hosts: expected ssh://host/path"
            ))
        })?;
        for name in qd_ssh::expand_hosts(url.hosts).map_err(Failure::usage)? {
            paths.entry(name.clone()).or_default().push(url.path.to_owned());
            hosts.hosts.push(name);
        }
        arguments
            .iter()
            .rposition(|word| *word == location)
            .map(|at| arguments.remove(at));
    }
    let has = |flags: &[&str]| arguments.iter().any(|word| flags.contains(&word.as_str()));
    let (is_json, keeps_nul, has_numbers) = (has(&["--json"]), has(&["-0", "--null"]), has(&["-n", "--line-number"]));
    let mut query = SearchRequest::default();
    let others = Vec::from_iter(
        arguments
            .iter()
            .filter(|word| !["-i", "-F", "-n"].contains(&word.as_str())),
    );
    if let [pattern] = others[..]
        && !pattern.starts_with('-')
    {
        query.grep_arguments = Some(grep_arguments(pattern, has(&["-F"]), has(&["-i"])));
    }
    // grep always prints line numbers here, so they are requested from all hosts and then removed.
    let drops_numbers = query.grep_arguments.is_some() && !has_numbers;
    query.arguments = [
        words(&FORMAT),
        words(&["-n"][..drops_numbers.into()]),
        arguments.clone(),
    ]
    .concat();
    let format = |host: &str, line: &[u8]| {
        let prefix = format!("ssh://{host}");
        if is_json && let Ok(mut message) = serde_json::from_slice::<Value>(line) {
            if let Some(Value::String(path)) = message.pointer_mut("/data/path/text") {
                path.insert_str(0, &prefix);
            }
            return output::json_line(&message).into_bytes();
        }
        let format = |(path, rest): (&[u8], &[u8])| {
            let numbered = split_number(rest).filter(|_| has_numbers || drops_numbers);
            let separator = if keeps_nul {
                "\0"
            } else if numbered.is_some_and(|(_, is_match, _)| !is_match) {
                "-"
            } else {
                ":"
            };
            let rest = numbered.filter(|_| drops_numbers).map_or(rest, |(_, _, text)| text);
            match (path.is_empty(), line.ends_with(b"\0")) {
                (true, _) => [rest, b"\n"].concat(),
                (false, true) => [prefix.as_bytes(), path, if keeps_nul { b"\0" } else { b"\n" }].concat(),
                (false, false) => [prefix.as_bytes(), path, separator.as_bytes(), rest, b"\n"].concat(),
            }
        };
        split(line).into_iter().flat_map(format).collect()
    };
    let mut settings = hosts.connect.settings();
    settings.timeout = None;
    let request = Request::new(request::resolve(&hosts)?, settings)?;
    let search_of = |index| {
        let mut query = query.clone();
        query.paths = paths.get(request.name(index)).cloned().unwrap_or_default();
        query
    };
    let (notes, has_match) = search(&request, search_of, true, format)?;
    request
        .finish(&notes)
        .map_err(|failure| Failure::new(EXIT_ERROR, failure.text))?;
    Failure::check_status((!has_match).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_split_at_the_nul_after_the_path() {
        assert_eq!(split(b"/a:1\x007:b\0c"), [(&b"/a:1"[..], &b"7:b\0c"[..])]);
        assert_eq!(split(b"/a\0/b\0"), [(&b"/a"[..], &b""[..]), (b"/b", b"")]);
        assert_eq!(split_number(b"12-a:b"), Some((12, false, &b"a:b"[..])));
        assert_eq!([split_number(b"12"), split_number(b":a")], [None, None]);
    }
}
