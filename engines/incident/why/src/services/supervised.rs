//! Finds the programs that belong to a supervisor's path.

use qd_diagnosis::{Entity, EntityKind};
use qd_services::settings::{Supervisor, supervised_programs};

use crate::scene::{Scene, Service};

/// Returns the type of supervisor that a service runs, if one process of that type manages all of its programs.
fn supervisor(service: &Service) -> Option<Supervisor> {
    // The programs in a container are not read.
    if service.entity.kind == EntityKind::Container {
        return None;
    }
    let runs = |supervisor: &Supervisor| service.processes.iter().any(|process| supervisor.is_process(process));
    [Supervisor::Supervisord, Supervisor::Pm2].into_iter().find(runs)
}

/// Returns the programs that a service is configured to run, which are none unless it is a supervisor.
pub(crate) fn supervised_by(scene: &Scene, service: &Service) -> Vec<Entity> {
    let Some(supervisor) = supervisor(service) else {
        return Vec::new();
    };
    supervised_programs(&scene.sample)
        .into_iter()
        .filter(|program| program.supervisor == supervisor)
        .map(|program| Entity::new(EntityKind::Program, program.launch.name))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use qd_host_model::{Process, ProcessInfo};

    use super::*;

    #[test]
    fn only_a_supervisor_on_the_host_has_programs() {
        for (kind, name, expected) in [
            (EntityKind::Unit, "supervisord", Some(Supervisor::Supervisord)),
            (EntityKind::Unit, "nginx", None),
            (EntityKind::Container, "supervisord", None),
        ] {
            let mut service = Service::new(Entity::new(kind, "jobs"));
            let info = Arc::new(ProcessInfo {
                name: name.to_owned(),
                ..ProcessInfo::default()
            });
            service.processes.push(Arc::new(Process {
                info,
                ..Process::default()
            }));
            assert_eq!(supervisor(&service), expected, "{name}");
        }
    }
}
