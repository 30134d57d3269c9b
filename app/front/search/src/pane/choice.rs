//! The directories that the search pane offers before it starts.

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

fn directories(shell_dir: Option<PathBuf>) -> Vec<Target> {
    let all = [
        ("shell's directory", shell_dir),
        ("configuration", Some("/etc".into())),
        ("logs", Some("/var/log".into())),
        ("home", std::env::home_dir()),
    ];
    let target = |(name, dir): (&str, Option<PathBuf>)| {
        let dir = dir.filter(|dir| dir.is_dir())?;
        let path = dir.to_str()?;
        let launch = Launch::Options(options(&[("path", path)]));
        Some(Target::new(name, path, SEARCH, launch))
    };
    all.into_iter().filter_map(target).collect()
}
