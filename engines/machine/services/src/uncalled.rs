//! Infers that a running application is the server that a proxy calls at an address where nothing listens.

use std::{collections::BTreeSet, time::Duration};

use qd_catalog::{Catalog, Role};
use qd_diagnosis::{Endpoint, Entity, EntityKind};
use qd_host_model::Socket;
use qd_inspect::{ProcessDir, files::modified};

use crate::{
    Service, ServiceFinder, bound_endpoint,
    endpoints::sole,
    settings::{ConfigFile, Settings, setting_lines},
};

/// The servers whose configuration is read to find one that nothing calls.
const MAX_SERVERS: usize = 32;
/// An older edit did not cause an outage that is noticed only now.
const MAX_EDIT_AGE: Duration = Duration::from_secs(24 * 3600);
/// Names that many applications have, and that occur in any proxy's configuration.
const COMMON_NAMES: [&str; 10] = [
    "app", "api", "web", "www", "http", "server", "index", "main", "default", "proxy",
];

/// A server that listens, with its settings.
struct Configured {
    service: Service,
    settings: Settings,
}

impl ServiceFinder<'_> {
    /// Returns the only application that nothing calls and that is tied to the only upstream of a proxy.
    pub(crate) fn uncalled_server(&self, endpoint: &Endpoint) -> Option<Entity> {
        let on_host = self.listeners().filter(|socket| socket.namespace.is_none());
        let entities = BTreeSet::from_iter(on_host.filter_map(|socket| self.owner(socket)));
        let servers = Vec::from_iter(entities.iter().take(MAX_SERVERS).map(|entity| {
            let service = self.service(entity);
            let settings = Settings::read(self.sample, entity, service.main());
            Configured { service, settings }
        }));
        let proxy = servers.iter().find(|server| {
            has_role(&server.service, Role::Proxy) && server.settings.upstreams == std::slice::from_ref(endpoint)
        })?;
        let is_called = |socket: &Socket| {
            let mut upstreams = servers.iter().flat_map(|server| &server.settings.upstreams);
            upstreams.any(|upstream| bound_endpoint(socket).accepts(upstream))
        };
        let uncalled = servers
            .iter()
            .filter(|server| runs_application(&server.service) && !server.service.listeners.iter().any(is_called));
        let address = match endpoint {
            Endpoint::Tcp(address, _) => address.port().to_string(),
            other => other.to_string(),
        };
        let site_files = Vec::from_iter(
            proxy
                .settings
                .files
                .iter()
                .filter(|file| has_word(&file.text, &address)),
        );
        let is_tied = |server: &&Configured| {
            let own_files = Vec::from_iter(&server.settings.files);
            // A comment or an unused default counts: it shows the address that the application had.
            let names_address = own_files.iter().any(|file| has_word(&file.text, &address));
            let was_edited = || {
                self.has_recent_edit(&server.service, &own_files) || self.has_recent_edit(&proxy.service, &site_files)
            };
            names_address
                || site_files.iter().any(|file| names_service(file, server.service.name()))
                || needs_local_proxy(&server.service) && was_edited()
        };
        sole(uncalled.filter(is_tied).map(|server| server.service.entity.clone()))
    }

    fn has_recent_edit(&self, service: &Service, files: &[&ConfigFile]) -> bool {
        let edited_at = |file: &&ConfigFile| {
            let handle = ProcessDir::new(service.main()?.id.pid).resolve(&file.path).ok()?;
            Some(modified(&handle.metadata().ok()?))
        };
        files
            .iter()
            .filter_map(edited_at)
            .any(|time| self.sample.time.since(time) <= MAX_EDIT_AGE)
    }
}

fn has_role(service: &Service, role: Role) -> bool {
    service
        .main()
        .is_some_and(|main| Catalog::current().has_role(&main.info.name, role))
}

fn runs_application(service: &Service) -> bool {
    has_role(service, Role::Runtime) || has_role(service, Role::ApplicationServer) && !has_role(service, Role::Proxy)
}

/// Returns whether a unit is reachable only from this machine, and so serves nobody unless a proxy calls it.
fn needs_local_proxy(service: &Service) -> bool {
    let mut addresses = service.listeners.iter().filter_map(|socket| socket.local);
    service.entity.kind == EntityKind::Unit && addresses.all(|address| address.ip().is_loopback())
}

/// Returns whether a text has a word that no letter or digit adjoins.
fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(start, _)| {
        !text[..start].ends_with(char::is_alphanumeric)
            && !text[start + word.len()..].starts_with(char::is_alphanumeric)
    })
}

/// Returns whether a proxy's file has a service's name as its own, or as that of a site, upstream or directory.
fn names_service(file: &ConfigFile, name: &str) -> bool {
    let stem = name.split('.').next().unwrap_or(name);
    let file_name = file.path.rsplit('/').next().unwrap_or_default();
    let is_distinctive = stem.len() > 2 && !COMMON_NAMES.contains(&stem);
    is_distinctive
        && setting_lines(&file.text)
            .chain([file_name])
            .any(|line| has_word(line, stem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_names_only_its_own_application() {
        let file = ConfigFile {
            path: "/etc/nginx/sites-enabled/shop".to_owned(),
            text: "# not the wiki\nupstream orders_pool { server 127.0.0.1:8000; }".to_owned(),
        };
        let named = ["shop", "orders.py", "wiki", "order", "server.js"].map(|name| names_service(&file, name));
        assert_eq!(named, [true, true, false, false, false]);
        assert_eq!(["8000", "800"].map(|port| has_word(&file.text, port)), [true, false]);
    }
}
