//! Finds the service of this machine that a log belongs to, for the verbs of services.

use std::sync::Arc;

use qd_kit::{
    service::ServiceRef,
    verbs::{SelectedService, ServiceVerb},
};
use qd_logs_view::{is_location, plain};
use qd_os::blocking::BlockingCall;
use qd_pane::service_logs::Service;
use qd_service_logs::JOURNAL;

use super::LogView;
use crate::services;

/// The start of a line that is searched for the name of a file.
const MAX_MESSAGE_BYTES: usize = 4 << 10;

/// The search for the service that writes files which the user has opened by their paths.
#[derive(Default)]
pub(super) struct WriterSearch {
    /// The paths of the latest search.
    paths: Vec<String>,
    call: Option<BlockingCall<Option<String>>>,
    /// The qualified name that it has found.
    writer: Option<String>,
}

/// Returns the qualified name of the service that has all these logs, unless another has one of them too.
fn only_writer(services: &[Service], paths: &[String]) -> Option<String> {
    let has_any = |service: &&Service| service.is_listed && paths.iter().any(|path| service.locations.contains(path));
    match Vec::from_iter(services.iter().filter(has_any))[..] {
        [only] if paths.iter().all(|path| only.locations.contains(path)) => Some(only.to_string()),
        _ => None,
    }
}

fn local(name: impl Into<String>) -> SelectedService {
    SelectedService::new(ServiceRef::Local(name.into()))
}

/// Returns the container or unit that a location names by itself.
fn named_by(location: &str) -> Option<SelectedService> {
    if let Some(unit) = location.strip_prefix(JOURNAL) {
        let is_one_unit = !unit.is_empty() && !unit.contains(['?', '*', ',', '/', '=']);
        return is_one_unit.then(|| local(unit).with_name(unit.trim_end_matches(".service")));
    }
    let rest = location.strip_prefix("container://")?;
    let (key, endpoint) = rest.split_once("?endpoint=").unwrap_or((rest, ""));
    // The daemon may be another machine's, also behind a socket. Unlike a name, an ID then matches nothing here.
    let is_id = key.len() >= 12 && key.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_remote = ["tcp:", "ssh:", "http"]
        .iter()
        .any(|scheme| endpoint.starts_with(scheme));
    (is_id && !is_remote).then(|| local(format!("container:{key}")).with_name(&key[..12]))
}

/// Returns the service with these logs. `label` is its name, which may be qualified as in `unit/nginx`.
pub(super) fn service_of(label: Option<&str>, locations: &[String]) -> Option<SelectedService> {
    let mut streams = locations.iter().filter(|location| is_location(location));
    let (first, has_several) = (streams.next(), streams.next().is_some());
    // The names of several services are joined by commas.
    let has_several = has_several || label.is_some_and(|label| label.contains(", "));
    let label = label.map(|label| label.split_once('/').unwrap_or(("program", label)));
    match (label, first) {
        _ if has_several => None,
        (Some((kind, _)), _) if !["unit", "container", "program"].contains(&kind) => None,
        (None, None) => None,
        (Some((_, name)), Some(stream)) => Some(named_by(stream)?.with_name(name)),
        (None, Some(stream)) => named_by(stream).filter(|_| locations.len() == 1),
        (Some(("container", name)), None) => Some(local(format!("container:{name}")).with_name(name)),
        (Some((_, name)), None) => Some(local(name)),
    }
}

impl LogView {
    /// Searches once for the writer of the shown files. That reads all of /proc, so only a focused pane calls it.
    pub(super) fn find_writer(&mut self) {
        let search = &mut self.writer_search;
        if let Some(writer) = search.call.as_ref().and_then(BlockingCall::try_take) {
            search.writer = writer;
            search.call = None;
            // The hints of this draw have already been listed.
            (self.wake)();
        }
        let is_named = self.service.is_some() || self.follower.is_some() || self.is_replayed;
        let has_stream = self.locations.iter().any(|location| is_location(location));
        if is_named || has_stream || search.call.is_some() || search.paths == self.locations {
            return;
        }
        search.paths.clone_from(&self.locations);
        search.writer = None;
        let (fronts, paths, wake) = (self.feeds.context.fronts, search.paths.clone(), Arc::clone(&self.wake));
        let find = move || only_writer(&services::discover(fronts).services, &paths);
        // Without a thread, the lines merely have no verbs.
        search.call = BlockingCall::start(find, move |_| wake()).ok();
    }

    /// Returns the service of the shown logs. With a source that the user has added, they have none.
    fn owner(&self) -> Option<SelectedService> {
        if let Some(service) = &self.service {
            let has_only_own = service.opened == self.locations;
            return service_of(Some(service.name.as_str()), &self.locations).filter(|_| has_only_own);
        }
        let culprit = self
            .follower
            .as_ref()
            .and_then(|follower| follower.culprit(&self.locations));
        let search = &self.writer_search;
        let writer = search.writer.as_deref().filter(|_| search.paths == self.locations);
        service_of(culprit.or(writer), &self.locations)
    }

    /// Returns the service of the selected line, or its unit in the journal of the whole machine.
    pub(super) fn line_service(&self) -> Option<SelectedService> {
        let owner = self.owner().map(|owner| owner.without(ServiceVerb::Logs));
        let is_whole_journal = self.locations == [JOURNAL];
        if owner.is_none() && !is_whole_journal {
            return None;
        }
        let Some(row) = self.selected() else { return owner };
        let unit = || {
            let unit = self.read_entry(&row, |entry| Some(entry.value("_SYSTEMD_UNIT")?.text().into_owned()))?;
            named_by(&format!("{JOURNAL}{unit}")).filter(|_| unit.ends_with(".service"))
        };
        let text = row.text();
        let message = plain(&text[..text.floor_char_boundary(MAX_MESSAGE_BYTES)]);
        Some(owner.or_else(unit)?.with_message(message))
    }
}

#[cfg(test)]
mod tests {
    use qd_pane::service_logs::ServiceKind;

    use super::*;

    #[test]
    fn a_shared_file_has_no_writer() {
        let paths = |names: &str| Vec::from_iter(names.split(' ').map(str::to_owned));
        let services = [("shop", "/shop.log /all.log"), ("mail", "/mail.log /all.log")]
            .map(|(name, logs)| Service::new(ServiceKind::Unit, name, paths(logs)));
        assert_eq!(
            only_writer(&services, &paths("/shop.log")).as_deref(),
            Some("unit/shop")
        );
        for shown in ["/all.log", "/shop.log /mail.log", "/shop.log /other.log", "/other.log"] {
            assert_eq!(only_writer(&services, &paths(shown)), None, "{shown}");
        }
    }

    #[test]
    fn only_logs_of_this_machine_have_a_service() {
        let id = "0123456789abcdef";
        let name = |label, location: &str| {
            let selected = service_of(label, &[location.to_owned()])?;
            Some(selected.service()?.name().to_owned())
        };
        assert_eq!(name(Some("program/shop"), "/var/log/shop.log").as_deref(), Some("shop"));
        assert_eq!(name(None, "journal://shop.service").as_deref(), Some("shop.service"));
        assert_eq!(
            name(Some("container/web"), &format!("container://{id}")),
            Some(format!("container:{id}"))
        );
        for (label, location) in [
            (None, "/var/log/shop.log"),
            (None, "container://web"),
            (Some("system/kernel"), "/var/log/kern.log"),
            (Some("shop"), "ssh://web2/var/log/shop.log"),
            (Some("shop"), "kube://default/shop"),
            (
                Some("container/web"),
                format!("container://{id}?endpoint=ssh://web2").as_str(),
            ),
        ] {
            assert_eq!(name(label, location), None, "{location}");
        }
    }
}
