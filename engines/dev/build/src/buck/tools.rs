//! Identifies the programs that actions run, so that a new compiler invalidates their results, and queries pkg-config.

use std::{
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use ring::digest::{SHA256, digest};

use crate::buck::{Error, child::Job, flags::unquote};

/// Larger files are identified by size and modification time instead of content.
const MAX_HASHED_SIZE: u64 = 8 << 20;
const COMPILERS: [&str; 7] = ["cc", "c++", "gcc", "g++", "clang", "clang++", "rustc"];
/// The files by which asdf, mise and rustup select a compiler for a directory.
const VERSION_FILES: [&str; 5] = [
    ".tool-versions",
    "mise.toml",
    ".mise.toml",
    "rust-toolchain",
    "rust-toolchain.toml",
];

/// Returns whether a program is named like a compiler, such as `g++` or `aarch64-linux-gnu-gcc-14`.
pub(crate) fn is_compiler(program: &str) -> bool {
    let name = program.rsplit('/').next().unwrap_or(program);
    let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | '-'));
    name.rsplit('-').next().is_some_and(|name| COMPILERS.contains(&name))
}

fn search_path(job: &Job) -> &OsStr {
    let path = job.env.iter().find(|(name, _)| name == "PATH");
    path.map_or("/usr/bin:/bin".as_ref(), |(_, value)| value.as_os_str())
}

/// Finds an executable as a command in the root would.
pub(crate) fn find_program(job: &Job, name: &str) -> Option<PathBuf> {
    let mut paths = std::env::split_paths(if name.contains('/') {
        "".as_ref()
    } else {
        search_path(job)
    })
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
    hex::encode(&digest(&SHA256, bytes).as_ref()[..16])
}

/// Returns whether the user installed a program: it is in an absolute directory of `PATH`, outside the project.
fn is_installed(job: &Job, program: &Path) -> bool {
    let Ok(root) = fs::canonicalize(&job.root) else {
        return false;
    };
    let is_foreign = |path: &Path| path.canonicalize().is_ok_and(|path| !path.starts_with(&root));
    let mut directories = std::env::split_paths(search_path(job));
    is_foreign(program) && directories.any(|it| it.is_absolute() && program.parent() == Some(&it) && is_foreign(&it))
}

/// Returns a program's standard output, which is empty if it cannot run.
fn output(job: &Job, program: &Path, arguments: &[&str], directory: &Path) -> Vec<u8> {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(directory).stdin(Stdio::null());
    command.env_clear().envs(job.env.iter().cloned());
    let output = command.env("RUSTUP_AUTO_INSTALL", "0").output();
    output.map(|output| output.stdout).unwrap_or_default()
}

/// Runs the installed pkg-config in the root, and returns the words that it prints.
pub(crate) fn pkg_config(job: &Job, arguments: &[&str]) -> Result<Vec<String>, Error> {
    let failed = |cause: &str| Error::new(format!("`pkg-config {}` failed: {cause}", arguments.join(" ")));
    let program = find_program(job, "pkg-config").ok_or_else(|| failed("pkg-config not found in PATH"))?;
    if !is_installed(job, &program) {
        return Err(failed("a pkg-config that the project supplies is unsupported"));
    }
    let mut command = Command::new(program);
    command.args(arguments).current_dir(&job.root).stdin(Stdio::null());
    command
        .env_clear()
        .envs(job.env.iter().chain(&job.pkg_config_env).cloned());
    let output = command.output().map_err(|error| failed(&error.to_string()))?;
    if !output.status.success() {
        return Err(failed(
            &Vec::from_iter(String::from_utf8_lossy(&output.stderr).lines()).join(" "),
        ));
    }
    Ok(unquote(&String::from_utf8_lossy(&output.stdout)))
}

/// Returns a program's fingerprint. That of an installed compiler also covers the compiler to which it may forward.
///
/// Planning must not run a program that the project supplies or selects. `--version` therefore runs outside the
/// project, where no version manager reads the project's files, and rustup only prints the path of its choice.
pub(crate) fn identify(job: &Job, name: &str) -> String {
    let Some(path) = find_program(job, name) else {
        return "not found".into();
    };
    if !is_compiler(name) || !is_installed(job, &path) {
        return fingerprint(&path);
    }
    let (root, is_rustc) = (Path::new(&job.root), path.ends_with("rustc"));
    let version = output(job, &path, &["--version"], Path::new("/"));
    let mut parts = vec![hash(&version), fingerprint(&path)];
    let names = VERSION_FILES
        .iter()
        .filter(|name| is_rustc || !name.starts_with("rust"));
    let files = names.flat_map(|name| root.ancestors().map(move |directory| directory.join(name)));
    parts.extend(files.filter(|file| file.is_file()).map(|file| fingerprint(&file)));
    if is_rustc && let Some(rustup) = find_program(job, "rustup").filter(|rustup| is_installed(job, rustup)) {
        let which = |directory| output(job, &rustup, &["which", "rustc"], directory);
        let selected = which(root);
        if selected != which(Path::new("/")) {
            parts.push(fingerprint(&root.join(OsStr::from_bytes(selected.trim_ascii_end()))));
        }
    }
    parts.join(" ")
}
