//! Socket units, which listen on behalf of a service.

use super::systemd::{UnitName, UnitState};
use crate::plan::{Plan, Verb};

/// Returns whether a socket unit starts a process for each connection.
fn is_accepting(socket: &UnitState) -> bool {
    socket.value("Accept") == "yes"
}

/// Returns whether a socket unit has a port. Its addresses have the form `[::]:22 (Stream)`.
fn has_port(socket: &UnitState, port: u16) -> bool {
    let mut addresses = socket.values("Listen").filter_map(|value| value.split(' ').next());
    addresses.any(|address| !address.starts_with(['/', '@']) && address.ends_with(&format!(":{port}")))
}

/// Returns the unit that serves a socket: its service, or the socket itself if each connection gets a process.
fn serving_unit(socket: &UnitState) -> UnitName {
    let mut services = socket.value("Triggers").split_whitespace();
    let service = services.next().filter(|_| !is_accepting(socket));
    UnitName {
        name: service.unwrap_or(&socket.unit.name).to_owned(),
        is_user: socket.unit.is_user,
    }
}

/// Returns the one unit for which systemd listens on a port, or did until its socket failed.
pub(crate) fn socket_activated(port: u16) -> Option<UnitName> {
    let sockets = [false, true]
        .into_iter()
        .flat_map(|is_user| UnitState::read_all(&["*.socket"], is_user));
    let is_used = |socket: &UnitState| socket.is_active() || socket.value("ActiveState") == "failed";
    let with_port = sockets.filter(|socket| is_used(socket) && has_port(socket, port));
    let mut units = Vec::from_iter(with_port.map(|socket| serving_unit(&socket)));
    units.dedup();
    units.pop().filter(|_| units.is_empty())
}

/// Returns the socket `NAME.socket`, if it listens and starts an instance of `NAME@.service` for each connection.
pub(crate) fn accepting_socket(name: &str) -> Option<UnitName> {
    let socket = UnitState::read_all(&[format!("{name}.socket")], false).pop()?;
    (is_accepting(&socket) && socket.is_active()).then_some(socket.unit)
}

/// Returns the units of a property such as `Triggers` that have a suffix.
fn related(state: &UnitState, property: &'static str, suffix: &str) -> Vec<UnitState> {
    let names = state.value(property).split_whitespace();
    let names = Vec::from_iter(names.filter(|name| name.ends_with(suffix)));
    UnitState::read_all(&names, state.unit.is_user)
}

/// Returns the plan for a unit, with the steps that its sockets or its service need.
pub(super) fn plan(verb: Verb, state: &UnitState) -> Result<Plan, String> {
    if state.unit.name.ends_with(".socket") {
        return socket_plan(verb, state);
    }
    let sockets = related(state, "TriggeredBy", ".socket");
    if let Some(socket) = sockets.iter().find(|socket| is_accepting(socket)) {
        return Err(format!(
            "it serves one connection of {}, which would be lost; each new connection starts a new process",
            socket.unit.name
        ));
    }
    let mut plan = state.plan(verb)?;
    // A socket fails when its service has failed too often. Without it, the service would start and not listen.
    let failed = sockets.iter().filter(|socket| socket.value("ActiveState") == "failed");
    for socket in failed.filter(|_| !state.is_active()) {
        let steps = ["reset-failed", "start"].map(|step| socket.systemctl(&[step, "--", &socket.unit.name]));
        let last = plan.commands.len() - 1;
        plan.commands.splice(last..last, steps);
    }
    Ok(plan)
}

fn socket_plan(verb: Verb, socket: &UnitState) -> Result<Plan, String> {
    let name = socket.unit.name.as_str();
    if verb == Verb::Reload && is_accepting(socket) {
        return Err(format!(
            "{name} starts a new process for each connection, so nothing needs a reload"
        ));
    }
    let mut plan = socket.plan(verb)?;
    let services = related(socket, "Triggers", ".service");
    let running = services.iter().find(|service| service.is_active());
    // systemd would stop the socket, and then refuse to start it while its service runs.
    if let Some(service) = running.filter(|_| !is_accepting(socket)) {
        service.plan(verb)?;
        let service = service.unit.name.as_str();
        plan.commands.pop();
        plan.commands.extend([
            socket.systemctl(&["stop", "--", service, name]),
            socket.systemctl(&["start", "--", name, service]),
        ]);
        plan.warnings
            .push(format!("This also restarts {service}, which has the socket open."));
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_means_the_service_of_its_socket() {
        let text = "Id=api.socket\nListen=/run/a:81 (Stream)\nListen=[::]:8080 (Stream)\nTriggers=backend.service";
        let socket = UnitState::parse(text, false);
        assert_eq!([80, 81, 8080].map(|port| has_port(&socket, port)), [false, false, true]);
        assert_eq!(serving_unit(&socket).name, "backend.service");
        let accepting = UnitState::parse(&format!("{text}\nAccept=yes"), false);
        assert_eq!(serving_unit(&accepting).name, "api.socket");
    }
}
