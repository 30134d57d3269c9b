//! The directories that the search pane offers, and their list for a pane with `choose #true`.

use std::path::{Path, PathBuf};

use qd_mux::PaneSpec;
use qd_pane::{
    choice::{Launch, Target, TargetFinder, options},
    option,
};

pub(crate) const DIRECTORIES: TargetFinder = TargetFinder::new("search", directories);
const SEARCH: &str = "search its files";

pub(super) fn configured(spec: &PaneSpec, cwd: &Path) -> Option<Target> {
    let target = || Target::new("working directory", &cwd.to_string_lossy(), SEARCH, Launch::Configured);
    option(spec, "path").is_none().then(target)
}

/// Returns the directories that are offered on any machine, with their labels. They may not exist.
pub(super) fn usual_directories(shell_dir: Option<PathBuf>) -> impl Iterator<Item = (&'static str, PathBuf)> {
    let all = [
        ("shell's directory", shell_dir),
        ("configuration", Some("/etc".into())),
        ("logs", Some("/var/log".into())),
        ("home", std::env::home_dir()),
    ];
    all.into_iter().filter_map(|(label, dir)| Some((label, dir?)))
}

fn directories(shell_dir: Option<PathBuf>) -> Vec<Target> {
    let target = |(name, dir): (&str, PathBuf)| {
        let path = dir.to_str().filter(|_| dir.is_dir())?;
        let launch = Launch::Options(options(&[("path", path)]));
        Some(Target::new(name, path, SEARCH, launch))
    };
    usual_directories(shell_dir).filter_map(target).collect()
}
