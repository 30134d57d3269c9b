//! What the map remembers about a service. It keeps the node and its panes in place while the service is down.

use std::collections::BTreeMap;

use qd_core::Timestamp;
use qd_diagnosis::{Endpoint, EntityKind};
use qd_host_model::ProcessId;
use qd_services::{Service, Services, bound_endpoint, select};

use super::tracker::Input;

/// The pane that attaches to a store.
#[derive(Debug, Clone)]
pub struct StorePane {
    /// Its kind.
    pub kind: &'static str,
    /// Its options, by name.
    pub options: BTreeMap<String, String>,
}

/// The last known state of a service that has been on the map.
#[derive(Debug, Clone, Default)]
pub struct Profile {
    /// The name that is shown.
    pub name: String,
    /// The name that selects it, and no other service, in panes and commands.
    pub reference: Option<String>,
    /// Its main process in the latest sample in which it ran.
    pub(super) process: Option<ProcessId>,
    /// The time of that sample.
    pub(super) last_running: Timestamp,
    /// The addresses on which it last listened, or else should listen.
    pub listeners: Vec<Endpoint>,
    /// The addresses that it was last configured to call.
    pub(super) upstreams: Vec<Endpoint>,
    /// Whether it has had a port or requests.
    pub has_served: bool,
    has_listened: bool,
    /// The pane that attaches to it, if it is a store.
    pub store_pane: Option<StorePane>,
    /// The name of the guest that it runs.
    pub guest: Option<String>,
    /// The paths of its configuration.
    pub files: Vec<String>,
    /// When one of `files` was last modified.
    pub edited_at: Option<Timestamp>,
    /// The first directory of the service that this user could enter.
    pub directory: Option<String>,
    /// Whether its settings have been read.
    pub is_surveyed: bool,
    /// The main process for which `reference` was chosen.
    named_for: Option<ProcessId>,
}

impl Profile {
    /// Adds what is known now, and keeps the rest.
    pub(super) fn learn(&mut self, service: &Service, services: &Services, input: &Input<'_>) {
        let sample = &*input.state.sample;
        let main = service.main().map(|main| main.id);
        if main.is_some() || self.name.is_empty() {
            let stated = service.problem.as_ref().filter(|_| main.is_none());
            stated
                .map_or(service.name(), |step| step.name())
                .clone_into(&mut self.name);
        }
        if main.is_some() {
            self.process = main;
            self.last_running = sample.time;
        }
        if self.reference.is_none() || self.named_for != main {
            self.reference = self.choose_reference(service, services, input);
            self.named_for = main;
        }
        if !service.listeners.is_empty() {
            self.listeners = service.listeners.iter().map(bound_endpoint).collect();
        }
        // A worker's UDP socket for a lookup or for metrics comes and goes.
        self.has_listened |= !service.addresses().is_empty();
        self.has_served |= !service.ports().is_empty() || service.requests.is_some();
        self.guest = service.guest_name().map(str::to_owned).or(self.guest.take());
        // The address of a container that has stopped goes to the next one that starts.
        let earlier = self
            .store_pane
            .take()
            .filter(|_| service.entity.kind != EntityKind::Container);
        self.store_pane = (input.store_pane)(service, sample).or(earlier);
        let Some(setup) = input.survey.setups.get(&service.entity) else {
            return;
        };
        self.is_surveyed = true;
        if self.listeners.is_empty() {
            self.listeners.clone_from(&setup.listeners);
        }
        if !setup.files.is_empty() {
            self.files.clone_from(&setup.files);
            self.edited_at = setup.edited_at;
        }
        if !setup.upstreams.is_empty() || !service.listeners.is_empty() {
            self.upstreams.clone_from(&setup.upstreams);
        }
        // Another directory would replace the shell.
        self.directory = self.directory.take().or_else(|| setup.directory.clone());
    }

    /// Returns whether it cannot serve: it does not run, or it runs without the listeners that it had, as in a crash loop.
    #[must_use]
    pub fn is_down(&self, service: &Service) -> bool {
        service.listeners.is_empty() && (service.processes.is_empty() || self.has_listened)
    }

    /// Returns the most stable name that selects only this service. A pid is the last resort, since a restart changes it.
    fn choose_reference(&self, service: &Service, services: &Services, input: &Input<'_>) -> Option<String> {
        let entity = &service.entity;
        match entity.kind {
            EntityKind::Unit => return Some(entity.name.clone()),
            EntityKind::Container => return Some(format!("container:{}", entity.name)),
            _ => {}
        }
        // A process can name itself `example.org:80`, or after another's pid.
        let is_name = |name: &String| (input.is_name)(name);
        let names = [self.name.clone(), entity.name.clone()].into_iter().filter(is_name);
        let ports = service.ports().into_iter().map(|port| format!("port {port}"));
        let pid = service.main().map(|main| format!("pid:{}", main.id.pid));
        let earlier = self.reference.clone().filter(|name| !name.starts_with("pid:"));
        let is_exact = |name: &String| {
            let mut others = services
                .iter()
                .filter(|other| other.entity != *entity && other.main().is_some());
            match select(name, services.iter()) {
                Ok(chosen) if chosen.iter().all(|chosen| chosen.entity == *entity) => true,
                _ => service.main().is_none() && others.all(|other| other.name_match(name).is_none()),
            }
        };
        earlier.into_iter().chain(names).chain(ports).chain(pid).find(is_exact)
    }
}
