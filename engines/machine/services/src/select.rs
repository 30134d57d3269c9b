//! Resolves the name that a user typed.

use qd_catalog::{Catalog, Program};
use qd_diagnosis::EntityKind;
use qd_host_model::Process;

use crate::{Service, names::operand};

/// Docker shows this much of an ID. A shorter prefix could be a word.
const MIN_ID_CHARS: usize = 12;
const CONTAINER_PREFIX: &str = "container:";

/// The way in which a name fits a service, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameMatch {
    /// The name of its unit, container, Compose service or supervised program, or the ID of its container.
    Exact,
    /// The name of a timer, socket or mount without its suffix.
    Stem,
    /// Another name of its product, such as `postgres` for `postgresql@15-main`.
    Product,
    /// The name of its application, script or process, `pid:N`, or `port N`.
    Process,
    /// A well-known product whose name starts that of the service, such as `redis` for `redis-sentinel`.
    Prefix,
}

/// The reason why a name selects no service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectError {
    /// No service has the name.
    #[error("service `{0}` not found")]
    NotFound(String),
    /// The name, and a name that selects each of its meanings.
    #[error("`{}` is ambiguous: use {}", .0, .1.join(" or "))]
    Ambiguous(String, Vec<String>),
}

/// Returns the services that a name selects. Several are instances of one template, Compose service or supervised program.
///
/// The best [`NameMatch`] wins, and then a service that runs or has failed. With the prefix `container:`, only
/// containers count.
pub fn select<'a>(
    name: &str,
    services: impl IntoIterator<Item = &'a Service>,
) -> Result<Vec<&'a Service>, SelectError> {
    let rank = |service: &'a Service| Some(((service.name_match(name)?, service.is_unused), service));
    let matches = Vec::from_iter(services.into_iter().filter_map(rank));
    let Some(best) = matches.iter().map(|(rank, _)| *rank).min() else {
        return Err(SelectError::NotFound(name.to_owned()));
    };
    let best_matches = matches.into_iter().filter(|(rank, _)| *rank == best);
    let mut chosen = Vec::from_iter(best_matches.map(|(_, service)| service));
    chosen.sort_by(|a, b| a.entity.cmp(&b.entity));
    let mut meanings = Vec::from_iter(chosen.iter().map(|service| meaning(service, name, best.0, &chosen)));
    meanings.sort();
    meanings.dedup();
    if meanings.len() > 1 {
        return Err(SelectError::Ambiguous(name.to_owned(), meanings));
    }
    Ok(chosen)
}

/// Returns an unambiguous name for one of the `chosen` services. The instances that `name` selects together share it.
fn meaning(service: &Service, name: &str, how: NameMatch, chosen: &[&Service]) -> String {
    let own = &service.entity.name;
    match (service.entity.kind, service.main()) {
        (EntityKind::Unit, _) => match own.split_once('@') {
            Some((template, _)) if how != NameMatch::Process => format!("{template}.service"),
            _ => own.clone(),
        },
        (EntityKind::Container, _) => {
            let name = name.trim_start_matches(CONTAINER_PREFIX);
            let is_replica = |other: &&&Service| {
                let pair = service.container.as_ref().zip(other.container.as_ref());
                let is_same_project = pair.is_some_and(|(own, other)| own.shares_project(other));
                is_same_project && service.is_compose_service(name) && other.is_compose_service(name)
            };
            let first = chosen
                .iter()
                .find(is_replica)
                .map_or(own, |replica| &replica.entity.name);
            format!("{CONTAINER_PREFIX}{first}")
        }
        (_, Some(main)) if how == NameMatch::Process => format!("pid:{}", main.id.pid),
        _ => service.supervised_name.as_ref().unwrap_or(own).clone(),
    }
}

impl Service {
    /// Returns the best way in which a typed name fits it. Use [`select`] to choose between services.
    #[must_use]
    pub fn name_match(&self, name: &str) -> Option<NameMatch> {
        let kind = self.entity.kind;
        let name = match name.strip_prefix(CONTAINER_PREFIX) {
            Some(_) if kind != EntityKind::Container => return None,
            bare => bare.unwrap_or(name),
        };
        if self.is_compose_service(name) || self.has_container_id(name) {
            return Some(NameMatch::Exact);
        }
        // No operator chose the name of a program without a manager, so it ranks with those of processes.
        let is_managed = matches!(kind, EntityKind::Unit | EntityKind::Container);
        let managed = self
            .declared_names
            .iter()
            .chain(is_managed.then_some(&self.entity.name));
        let supervised = self
            .supervised_name
            .iter()
            .filter_map(|own| compare(own, EntityKind::Program, name));
        let is_defined_name = self.program().is_some_and(|program| {
            program.is_user_defined && (program.name == name || program.aliases.iter().any(|alias| alias == name))
        });
        let port = name.strip_prefix("port ").and_then(|port| port.parse::<u16>().ok());
        let pid = name.strip_prefix("pid:").and_then(|pid| pid.parse().ok());
        let is_process = [self.name(), self.entity.name.as_str()].contains(&name)
            || is_defined_name
            || port.is_some_and(|port| self.ports().contains(&port))
            || pid.is_some_and(|pid| self.has_pid(pid))
            || self.processes.iter().any(|process| has_name(process, name));
        managed
            .filter_map(|own| compare(own, kind, name))
            .chain(supervised)
            .chain(is_process.then_some(NameMatch::Process))
            .min()
    }

    fn is_compose_service(&self, name: &str) -> bool {
        let container = self.container.as_ref();
        container.is_some_and(|container| container.service.as_deref() == Some(name) && !container.is_one_off)
    }

    fn has_container_id(&self, name: &str) -> bool {
        let of_process = self.main().and_then(|main| main.info.container_id());
        let id = self
            .container
            .as_ref()
            .map(|container| container.id.as_str())
            .or(of_process);
        let is_id = name.len() >= MIN_ID_CHARS && id.is_some_and(|id| id.starts_with(name));
        is_id && self.entity.kind == EntityKind::Container
    }
}

/// Returns whether a name is that of a process, of its script, or of the script's directory.
fn has_name(process: &Process, name: &str) -> bool {
    let mut script = operand(process).into_iter().flat_map(|path| path.rsplit('/').take(2));
    script.any(|part| part == name || part.split('.').next() == Some(name))
        || compare(process.info.display_name(), EntityKind::Program, name).is_some_and(|how| how != NameMatch::Prefix)
}

/// Compares a typed name with one of a service's own.
fn compare(own: &str, kind: EntityKind, name: &str) -> Option<NameMatch> {
    let short = own.strip_suffix(".service").unwrap_or(own);
    let template = name.trim_end_matches(".service").trim_end_matches('@');
    if own == name || short == name || short.split('@').next() == Some(template) {
        return Some(NameMatch::Exact);
    } else if kind == EntityKind::Unit && short == own {
        return (own.rsplit_once('.')?.0 == name).then_some(NameMatch::Stem);
    }
    let wanted = product(name);
    // A number or an instance selects one service. The digit in `apache2` is neither.
    let is_specific = name.contains(|letter: char| letter.is_ascii_digit() || "@.".contains(letter));
    if is_specific && wanted != "apache" {
        None
    } else if product(short) == wanted {
        Some(NameMatch::Product)
    } else {
        // Only a product with several names has packages that are named after it in other ways.
        let is_known = by_synonym(&wanted).is_some_and(|program| !program.aliases.is_empty());
        (is_known && product(short.split('-').next()?) == wanted).then_some(NameMatch::Prefix)
    }
}

/// Removes the instance and version from a name, and replaces a synonym: `php8.2-fpm` gives `php-fpm`.
fn product(name: &str) -> String {
    let name = name.split('@').next().unwrap_or(name).to_lowercase();
    let name = name.replace(|letter: char| letter.is_ascii_digit() || letter == '.', "");
    let name = name.trim_end_matches(['-', '_']).trim_end_matches("-server");
    by_synonym(name).map_or(name, |program| &program.name).to_owned()
}

/// Returns the program that has this name or alias. The names of its processes and parts are no synonyms.
fn by_synonym(name: &str) -> Option<&'static Program> {
    let is_part = |program: &Program| {
        name.strip_prefix(program.name.as_str())
            .is_some_and(|rest| rest.starts_with('-'))
    };
    let is_alias = |program: &Program| program.aliases.iter().any(|alias| alias == name) && !is_part(program);
    let mut services = Catalog::current().programs().filter(|program| program.is_service());
    services.find(|program| program.name == name || is_alias(program))
}
