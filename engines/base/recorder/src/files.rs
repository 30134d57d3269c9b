//! The files that stay out of recordings, and the place and lifetime of the copies that are kept of others.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use qd_os::clock::{ClockFile, ClockReading};

const SECRET_FILES: &str =
    "shadow gshadow kubeconfig .pgpass .netrc .htpasswd htpasswd .git-credentials .dev.vars .envrc";
const SECRET_EXTENSIONS: &str = "env key p8 p12 pfx ppk keytab kubeconfig";
/// Extensions of data files. `token.txt` holds a secret, whereas `token.rs` does not.
const DATA_EXTENSIONS: &str = "txt yaml yml json toml ini conf cfg properties xml csv pem";

fn is_one_of(word: &str, list: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

/// Returns whether a file is named like one that holds secrets, or lies in a directory of them.
#[must_use]
pub fn has_secret_name(path: &Path) -> bool {
    let path = path.to_string_lossy().to_lowercase();
    let name = path.rsplit('/').next().unwrap_or_default();
    let (stem, extension) = name
        .rsplit_once('.')
        .filter(|(stem, _)| !stem.is_empty())
        .unwrap_or((name, ""));
    let directory = path.rsplit('/').nth(1).unwrap_or_default();
    let is_data = extension.is_empty() || is_one_of(extension, DATA_EXTENSIONS);
    is_one_of(name, SECRET_FILES)
        || is_one_of(extension, SECRET_EXTENSIONS)
        || stem == ".env" && !is_one_of(extension, "example sample template")
        || name.starts_with("id_") && extension.is_empty()
        || is_data && qd_redact::is_secret_path(&format!("{directory}/{}", stem.trim_start_matches('.')))
}

/// Returns the directory of the copies of configuration files. It has one level of subdirectories, and all sessions
/// share it.
#[must_use]
pub fn copies_dir(state: &Path) -> PathBuf {
    state.join("recordings").join("files")
}

/// Deletes the copies whose modification time is older than `age`, and the subdirectories that this leaves empty.
pub fn sweep_copies(state: &Path, age: Duration) {
    let Ok(directories) = fs::read_dir(copies_dir(state)) else {
        return;
    };
    let mut clock = ClockFile::in_directory(state);
    let history = clock.record(ClockReading::now());
    let is_expired = |copy: &fs::DirEntry| {
        let age_of = |metadata: fs::Metadata| Some(history.file_age(metadata.modified().ok()?, &metadata));
        copy.metadata().ok().and_then(age_of).is_some_and(|own| own > age)
    };
    for directory in directories.flatten().map(|entry| entry.path()) {
        let copies = fs::read_dir(&directory).into_iter().flatten().flatten();
        for copy in copies.filter(is_expired) {
            let _already_removed = fs::remove_file(copy.path());
        }
        let _not_empty = fs::remove_dir(&directory);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_secrets_are_recognised_by_name() {
        let secret = "/a/.env /a/.env.production /a/prod.env /etc/shadow /a/.ssh/id_ed25519 /a/tls.key /run/secrets/db \
                      /a/db_password.txt /a/Secret.yaml /a/.aws/credentials /a/.vault-token /a/.dev.vars";
        for path in secret.split(' ') {
            assert!(has_secret_name(Path::new(path)), "{path}");
        }
        let plain = "/a/.env.example /a/.ssh/id_ed25519.pub /a/token.rs /a/secrets/mod.rs /a/secrets.md /a/app.yaml \
                     /a/Makefile /secrets/a/b/notes.txt /a/env";
        for path in plain.split(' ') {
            assert!(!has_secret_name(Path::new(path)), "{path}");
        }
    }
}
