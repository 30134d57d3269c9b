//! Checks that the items that a release exported are still there, with the same signatures.
//!
//! The crate is a test that compares this checkout with each `tests/compat/api-RELEASE.txt`.
//!
//! It reads the source, so it needs no build of the libraries. It compares types by their last name, and does not see
//! `Send` and `Sync`, the bounds of `impl` blocks, or which cargo feature an item needs.

#![cfg(test)]

mod expand;
mod modules;
mod promises;
mod signature;
mod tests;

use std::{collections::BTreeSet, env, fs, path::Path};

use anyhow::Result;

use promises::Snapshot;

const RELEASES: [&str; 3] = ["fe26cdc3", "84a136d9", "074d8674"];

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

#[test]
fn this_checkout_exports_what_each_release_did() {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let file = |release: &str| root.join(format!("tests/compat/api-{release}.txt"));
    let current = snapshot(root).unwrap();
    if let Ok(release) = env::var("QD_API_RELEASE") {
        let lines: String = current.lines.iter().flat_map(|line| [line, "\n"]).collect();
        fs::write(file(&release), lines).unwrap();
    }
    for release in RELEASES {
        let broken = breaks(&fs::read_to_string(file(release)).unwrap(), &current).join("\n");
        assert!(broken.is_empty(), "this breaks programs that use {release}:\n{broken}");
    }
}
