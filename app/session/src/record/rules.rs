//! Keeps the running pipes and alerts in sync with the model, and reports alerts that fire.

use std::time::{Duration, Instant};

use qd_bus::{
    alert::{Alert, Transition},
    pipe::{Pipe, Plan},
};
use qd_core::{Severity, Timestamp, inlet::InletKind};
use qd_mux::{Model, PaneId, Rule, RuleKind, join_words};
use qd_pane::PaneRegistry;
use serde_json::json;

use super::Records;
use crate::{
    chrome::{Chrome, Level, keys_or_command},
    clients::Clients,
    error::Result,
    panes::Panes,
    settings::Settings,
};

const ALERT_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct RuleState {
    /// The model's rules as they were last started.
    started: Vec<Rule>,
    pub(super) pipes: Vec<Pipe>,
    evaluated: Option<Instant>,
    /// The timestamp of the record that last made an alert fire.
    last_alert: Option<Timestamp>,
}

impl Records {
    fn start_rule(&mut self, rule: &Rule, registry: &PaneRegistry, settings: &Settings) -> Result<()> {
        let (bus, now) = (&self.bus, qd_kit::now());
        let named = rule
            .settings
            .get(rule.kind.settings()[0].name)
            .map_or("", String::as_str);
        match rule.kind {
            RuleKind::Pipe => {
                let cwd = settings.options().cwd.clone().unwrap_or_else(|| "/".into());
                let plan = Plan::new(&rule.settings, &cwd, &now, &self.rules.pipes)
                    .map_err(|e| format!("the pipe to {named}: {e}"))?;
                let runtime = registry.runtime()?;
                self.rules.pipes.push(Pipe::start(plan, bus, runtime));
            }
            RuleKind::Alert => {
                let alert = Alert::new(&rule.settings, &now, bus.clock().mono())
                    .map_err(|e| format!("the alert {named}: {e}"))?;
                if bus.alerts(|all, _| all.iter().any(|a| a.name() == named)) {
                    return Err(format!("alert {named} already exists").into());
                }
                bus.alerts(|all, _| all.push(alert));
            }
        }
        self.rules.started.push(rule.clone());
        Ok(())
    }

    /// Starts new rules and stops removed ones. An invalid rule is reported and dropped.
    pub(crate) fn sync_rules(
        &mut self,
        model: &mut Model,
        registry: &PaneRegistry,
        settings: &Settings,
        chrome: &mut Chrome,
    ) {
        if qd_kit::guard::is_read_only() {
            // A pipe writes to a file, a program, a store or a proxy.
            model.rules_mut().retain(|rule| rule.kind != RuleKind::Pipe);
        }
        if model.rules() == self.rules.started {
            return;
        }
        let declared = model.rules().to_vec();
        let kept = |settings: &qd_bus::Settings| declared.iter().any(|rule| rule.settings == *settings);
        self.rules.started.retain(|rule| kept(&rule.settings));
        self.rules.pipes.retain(|pipe| kept(pipe.settings()));
        self.bus.alerts(|all, _| all.retain(|alert| kept(alert.settings())));
        for rule in &declared {
            if !self.rules.started.contains(rule)
                && let Err(why) = self.start_rule(rule, registry, settings)
            {
                chrome.report(Level::Error, why);
            }
        }
        model.rules_mut().clone_from(&self.rules.started);
    }

    /// Starts a rule and adds it to the model. A pipe's source is `pane` by default.
    pub(crate) fn add_rule(
        &mut self,
        mut rule: Rule,
        pane: PaneId,
        model: &mut Model,
        panes: &Panes,
        settings: &Settings,
        chrome: &mut Chrome,
    ) -> Result<()> {
        if rule.kind == RuleKind::Pipe {
            rule.settings
                .entry("from".to_owned())
                .or_insert_with(|| self.source_of(pane).to_owned());
            let to = rule.settings.get("to").map_or("", String::as_str);
            if !to.starts_with("file:") && !to.starts_with("exec:") && self.bus.find_inlet(to).is_none() {
                return Err(format!(
                    "no pipeline, store or proxy is called {to}; a pipe also ends in file:PATH or exec:COMMAND"
                )
                .into());
            }
        }
        if !model.rules().contains(&rule) {
            self.check_source(&rule, panes, settings)?;
            self.start_rule(&rule, panes.registry(), settings)?;
            chrome.toast(Level::Info, format!("the {} runs; :pipes shows it", rule.kind.word()));
            model.rules_mut().push(rule);
        }
        Ok(())
    }

    /// Returns the settings of a pipe, which identify its rule. `number` starts at 1.
    pub(crate) fn pipe_settings(&self, number: &str) -> Result<qd_bus::Settings> {
        let pipe = number
            .parse::<usize>()
            .ok()
            .and_then(|n| self.rules.pipes.get(n.checked_sub(1)?));
        Ok(pipe
            .ok_or_else(|| format!("pipe {number} not found"))?
            .settings()
            .clone())
    }

    pub(crate) fn alert_settings(&self, name: &str) -> Result<qd_bus::Settings> {
        let found = self
            .bus
            .alerts(|all, _| Some(all.iter().find(|a| a.name() == name)?.settings().clone()));
        Ok(found.ok_or_else(|| format!("alert {name} not found"))?)
    }

    pub(super) fn firing(&self) -> Vec<String> {
        self.bus.alerts(|all, _| {
            all.iter()
                .filter(|a| a.is_firing())
                .map(|a| a.name().to_owned())
                .collect()
        })
    }

    pub(crate) fn alert_time(&self, settings: &Settings) -> Result<Timestamp> {
        let last = self.rules.last_alert.or_else(|| settings.replay()?.last_alert());
        Ok(last.ok_or("no alert has fired; :pipes shows the rules")?)
    }

    /// Evaluates the alerts and checks the recorder, if that is due. Returns the next deadline.
    pub(crate) fn evaluate_rules(
        &mut self,
        now: Instant,
        clients: &mut Clients,
        settings: &Settings,
        chrome: &mut Chrome,
    ) -> Option<Instant> {
        if self.rules.evaluated.is_none_or(|at| now >= at + ALERT_INTERVAL) {
            self.rules.evaluated = Some(now);
            self.evaluate_alerts(clients, settings, chrome);
            self.check_recorder(settings, chrome);
            self.refresh_board(settings, chrome);
        }
        let restless = self.bus.alerts(|all, _| !all.iter().all(Alert::is_at_rest));
        self.rules.evaluated.filter(|_| restless).map(|at| at + ALERT_INTERVAL)
    }

    fn evaluate_alerts(&mut self, clients: &mut Clients, settings: &Settings, chrome: &mut Chrome) {
        let changed: Vec<_> = self.bus.alerts(|all, now| {
            let evaluate = |a: &mut Alert| {
                Some((
                    a.evaluate(now)?,
                    a.name().to_owned(),
                    a.value(),
                    a.describe(),
                    a.evidence().map(qd_core::Record::wall),
                ))
            };
            all.iter_mut().filter_map(evaluate).collect()
        });
        for (transition, name, value, words, evidence) in changed {
            let (event, severity, level, text) = match transition {
                Transition::Fired => (
                    "alert-fired",
                    Severity::Error,
                    Level::Warn,
                    format!("alert {name}: {words}"),
                ),
                Transition::Resolved => (
                    "alert-resolved",
                    Severity::Info,
                    Level::Info,
                    format!("alert {name} is resolved"),
                ),
            };
            let record = self
                .outlet
                .record(severity)
                .field("event", event)
                .field("alert", name.as_str());
            let record = record.field("evidence", evidence).body(text.as_str()).finish();
            let mut shown = text.clone();
            if transition == Transition::Fired {
                self.rules.last_alert = Some(evidence.unwrap_or(record.wall()));
                clients.ring_bell();
                shown = format!(
                    "{text}. {} shows why.",
                    keys_or_command(settings.keymap(), "go-to-alert")
                );
            }
            self.outlet.publish([record]);
            clients.notify(level, &shown, chrome);
            clients.emit(
                event,
                settings,
                chrome,
                |_| json!({ "name": name, "value": value, "text": text }),
            );
        }
    }

    pub(crate) fn console_status(&self) -> serde_json::Value {
        let pipe = |(n, pipe): (usize, &Pipe)| {
            let c = pipe.counters();
            json!({ "number": n + 1, "settings": pipe.settings(), "delivered": c.delivered, "filtered": c.filtered,
                "dropped": c.dropped, "queued": c.queued, "trouble": c.trouble })
        };
        let alert = |a: &Alert| json!({ "settings": a.settings(), "firing": a.is_firing(), "value": a.value() });
        let recorder = self.bus.recorder().map(|r| r.stats()).map(|s| {
            json!({ "bytes": s.size, "records": s.records, "records_lost": s.records_lost,
                "output_skipped": s.output_skipped, "trouble": s.trouble })
        });
        json!({
            "time": self.cursor.get().map(|at| at.to_string()),
            "sources": self.names,
            "pipes": self.rules.pipes.iter().enumerate().map(pipe).collect::<Vec<_>>(),
            "alerts": self.bus.alerts(|all, _| all.iter().map(alert).collect::<Vec<_>>()),
            "recorder": recorder,
            "root_view": qd_root::is_active(),
        })
    }

    /// Returns the labelled commands that pipe a pane, with its filter, to each destination that suits it.
    pub(crate) fn pipe_offers(&self, pane: PaneId, panes: &Panes) -> Vec<(String, String)> {
        let from = self.source_of(pane);
        let filter = panes
            .pane(pane)
            .and_then(|pane| pane.row_list().current_filter())
            .filter(|filter| !filter.is_empty());
        let filter = filter
            .map(|f| format!(" --filter {}", join_words(&[f])))
            .unwrap_or_default();
        let kind = |id: PaneId| {
            let running = self.bus.find_inlet(self.source_of(id)).map(|inlet| inlet.kind());
            running.or_else(|| panes.kind(id).filter(|_| panes.is_lazy(id))?.inlet)
        };
        let mut offers = Vec::new();
        for (id, name) in self.names.iter().filter(|(_, name)| *name != from) {
            let to = join_words(std::slice::from_ref(name));
            offers.push(match (kind(pane), kind(PaneId(*id))) {
                (_, Some(InletKind::Records)) => (format!("the pipeline {name}"), format!("add-pipe {to}{filter}")),
                (_, Some(InletKind::Keys)) => (
                    format!("keys of {name}"),
                    format!(":add-pipe {to}{filter} --key {{source}}/{{time}}"),
                ),
                (Some(InletKind::Keys), Some(InletKind::Endpoints)) => (
                    format!("endpoints of {name}"),
                    format!(":add-pipe {to} --prefix services/"),
                ),
                _ => continue,
            });
        }
        offers.push(("a file".to_owned(), format!(":add-pipe{filter} file:")));
        offers.push(("a command".to_owned(), format!(":add-pipe{filter} -- exec:")));
        offers
    }
}
