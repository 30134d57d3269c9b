//! The Markdown report of a state. All text from the machine is redacted, escaped and enclosed in code.

use std::{collections::HashMap, time::Duration};

use qd_core::{HumanDuration, Severity, TimeContext, Timestamp};
use qd_diagnosis::{Gap, Incident};
use qd_host_model::{Change, Finding, HostState};
use qd_os::text::escape_line;
use qd_redact::Redactor;

use crate::{
    HostFacts,
    markdown::{code_block, code_span},
    verdict_headline,
};

/// The notice of a state that was recorded without the evidence of outages.
pub(crate) const RESOURCES_ONLY: &str =
    "An older qd recorded this, without checking logs, waits, certificates or changes.";

const MAX_FINDINGS: usize = 10;
/// The limit applies to each kind, so that a large upgrade does not hide a login.
const MAX_CHANGES_PER_KIND: usize = 5;

/// Returns what the rules examine at most. [`HostFacts::assess`] returns what they could see.
#[must_use]
pub fn checked_areas(sample: &qd_host_model::Sample) -> &'static str {
    if sample.notices.iter().any(|notice| notice == RESOURCES_ONLY) {
        "resources"
    } else {
        "resources, logs, connections, locks, certificates"
    }
}

/// Returns whether a finding is active and more than information.
#[must_use]
pub fn is_problem(finding: &Finding) -> bool {
    finding.ended.is_none() && finding.severity >= Severity::Warn
}

/// Returns a page with the verdict, the findings, the changes, and what could not be seen. `changes` must have the
/// newest first. Without `facts`, the verdict does not consider what was hidden.
#[must_use]
pub fn report(state: &HostState, facts: Option<&HostFacts>, changes: &[Change], rules: &Redactor) -> String {
    let (sample, machine) = (&state.sample, &state.sample.machine);
    let mut page = Page {
        rules,
        clock: TimeContext::local(sample.time),
        parts: Vec::new(),
    };
    page.parts
        .push(format!("# Host report: {}", page.code(&machine.hostname)));
    let uptime = HumanDuration(Duration::from_secs(sample.uptime.as_secs()));
    // A file of facts does not describe the machine.
    let system = (!uptime.0.is_zero()).then(|| {
        format!(
            " Linux {}, {} CPUs, up {uptime}.",
            page.code(&machine.kernel),
            machine.cpus
        )
    });
    page.parts.push(format!(
        "{} local time ({:.19}Z).{}",
        page.time(sample.time),
        sample.time.to_string(),
        system.unwrap_or_default()
    ));
    page.parts.push("## Findings".to_owned());
    let mut notices = Vec::new();
    match facts {
        Some(facts) => notices = page.verdict(state, facts),
        None => page.verdict_without_facts(state),
    }
    notices.retain(|gap| !sample.notices.contains(gap));
    notices.extend_from_slice(&sample.notices);
    page.findings(state.findings.iter().map(|it| &**it), facts);
    page.changes("Recent changes", changes);
    page.gaps(&notices);
    page.parts.join("\n\n") + "\n"
}

/// The incidents of a past time.
#[derive(Debug, Clone, Default)]
pub struct PostMortem {
    /// The machine's name.
    pub hostname: String,
    /// The start of the time.
    pub start: Timestamp,
    /// Its end.
    pub end: Timestamp,
    /// Whether the absence of findings means that there was no incident.
    pub is_covered: bool,
    /// The incidents, the worst first.
    pub findings: Vec<Finding>,
    /// The time and the text of each event, oldest first.
    pub timeline: Vec<(Timestamp, String)>,
    /// The changes, newest first.
    pub changes: Vec<Change>,
    /// The things that could not be seen, one sentence each.
    pub gaps: Vec<String>,
}

impl PostMortem {
    /// Returns a Markdown page.
    #[must_use]
    pub fn render(&self, rules: &Redactor) -> String {
        let mut page = Page {
            rules,
            clock: TimeContext::local(self.end),
            parts: Vec::new(),
        };
        page.parts.push(format!(
            "# Host report: {}\n\nFrom {} to {} local time ({:.19}Z to {:.19}Z).\n\n## Findings",
            page.code(&self.hostname),
            page.time(self.start),
            page.time(self.end),
            self.start.to_string(),
            self.end.to_string()
        ));
        if self.findings.is_empty() {
            page.parts.push(
                if self.is_covered {
                    "No problems found."
                } else {
                    "Cannot tell."
                }
                .to_owned(),
            );
        }
        page.findings(self.findings.iter(), None);
        page.parts.push("## Timeline".to_owned());
        let events = self
            .timeline
            .iter()
            .map(|(time, text)| format!("{}  {}", page.time(*time), page.text(text)));
        page.block(events.collect(), "No incident was found in the logs.");
        page.changes("Changes", &self.changes);
        page.gaps(&self.gaps);
        page.parts.join("\n\n") + "\n"
    }
}

struct Page<'a> {
    rules: &'a Redactor,
    clock: TimeContext,
    parts: Vec<String>,
}

impl Page<'_> {
    fn text(&self, text: &str) -> String {
        escape_line(&self.rules.text(text))
    }

    fn time(&self, time: Timestamp) -> String {
        format!("{:.19}", time.date_time(&self.clock.zone))
    }

    fn code(&self, text: &str) -> String {
        code_span(&self.text(text))
    }

    fn block(&mut self, lines: Vec<String>, if_empty: &str) {
        self.parts.push(if lines.is_empty() {
            if_empty.to_owned()
        } else {
            code_block("text", &lines.join("\n"))
        });
    }

    fn omitted(&mut self, count: usize) {
        self.parts
            .extend((count > 0).then(|| format!("{count} more not shown.")));
    }

    /// Adds the verdict, and returns all of its limits.
    fn verdict(&mut self, state: &HostState, facts: &HostFacts) -> Vec<String> {
        let mut assessment = facts.assess(state);
        // The names of areas may come from a file.
        for area in assessment
            .checked
            .iter_mut()
            .filter(|area| !area.chars().all(char::is_alphabetic))
        {
            *area = self.code(area);
        }
        self.parts.push(format!(
            "{}. {}",
            verdict_headline(&assessment, state),
            assessment.checked_sentence()
        ));
        self.block(
            assessment.hidden().map(|gap| self.text(&gap.to_string())).collect(),
            "Nothing essential was hidden.",
        );
        assessment.gaps.iter().map(Gap::to_string).collect()
    }

    fn verdict_without_facts(&mut self, state: &HostState) {
        let verdict = match state.findings.iter().filter(|finding| is_problem(finding)).count() {
            0 => "No problems found".to_owned(),
            1 => "1 problem".to_owned(),
            count => format!("{count} problems"),
        };
        self.parts
            .push(format!("{verdict}. Checked: {}.", checked_areas(&state.sample)));
    }

    fn gaps(&mut self, gaps: &[String]) {
        self.parts.push("## Not seen".to_owned());
        self.block(
            gaps.iter().map(|gap| self.text(gap)).collect(),
            "Nothing was reported as hidden.",
        );
    }

    fn findings<'a>(&mut self, mut findings: impl Iterator<Item = &'a Finding>, facts: Option<&HostFacts>) {
        findings
            .by_ref()
            .take(MAX_FINDINGS)
            .for_each(|finding| self.finding(finding, facts.and_then(|facts| facts.incident(finding))));
        self.omitted(findings.count());
    }

    fn finding(&mut self, finding: &Finding, incident: Option<&Incident>) {
        let label = match finding.severity {
            _ if finding.ended.is_some() => "Ended",
            Severity::Error | Severity::Fatal => "Error",
            Severity::Warn => "Warning",
            _ => "Information",
        };
        let earlier = if finding.began_earlier { " or earlier" } else { "" };
        let mut facts = vec![format!("Since {}{earlier}", self.time(finding.since))];
        facts.extend(finding.ended.map(|ended| format!("until {}", self.time(ended))));
        if let Some(culprit) = &finding.culprit {
            let pid = culprit.pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default();
            facts.push(format!("process {}{pid}", self.code(culprit.display_name())));
        }
        facts.extend(finding.unit.iter().map(|unit| format!("unit {}", self.code(unit))));
        facts.extend(incident.map(|incident| format!("incident {}", self.code(&incident.id))));
        facts.push(format!("rule {}", self.code(&finding.rule)));
        self.parts.push(format!(
            "### {label}: {}\n\n{}.",
            self.code(&finding.summary),
            facts.join(", ")
        ));
        // The lines are redacted together first, since the first line of a key marks the others as secret.
        let evidence = self.rules.text(&finding.evidence.join("\n")).into_owned();
        let advice = finding
            .advice
            .iter()
            .map(|advice| format!("Advice: {}", self.text(advice)));
        self.block(
            evidence.lines().map(|line| self.text(line)).chain(advice).collect(),
            "No further evidence.",
        );
    }

    fn changes(&mut self, title: &str, changes: &[Change]) {
        let mut counts = HashMap::<_, usize>::new();
        let shown = changes.iter().filter(|change| {
            let count = counts.entry(change.kind).or_default();
            *count += 1;
            *count <= MAX_CHANGES_PER_KIND
        });
        let lines = Vec::from_iter(shown.map(|change| {
            let (subject, summary) = (self.text(&change.subject), self.text(&change.summary));
            format!(
                "{}  {:<7}  {subject} {summary}",
                self.time(change.time),
                change.kind.as_str()
            )
        }));
        let omitted = changes.len() - lines.len();
        self.parts.push(format!("## {title}"));
        self.block(lines, "None are known.");
        self.omitted(omitted);
    }
}
