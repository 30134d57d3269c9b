//! Decides whether each word that names a log is a file or a service, for all commands and for the pane.

use std::{cell::LazyCell, fs::File, io::Read, os::unix::fs::PermissionsExt, path::Path};

use qd_logs_view::is_location;
use qd_pane::{
    Fronts,
    service_logs::{Service, ServiceKind},
};

use super::{JOURNAL, LookupError, discover, lookup};

#[derive(Debug, Clone, Default)]
pub(crate) struct Operands {
    /// The paths and URLs as they were typed.
    pub(crate) paths: Vec<String>,
    pub(crate) services: Vec<Service>,
}

impl Operands {
    /// Looks up the words, and the values of `--unit`. Relative paths start at `base`.
    pub(crate) fn resolve(
        fronts: Fronts,
        base: &Path,
        words: &[String],
        units: &[String],
    ) -> Result<Self, LookupError> {
        let (catalog, mut operands) = (LazyCell::new(|| discover(fronts)), Self::default());
        for word in words {
            // The root view may open a path whose directory is closed to this user.
            let may_exist = || base.join(word).try_exists().unwrap_or(word.contains('/'));
            match (!is_path(word, base)).then(|| lookup(&catalog, word)) {
                Some(Ok(service)) => operands.services.push(service),
                Some(Err(error)) if matches!(error, LookupError::Ambiguous(..)) || !may_exist() => {
                    return Err(error);
                }
                _ => operands.paths.push(word.clone()),
            }
        }
        for name in units {
            // On a machine without systemd, the habit still leads to the program.
            let mut service = match lookup(&catalog, &format!("unit/{name}")) {
                Err(LookupError::NotFound(..)) => lookup(&catalog, name.trim_end_matches(".service")),
                found => found,
            }?;
            let is_journal = |location: &String| location.starts_with(JOURNAL);
            if service.kind == ServiceKind::Unit && service.locations.iter().any(is_journal) {
                service.locations.retain(is_journal);
            }
            operands.services.push(service);
        }
        Ok(operands)
    }

    /// Returns the qualified names of the services.
    pub(crate) fn service_names(&self) -> Vec<String> {
        self.services.iter().map(ToString::to_string).collect()
    }

    /// Returns the paths and URLs of all services.
    pub(crate) fn service_locations(&self) -> Vec<String> {
        let services = self.services.iter();
        services.flat_map(|service| service.locations.clone()).collect()
    }
}

/// Returns whether a word can only be a path. A directory or a program often has the name of a service.
fn is_path(word: &str, base: &Path) -> bool {
    if word == "-" || is_location(word) || word.starts_with(['/', '.']) || word.ends_with(".log") {
        return true;
    }
    let path = base.join(word);
    // Opening it reports a mount that does not respond.
    if qd_os::remote::check(&path).is_err() {
        return true;
    }
    match path.metadata() {
        Ok(_) if word.contains('/') => true,
        Ok(info) if info.is_file() && info.permissions().mode() & 0o111 != 0 => !starts_like_program(&path),
        Ok(info) => !info.is_dir(),
        Err(_) => false,
    }
}

/// Returns whether a file is a script or an ELF program. On a mount from Windows, every file is executable.
fn starts_like_program(path: &Path) -> bool {
    let mut head = [0; 4];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut head));
    read.is_err() || head.starts_with(b"#!") || head == *b"\x7fELF"
}
