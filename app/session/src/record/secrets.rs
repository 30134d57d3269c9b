//! Recognises the panes that open on a secret.
//!
//! An editor may draw a value apart from its name, so redacting its screen is not reliable. Such a pane is not recorded.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use qd_mux::PaneSpec;
use qd_recorder::files::has_secret_name;
use qd_redact::Redactor;
use rustix::fs::{Mode, OFlags};

use crate::settings::Settings;

/// Only this many bytes at the start of a file are searched for secrets.
const MAX_SEARCHED_BYTES: u64 = 256 << 10;
/// Editors and pagers, besides the user's own editor.
const VIEWERS: &str = "vi vim nvim view nano micro emacs hx kak less more sudoedit";

fn is_one_of(word: &str, list: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the start of a regular file, and nothing for any other kind.
fn read_start(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    if path.metadata()?.is_file() {
        // The file may have become a named pipe since.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
        let file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
        file.take(MAX_SEARCHED_BYTES).read_to_end(&mut text)?;
    }
    Ok(text)
}

/// Returns whether a file holds a secret. One whose file system does not respond is assumed to.
fn is_secret_file(path: &Path) -> bool {
    has_secret_name(path)
        || match crate::files::with_path(path, read_start) {
            Ok(text) => !Redactor::configured().find(&text).is_empty(),
            Err(error) => matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock),
        }
}

/// Returns whether kubectl is asked for the values of a Secret.
fn shows_kubernetes_secret(words: &[String]) -> bool {
    let arguments = || {
        words
            .iter()
            .skip_while(|word| !is_one_of(file_name(word), "kubectl oc"))
    };
    let has = |wanted: &str| arguments().any(|word| word == wanted);
    let has_format = arguments().any(|word| word.starts_with("-o") || word.starts_with("--output"));
    let mut kinds = arguments()
        .flat_map(|word| word.split(','))
        .filter_map(|word| word.split(['/', '.']).next());
    (has("edit") || has("get") && has_format) && kinds.any(|kind| is_one_of(&kind.to_lowercase(), "secret secrets"))
}

/// Returns the files that a command opens in an editor or a pager.
fn viewed_files<'a>(words: &'a [String], editor: &str) -> Vec<&'a str> {
    let is_viewer = |word: &String| word == editor || is_one_of(file_name(word), VIEWERS);
    let arguments = words.iter().skip_while(|word| !is_viewer(word)).skip(1);
    let mut files = Vec::new();
    for word in arguments.filter(|word| !word.starts_with(['-', '+'])) {
        files.push(word.as_str());
        // Some editors take `FILE:LINE:COLUMN`.
        files.extend(word.rsplitn(3, ':').nth(2));
    }
    files
}

/// Returns whether a pane opens on a secret.
pub(super) fn shows_secret(spec: &PaneSpec, settings: &Settings) -> bool {
    let words = spec.command.as_deref().unwrap_or_default();
    let editor = qd_pane::editor_at("", 1, 1);
    let mut files = viewed_files(words, editor.first().map_or("", String::as_str));
    if files.is_empty() && !spec.args.contains_key(PaneSpec::EDIT) {
        return shows_kubernetes_secret(words);
    }
    let expanded = settings.expand_paths(spec);
    files.extend(expanded.args.get(PaneSpec::EDIT).map(String::as_str));
    let directory = Path::new(expanded.cwd.as_deref().unwrap_or_default());
    shows_kubernetes_secret(words) || files.iter().any(|file| is_secret_file(&directory.join(file)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn files_of_secrets_are_recognised_by_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("app.yaml");
        assert!(!is_secret_file(&path) && !is_secret_file(dir.path()));
        for (text, is_secret) in [
            ("replicas: 3\n", false),
            ("db:\n  password: plum4711\n", true),
            ("apiVersion: v1\ndata:\n  api: cGx1bTQ3MTE=\nkind: Secret\n", true),
        ] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(is_secret_file(&path), is_secret, "{text}");
        }
    }

    #[test]
    fn kubectl_commands_that_show_a_secret_are_recognised() {
        for (line, is_secret) in [
            ("kubectl --context=a --namespace=b edit secrets/db", true),
            ("env KUBECONFIG=/a:/b kubectl edit secrets/db", true),
            ("/bin/kubectl -n shop get configmaps,Secret -o yaml", true),
            ("oc edit secrets.v1. db", true),
            ("kubectl get secrets", false),
            ("kubectl --namespace=secrets edit deployments.apps/secrets", false),
            ("echo edit secrets", false),
        ] {
            assert_eq!(shows_kubernetes_secret(&words(line)), is_secret, "{line}");
        }
    }

    #[test]
    fn viewed_files_follow_the_editor() {
        assert_eq!(viewed_files(&words("sudo /bin/vim -R +3 a b"), "ed"), ["a", "b"]);
        assert_eq!(viewed_files(&words("zed key2:3:1"), "zed"), ["key2:3:1", "key2"]);
        assert!(viewed_files(&words("wc a"), "ed").is_empty());
    }
}
