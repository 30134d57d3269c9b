//! Tells a failure of the HTTP proxy from one of the registry.

use hyper_util::client::proxy::matcher::Matcher;
use reqwest::Url;

use super::cause;
use crate::Error;

/// Describes the proxy that reqwest uses for `url`, without its password.
pub(super) fn describe(url: &Url) -> Option<String> {
    let proxy = Matcher::from_env().intercept(&url.as_str().parse().ok()?)?;
    let own = format!("{}_proxy", url.scheme());
    let names = [&own.to_uppercase(), &own, "ALL_PROXY", "all_proxy"];
    let name = names
        .into_iter()
        .find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))?;
    // A password with an unescaped `@` ends up in the authority.
    let address = proxy.uri().authority()?.as_str().rsplit('@').next()?;
    Some(format!("the proxy {address} (from {name})"))
}

pub(super) fn login_required(proxy: &str) -> Error {
    Error::Invalid(format!(
        "{proxy} requires a valid login: set the variable to http://USER:PASSWORD@HOST:PORT"
    ))
}

/// Returns the error for a request to `host` that did not get past the proxy.
pub(super) fn explain(host: &str, error: &reqwest::Error) -> Option<Error> {
    // hyper-util does not export the type of its errors for CONNECT.
    let mut chain = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    let tunnel = chain.find_map(|error| Some(error.to_string().strip_prefix("tunnel error: ")?.to_owned()));
    let url = error.url()?;
    // After a redirect, the URL can be that of a registry which is reached directly.
    let proxy = describe(url).or_else(|| tunnel.as_ref().map(|_| "the proxy".into()))?;
    let cause = cause(error);
    let message = match tunnel.as_deref() {
        Some("proxy authorization required") => return Some(login_required(&proxy)),
        Some("unsuccessful") => format!("{proxy} refused the connection to {host}, or cannot reach it"),
        Some(_) if cause.contains("corrupt message") => {
            return Some(Error::Invalid(format!(
                "{proxy} does not use TLS: start its URL with http://"
            )));
        }
        None if !error.is_connect() => return None,
        None if url.scheme() == "https" && error.is_timeout() => {
            format!("cannot connect to {host} through {proxy}: timed out")
        }
        None if url.scheme() == "https" && !cause.contains("scheme") => return None,
        _ => format!(
            "cannot connect to {proxy}: {cause}; NO_PROXY={host} bypasses it",
            host = url.host_str()?
        ),
    };
    Some(Error::Unavailable(message))
}
