//! Checks that the items that a release exported are still there, with the same signatures.
//!
//! `qd-api-check CHECKOUT` prints a checkout's snapshot. `qd-api-check CHECKOUT SNAPSHOT` prints the promises of the
//! snapshot that the checkout breaks, and exits with 1 if there are any.
//!
//! It reads the source, so it needs no build of the libraries. It compares types by their last name, and does not see
//! `Send` and `Sync`, the bounds of `impl` blocks, or which cargo feature an item needs.

mod expand;
mod modules;
mod promises;
mod signature;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    env, fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result, bail};

use promises::Snapshot;

fn snapshot(checkout: &Path) -> Result<Snapshot> {
    Ok(promises::promises(&modules::Modules::read(checkout)?))
}

/// Returns whether two lines differ only in types that were renamed and kept their old name as an alias.
fn is_equivalent(released: &str, now: &str, current: &Snapshot) -> bool {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    let is_same = |(old, new): (&str, &str)| old == new || current.other_names.contains(&(old.into(), new.into()));
    released.matches(is_separator).eq(now.matches(is_separator))
        && released.split(is_separator).zip(now.split(is_separator)).all(is_same)
}

/// Returns each line of `released` that `current` lacks, with the new lines for the same path.
fn breaks(released: &str, current: &Snapshot) -> Vec<String> {
    let released: BTreeSet<_> = released.lines().collect();
    let describe = |line: &&str| {
        let prefix = format!("{}: ", line.split(": ").next().unwrap_or_default());
        let same_path = current
            .lines
            .range(prefix.clone()..)
            .take_while(|now| now.starts_with(&prefix));
        let added: Vec<_> = same_path.filter(|now| !released.contains(now.as_str())).collect();
        let is_broken = !added.iter().any(|now| is_equivalent(line, now, current));
        is_broken.then(|| {
            added
                .iter()
                .fold(format!("- {line}"), |text, now| format!("{text}\n+ {now}"))
        })
    };
    released
        .iter()
        .filter(|line| !current.lines.contains(**line))
        .filter_map(describe)
        .collect()
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<_> = env::args_os().skip(1).map(PathBuf::from).collect();
    let lines = match &arguments[..] {
        [checkout] => Vec::from_iter(snapshot(checkout)?.lines),
        [checkout, file] => {
            let released = fs::read_to_string(file).with_context(|| file.display().to_string())?;
            breaks(&released, &snapshot(checkout)?)
        }
        _ => bail!("usage: qd-api-check CHECKOUT [SNAPSHOT]"),
    };
    let mut out = io::stdout().lock();
    lines.iter().try_for_each(|line| writeln!(out, "{line}"))?;
    Ok(u8::from(arguments.len() == 2 && !lines.is_empty()).into())
}
