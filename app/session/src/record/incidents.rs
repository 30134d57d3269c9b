//! Announces the outages that panes report, shows them in the bars, and chooses where `go-to-incident` leads.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Record, Severity};
use qd_kit::format;
use qd_mux::{Model, PaneId, PaneSpec, SessionOp, TabId};
use qd_os::text::escape_line;
use qd_ui::{Role, bars::StatusItem};
use serde_json::json;

use super::{
    Records,
    incident_log::{Entry, IncidentLog, Outcome, PaneIncidents, Transition},
    redaction,
    time::WIDE_COLUMNS,
};
use crate::{
    chrome::{Chrome, Level, keys_or_command},
    clients::Clients,
    error::Result,
    panes::Panes,
    settings::Settings,
};

/// The corners of the bottom border and a toast's own marks. A longer toast would cover the status line.
const TOAST_MARGIN: usize = 6;
/// The longest name of a service in the status line.
const MAX_NAME_COLUMNS: usize = 20;
/// The least time between two bells. A cause and its victims can be found apart, some seconds before their link is.
const MIN_BELL_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct IncidentState {
    log: IncidentLog,
    /// The lists that the log has seen, or `None` before the first update.
    lists: Option<Vec<PaneIncidents>>,
    /// Whether the panes may have other lists now.
    is_stale: bool,
    /// The incident that `go-to-incident` went to last, and the tab in which that ended.
    visited: Option<(String, Option<TabId>)>,
    last_bell: Option<Instant>,
}

impl IncidentState {
    /// Returns whether an outage that begins now rings the bell.
    fn admit_bell(&mut self, now: Instant) -> bool {
        let is_admitted = self.last_bell.is_none_or(|last| now >= last + MIN_BELL_INTERVAL);
        if is_admitted {
            self.last_bell = Some(now);
        }
        is_admitted
    }
}

/// The place to which `go-to-incident` leads.
pub(crate) enum IncidentTarget {
    /// The pane that leads the open tab of the harmed service.
    OpenTab(PaneId),
    /// A new tab for that service, on behalf of the pane that reported the incident.
    NewTab {
        reporter: PaneId,
        name: String,
        spec: PaneSpec,
    },
    /// The finding of this record, in the pane that reported it.
    Finding(PaneId, Record),
}

/// Returns the pane that leads an open tab of an entry's service, or else of one that the entry has named before.
fn service_pane(entry: &Entry, model: &Model) -> Option<PaneId> {
    let mut services = entry.service.iter().chain(&entry.earlier_services);
    services.find_map(|(name, spec)| leader_of(name, spec, model))
}

fn leader_of(name: &str, wanted: &PaneSpec, model: &Model) -> Option<PaneId> {
    let is_leader = |id: &PaneId| {
        let spec = model.pane(*id).map(|pane| &pane.spec);
        spec.is_some_and(|spec| {
            // A user may have opened the tab by the name that panes show.
            let has_option = |(key, value)| spec.args.get(key).is_some_and(|own| own == value || own == name);
            spec.kind == wanted.kind && wanted.args.iter().all(has_option)
        })
    };
    model.tabs().iter().flat_map(qd_mux::Tab::panes).find(is_leader)
}

/// Returns the first pane that has reported an entry and is still open.
fn reporter(entry: &Entry, model: &Model) -> Option<PaneId> {
    entry.panes.iter().copied().find(|id| model.pane(*id).is_some())
}

impl Records {
    pub(crate) fn incident_log(&self) -> &IncidentLog {
        &self.incidents.log
    }

    pub(crate) fn restore_incident_log(&mut self, log: IncidentLog) {
        (self.incidents.log, self.incidents.is_stale) = (log, true);
    }

    /// Makes the next [`Records::follow_incidents`] read the panes' lists. Call it when an engine has news.
    pub(crate) fn recheck_incidents(&mut self) {
        self.incidents.is_stale = true;
    }

    /// Announces the outages that have begun or ended. Returns the next deadline.
    pub(crate) fn follow_incidents(
        &mut self,
        now: Instant,
        model: &Model,
        panes: &Panes,
        clients: &mut Clients,
        settings: &Settings,
        chrome: &mut Chrome,
    ) -> Option<Instant> {
        let state = &mut self.incidents;
        let is_due = state.log.due().is_some_and(|due| now >= due);
        if !std::mem::take(&mut state.is_stale) && !is_due {
            return state.log.due();
        }
        let lists = panes.incidents();
        let is_same = |(old, new): (&PaneIncidents, &PaneIncidents)| old.0 == new.0 && Arc::ptr_eq(&old.1, &new.1);
        let is_unchanged = |old: &Vec<PaneIncidents>| old.len() == lists.len() && old.iter().zip(&lists).all(is_same);
        if state.lists.as_ref().is_some_and(is_unchanged) && !is_due {
            return state.log.due();
        }
        let changes = state.log.update(&lists, (now, qd_kit::now().at));
        state.lists = Some(lists);
        if !changes.is_empty() || state.log.open().next().is_some() {
            // This also saves the log for the next server.
            chrome.touch();
        }
        if changes.iter().any(|(transition, _)| *transition == Transition::Began) {
            state.visited = None;
            chrome.set_recovery_notice(None);
            if state.admit_bell(now) {
                clients.ring_bell();
            }
        }
        for (transition, entry) in changes {
            self.announce_incident(transition, &entry, model, clients, settings, chrome);
        }
        self.incidents.log.due()
    }

    /// Sends a transition to the recording, the screens, subscribers and hooks.
    fn announce_incident(
        &self,
        transition: Transition,
        entry: &Entry,
        model: &Model,
        clients: &mut Clients,
        settings: &Settings,
        chrome: &mut Chrome,
    ) {
        let rules = redaction(settings).ok();
        let redact = |text: &str| match &rules {
            Some(rules) => escape_line(&rules.text(text)),
            None => "(hidden while a redact rule is invalid)".to_owned(),
        };
        let summary = redact(&entry.summary);
        let service = entry.service.as_ref().map(|(name, _)| redact(name));
        let (event, severity, level) = match transition {
            Transition::Began | Transition::Resumed => ("incident-began", entry.severity, Level::Warn),
            Transition::Ended(_) => ("incident-ended", Severity::Info, Level::Info),
        };
        let heading = match (transition, entry.end) {
            (_, Some((Outcome::Recovered, at))) => {
                format!("incident ended after {}", format::age(at.since(entry.since).as_secs()))
            }
            (_, Some((Outcome::Unknown, _))) => "incident is no longer observed".to_owned(),
            (Transition::Resumed, None) => "incident is back".to_owned(),
            (_, None) => "incident".to_owned(),
        };
        let text = format!("{heading}: {summary}");
        let mut fields = json!({
            "incident": entry.id, "service": service, "severity": entry.severity, "text": summary,
            "began": entry.since.to_string(),
        });
        let mut record = self
            .outlet
            .record(severity)
            .field("event", event)
            .field("incident", entry.id.as_str())
            .field("service", service.as_deref())
            .field("began", entry.since);
        if let Some((outcome, at)) = entry.end {
            let duration = at.since(entry.since);
            fields["outcome"] = json!(outcome);
            fields["seconds"] = duration.as_secs().into();
            record = record
                .field("outcome", fields["outcome"].as_str())
                .field("duration", duration);
        } else {
            fields["resumed"] = (transition == Transition::Resumed).into();
        }
        self.outlet.publish([record.body(text.as_str()).finish()]);

        chrome.log(level, &text);
        // A pane on the screen shows the finding itself.
        if !entry.panes.iter().any(|pane| clients.shows(*pane, model)) {
            let columns = usize::from(model.size().cols).saturating_sub(TOAST_MARGIN);
            // It looks like an error, but does not count among the session's own unseen errors.
            let level = if entry.end.is_none() { Level::Error } else { level };
            chrome.show_to_all(level, &qd_ui::fit(&text, columns, "\u{2026}"));
        }
        if transition == Transition::Began {
            clients.notify_terminals(&text);
        }
        clients.emit(event, settings, chrome, |_| fields);
    }

    /// Returns the open outages whose panes still exist, the newest first.
    fn shown_incidents<'a>(&'a self, model: &'a Model) -> impl Iterator<Item = &'a Entry> {
        let open = self.incidents.log.distinct();
        open.filter(|entry| reporter(entry, model).is_some())
    }

    /// Returns the status line's item while there is an outage. On a wide screen it names the newest one's service.
    pub(crate) fn incident_status(&self, cols: u16, model: &Model, settings: &Settings) -> Option<StatusItem> {
        let newest = self.shown_incidents(model).next()?;
        let count = format::plural(self.shown_incidents(model).count() as u64, "incident");
        let service = match &newest.service {
            Some((name, _)) if cols >= WIDE_COLUMNS => {
                format!(": {}", qd_ui::fit(&escape_line(name), MAX_NAME_COLUMNS, "\u{2026}"))
            }
            _ => String::new(),
        };
        let keys = keys_or_command(settings.keymap(), SessionOp::GoToIncident.name());
        Some(StatusItem {
            text: format!("\u{2717} {count}{service} ({keys})"),
            role: Role::TabBell,
        })
    }

    /// Returns the message for a session without an incident, which names all that it watches.
    fn no_incident_text(&self, model: &Model) -> String {
        let lists = self.incidents.lists.iter().flatten();
        let watched = BTreeSet::from_iter(lists.filter_map(|(pane, _)| Some(model.pane(*pane)?.label())));
        if watched.is_empty() {
            return "nothing is watched for incidents: open a host or kube pane".to_owned();
        }
        let watched = Vec::from_iter(watched).join(" or ");
        format!("no incident in {watched}; nothing else is watched")
    }

    /// Returns the tabs of the panes that report an outage, and those of the harmed services.
    pub(crate) fn incident_tabs(&self, model: &Model) -> BTreeSet<TabId> {
        let entries = self.shown_incidents(model);
        let panes = entries.flat_map(|entry| entry.panes.iter().copied().chain(service_pane(entry, model)));
        panes.filter_map(|pane| model.pane_tab(pane)).collect()
    }

    /// Chooses the newest outage, or the next older one if the user is still where the last call led, and returns to
    /// the present. Call [`Records::finish_incident_visit`] after going there.
    pub(crate) fn visit_incident(&mut self, model: &Model, settings: &Settings) -> Result<IncidentTarget> {
        let entries = Vec::from_iter(self.shown_incidents(model));
        let active = model.active_tab().map(|tab| tab.id);
        let visited = self.incidents.visited.as_ref().filter(|(_, tab)| *tab == active);
        let position = visited.and_then(|(id, _)| entries.iter().position(|entry| entry.id == *id));
        let entry = position
            .and_then(|position| entries.get(position + 1))
            .or(entries.first());
        let (entry, reporter) = entry
            .and_then(|entry| Some((*entry, reporter(entry, model)?)))
            .ok_or_else(|| self.no_incident_text(model))?;
        let service = entry.service.clone();
        let service = service.filter(|(_, spec)| settings.fronts().kind(&spec.kind).is_some());
        let target = match (service_pane(entry, model), service) {
            (Some(pane), _) => IncidentTarget::OpenTab(pane),
            (None, Some((name, spec))) => IncidentTarget::NewTab {
                reporter,
                name: escape_line(&name),
                spec,
            },
            (None, None) => {
                let record = self
                    .outlet
                    .record(entry.severity)
                    .field("rule", entry.rule.as_str())
                    .field("subject", entry.subject.as_str())
                    .field("incident", entry.engine_ids.last().map(String::as_str));
                IncidentTarget::Finding(reporter, record.finish())
            }
        };
        self.incidents.visited = Some((entry.id.clone(), None));
        self.move_cursor(None);
        Ok(target)
    }

    /// Notes the tab to which [`Records::visit_incident`] has led.
    pub(crate) fn finish_incident_visit(&mut self, model: &Model) {
        if let Some((_, tab)) = &mut self.incidents.visited {
            *tab = model.active_tab().map(|tab| tab.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_that_begin_together_ring_once() {
        let (mut state, start) = (IncidentState::default(), Instant::now());
        let rings = [0, 3, 14, 15].map(|second| state.admit_bell(start + Duration::from_secs(second)));
        assert_eq!(rings, [true, false, false, true]);
    }
}
