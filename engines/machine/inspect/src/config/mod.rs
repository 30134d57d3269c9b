//! Reads the text of configuration files.

pub mod nginx;

use qd_host_model::Process;

/// Splits a line of any syntax, or a command, into the words that could be names or paths.
pub fn words(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| c.is_whitespace() || "=;,'\"()[]<>|&".contains(c));
    words.filter(|word| !word.is_empty())
}

/// Returns the [`words`] of a process's command line.
pub fn command_words(process: &Process) -> impl Iterator<Item = &str> {
    process.info.command.iter().flatten().flat_map(|word| words(word))
}
