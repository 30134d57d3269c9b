//! Finds the service that a user names.

use std::{fmt, io};

use qd_service_catalog::{Service, ServiceCatalog, ServiceKind};

use crate::{JOURNAL, describe_error, query_journal};

const MAX_CANDIDATES: usize = 8;

/// The reason why a name does not lead to a log. Each variant has the name first.
#[derive(Debug, Clone)]
pub enum LookupError {
    /// With the qualified names of the matches.
    Ambiguous(String, Vec<String>),
    /// With the most similar names, and the parts of the machine that were not searched.
    NotFound(String, Vec<String>, Vec<String>),
    /// The service's open files are hidden from this user.
    Restricted(String),
    /// The service has neither a file nor a journal.
    NoLog(String),
}

impl fmt::Display for LookupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ambiguous(name, matches) => write!(f, "`{name}` is ambiguous: name one of {}", matches.join(", ")),
            Self::NotFound(name, candidates, gaps) => {
                write!(
                    f,
                    "`{name}` not found: no file, unit, container or program has this name"
                )?;
                if !candidates.is_empty() {
                    write!(f, "; the closest services are {}", candidates.join(", "))?;
                }
                gaps.iter().try_for_each(|gap| write!(f, " ({gap})"))
            }
            Self::Restricted(name) => {
                let denial = describe_error(&io::ErrorKind::PermissionDenied.into());
                write!(f, "cannot find the logs of {name}: {denial}")
            }
            Self::NoLog(name) => write!(f, "no logs found: {name} has no log file open and no journal"),
        }
    }
}

impl std::error::Error for LookupError {}

/// Returns how well a name fits, where lower is better, or `None` if it is not the service's.
fn rank(service: &Service, name: &str) -> Option<u8> {
    let bare = name
        .strip_prefix(service.kind.as_str())
        .and_then(|rest| rest.strip_prefix('/'));
    let name = bare.unwrap_or(name);
    let is_own = service.name == name;
    let has_log = !service.locations.is_empty();
    match service.kind {
        _ if !is_own && !service.aliases.iter().any(|alias| alias == name) => None,
        _ if !has_log => Some(4),
        // An old directory in /var/log must not hide a running service.
        ServiceKind::System if !service.is_listed => Some(2),
        _ if is_own => Some(0),
        _ if service.is_listed => Some(1),
        _ => Some(3),
    }
}

/// Returns a unit that has entries in the journal, even if it has stopped.
fn find_unit(name: &str) -> Option<Service> {
    let is_valid = !name.is_empty() && !name.contains(|c: char| c == '/' || c.is_control());
    let has_entry = || {
        let last = query_journal(&["--lines=1", &format!("--unit={name}")], usize::MAX);
        last.is_ok_and(|record| record.starts_with(b"{"))
    };
    (is_valid && has_entry()).then(|| Service::new(ServiceKind::Unit, name, vec![format!("{JOURNAL}{name}")]))
}

/// Returns the one service with a name, which may be qualified as in `unit/nginx`.
pub fn lookup(catalog: &ServiceCatalog, name: &str) -> Result<Service, LookupError> {
    let all = || catalog.services.iter();
    let best = all().filter_map(|service| rank(service, name)).min();
    let matches = Vec::from_iter(all().filter(|service| best.is_some() && rank(service, name) == best));
    let has_journal = || all().any(|service| service.locations.iter().any(|location| location == JOURNAL));
    if matches.iter().all(|service| service.locations.is_empty())
        && has_journal()
        && let Some(stopped) = find_unit(name.strip_prefix("unit/").unwrap_or(name))
    {
        return Ok(stopped);
    }
    match matches[..] {
        [] => {
            let mut names = Vec::from_iter(all().filter(|it| it.is_listed).map(|it| it.name.clone()));
            names.sort_by_cached_key(|it| (!it.contains(name), strsim::osa_distance(it, name), it.clone()));
            names.dedup();
            names.truncate(MAX_CANDIDATES);
            Err(LookupError::NotFound(name.to_owned(), names, catalog.gaps.clone()))
        }
        [first, ..] if first.locations.is_empty() && first.is_restricted => {
            Err(LookupError::Restricted(first.to_string()))
        }
        [first, ..] if first.locations.is_empty() => Err(LookupError::NoLog(first.to_string())),
        [only] => Ok(only.clone()),
        _ => {
            // Two daemons may each have a container with this name.
            let unique = |service: &&Service| match matches
                .iter()
                .filter(|it| it.to_string() == service.to_string())
                .count()
            {
                1 => service.to_string(),
                _ => service.locations.join(" "),
            };
            Err(LookupError::Ambiguous(
                name.to_owned(),
                matches.iter().map(unique).collect(),
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_name_needs_its_kind_and_an_alias_comes_last() {
        let service = |kind, name| Service::new(kind, name, vec!["/a.log".to_owned()]);
        let mut catalog = ServiceCatalog {
            services: vec![
                service(ServiceKind::Unit, "web"),
                service(ServiceKind::Container, "web"),
                service(ServiceKind::Program, "api"),
            ],
            ..ServiceCatalog::default()
        };
        catalog.services[0].aliases = vec!["api".to_owned(), "nginx".to_owned()];
        let found = |name| lookup(&catalog, name).map_or_else(|error| error.to_string(), |it| it.to_string());
        assert_eq!(found("web"), "`web` is ambiguous: name one of unit/web, container/web");
        assert_eq!(
            ["container/web", "api", "nginx"].map(found),
            ["container/web", "program/api", "unit/web"]
        );
    }
}
