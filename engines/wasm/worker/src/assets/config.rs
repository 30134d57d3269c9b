//! The `assets` key of a wrangler file.

use qd_tree::{Node, NodeValue, Spanned};
use serde::{Deserialize, Deserializer, de::Error as _};

use super::rules::Pattern;

#[derive(Deserialize)]
pub(crate) struct AssetsConfig {
    pub(crate) directory: Option<String>,
    pub(crate) binding: Option<Spanned<String>>,
    #[serde(default)]
    pub(super) html_handling: HtmlHandling,
    #[serde(default)]
    pub(super) not_found_handling: NotFoundHandling,
    #[serde(default)]
    pub(super) run_worker_first: RunWorkerFirst,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum HtmlHandling {
    #[default]
    AutoTrailingSlash,
    ForceTrailingSlash,
    DropTrailingSlash,
    None,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum NotFoundHandling {
    SinglePageApplication,
    #[serde(rename = "404-page")]
    NotFoundPage,
    #[default]
    None,
}

#[derive(Clone)]
pub(super) enum RunWorkerFirst {
    All(bool),
    Patterns(Vec<Route>),
}

/// One pattern of `run_worker_first`.
#[derive(Clone)]
pub(super) struct Route {
    pattern: Pattern,
    is_negative: bool,
}

impl Default for RunWorkerFirst {
    fn default() -> Self {
        RunWorkerFirst::All(false)
    }
}

impl RunWorkerFirst {
    /// Returns whether a path goes to the Worker or to the assets, or `None` if that depends on the files.
    pub(super) fn selects_worker(&self, path: &str) -> Option<bool> {
        match self {
            RunWorkerFirst::All(is_first) => is_first.then_some(true),
            RunWorkerFirst::Patterns(routes) => {
                let matching = routes.iter().filter(|route| route.pattern.is_match(path));
                matching.map(|route| !route.is_negative).min()
            }
        }
    }
}

impl<'de> Deserialize<'de> for RunWorkerFirst {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let items = match Node::deserialize(deserializer)?.value {
            NodeValue::Bool(is_first) => return Ok(RunWorkerFirst::All(is_first)),
            NodeValue::Array(items) => items,
            _ => return Err(D::Error::custom("expected true, false or a list of patterns")),
        };
        let mut routes = Vec::new();
        for item in &items {
            let text = item.as_str().unwrap_or(item.kind());
            let glob = text.strip_prefix('!').unwrap_or(text);
            let pattern = Pattern::from_glob(glob).filter(|_| glob.starts_with('/'));
            let invalid = || D::Error::custom(format!("invalid pattern `{text}`: expected `/` or `!/` at its start"));
            routes.push(Route {
                pattern: pattern.ok_or_else(invalid)?,
                is_negative: glob != text,
            });
        }
        if routes.iter().all(|route| route.is_negative) {
            return Err(D::Error::custom("expected at least one pattern without `!`"));
        }
        Ok(RunWorkerFirst::Patterns(routes))
    }
}
