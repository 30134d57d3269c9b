//! `qd search`, and ripgrep's command line when the program is run as `rg`.
//!
//! These arguments bypass clap, which would take `-s` for `--session`.

use std::ffi::{OsStr, OsString};
use std::path::Path;

const SUBCOMMAND: &str = "search";

/// The program name that selects ripgrep mode.
const RIPGREP_NAME: &str = "rg";

/// Runs a search and returns its exit status, or `None` if the arguments (program name first) are for another command.
pub(crate) fn run(arguments: impl IntoIterator<Item = OsString>) -> Option<u8> {
    let (name, arguments) = search_args(arguments)?;
    Some(if name == RIPGREP_NAME {
        qd_search::rg(arguments, name)
    } else {
        qd_search::search(arguments, name)
    })
}

/// Returns the prefix for error messages, and the search arguments.
fn search_args(arguments: impl IntoIterator<Item = OsString>) -> Option<(&'static str, Vec<OsString>)> {
    let mut arguments = arguments.into_iter();
    let called = arguments.next()?;
    if Path::new(&called).file_stem() == Some(OsStr::new(RIPGREP_NAME)) {
        return Some((RIPGREP_NAME, arguments.collect()));
    }
    let first = arguments.next()?;
    (first == SUBCOMMAND).then(|| ("qd search", arguments.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<(&'static str, Vec<OsString>)> {
        search_args(line.split(' ').map(OsString::from))
    }

    #[test]
    fn the_subcommand_or_program_name_selects_a_search() {
        let arguments = |list: &[&str]| list.iter().map(OsString::from).collect::<Vec<_>>();
        assert_eq!(parse("qd search -s x"), Some(("qd search", arguments(&["-s", "x"]))));
        assert_eq!(parse("/usr/bin/rg search"), Some(("rg", arguments(&["search"]))));
        assert_eq!(parse("rg"), Some(("rg", Vec::new())));
        assert_eq!(parse("qd run search"), None);
        assert_eq!(parse("qd"), None);
    }
}
