//! Maps a path to a file or a redirect, according to `html_handling` and `not_found_handling`.

use std::fmt::Write as _;

use super::{
    config::{HtmlHandling, NotFoundHandling},
    files::Directory,
};

/// The endings of a path that `html_handling` distinguishes. The first that matches applies.
const ENDINGS: [&str; 4] = ["/index", "/index.html", "/", ".html"];
/// `PATH_MAX`. No deeper directory can hold a 404 page.
const MAX_PATH_BYTES: usize = 4096;

/// The result for a path. Paths are decoded, and start with a slash.
pub(super) enum Target {
    File { file: String, status: u16 },
    Redirect(String),
}

/// One attempt to resolve a path. Its fields are suffixes for the path without its ending.
#[derive(Clone, Copy)]
enum Step {
    /// Serves the file that the whole path names.
    Exact,
    /// Serves this file.
    Serve(&'static str),
    /// Redirects to the second path, if the file with the first is served there.
    Redirect(&'static str, &'static str),
}

/// Returns the steps for a path with this ending. Those for the empty ending apply to every path, and come last.
fn steps(handling: HtmlHandling, ending: &str, is_root: bool) -> &'static [Step] {
    use HtmlHandling::{AutoTrailingSlash as Auto, DropTrailingSlash as Drop, ForceTrailingSlash as Force};
    use Step::{Exact, Redirect, Serve};
    const PAGE: Step = Serve(".html");
    const INDEX: Step = Serve("/index.html");
    const PAGE_TO_BARE: Step = Redirect(".html", "");
    const PAGE_TO_SLASH: Step = Redirect(".html", "/");
    const INDEX_TO_BARE: Step = Redirect("/index.html", "");
    const INDEX_TO_SLASH: Step = Redirect("/index.html", "/");
    match (handling, ending) {
        (HtmlHandling::None, _) => &[Exact],
        (Auto, "/index") => &[Exact, INDEX_TO_SLASH, PAGE_TO_BARE],
        (Auto, "/index.html") => &[INDEX_TO_SLASH, PAGE_TO_BARE],
        (Auto, "/") => &[INDEX, PAGE_TO_BARE],
        (Auto, ".html") => &[PAGE_TO_BARE, INDEX_TO_SLASH],
        (Auto, _) => &[Exact, PAGE, INDEX_TO_SLASH],
        (Force, "/index") => &[Exact, INDEX_TO_SLASH, PAGE_TO_SLASH],
        (Force, "/index.html") => &[INDEX_TO_SLASH, PAGE_TO_SLASH],
        (Force, "/") => &[INDEX, PAGE],
        (Force, ".html") => &[PAGE_TO_SLASH, Exact, INDEX_TO_SLASH],
        (Force, _) => &[Exact, PAGE_TO_SLASH, INDEX_TO_SLASH],
        (Drop, "/index") if is_root => &[Exact, INDEX_TO_SLASH],
        (Drop, "/index") => &[Exact, PAGE_TO_BARE, INDEX_TO_BARE],
        (Drop, "/index.html") if is_root => &[INDEX_TO_SLASH],
        (Drop, "/index.html") => &[INDEX_TO_BARE, Exact, PAGE_TO_BARE],
        (Drop, "/") if is_root => &[INDEX],
        (Drop, "/" | ".html") => &[PAGE_TO_BARE, INDEX_TO_BARE],
        (Drop, _) => &[Exact, PAGE, INDEX],
    }
}

pub(super) struct Resolver<'a> {
    pub(super) directory: &'a Directory,
    pub(super) html_handling: HtmlHandling,
    pub(super) not_found_handling: NotFoundHandling,
}

impl Resolver<'_> {
    /// Blocks while it looks for files.
    pub(super) fn resolve(&self, path: &str) -> Option<Target> {
        self.search(path, true)
    }

    fn search(&self, path: &str, may_redirect: bool) -> Option<Target> {
        let special = ENDINGS.into_iter().find(|ending| path.ends_with(ending));
        for ending in special.into_iter().chain([""]) {
            let stem = &path[..path.len() - ending.len()];
            for step in steps(self.html_handling, ending, stem.is_empty()) {
                let target = match *step {
                    Step::Exact => self.file(path.to_owned(), 200),
                    Step::Serve(file) => self.file(format!("{stem}{file}"), 200),
                    Step::Redirect(file, destination) if may_redirect => {
                        self.redirect(&format!("{stem}{file}"), format!("{stem}{destination}"))
                    }
                    Step::Redirect(..) => None,
                };
                if target.is_some() {
                    return target;
                }
            }
        }
        match self.not_found_handling {
            NotFoundHandling::SinglePageApplication => self.file("/index.html".to_owned(), 200),
            NotFoundHandling::NotFoundPage => path
                .rmatch_indices('/')
                .filter(|(end, _)| *end < MAX_PATH_BYTES)
                .find_map(|(end, _)| self.file(format!("{}/404.html", &path[..end]), 404)),
            NotFoundHandling::None => None,
        }
    }

    fn file(&self, file: String, status: u16) -> Option<Target> {
        self.directory.contains(&file).then_some(Target::File { file, status })
    }

    fn redirect(&self, file: &str, destination: String) -> Option<Target> {
        let is_served = !destination.is_empty()
            && self.directory.contains(file)
            && !self.directory.contains(&destination)
            && matches!(self.search(&destination, false), Some(Target::File { file: found, .. }) if found == file);
        is_served.then_some(Target::Redirect(destination))
    }
}

/// Decodes each segment that `decodeURIComponent` accepts, and merges repeated slashes.
pub(super) fn decode_path(path: &str) -> String {
    let segments = path.split('/').map(|segment| {
        let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        let decoded = String::from_utf8(qd_os::text::percent_decode(segment.as_bytes()).into_owned());
        let decoded = decoded.ok().filter(|_| segment.split('%').skip(1).all(is_escape));
        decoded.unwrap_or_else(|| segment.to_owned())
    });
    merge_slashes(&Vec::from_iter(segments).join("/"))
}

/// Encodes each segment as `encodeURIComponent` does.
pub(super) fn encode_path(path: &str) -> String {
    let mut encoded = String::with_capacity(path.len());
    for byte in path.bytes() {
        if byte.is_ascii_alphanumeric() || b"/-_.!~*'()".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

/// A location that starts with two slashes would lead to another host.
pub(super) fn merge_slashes(path: &str) -> String {
    let mut previous = None;
    String::from_iter(path.chars().filter(|&c| previous.replace(c) != Some('/') || c != '/'))
}
