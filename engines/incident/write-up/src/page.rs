//! The sections of the write-up, and their sentences.

use std::{cmp::Reverse, time::Duration};

use qd_core::{Record, Timestamp};
use qd_diagnosis::{Detail, Entity, Role, Rule, Step};
use qd_host_model::{Change, ChangeKind};

use crate::{
    Sources,
    losses::{Histories, Losses},
    outage::{Outage, Status, Victim, service_name},
    replay::{Origin, Replay},
    text::{Formatter, duration},
    timeline::{Entry, Kind, MAX_OTHER_OUTAGES, REPAIR_TOLERANCE, Timeline},
};

const MAX_TITLE_NAMES: usize = 3;
pub(crate) const MAX_IMPACTS: usize = 5;
const MAX_EVIDENCE: usize = 10;
const MAX_ALTERNATIVES: usize = 3;
/// Logs round their times down, so a change may be dated this much after the failures that follow it.
const TIME_TOLERANCE: Duration = Duration::from_secs(2);
/// A first check this long after the start has missed a part of the outage.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(60);
/// A file came with a deploy if it changed this shortly before it, or was noticed this shortly after it.
const MAX_FILE_LEAD: Duration = Duration::from_secs(60);
const MAX_FILE_DELAY: Duration = Duration::from_secs(10);

pub(crate) struct Page<'a> {
    pub(crate) format: Formatter<'a>,
    pub(crate) sources: &'a Sources<'a>,
    pub(crate) replay: &'a Replay<'a>,
    pub(crate) records: &'a [Record],
    /// Those of the leading outage.
    pub(crate) histories: &'a Histories,
    /// What could not be read, a sentence each.
    pub(crate) gaps: &'a [String],
}

/// Joins names as in `a, b and c`.
fn join_names(mut names: Vec<String>) -> String {
    match names.pop() {
        Some(last) if !names.is_empty() => format!("{} and {last}", names.join(", ")),
        last => last.unwrap_or_default(),
    }
}

impl Page<'_> {
    /// Returns the whole document. The first outage leads.
    pub(crate) fn render(&self, outages: &[&Outage], host_report: &str) -> String {
        let Some((lead, others)) = outages.split_first() else {
            return self.render_without_outage(host_report);
        };
        let episodes = self.replay.episodes();
        let mut timeline = Timeline::new(&self.format, lead, self.records, self.sources.changes, episodes);
        timeline.add_others(lead, others);
        let mut parts = vec![
            format!("# Incident: {}", self.title(lead)),
            self.summary(lead, others, &timeline),
            "## Timeline".to_owned(),
            timeline.render(),
        ];
        let evidence = self.evidence(lead).join("\n");
        if !evidence.is_empty() {
            parts.push("## Evidence for the cause".to_owned());
            parts.push(self.format.block("text", &evidence, 4 * MAX_EVIDENCE));
        }
        if !others.is_empty() {
            parts.extend(["## Other incidents".to_owned(), self.others(others)]);
        }
        let gaps = self.gaps(lead, &timeline).join("\n");
        if !gaps.is_empty() {
            parts.push("## Missing from this write-up".to_owned());
            parts.push(self.format.block("text", &gaps, usize::MAX));
        }
        let time = self.format.date_time(self.sources.focus());
        parts.push(format!("---\n\nAppendix: the state of the host at {time}."));
        parts.push(host_report.to_owned());
        parts.join("\n\n")
    }

    /// Returns the host report and what the session has recorded besides. The host may not see a database's clients.
    fn render_without_outage(&self, host_report: &str) -> String {
        let sections = [
            ("Databases", Timeline::from_verdicts(&self.format, self.records)),
            ("Notes", Timeline::from_notes(&self.format, self.records)),
        ];
        let mut page = host_report.to_owned();
        for (heading, timeline) in sections.iter().filter(|(_, timeline)| !timeline.entries.is_empty()) {
            page += &format!("\n## {heading}\n\n{}\n", timeline.render());
        }
        page
    }

    fn status(&self, outage: &Outage) -> Status {
        outage.status(self.sources.now)
    }

    /// Returns the duration, which is a lower bound unless both ends were seen.
    fn length(&self, outage: &Outage) -> String {
        let is_running = outage.is_running(self.sources.now);
        let end = if is_running { outage.last_seen } else { outage.last_harm };
        // The difference of the two times that the reader sees.
        let whole_seconds = |time: Timestamp| Timestamp(time.0 - time.0.rem_euclid(1_000_000_000));
        let length = duration(whole_seconds(end).since(whole_seconds(outage.since)));
        let is_exact = !outage.began_earlier
            && matches!(
                self.status(outage),
                Status::Ended | Status::Recovering | Status::Running
            );
        if is_exact { length } else { format!("at least {length}") }
    }

    fn title(&self, outage: &Outage) -> String {
        let victims = outage.victims_from_outside();
        let shown = victims.iter().take(MAX_TITLE_NAMES);
        let mut names = Vec::from_iter(shown.map(|(_, victim)| self.format.code(&victim.name)));
        if let more @ 1.. = victims.len().saturating_sub(MAX_TITLE_NAMES) {
            names.push(format!("{more} more"));
        }
        let (length, is_running) = (self.length(outage), outage.is_running(self.sources.now));
        if names.is_empty() {
            let subject = self
                .format
                .code(&service_name(&outage.diagnosis().cause, outage.origin));
            let verb = if is_running { "has had" } else { "had" };
            return format!("{subject} {verb} a problem for {length}");
        }
        let verb = match (is_running, names.len()) {
            (false, 1) if outage.is_slowdown() => "was slower",
            (false, _) if outage.is_slowdown() => "were slower",
            (true, 1) if outage.is_slowdown() => "has been slower",
            (true, _) if outage.is_slowdown() => "have been slower",
            (false, _) => "failed",
            (true, 1) => "has been failing",
            (true, _) => "have been failing",
        };
        format!("{} {verb} for {length}", join_names(names))
    }

    fn summary(&self, outage: &Outage, others: &[&Outage], timeline: &Timeline<'_>) -> String {
        let repair = self.repair(outage, timeline);
        let items = [
            ("Impact", Some(self.impact(outage))),
            ("Duration", Some(self.period(outage))),
            ("Cause", Some(self.cause(outage))),
            ("At the same time", self.simultaneous_fault(outage, others)),
            ("Changed before", change_before(outage, timeline, self.sources.changes)),
            ("Status", Some(self.outcome(outage, timeline))),
            (
                "Still to do",
                repair.and_then(|repair| Some(format!("make the repair last: {}", repair.caveat.as_ref()?))),
            ),
            ("Where", Some(self.location(outage))),
        ];
        let line = |(label, text): (&str, Option<String>)| Some(format!("- **{label}:** {}.", text?));
        Vec::from_iter(items.into_iter().filter_map(line)).join("\n")
    }

    fn impact(&self, outage: &Outage) -> String {
        let victims = outage.victims_from_outside();
        if victims.is_empty() {
            return "not known. No service was seen to fail".to_owned();
        }
        let shown = victims.iter().take(MAX_IMPACTS);
        let mut sentences = Vec::from_iter(shown.map(|(entity, victim)| self.victim_impact(outage, entity, victim)));
        if let more @ 1.. = victims.len().saturating_sub(MAX_IMPACTS) {
            sentences.push(format!("Further services affected: {more}"));
        }
        let is_counted = |victim: &Victim| Losses::new(outage, victim, self.histories).count > 0;
        if !outage.victims.values().any(is_counted) && !outage.is_slowdown() {
            sentences.push("The number of failed requests is not known".to_owned());
        }
        sentences.join(". ")
    }

    fn victim_impact(&self, outage: &Outage, entity: &Entity, victim: &Victim) -> String {
        let name = self.format.code(&victim.name);
        let Losses { count, percent, .. } = Losses::new(outage, victim, self.histories);
        match percent {
            Some(100) => return format!("{name} failed all of its requests, at least {count} in total"),
            // The first second of a count also has successes from before the outage.
            Some(97..) => return format!("{name} failed nearly all of its requests, at least {count} in total"),
            Some(percent) => {
                return format!("{name} failed about {percent} % of its requests, at least {count} in total");
            }
            None if count > 0 => return format!("{name} failed at least {count} of its requests"),
            None => {}
        }
        let steps = || {
            outage
                .diagnosis()
                .victims()
                .filter(|step| step.entity == *entity || step.name() == victim.name)
        };
        if steps().any(|step| step.condition.is_down) {
            return format!("{name} could not serve its clients");
        }
        match steps().next() {
            Some(step) if step.condition.rule == Rule::Regression => {
                let harm = step.condition.reason.as_ref().unwrap_or(&step.condition.summary);
                format!(
                    "In {name}, {}",
                    self.format.code(&harm.render(step.name(), self.format.clock))
                )
            }
            Some(step) if step.depth > 0 || outage.origin == Origin::Cluster => {
                let summary = step.condition.impact.as_ref().unwrap_or(&step.condition.summary);
                self.format.code(&summary.render(step.name(), self.format.clock))
            }
            Some(_) => format!("{name} had errors"),
            None => format!("{name} was affected for a part of the time"),
        }
    }

    fn period(&self, outage: &Outage) -> String {
        let earlier = if outage.began_earlier { " or earlier" } else { "" };
        let start = format!("{}{earlier}", self.format.date_time(outage.since));
        let (length, end) = (
            self.length(outage),
            self.format.time_after(outage.last_harm, outage.since),
        );
        let period = match self.status(outage) {
            Status::Running => format!("{length} so far, since {start}"),
            Status::Ended | Status::Recovering => format!("{length}, from {start} to {end}"),
            Status::EndedBy(_) | Status::Unobserved => format!("{length}, from {start} to {end} or later"),
        };
        match outage.relapses {
            0 => period,
            1 => format!("{period}, with a pause"),
            count => format!("{period}, with {count} pauses"),
        }
    }

    fn cause(&self, outage: &Outage) -> String {
        let cause = &outage.explanation().cause;
        let headline = self.format.code(&cause.headline(&cause.subject(), self.format.clock));
        if cause.condition.role == Role::Symptom {
            format!("{headline}. No deeper cause was found")
        } else {
            headline
        }
    }

    /// Returns the cause of another outage that began with this one, if this one's own cause is unknown.
    fn simultaneous_fault(&self, outage: &Outage, others: &[&Outage]) -> Option<String> {
        let mut simultaneous = others.iter().filter(|other| outage.began_with(other));
        let other = simultaneous
            .find(|other| other.has_cause())
            .filter(|_| !outage.has_cause())?;
        Some(format!("{}. No link to this outage was seen", self.cause(other)))
    }

    /// Returns the last successful change during the outage.
    fn repair<'t>(&self, outage: &Outage, timeline: &'t Timeline<'_>) -> Option<&'t Entry> {
        let end = match self.status(outage) {
            Status::Ended | Status::Recovering => outage.last_harm.after(REPAIR_TOLERANCE),
            Status::EndedBy(end) => end,
            Status::Running | Status::Unobserved => self.sources.now,
        };
        let is_during = |entry: &Entry| entry.time > outage.since.after(TIME_TOLERANCE) && entry.time <= end;
        let last_of = |kind| {
            timeline
                .entries
                .iter()
                .rfind(|entry| entry.kind == kind && entry.is_success && is_during(entry))
        };
        (last_of(Kind::Action).or_else(|| last_of(Kind::Change(ChangeKind::Deploy))))
            .or_else(|| last_of(Kind::RelatedChange))
    }

    /// Returns whether the outage is over, with the last repair and the check after it.
    fn outcome(&self, outage: &Outage, timeline: &Timeline<'_>) -> String {
        let time = |time: Timestamp| self.format.time_after(time, outage.since);
        let status = self.status(outage);
        let state = match status {
            Status::Running => format!("still going on at {}", time(outage.last_seen)),
            Status::Recovering => format!(
                "probably over. Nothing failed after {}, but its findings had not ended yet at {}",
                time(outage.last_harm),
                time(outage.last_seen)
            ),
            Status::Ended => format!("over since {}", time(outage.last_harm)),
            Status::EndedBy(end) => format!("over. It ended between {} and {}", time(outage.last_harm), time(end)),
            Status::Unobserved => format!(
                "not known. It was still going on at {}, when it was last checked",
                time(outage.last_seen)
            ),
        };
        let repair = self.repair(outage, timeline);
        let is_check = |entry: &&Entry| entry.kind == Kind::Recovery && entry.time > outage.since.after(TIME_TOLERANCE);
        let check = timeline.entries.iter().rfind(is_check);
        let check = check.filter(|check| repair.is_none_or(|repair| check.time >= repair.time));
        let mut sentences = vec![state];
        sentences.extend(repair.map(|entry| format!("The last change was {} at {}", entry.text, time(entry.time))));
        sentences.extend(check.map(|entry| format!("The check at {} found {}", time(entry.time), entry.text)));
        // Findings end only once their harm has stayed away for some seconds.
        if status == Status::Running && check.is_some_and(|check| check.is_success) {
            sentences[0] = format!(
                "probably over, but its findings had not ended yet at {}",
                time(outage.last_seen)
            );
        }
        sentences.join(". ")
    }

    fn location(&self, outage: &Outage) -> String {
        let noun = match outage.origin {
            Origin::Host => "host",
            Origin::Cluster => "Kubernetes",
        };
        let place = format!("{noun} {}", self.format.code(&outage.scope));
        match &outage.recorded_id {
            Some(id) => format!("{place}, incident {}", self.format.code(id)),
            None => place,
        }
    }

    fn others(&self, outages: &[&Outage]) -> String {
        let line = |outage: &&Outage| {
            let remark = match self.status(outage) {
                Status::Unobserved => ", and is not known to be over",
                _ => "",
            };
            let (start, title) = (self.format.date_time(outage.since), self.title(outage));
            format!("- {start}: {title}{remark}. Cause: {}.", self.cause(outage))
        };
        let mut lines = Vec::from_iter(outages.iter().take(MAX_OTHER_OUTAGES).map(line));
        if let more @ 1.. = outages.len().saturating_sub(MAX_OTHER_OUTAGES) {
            lines.push(format!("\n{more} more not shown."));
        }
        lines.join("\n")
    }

    /// Returns the observations behind the cause and its effects. The timeline has the related changes.
    fn evidence(&self, outage: &Outage) -> Vec<String> {
        let (diagnosis, clock) = (outage.explanation(), self.format.clock);
        let path = diagnosis.steps().filter(|step| step.is_on_path());
        let alternative = |step: &Step| format!("Another possible cause: {}.", step.headline(&step.subject(), clock));
        let mut sentences = Vec::from_iter(path.flat_map(|step| step.evidence(clock)).take(MAX_EVIDENCE));
        sentences.extend(diagnosis.alternatives.iter().take(MAX_ALTERNATIVES).map(alternative));
        sentences.dedup();
        sentences
    }

    fn gaps(&self, outage: &Outage, timeline: &Timeline<'_>) -> Vec<String> {
        let mut gaps = self.gaps.to_vec();
        if gaps.is_empty() && timeline.entries.iter().all(|entry| entry.kind != Kind::Shell) {
            gaps.push("No shell command was recorded. That needs `qd setup --shell-integration`.".to_owned());
        }
        if outage.first_seen.since(outage.since) > MAX_DETECTION_TIME {
            let time = self.format.date_time(outage.first_seen);
            gaps.push(format!(
                "The first record of this outage is from {time}. Earlier failures may not be counted."
            ));
        }
        if let Some(start) = self.sources.bundle_start.filter(|start| *start > outage.since) {
            let time = self.format.date_time(start);
            gaps.push(format!("The bundle begins at {time}, after the start of this outage."));
        }
        gaps
    }
}

/// Returns whether a changed file is only a part of a deploy. One that consists of that edit names the file.
fn came_with(file: &Entry, deploy: &Entry, changes: &[Change]) -> bool {
    let is_this_deploy = |change: &&Change| {
        change.kind == ChangeKind::Deploy && change.time == deploy.time && deploy.subjects.contains(&change.subject)
    };
    let Some(change) = changes.iter().find(is_this_deploy) else {
        return false;
    };
    let is_named = |subject: &String| subject.starts_with('/') && change.summary.ends_with(subject.as_str());
    let period = deploy.time.before(MAX_FILE_LEAD)..=deploy.time.after(MAX_FILE_DELAY);
    period.contains(&file.time) && !file.subjects.iter().any(is_named)
}

/// Returns the last change before the outage that a diagnosis cites, or that was made to one of its services.
fn change_before(outage: &Outage, timeline: &Timeline<'_>, changes: &[Change]) -> Option<String> {
    let is_involved = |name: &String| {
        let is_cited = outage
            .changes
            .iter()
            .any(|change| change.subject.ends_with(name.as_str()));
        is_cited
            || outage
                .explanation()
                .steps()
                .any(|step| step.is_on_path() && (step.name() == name || step.entity.name == *name))
    };
    let is_related = |entry: &&Entry| {
        let is_change = matches!(
            entry.kind,
            Kind::Action | Kind::RelatedChange | Kind::Change(ChangeKind::Deploy)
        );
        let is_earlier = entry.time <= outage.since.after(TIME_TOLERANCE);
        let is_last_repair = outage
            .previous_end
            .is_some_and(|end| entry.time <= end.after(REPAIR_TOLERANCE));
        let is_in_time = is_earlier && !is_last_repair;
        is_change && is_in_time && entry.is_success && entry.subjects.iter().any(is_involved)
    };
    let related = Vec::from_iter(timeline.entries.iter().filter(is_related));
    // The edit of a file says more than the restart that made it active.
    let is_file =
        |entry: &Entry| entry.kind != Kind::Action && entry.subjects.iter().any(|subject| subject.starts_with('/'));
    // A change to the service at fault says more than one to a caller that passes its failures on.
    let is_about = |step: &Step, name: &str| {
        let is_cited = |detail: &Detail| matches!(detail, Detail::Changed(change) if change.subject.ends_with(name));
        step.name() == name || step.entity.name == name || step.condition.evidence.iter().any(is_cited)
    };
    let depth = |entry: &Entry| {
        let steps = outage.explanation().steps();
        let own = steps.filter(|step| entry.subjects.iter().any(|name| is_about(step, name)));
        own.map(|step| step.depth).min().unwrap_or(usize::MAX)
    };
    let is_part_of_deploy = |entry: &Entry| {
        let mut as_close = related.iter().filter(|other| depth(other) <= depth(entry));
        is_file(entry) && as_close.any(|other| came_with(entry, other, changes))
    };
    let whole = related.iter().filter(|entry| !is_part_of_deploy(entry));
    let entry = whole.max_by_key(|entry| (Reverse(depth(entry)), is_file(entry), entry.time))?;
    let lead = match outage.since.since(entry.time) {
        lead if lead < TIME_TOLERANCE && outage.is_slowdown() => "as the slowdown began".to_owned(),
        lead if lead < TIME_TOLERANCE => "just before the first failure".to_owned(),
        lead => format!("{} earlier", duration(lead)),
    };
    Some(format!("{}, {lead}", entry.text))
}
