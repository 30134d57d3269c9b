//! Finds the service of this machine that a log belongs to, for the verbs of services.

use qd_kit::{
    service::ServiceRef,
    verbs::{SelectedService, ServiceVerb},
};
use qd_logs_view::{is_location, plain};
use qd_service_logs::JOURNAL;

use super::LogView;

/// The start of a line that is searched for the name of a file.
const MAX_MESSAGE_BYTES: usize = 4 << 10;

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
        service_of(culprit, &self.locations)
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
    use super::*;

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
