//! Names the service of a process, for the screen and for the commands that take a service.

use std::{
    cell::{OnceCell, RefCell},
    collections::HashMap,
    sync::Arc,
};

use qd_diagnosis::{Entity, EntityKind, ProcessName};
use qd_host_model::{Process, ProcessId};
use qd_services::{ServiceFinder, Services, display_name, main_process, select};

use crate::{
    model::{ClientAddress, Origin},
    row::quoted,
};

/// A cache of the lookups that search all processes, so that each is done once for a service and not for each session.
pub(super) struct ServiceNames<'a, 'sample> {
    finder: &'a ServiceFinder<'sample>,
    services: OnceCell<Services>,
    /// By the ID of the main process.
    entities: RefCell<HashMap<ProcessId, Entity>>,
    /// The only service that each name selects.
    selections: RefCell<HashMap<String, Option<Entity>>>,
}

impl<'a, 'sample> ServiceNames<'a, 'sample> {
    pub(super) fn new(finder: &'a ServiceFinder<'sample>) -> Self {
        Self {
            finder,
            services: OnceCell::new(),
            entities: RefCell::default(),
            selections: RefCell::default(),
        }
    }

    pub(super) fn services(&self) -> &Services {
        self.services.get_or_init(|| self.finder.all())
    }

    pub(super) fn entity_of(&self, process: &Arc<Process>) -> Entity {
        let main = main_process(self.finder.sample(), process);
        // A container's first process may be the child of the same program outside it.
        if main.info.container_id() != process.info.container_id() {
            return self.finder.entity_of(process);
        }
        let mut entities = self.entities.borrow_mut();
        let entity = entities
            .entry(main.id)
            .or_insert_with(|| self.finder.entity_of(process));
        entity.clone()
    }

    /// Returns a name that selects only the service of a process. A pid is the last resort, since a restart changes it.
    pub(super) fn reference(&self, process: &Arc<Process>) -> String {
        let entity = self.entity_of(process);
        let name = display_name(&entity, Some(process));
        match entity.kind {
            EntityKind::Unit => entity.name.clone(),
            EntityKind::Container => format!("container:{}", entity.name),
            _ if is_plain_name(name) && self.selects_only(name, &entity) => name.to_owned(),
            _ => format!("pid:{}", main_process(self.finder.sample(), process).id.pid),
        }
    }

    fn selects_only(&self, name: &str, entity: &Entity) -> bool {
        let mut selections = self.selections.borrow_mut();
        let selection = selections.entry(name.to_owned()).or_insert_with(|| {
            let chosen = select(name, self.services().iter()).ok()?;
            (chosen.len() == 1).then(|| chosen[0].entity.clone())
        });
        selection.as_ref() == Some(entity)
    }

    /// Returns the origin of a connection that a local process holds.
    pub(super) fn origin(&self, client: &ClientAddress, process: &Arc<Process>) -> Origin {
        let entity = self.entity_of(process);
        Origin {
            name: labelled(display_name(&entity, Some(process)), &client.label),
            service: Some(self.reference(process)),
            process: Some(ProcessName::new(process.info.display_name(), Some(process.id.pid))),
        }
    }
}

/// Returns whether commands take a text as a name. A process can name itself `example.org:80`, or after another's pid.
fn is_plain_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_.".contains(letter);
    name.starts_with(char::is_alphabetic) && name.chars().all(is_plain)
}

/// Returns the origin of a connection whose process is unknown. `socket_client` stands for one on a unix socket.
pub(crate) fn unknown_origin(client: &ClientAddress, socket_client: &str) -> Origin {
    let host = host_and_port(client).map_or(socket_client, |(host, _)| host);
    Origin {
        name: labelled(host, &client.label),
        ..Origin::default()
    }
}

/// Returns the parts of a TCP client's address.
pub(super) fn host_and_port(client: &ClientAddress) -> Option<(&str, u16)> {
    let (host, port) = client.address.rsplit_once(':')?;
    let port = port.parse().ok().filter(|port| *port != 0)?;
    Some((host.trim_matches(['[', ']']), port))
}

/// Returns the name of a service or host, with the client's label if that differs.
pub(super) fn labelled(source: &str, label: &str) -> String {
    let source = quoted(source);
    if label.is_empty() || label == source {
        source
    } else {
        format!("{source} ({})", quoted(label))
    }
}
