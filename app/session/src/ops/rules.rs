//! Keeps the running pipes and alerts in sync with the model, and reports alerts that fire.

use std::time::{Duration, Instant};

use qd_bus::{
    alert::{Alert, Transition},
    pipe::{Pipe, Plan},
};
use qd_core::{Severity, Timestamp, inlet::InletKind};
use qd_mux::{PaneId, Rule, RuleKind, join_words};
use serde_json::json;

use crate::{messages::Level, session::Session};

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

impl Session {
    fn start_rule(&mut self, rule: &Rule) -> Result<(), String> {
        let (bus, now) = (self.factories.bus(), qd_kit::now());
        let named = rule
            .settings
            .get(rule.kind.settings()[0].name)
            .map_or("", String::as_str);
        match rule.kind {
            RuleKind::Pipe => {
                let cwd = self.options.cwd.clone().unwrap_or_else(|| "/".into());
                let plan = Plan::new(&rule.settings, &cwd, &now, &self.ops.rules.pipes)
                    .map_err(|e| format!("the pipe to {named}: {e}"))?;
                let runtime = self.factories.runtime().map_err(|e| e.to_string())?;
                self.ops.rules.pipes.push(Pipe::start(plan, bus, runtime));
            }
            RuleKind::Alert => {
                let alert = Alert::new(&rule.settings, &now, bus.clock().mono())
                    .map_err(|e| format!("the alert {named}: {e}"))?;
                if bus.alerts(|all, _| all.iter().any(|a| a.name() == named)) {
                    return Err(format!("alert {named} already exists"));
                }
                bus.alerts(|all, _| all.push(alert));
            }
        }
        self.ops.rules.started.push(rule.clone());
        Ok(())
    }

    /// Starts new rules and stops removed ones. An invalid rule is reported and dropped.
    pub(crate) fn sync_rules(&mut self) {
        if self.model.rules() == self.ops.rules.started {
            return;
        }
        let declared = self.model.rules().to_vec();
        let kept = |settings: &qd_bus::Settings| declared.iter().any(|rule| rule.settings == *settings);
        self.ops.rules.started.retain(|rule| kept(&rule.settings));
        self.ops.rules.pipes.retain(|pipe| kept(pipe.settings()));
        self.factories
            .bus()
            .alerts(|all, _| all.retain(|alert| kept(alert.settings())));
        for rule in &declared {
            if !self.ops.rules.started.contains(rule)
                && let Err(why) = self.start_rule(rule)
            {
                self.report(Level::Error, &why);
            }
        }
        self.model.rules_mut().clone_from(&self.ops.rules.started);
    }

    pub(super) fn add_rule(&mut self, mut rule: Rule, pane: PaneId) -> Result<(), String> {
        if rule.kind == RuleKind::Pipe {
            rule.settings
                .entry("from".to_owned())
                .or_insert_with(|| self.source_of(pane).to_owned());
            let to = rule.settings.get("to").map_or("", String::as_str);
            if !to.starts_with("file:") && !to.starts_with("exec:") && self.factories.bus().find_inlet(to).is_none() {
                return Err(format!(
                    "no pipeline, store or proxy is called {to}; a pipe also ends in file:PATH or exec:COMMAND"
                ));
            }
        }
        if !self.model.rules().contains(&rule) {
            self.start_rule(&rule)?;
            self.toast(Level::Info, &format!("the {} runs; :pipes shows it", rule.kind.word()));
            self.model.rules_mut().push(rule);
        }
        Ok(())
    }

    fn remove_rule(&mut self, settings: &qd_bus::Settings) {
        self.model.rules_mut().retain(|rule| rule.settings != *settings);
        self.sync_rules();
    }

    pub(super) fn remove_pipe(&mut self, number: &str) -> Result<(), String> {
        let pipe = number
            .parse::<usize>()
            .ok()
            .and_then(|n| self.ops.rules.pipes.get(n.checked_sub(1)?));
        let settings = pipe
            .ok_or_else(|| format!("pipe {number} not found"))?
            .settings()
            .clone();
        self.remove_rule(&settings);
        Ok(())
    }

    pub(super) fn remove_alert(&mut self, name: &str) -> Result<(), String> {
        let found = self
            .factories
            .bus()
            .alerts(|all, _| Some(all.iter().find(|a| a.name() == name)?.settings().clone()));
        self.remove_rule(&found.ok_or_else(|| format!("alert {name} not found"))?);
        Ok(())
    }

    pub(super) fn firing(&self) -> Vec<String> {
        self.factories.bus().alerts(|all, _| {
            all.iter()
                .filter(|a| a.is_firing())
                .map(|a| a.name().to_owned())
                .collect()
        })
    }

    pub(super) fn alert_time(&self) -> Result<Timestamp, String> {
        let replayed = self.options.replay.as_ref().and_then(|replay| replay.last_alert);
        self.ops
            .rules
            .last_alert
            .or(replayed)
            .ok_or_else(|| "no alert has fired; :pipes shows the rules".to_owned())
    }

    /// Returns the next deadline.
    pub(super) fn evaluate_rules(&mut self, now: Instant) -> Option<Instant> {
        if self.ops.rules.evaluated.is_none_or(|at| now >= at + ALERT_INTERVAL) {
            self.ops.rules.evaluated = Some(now);
            self.evaluate_alerts();
            self.report_recorder_error();
            self.refresh_board();
        }
        let restless = self.factories.bus().alerts(|all, _| !all.iter().all(Alert::is_at_rest));
        self.ops
            .rules
            .evaluated
            .filter(|_| restless)
            .map(|at| at + ALERT_INTERVAL)
    }

    fn evaluate_alerts(&mut self) {
        let changed: Vec<_> = self.factories.bus().alerts(|all, now| {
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
                .ops
                .outlet
                .record(severity)
                .field("event", event)
                .field("alert", name.as_str());
            let record = record.field("evidence", evidence).body(text.as_str()).finish();
            let mut shown = text.clone();
            if transition == Transition::Fired {
                self.ops.rules.last_alert = Some(evidence.unwrap_or(record.wall()));
                self.clients
                    .values_mut()
                    .filter(|c| c.is_attached())
                    .for_each(|c| c.push_extra(b"\x07"));
                shown = format!("{text}. {} shows why.", self.keys_or_command("go-to-alert"));
            }
            self.ops.outlet.publish([record]);
            self.notify_as(level, "", &shown);
            self.emit(event, |_| json!({ "name": name, "value": value, "text": text }));
        }
    }

    pub(super) fn console_status(&self) -> serde_json::Value {
        let pipe = |(n, pipe): (usize, &Pipe)| {
            let c = pipe.counters();
            json!({ "number": n + 1, "settings": pipe.settings(), "delivered": c.delivered, "filtered": c.filtered,
                "dropped": c.dropped, "queued": c.queued, "trouble": c.trouble })
        };
        let alert = |a: &Alert| json!({ "settings": a.settings(), "firing": a.is_firing(), "value": a.value() });
        let recorder = self.factories.bus().recorder().map(|r| r.stats()).map(|s| {
            json!({ "bytes": s.size, "records": s.records, "records_lost": s.records_lost,
                "output_skipped": s.output_skipped, "trouble": s.trouble })
        });
        json!({
            "time": self.factories.time().get().map(|at| at.to_string()),
            "sources": self.ops.names,
            "pipes": self.ops.rules.pipes.iter().enumerate().map(pipe).collect::<Vec<_>>(),
            "alerts": self.factories.bus().alerts(|all, _| all.iter().map(alert).collect::<Vec<_>>()),
            "recorder": recorder,
            "root_view": qd_root::is_active(),
        })
    }

    /// Offers the destinations that suit a pane, with the pane's filter.
    pub(super) fn open_pipe_picker(&mut self, pane: PaneId) {
        let (bus, from) = (self.factories.bus(), self.source_of(pane));
        let filter = self
            .slots
            .get(&pane)
            .and_then(|s| s.pane.current_filter())
            .filter(|f| !f.is_empty());
        let filter = filter
            .map(|f| format!(" --filter {}", join_words(&[f])))
            .unwrap_or_default();
        let kind = |name: &str| {
            let running = bus.find_inlet(name).map(|inlet| inlet.kind());
            running.or_else(|| self.lazy_inlet_kind(name))
        };
        let mut offers = Vec::new();
        for name in self.ops.names.values().filter(|name| *name != from) {
            let to = join_words(std::slice::from_ref(name));
            offers.extend(match (kind(from), kind(name)) {
                (_, Some(InletKind::Records)) => {
                    Some((format!("the pipeline {name}"), format!("add-pipe {to}{filter}")))
                }
                (_, Some(InletKind::Keys)) => Some((
                    format!("keys of {name}"),
                    format!(":add-pipe {to}{filter} --key {{source}}/{{time}}"),
                )),
                (Some(InletKind::Keys), Some(InletKind::Endpoints)) => Some((
                    format!("endpoints of {name}"),
                    format!(":add-pipe {to} --prefix services/"),
                )),
                _ => None,
            });
        }
        offers.push(("a file".to_owned(), format!(":add-pipe{filter} file:")));
        offers.push(("a command".to_owned(), format!(":add-pipe{filter} -- exec:")));
        self.offer(&format!("pipe {from} to"), offers);
    }
}
