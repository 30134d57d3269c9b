//! The input of an investigation.

use std::{fmt, net::IpAddr, str::FromStr};

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};
use url::Url;

/// The request for an investigation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    /// The thing that fails or is slow. The default is the worst harm on the machine.
    pub target: Option<Target>,
    /// The start of the past time to examine.
    pub since: Option<Timestamp>,
    /// Its end.
    pub until: Option<Timestamp>,
    /// Whether nothing may be sent: no lookup, connection, request or statement.
    pub is_passive: bool,
    /// The names and addresses of the only other machines to which something may be sent. The default is any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_hosts: Option<Vec<String>>,
    /// The most GETs of the URL. The default is one, or [`USUAL_REQUESTS`](crate::USUAL_REQUESTS) if that is harmless.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests: Option<u32>,
}

impl Question {
    /// Returns whether the target is a URL other than a front page, so that its GET may have a side effect.
    #[must_use]
    pub fn may_have_side_effect(&self) -> bool {
        let Some(Target::Url(text)) = &self.target else {
            return false;
        };
        !Url::parse(text).is_ok_and(|url| crate::repetition::is_front_page(&url))
    }
}

/// The start of the path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// An HTTP or HTTPS URL.
    Url(String),
    /// A host's name or IP address, and a port.
    Address(String, u16),
    /// The path of a unix socket.
    Socket(String),
    /// A port of this machine.
    Port(u16),
    /// A process.
    Pid(u32),
    /// A port or a pid.
    Number(u32),
    /// A unit, container, program or guest. After `guest:`, only guests count.
    Name(String),
    /// A container's name or ID.
    Container(String),
    /// An object of Kubernetes, as `KIND/NAME`. [`investigate`](crate::investigate) refuses it, since it reads no cluster.
    Object(String),
}

/// The reason why a target cannot be investigated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// The text, and what was expected.
    #[error("invalid target `{0}`: {1}")]
    Invalid(String, String),
    /// The text, and a hint.
    #[error("`{0}` not found: {1}")]
    NotFound(String, String),
    /// The text, and a target for each of its meanings.
    #[error("`{}` is ambiguous: use {}", .0, .1.join(" or "))]
    Ambiguous(String, Vec<String>),
}

const FORMS: &str = "expected a URL, HOST:PORT, a port, a socket's path, a service, a container, a pid or KIND/NAME";
/// The ends of the API groups that may follow a kind. No host's name is likely to end so.
const GROUP_SUFFIXES: [&str; 3] = [".apps", ".batch", ".k8s.io"];
/// Selects a guest, also if a service has the same name.
pub(crate) const GUEST_PREFIX: &str = "guest:";

/// Parses an object of Kubernetes, `KIND/NAME`, or a pod's container, `NAMESPACE/POD/CONTAINER`.
fn parse_kubernetes_name(text: &str) -> Option<Target> {
    let is_name = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
    let parts = Vec::from_iter(text.split('/'));
    let (&first, rest) = parts.split_first()?;
    let has_group = GROUP_SUFFIXES.iter().any(|suffix| first.ends_with(suffix));
    let is_host = first == "localhost" || first.contains('.') && !has_group;
    if is_host || !parts.iter().all(|part| is_name(part)) {
        return None;
    }
    match rest {
        [_] => Some(Target::Object(text.to_owned())),
        [_, _] => Some(Target::Container(text.to_owned())),
        _ => None,
    }
}

impl FromStr for Target {
    type Err = TargetError;

    fn from_str(text: &str) -> Result<Self, TargetError> {
        let invalid = |reason: &str| TargetError::Invalid(qd_watch_rules::quote(text, 200), reason.to_owned());
        let port = |digits: &str| {
            let port = digits.parse().ok().filter(|port| *port > 0);
            port.ok_or_else(|| invalid("expected a port of 1-65535"))
        };
        let number = |digits: &str, expected| {
            digits
                .parse()
                .ok()
                .filter(|it| *it > 0)
                .ok_or_else(|| invalid(expected))
        };
        if text.trim().is_empty() || text.contains(char::is_control) {
            return Err(invalid(FORMS));
        } else if text.contains("://") {
            let url = Url::parse(text).map_err(|error| invalid(&error.to_string()))?;
            return match (url.scheme(), url.port()) {
                (_, Some(0)) => Err(invalid("expected a port of 1-65535")),
                ("http" | "https", _) => Ok(Self::Url(url.into())),
                _ => Err(invalid("unsupported scheme: expected http, https, or else HOST:PORT")),
            };
        } else if let Some(path) = Some(text.trim_start_matches("unix:")).filter(|it| it.starts_with('/')) {
            return Ok(Self::Socket(path.to_owned()));
        } else if text.contains('/') {
            let container = text.strip_prefix("container:");
            return match parse_kubernetes_name(container.unwrap_or(text)) {
                Some(Self::Object(name)) if container.is_some() => Ok(Self::Container(name)),
                target => target.ok_or_else(|| invalid("a URL must start with http:// or https://")),
            };
        } else if text.bytes().all(|byte| byte.is_ascii_digit()) {
            return number(text, "expected a port or a pid").map(Self::Number);
        } else if text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return Err(invalid("an address needs a port, as in 192.0.2.1:443 or [::1]:443"));
        }
        // `guest:22` is the port of a host with that name.
        let guest = text.strip_prefix(GUEST_PREFIX);
        if guest.is_some_and(|name| !name.bytes().all(|byte| byte.is_ascii_digit())) {
            return Ok(Self::Name(text.to_owned()));
        }
        match text.rsplit_once(':') {
            None => Ok(Self::Name(text.to_owned())),
            Some(_) if text.ends_with(".service") => Ok(Self::Name(text.to_owned())),
            Some(("" | "port", digits)) => port(digits).map(Self::Port),
            Some(("pid", digits)) => number(digits, "expected a pid").map(Self::Pid),
            Some(("container", name)) if !name.is_empty() => Ok(Self::Container(name.to_owned())),
            Some((host, digits)) => {
                let host = url::Host::parse(host).map_err(|error| invalid(&error.to_string()))?;
                Ok(Self::Address(host.to_string().replace(['[', ']'], ""), port(digits)?))
            }
        }
    }
}

/// Writes the form that parses to the same target. A URL is not redacted.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url(text) | Self::Socket(text) | Self::Name(text) | Self::Object(text) => f.write_str(text),
            Self::Address(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Address(host, port) => write!(f, "{host}:{port}"),
            Self::Port(port) => write!(f, ":{port}"),
            Self::Pid(pid) => write!(f, "pid:{pid}"),
            Self::Number(number) => number.fmt(f),
            Self::Container(name) => write!(f, "container:{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_parses_and_prints_as_typed() {
        for (text, target) in [
            ("https://a.test/b?c", Target::Url("https://a.test/b?c".into())),
            ("[::1]:53", Target::Address("::1".into(), 53)),
            ("db_1:5432", Target::Address("db_1".into(), 5432)),
            ("/run/a.sock", Target::Socket("/run/a.sock".into())),
            (":80", Target::Port(80)),
            ("pid:80", Target::Pid(80)),
            ("80", Target::Number(80)),
            ("vnc@:1.service", Target::Name("vnc@:1.service".into())),
            ("guest:qemu:812", Target::Name("guest:qemu:812".into())),
            ("guest:22", Target::Address("guest".into(), 22)),
            ("container:web", Target::Container("web".into())),
            ("container:shop/web-0/app", Target::Container("shop/web-0/app".into())),
            ("deploy/web", Target::Object("deploy/web".into())),
            ("deployment.apps/web", Target::Object("deployment.apps/web".into())),
        ] {
            assert_eq!((text.parse(), target.to_string()), (Ok(target), text.to_owned()));
        }
    }

    #[test]
    fn a_container_of_a_pod_needs_no_prefix() {
        assert_eq!("shop/web-0/app".parse(), Ok(Target::Container("shop/web-0/app".into())));
    }

    #[test]
    fn a_bad_target_is_rejected_without_its_password() {
        let bad = "|0|a:0|a:70000|a:b|http://|a.test/b|a.test/b/c|localhost/b|pod/|a/b/c/d|10.0.0.1|::1|pid:x|99999999999|a\nb|redis://a:hunter22@b";
        for text in bad.split('|') {
            let error = text.parse::<Target>().unwrap_err().to_string();
            assert!(
                error.starts_with("invalid target") && !error.contains("hunter22"),
                "{error}"
            );
        }
    }
}
