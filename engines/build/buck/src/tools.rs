//! Identifies the programs that actions run, so that a new compiler invalidates their results.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use ring::digest::{SHA256, digest};

use crate::child::Job;

/// Larger files are identified by size and modification time instead of content.
const MAX_HASHED_SIZE: u64 = 8 << 20;
const COMPILERS: [&str; 7] = ["cc", "c++", "gcc", "g++", "clang", "clang++", "rustc"];

/// Returns whether a program is named like a compiler, such as `g++` or `aarch64-linux-gnu-gcc-14`.
pub(crate) fn is_compiler(program: &str) -> bool {
    let name = program.rsplit('/').next().unwrap_or(program);
    let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | '-'));
    name.rsplit('-').next().is_some_and(|name| COMPILERS.contains(&name))
}

/// Finds an executable as a command in the root would.
pub(crate) fn find_program(job: &Job, name: &str) -> Option<PathBuf> {
    let search = job
        .env
        .iter()
        .find(|(name, _)| name == "PATH")
        .map_or("/usr/bin:/bin".as_ref(), |(_, v)| v.as_os_str());
    let mut paths = std::env::split_paths(if name.contains('/') { "".as_ref() } else { search })
        .map(|directory| Path::new(&job.root).join(directory).join(name));
    paths.find(|path| {
        path.metadata()
            .is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
    })
}

/// Returns a text that changes with a file.
pub(crate) fn fingerprint(path: &Path) -> String {
    match path.metadata() {
        Ok(file) if file.is_file() && file.len() <= MAX_HASHED_SIZE => hash(&fs::read(path).unwrap_or_default()),
        Ok(file) => format!("{} bytes, modified {}.{}", file.len(), file.mtime(), file.mtime_nsec()),
        Err(_) => "not found".into(),
    }
}

fn hash(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref()[..16]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Returns a program's fingerprint. That of a compiler includes its version, since it may be a proxy such as rustup.
pub(crate) fn identify(job: &Job, name: &str) -> String {
    let Some(path) = find_program(job, name) else {
        return "not found".into();
    };
    // Planning never runs a program of the project.
    let is_foreign = |root: PathBuf| path.canonicalize().is_ok_and(|path| !path.starts_with(root));
    if !is_compiler(name) || !fs::canonicalize(&job.root).is_ok_and(is_foreign) {
        return fingerprint(&path);
    }
    let mut command = Command::new(&path);
    command
        .arg("--version")
        .env_clear()
        .envs(job.env.iter().cloned())
        .env("RUSTUP_AUTO_INSTALL", "0");
    let version = command
        .current_dir(&job.root)
        .stdin(Stdio::null())
        .output()
        .map(|output| output.stdout);
    format!("{} {}", hash(&version.unwrap_or_default()), fingerprint(&path))
}
