//! Static assets, with the routing and the responses of Cloudflare's router and asset workers.
//!
//! There is no list of files. Each request looks at the directory, so a new or changed file needs no reload.

mod config;
mod files;
mod media_type;
mod resolve;
mod rules;

use std::sync::Arc;

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, ready},
};
use qd_worker_model::{Body, Console, Handler, HandlerError, Headers, Outbound, Request, Response};
use url::Url;

pub(crate) use self::config::AssetsConfig;
use self::{
    config::{HtmlHandling, NotFoundHandling, RunWorkerFirst},
    files::Directory,
    resolve::{Resolver, Target, decode_path, encode_path},
    rules::{Redirect, Rules},
};
use crate::{LoadError, Project, watch::Inputs};

const CACHE_CONTROL: &str = "public, max-age=0, must-revalidate";

type Reply = BoxFuture<'static, Result<Response, HandlerError>>;

/// A project's static assets.
pub(crate) struct Assets {
    directory: Directory,
    rules: Rules,
    html_handling: HtmlHandling,
    not_found_handling: NotFoundHandling,
    run_worker_first: RunWorkerFirst,
    /// Whether `not_found_handling` applies to a browser's navigation before the Worker does.
    handles_navigation: bool,
}

/// The result of looking a request up.
enum Action {
    Redirect { status: u16, location: String },
    Serve { file: String, status: u16 },
    Fail { status: u16 },
}

impl Assets {
    /// Reads `_headers`, `_redirects` and `.assetsignore`. Returns `None` if the project has no assets.
    pub(crate) fn load(
        project: &mut Project,
        console: &Console,
        inputs: &mut Inputs,
    ) -> Result<Option<Arc<Assets>>, LoadError> {
        let (Some(config), Some(path)) = (&project.config.assets, &project.assets_dir) else {
            return Ok(None);
        };
        let refuse = |message: String| Err(LoadError::new(message, project.config.assets_position.clone()));
        if !path.is_dir() {
            inputs.is_incomplete = true;
            return refuse(format!(
                "cannot serve {}: directory not found; create it, or build the project first",
                path.display()
            ));
        }
        if project.main.is_none() && !matches!(config.run_worker_first, RunWorkerFirst::All(false)) {
            return refuse("`assets.run_worker_first` needs a `main`".to_owned());
        }
        Ok(Some(Arc::new(Assets {
            directory: Directory::open(path, project, console, inputs)?,
            rules: Rules::read(path, config.html_handling, inputs, &mut project.warnings)?,
            html_handling: config.html_handling,
            not_found_handling: config.not_found_handling,
            run_worker_first: config.run_worker_first.clone(),
            handles_navigation: project.config.prefers_assets_for_navigation(),
        })))
    }

    /// Returns `None` if no rule or file matches. Blocks.
    fn find(&self, request: &Request, url: &Url, not_found_handling: NotFoundHandling) -> Option<Action> {
        let rewritten = match self.rules.redirect(url) {
            Some(Redirect::Location { status, location }) => return Some(Action::Redirect { status, location }),
            Some(Redirect::Rewrite { path }) => Some(path),
            None => None,
        };
        let path = rewritten.as_deref().unwrap_or(url.path());
        let decoded = decode_path(path);
        let resolver = Resolver {
            directory: &self.directory,
            html_handling: self.html_handling,
            not_found_handling,
        };
        let Some(target) = resolver.resolve(&decoded) else {
            return rewritten.map(|_| Action::Fail { status: 404 });
        };
        if !["GET", "HEAD"]
            .iter()
            .any(|name| request.method.eq_ignore_ascii_case(name))
        {
            return Some(Action::Fail { status: 405 });
        }
        let destination = match target {
            Target::File { file, status } if encode_path(&decoded) == path => {
                return Some(Action::Serve { file, status });
            }
            Target::File { .. } => decoded,
            Target::Redirect(destination) => destination,
        };
        Some(Action::Redirect {
            status: 307,
            location: encode_path(&destination) + &rules::query(url),
        })
    }

    /// Returns the response to a request for an asset. Blocks.
    fn respond(&self, request: &Request, url: &Url, action: Option<Action>) -> Response {
        let mut response = match action.unwrap_or(Action::Fail { status: 404 }) {
            Action::Fail { status } => empty(status),
            Action::Redirect { status, location } => Response {
                headers: vec![field("location", location)],
                ..empty(status)
            },
            Action::Serve { file, status } => self
                .serve(request, &file, status)
                .unwrap_or_else(|error| empty(self.directory.report(&file, &error))),
        };
        self.rules.apply_headers(url, &mut response.headers);
        response
    }

    fn serve(&self, request: &Request, path: &str, status: u16) -> std::io::Result<Response> {
        let file = self.directory.open_file(path)?;
        let mut response = empty(status);
        let headers = &mut response.headers;
        headers.extend(media_type::from_path(path).map(|value| field("content-type", value)));
        if header(request, "authorization").or(header(request, "range")).is_none() {
            headers.push(field("cache-control", CACHE_CONTROL));
        }
        headers.push(field("etag", file.etag.clone()));
        let is_current = |tag: &[u8]| tag.strip_prefix(b"W/").unwrap_or(tag) == file.etag.as_bytes();
        if header(request, "if-none-match").is_some_and(is_current) {
            response.status = 304;
        } else if request.method.eq_ignore_ascii_case("HEAD") {
            headers.push(field("content-length", file.length.to_string()));
        } else {
            response.body = file.into_body()?;
        }
        Ok(response)
    }

    /// Responds without the Worker, as `env.ASSETS.fetch` does.
    fn fetch(self: &Arc<Self>, request: Request) -> Reply {
        let Ok(url) = Url::parse(&request.url) else {
            return ready(Ok(empty(400))).boxed();
        };
        let assets = Arc::clone(self);
        let response = files::unblock(move || {
            assets.respond(&request, &url, assets.find(&request, &url, assets.not_found_handling))
        });
        response.map(|result| result.or(Err(HandlerError::Unavailable))).boxed()
    }

    /// Returns the response to a request that the Worker gets only if there is none. Blocks.
    fn intercept(&self, request: &Request, url: &Url) -> Option<Response> {
        let is_navigation = self.handles_navigation && header(request, "sec-fetch-mode") == Some(b"navigate");
        let has_patterns = matches!(self.run_worker_first, RunWorkerFirst::Patterns(_));
        if !is_navigation && !has_patterns {
            self.find(request, url, NotFoundHandling::None)?;
        }
        let action = self.find(request, url, self.not_found_handling)?;
        Some(self.respond(request, url, Some(action)))
    }
}

/// The handler of the assets binding, and of a project without a script.
pub(crate) struct AssetHandler(pub(crate) Arc<Assets>);

impl Handler for AssetHandler {
    fn fetch(&self, request: Request, _: Arc<dyn Outbound>) -> Reply {
        self.0.fetch(request)
    }
}

/// The handler of a project with both assets and a script.
pub(crate) struct Router {
    pub(crate) assets: Arc<Assets>,
    pub(crate) worker: Arc<dyn Handler>,
}

impl Handler for Router {
    fn activate(&self, outbound: Arc<dyn Outbound>) {
        self.worker.activate(outbound);
    }

    fn retire(&self) {
        self.worker.retire();
    }

    fn invoke(&self, event: qd_worker_model::Event, outbound: Arc<dyn Outbound>) -> Reply {
        self.worker.invoke(event, outbound)
    }

    fn fetch(&self, request: Request, outbound: Arc<dyn Outbound>) -> Reply {
        let Ok(url) = Url::parse(&request.url) else {
            return ready(Ok(empty(400))).boxed();
        };
        match self.assets.run_worker_first.selects_worker(url.path()) {
            Some(true) => return self.worker.fetch(request, outbound),
            Some(false) => return self.assets.fetch(request),
            None => {}
        }
        let (assets, worker) = (Arc::clone(&self.assets), Arc::clone(&self.worker));
        let lookup = files::unblock(move || (assets.intercept(&request, &url), request));
        Box::pin(async move {
            match lookup.await.or(Err(HandlerError::Unavailable))? {
                (Some(response), _) => Ok(response),
                (None, request) => worker.fetch(request, outbound).await,
            }
        })
    }
}

fn empty(status: u16) -> Response {
    Response {
        status,
        reason: String::new(),
        headers: Headers::new(),
        body: Body::Empty,
    }
}

fn field(name: &'static str, value: impl Into<Bytes>) -> (Bytes, Bytes) {
    (name.into(), value.into())
}

fn header<'a>(request: &'a Request, name: &str) -> Option<&'a [u8]> {
    let mut fields = request.headers.iter();
    let (_, value) = fields.find(|(own, _)| own.eq_ignore_ascii_case(name.as_bytes()))?;
    Some(value)
}
