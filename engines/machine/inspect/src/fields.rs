//! Parses the lines and words of the kernel's text files.

use std::str::FromStr;

/// The most that `execve` accepts, so that filters see whole command lines. A longer one would end with an ellipsis.
pub const MAX_COMMAND_SIZE: usize = 6 << 20;

/// Converts a file's content to text, and replaces invalid UTF-8. Valid text is not copied.
#[must_use]
pub fn lossy(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

/// Returns the first number of each named line, in lines such as `name 12` or `Name: 12 kB`.
#[must_use]
pub fn values<const N: usize>(text: &str, names: [&str; N]) -> [Option<u64>; N] {
    names.map(|name| value(text, name))
}

/// Returns the first number of one named line.
#[must_use]
pub fn value(text: &str, name: &str) -> Option<u64> {
    line_after(text, name)?.split_ascii_whitespace().next()?.parse().ok()
}

/// Returns the rest of the line that starts with the word `name`.
#[must_use]
pub fn line_after<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut from = 0;
    loop {
        let start = from + memchr::memmem::find(text.as_bytes().get(from..)?, name.as_bytes())?;
        from = start + name.len();
        if (start == 0 || text.get(..start)?.ends_with('\n'))
            && let Some(rest) = text.get(from..)?.strip_prefix([' ', '\t', ':'])
        {
            return rest.lines().next();
        }
    }
}

/// Parses the first `N` words of `text`. A word that is missing or invalid is `None`.
#[must_use]
pub fn numbers<const N: usize>(text: &str) -> [Option<u64>; N] {
    let mut words = text.split_ascii_whitespace();
    [(); N].map(|()| words.next()?.parse().ok())
}

/// Returns the value of the word `name=value` in a line.
#[must_use]
pub fn assigned<T: FromStr>(line: &str, name: &str) -> Option<T> {
    let mut words = line.split_ascii_whitespace();
    words
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))?
        .parse()
        .ok()
}

/// Returns the number in a link target such as `socket:[4026]`.
#[must_use]
pub fn bracketed_inode(target: &str, kind: &str) -> Option<u64> {
    target
        .strip_prefix(kind)?
        .strip_prefix(":[")?
        .strip_suffix(']')?
        .parse()
        .ok()
}

/// Parses /proc/PID/cmdline.
#[must_use]
pub fn command(cmdline: &[u8]) -> Vec<String> {
    // A process that sets its title pads the rest with NULs.
    let length = cmdline.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut text = String::from_utf8_lossy(&cmdline[..length.min(MAX_COMMAND_SIZE)]).into_owned();
    if length > MAX_COMMAND_SIZE {
        text.push('…');
    }
    text.split_terminator('\0').map(str::to_owned).collect()
}

/// Returns a counter from a pair of lines that start with `prefix`: one of names and one of values, as in `net/snmp`.
#[must_use]
pub fn paired_counter(text: &str, prefix: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.strip_prefix(prefix));
    let index = lines.next()?.split_ascii_whitespace().position(|word| word == name)?;
    lines.next()?.split_ascii_whitespace().nth(index)?.parse().ok()
}
