//! Combines the flags for etcd with etcdctl's environment variables.

use std::{net::SocketAddr, path::PathBuf};

use qd_command::Failure;
use qd_kv_external::etcd::{Config, User};
use qd_kv_wire::dial::{Address, Tunnel};

use crate::cli::args::StoreArgs;

/// etcdctl's default.
const DEFAULT_ENDPOINT: &str = "127.0.0.1:2379";

fn authority(endpoint: &str) -> Option<String> {
    let text = Address::parse(endpoint).ok()?.to_string();
    Some(
        text.strip_prefix("localhost:")
            .map(|port| format!("127.0.0.1:{port}"))
            .unwrap_or(text),
    )
}

/// Removes a user and password from a URL. They are not used there, and messages quote the endpoint.
fn without_credentials(endpoint: &str) -> String {
    let (scheme, rest) = endpoint.split_at(endpoint.find("://").map_or(0, |at| at + 3));
    format!("{scheme}{}", rest.rsplit('@').next().unwrap_or(rest))
}

fn is_loopback(endpoint: &str) -> bool {
    authority(endpoint)
        .and_then(|text| text.parse::<SocketAddr>().ok())
        .is_some_and(|address| address.ip().is_loopback())
}

impl StoreArgs {
    pub(crate) fn tunnel(&self) -> Option<Tunnel> {
        self.local_certs.then_some(qd_kv_external::etcd::LOCAL_TUNNEL)
    }

    /// Returns the settings for etcd. Fails without `--etcd`.
    pub(crate) fn etcd_config(&self) -> Result<Config, Failure> {
        self.resolve(&|name| std::env::var(format!("ETCDCTL_{name}")).ok())
    }

    fn resolve(&self, environment: &dyn Fn(&str) -> Option<String>) -> Result<Config, Failure> {
        let missing = || Failure::usage("this command needs --etcd URL, or --etcd alone for $ETCDCTL_ENDPOINTS");
        let named = self.etcd.as_ref().ok_or_else(missing)?;
        let variable = |name: &str| environment(name).filter(|value| !value.is_empty());
        let listed = variable("ENDPOINTS").map(|list| Vec::from_iter(list.split(',').map(|it| it.trim().to_owned())));
        let is_secure = |endpoint: &String| endpoint.starts_with("https://");
        // The credentials belong to the listed endpoints. Without a list, they belong to this machine's etcd, or to
        // one that their CA has certified.
        let is_meant = named.iter().all(|endpoint| match &listed {
            Some(listed) => listed
                .iter()
                .any(|it| authority(it) == authority(endpoint) && (!endpoint.starts_with("http://") || it == endpoint)),
            None => {
                is_loopback(endpoint)
                    || is_secure(endpoint) && variable("CACERT").is_some() && self.at.tls.tls_ca.is_none()
            }
        });
        let mut tls = self.at.tls.files();
        // Certificates turn on TLS for an address without a scheme.
        if is_meant && !self.local_certs && (listed.is_some() || named.iter().all(is_secure)) {
            let file = |name| variable(name).map(PathBuf::from);
            if tls.identity.is_none() && file("CERT").is_some() != file("KEY").is_some() {
                return Err(Failure::usage("ETCDCTL_CERT and ETCDCTL_KEY must be set together"));
            }
            (tls.ca, tls.identity) = (
                tls.ca.or(file("CACERT")),
                tls.identity.or(file("CERT").zip(file("KEY"))),
            );
        }
        let user = self.user.clone().or(variable("USER").filter(|_| is_meant));
        // A listed endpoint keeps its scheme.
        let with_scheme = |endpoint: &String| {
            let mut same = listed
                .iter()
                .flatten()
                .filter(|it| it.split_once("://").is_some_and(|(_, rest)| rest == endpoint));
            same.next()
                .filter(|_| self.at.tls.files() == Default::default())
                .unwrap_or(endpoint)
                .clone()
        };
        let endpoints = match named.as_slice() {
            [] => listed.clone().unwrap_or_else(|| vec![DEFAULT_ENDPOINT.to_owned()]),
            named => named.iter().map(with_scheme).collect(),
        };
        let user = user
            .map(|text| parse_user(&text, environment("PASSWORD")))
            .transpose()?;
        Ok(Config {
            endpoints: endpoints.iter().map(|endpoint| without_credentials(endpoint)).collect(),
            tls,
            user,
            ..Config::default()
        })
    }
}

fn parse_user(text: &str, password: Option<String>) -> Result<User, Failure> {
    let (name, password) = text
        .split_once(':')
        .map_or((text, password), |(name, password)| (name, Some(password.to_owned())));
    let missing = || Failure::usage(format!("the password of {name} is missing: set ETCDCTL_PASSWORD"));
    Ok(User {
        name: name.to_owned(),
        password: password.ok_or_else(missing)?,
    })
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    /// Returns the endpoint, and whether the variables' user and CA are used.
    fn resolve(flags: &str, listed: &str) -> Option<(String, bool, bool)> {
        let command = StoreArgs::augment_args(clap::Command::new("kv").no_binary_name(true));
        let args = StoreArgs::from_arg_matches(&command.get_matches_from(flags.split_whitespace())).unwrap();
        let variables = [("ENDPOINTS", listed), ("USER", "root:secret"), ("CACERT", "ca.pem")];
        let config = args
            .resolve(&|name| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned()))
            .ok()?;
        Some((
            config.endpoints.join(","),
            config.user.is_some(),
            config.tls.ca == Some("ca.pem".into()),
        ))
    }

    #[test]
    fn an_endpoint_loses_the_password_in_its_url() {
        assert_eq!(resolve("--etcd http://u:hunter22@a:1", "").unwrap().0, "http://a:1");
    }

    #[test]
    fn credentials_go_only_to_the_store_that_they_are_for() {
        assert_eq!(resolve("", "https://a:1"), None);
        for (flags, listed, endpoint, has_user, has_ca) in [
            ("--etcd", "https://a:1", "https://a:1", true, true),
            ("--etcd=", "https://a:1", "", false, false),
            ("--etcd a:1", "https://b:1,https://a:1", "https://a:1", true, true),
            ("--etcd http://a:1", "https://a:1", "http://a:1", false, false),
            ("--etcd https://b:1", "https://a:1", "https://b:1", false, false),
            ("--etcd https://b:1", "", "https://b:1", true, true),
            ("--etcd https://b:1 --cacert other", "", "https://b:1", false, false),
            ("--etcd b:1", "", "b:1", false, false),
            ("--etcd localhost:1", "", "localhost:1", true, false),
        ] {
            assert_eq!(
                resolve(flags, listed),
                Some((endpoint.to_owned(), has_user, has_ca)),
                "{flags}, {listed}"
            );
        }
    }
}
