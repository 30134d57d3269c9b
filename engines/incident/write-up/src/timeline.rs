//! Merges what concerns an outage into one list: the changes and findings of the services that it involves, and the
//! user's notes, commands and investigations.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use qd_core::{Record, Severity, Timestamp, Value};
use qd_diagnosis::Role;
use qd_host_model::{Change, ChangeKind};

use crate::{
    outage::{MIN_PAUSE, Outage, Status},
    recording::{SESSION_SOURCE, field},
    replay::{Episode, Origin},
    text::{Formatter, duration},
};

/// How long before an outage changes and notes are listed.
pub(crate) const CHANGES_LEAD: Duration = Duration::from_secs(3600);
/// The same for commands, starts and other findings, of which a busy hour has too many.
const ACTIVITY_LEAD: Duration = Duration::from_secs(15 * 60);
/// Any file or package that changed this shortly before an outage may be behind its errors, closed port or stop.
const SUSPECT_LEAD: Duration = Duration::from_secs(60);
/// How long after it they are listed. Notes are listed up to the present.
const AFTERMATH: Duration = Duration::from_secs(5 * 60);
/// A finding that ends this close to the outage needs no line of its own.
const END_TOLERANCE: Duration = Duration::from_secs(20);
/// Two collectors date one change up to this far apart.
const CHANGE_TOLERANCE: Duration = Duration::from_secs(60);
/// A restart is recorded when its command ends, which may be after the last failure.
pub(crate) const REPAIR_TOLERANCE: Duration = Duration::from_secs(15);
/// A boot has at least this many first starts, and no longer gap between its changes.
const MIN_BOOT_STARTS: usize = 3;
const MAX_BOOT_GAP: Duration = Duration::from_secs(15);
pub(crate) const MAX_OTHER_OUTAGES: usize = 10;
const MAX_DATABASE_ENTRIES: usize = 40;
const MAX_DIFF_LINES: usize = 40;

/// The type of an entry. Entries of the same second have this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Shell,
    Action,
    /// A change with a diff, or one that a diagnosis cites.
    RelatedChange,
    Change(ChangeKind),
    Start,
    Finding,
    /// A change in the health of a database, as its pane has observed it.
    Verdict,
    Investigation,
    Note,
    End,
    Recovery,
}

impl Kind {
    /// Returns how many entries are listed, and the noun for the others.
    fn limit(self) -> (usize, &'static str) {
        match self {
            Self::Change(_) => (8, "changes"),
            Self::RelatedChange => (30, "changes"),
            Self::Finding => (30, "starts and ends of findings"),
            Self::Verdict => (12, "changes in the health of databases"),
            Self::Shell | Self::Action | Self::Investigation => (40, "commands"),
            Self::Start | Self::Note | Self::End | Self::Recovery => (usize::MAX, "entries"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) time: Timestamp,
    pub(crate) kind: Kind,
    label: &'static str,
    /// Markdown without a line break.
    pub(crate) text: String,
    /// The command that made the change, as Markdown.
    command: Option<String>,
    /// A sentence on the limits of the change, as Markdown.
    pub(crate) caveat: Option<String>,
    /// A code block that follows.
    block: Option<String>,
    /// The service or file that it is about.
    pub(crate) subjects: Vec<String>,
    /// Whether it reports a change that was made, or a recovery that was confirmed.
    pub(crate) is_success: bool,
}

impl Entry {
    fn new(time: Timestamp, kind: Kind, label: &'static str, text: String) -> Self {
        Self {
            time,
            kind,
            label,
            text,
            command: None,
            caveat: None,
            block: None,
            subjects: Vec::new(),
            is_success: true,
        }
    }
}

fn distance(a: Timestamp, b: Timestamp) -> Duration {
    a.since(b).max(b.since(a))
}

/// Returns whether a diagnosis cites a change of the host. It may put a noun before the subject.
fn is_same_change(cited: &qd_diagnosis::Change, change: &Change) -> bool {
    cited.subject.ends_with(&change.subject) && distance(cited.time, change.time) <= Duration::from_secs(1)
}

/// Separates the changes that were part of a boot before `onset`. Returns each boot's changes, and the others.
fn split_boots(changes: &[Change], onset: Timestamp) -> (Vec<Vec<&Change>>, Vec<&Change>) {
    let is_routine = |change: &&Change| matches!(change.kind, ChangeKind::File | ChangeKind::Start);
    let (mut routine, mut others): (Vec<_>, Vec<_>) = changes.iter().partition(is_routine);
    routine.sort_by_key(|change| change.time);
    let mut boots = Vec::new();
    for burst in routine.chunk_by(|earlier, later| later.time.since(earlier.time) <= MAX_BOOT_GAP) {
        let starts = burst.iter().filter(|change| change.kind == ChangeKind::Start);
        let is_over = burst.iter().all(|change| change.time.after(MIN_PAUSE) < onset);
        if is_over && starts.count() >= MIN_BOOT_STARTS {
            boots.push(burst.to_vec());
        } else {
            others.extend(burst);
        }
    }
    (boots, others)
}

/// Returns whether a change precedes an outage so closely that it is listed whatever it is about. A fault of a running
/// service, such as a full store, needs no such guess.
fn is_suspect(time: Timestamp, outage: &Outage) -> bool {
    let lead = outage.since.before(SUSPECT_LEAD)..=outage.since.after(MIN_PAUSE);
    let cause = &outage.explanation().cause.condition;
    lead.contains(&time) && (cause.role != Role::Fault || cause.is_down)
}

/// Returns whether a change that no diagnosis cites concerns an outage.
fn concerns(change: &Change, outage: &Outage) -> bool {
    match change.kind {
        ChangeKind::Boot | ChangeKind::Clock => true,
        ChangeKind::File | ChangeKind::Package if is_suspect(change.time, outage) => true,
        // A later edit of a cited file may be the repair.
        ChangeKind::File if outage.changes.iter().any(|cited| cited.subject == change.subject) => true,
        _ => outage.involved.has_change(change),
    }
}

/// Returns whether an entry is an edit of a file that has nothing to do with an outage.
fn is_foreign_edit(entry: &Entry, outage: &Outage) -> bool {
    let is_involved = |subject: &String| concerns(&Change::new(entry.time, ChangeKind::File, subject, ""), outage);
    entry.kind == Kind::RelatedChange && !entry.subjects.iter().any(is_involved)
}

fn change_label(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::Package => "Package",
        ChangeKind::File => "File",
        ChangeKind::Start | ChangeKind::Restart => "Service",
        ChangeKind::Deploy => "Deploy",
        ChangeKind::Login => "Login",
        _ => "Host",
    }
}

/// Returns a record's entry. A line in a log can have the field `event` too, so each needs more than that.
fn record_entry(record: &Record, format: &Formatter<'_>) -> Option<Entry> {
    let is_from_session = record.source().as_str() == SESSION_SOURCE;
    let (body, service) = (record.body(), field(record, "service"));
    let new = |kind, label| Entry::new(record.wall(), kind, label, format.code(body));
    let mut entry = match field(record, "event")?.as_str() {
        "note" if is_from_session => {
            let mut entry = new(Kind::Note, "Note");
            if body.trim().contains('\n') {
                (entry.text, entry.block) = (String::new(), Some(format.block("text", body, usize::MAX)));
            }
            entry
        }
        "change" if record.get("verb").is_some() => {
            let is_success = field(record, "status").is_none_or(|status| status == "0");
            let mut entry = new(Kind::Action, if is_success { "Action" } else { "Failed action" });
            if let Some(command) = field(record, "command").filter(|command| !body.contains(command.as_str())) {
                entry.command = Some(format.code(&command));
            }
            // `qd manage` records a change once it has observed the effect.
            let delay = field(record, "delay_ms").and_then(|delay| delay.parse().ok());
            entry.time = entry.time.before(Duration::from_millis(delay.unwrap_or(0)));
            entry.caveat = field(record, "caveat").map(|caveat| format.code(&caveat));
            // A test of the configuration changes nothing.
            entry.is_success = is_success && field(record, "verb").is_none_or(|verb| verb != "test");
            entry
        }
        "recovery" if is_from_session => {
            let mut entry = new(Kind::Recovery, "Check");
            if let Some(service) = &service {
                entry.text = format.code(&format!("{service}: {body}"));
            }
            entry.is_success = field(record, "outcome")? == "recovered";
            entry
        }
        "verdict" if record.get("recovered").is_some() => {
            let label = match field(record, "health")?.as_str() {
                "failing" => "Error",
                "degraded" => "Warning",
                "healthy" if field(record, "recovered")? == "true" => "Recovered",
                _ => return None,
            };
            new(Kind::Verdict, label)
        }
        "file-changed" if record.get("file").is_some() => {
            let mut entry = new(Kind::RelatedChange, "File");
            // An edit is noticed after a moment, by which time its first failures may be logged.
            if let Some(Value::Time(written)) = record.get("written")
                && distance(*written, entry.time) <= CHANGE_TOLERANCE
            {
                entry.time = *written;
            }
            entry
        }
        "command-ended" => {
            // Only a command that was typed in a shell has a duration.
            let Value::Duration(lasted) = record.get("duration")? else {
                return None;
            };
            Entry::new(record.wall().before(*lasted), Kind::Shell, "Shell", format.code(body))
        }
        _ => return None,
    };
    if let Some(diff) = field(record, "diff") {
        entry.block = Some(format.block("diff", &diff, MAX_DIFF_LINES));
    }
    // The host lists the change of a linked file under the link's target.
    let paths = ["file", "target"].into_iter().filter_map(|name| field(record, name));
    entry.subjects.extend(service.into_iter().chain(paths));
    Some(entry)
}

/// The entries around one outage, oldest first.
pub(crate) struct Timeline<'a> {
    format: &'a Formatter<'a>,
    pub(crate) entries: Vec<Entry>,
    /// The number of entries that exceeded a limit, by their noun.
    omitted: BTreeMap<&'static str, usize>,
}

impl<'a> Timeline<'a> {
    /// Lists only the notes among the records.
    pub(crate) fn from_notes(format: &'a Formatter<'a>, records: &[Record]) -> Self {
        let entries = records.iter().filter_map(|record| record_entry(record, format));
        Self {
            format,
            entries: entries.filter(|entry| entry.kind == Kind::Note).collect(),
            omitted: BTreeMap::new(),
        }
    }

    /// Lists the faults and recoveries of databases among the records, with the actions on those databases.
    pub(crate) fn from_verdicts(format: &'a Formatter<'a>, records: &[Record]) -> Self {
        let mut entries = Vec::from_iter(records.iter().filter_map(|record| record_entry(record, format)));
        let verdicts = entries.iter().filter(|entry| entry.kind == Kind::Verdict);
        let databases = BTreeSet::from_iter(verdicts.flat_map(|entry| entry.subjects.clone()));
        entries.retain(|entry| {
            let is_about_database = entry.subjects.iter().any(|subject| databases.contains(subject));
            is_about_database && matches!(entry.kind, Kind::Verdict | Kind::Action)
        });
        let mut timeline = Self {
            format,
            entries,
            omitted: BTreeMap::new(),
        };
        timeline.sort();
        if let count @ 1.. = timeline.entries.len().saturating_sub(MAX_DATABASE_ENTRIES) {
            timeline.entries.drain(..count);
            timeline.omitted.insert("earlier entries", count);
        }
        timeline
    }

    pub(crate) fn new<'e>(
        format: &'a Formatter<'a>,
        outage: &Outage,
        records: &[Record],
        changes: &[Change],
        episodes: impl Iterator<Item = &'e Episode>,
    ) -> Self {
        let status = outage.status(format.clock.at);
        let end = match status {
            Status::Ended => outage.last_harm.after(AFTERMATH),
            Status::EndedBy(time) => time.after(AFTERMATH),
            Status::Running | Status::Recovering | Status::Unobserved => Timestamp(i64::MAX),
        };
        let period = |kind| match kind {
            Kind::Note => outage.since.before(CHANGES_LEAD)..=Timestamp(i64::MAX),
            Kind::Shell
            | Kind::Finding
            | Kind::Verdict
            | Kind::Recovery
            | Kind::Change(ChangeKind::Start | ChangeKind::Login) => outage.since.before(ACTIVITY_LEAD)..=end,
            _ => outage.since.before(CHANGES_LEAD)..=end,
        };
        let mut timeline = Self {
            format,
            entries: Vec::from_iter(records.iter().filter_map(|record| record_entry(record, format))),
            omitted: BTreeMap::new(),
        };
        let entries = &mut timeline.entries;
        entries.retain(|entry| period(entry.kind).contains(&entry.time));
        let mut unrelated = entries.extract_if(.., |entry| is_foreign_edit(entry, outage)).count();
        // The machine from which a cluster is watched is rarely one of its nodes.
        let changes = if outage.origin == Origin::Host { changes } else { &[] };
        let (boots, others) = split_boots(changes, outage.since);
        for boot in boots {
            timeline.add_boot(&boot, &period(Kind::Change(ChangeKind::Start)));
        }
        for change in others {
            let is_cited = |cited| is_same_change(cited, change);
            // The first start of a service is cited too, but is no change to it.
            let is_related = change.kind != ChangeKind::Start && outage.changes.iter().any(is_cited);
            let kind = if is_related {
                Kind::RelatedChange
            } else {
                Kind::Change(change.kind)
            };
            if !is_related && !period(kind).contains(&change.time) {
                continue;
            }
            if is_related || concerns(change, outage) {
                let label = change_label(change.kind);
                timeline.add_change(change.time, kind, label, &change.subject, &change.summary);
            } else {
                unrelated += 1;
            }
        }
        if unrelated > 0 {
            timeline.omitted.insert("changes with no known link to it", unrelated);
        }
        // A cluster's changes are known only from its diagnoses.
        let is_unknown = |cited: &&qd_diagnosis::Change| !changes.iter().any(|change| is_same_change(cited, change));
        for change in outage.changes.iter().filter(is_unknown) {
            timeline.add_change(
                change.time,
                Kind::RelatedChange,
                "Change",
                &change.subject,
                &change.summary,
            );
        }
        timeline.add_findings(episodes, &period(Kind::Finding), outage, status);
        timeline.add_investigations(outage);
        timeline.add_bounds(outage, status);
        timeline.omit_previous_outage(outage);
        timeline.apply_limits(outage);
        timeline.sort();
        timeline
    }

    /// Orders the entries. A log rounds its times down, so within a second a cause must precede its effect by its kind.
    fn sort(&mut self) {
        let second = |time: Timestamp| time.0.div_euclid(1_000_000_000);
        self.entries
            .sort_by_key(|entry| (second(entry.time), entry.kind, entry.time));
    }

    /// Adds one entry for the files and services of a boot.
    fn add_boot(&mut self, changes: &[&Change], period: &RangeInclusive<Timestamp>) {
        let Some(first) = changes.first().filter(|first| period.contains(&first.time)) else {
            return;
        };
        let starts = changes.iter().filter(|change| change.kind == ChangeKind::Start).count();
        let text = match changes.len() - starts {
            0 => format!("{starts} services started"),
            1 => format!("{starts} services started, and 1 file changed meanwhile"),
            files => format!("{starts} services started, and {files} files changed meanwhile"),
        };
        self.entries
            .push(Entry::new(first.time, Kind::Change(ChangeKind::Boot), "Host", text));
    }

    /// Leaves out what led to the previous outage of the same service, and what repaired that.
    fn omit_previous_outage(&mut self, outage: &Outage) {
        let Some(end) = outage.previous_end else { return };
        let last = end.after(REPAIR_TOLERANCE).min(outage.since.before(REPAIR_TOLERANCE));
        let is_earlier = |entry: &mut Entry| entry.time <= last && entry.kind != Kind::Note;
        if let count @ 1.. = self.entries.extract_if(.., is_earlier).count() {
            self.omitted
                .insert("entries up to the end of the previous outage", count);
        }
    }

    /// Adds a change, unless it is that of a file whose diff is listed.
    fn add_change(&mut self, time: Timestamp, kind: Kind, label: &'static str, subject: &str, summary: &str) {
        let is_listed = |entry: &Entry| {
            let has_diff = entry.block.is_some() && entry.subjects.iter().any(|own| own == subject);
            has_diff && distance(entry.time, time) <= CHANGE_TOLERANCE
        };
        // The difference of a file that came with a deploy does not show that deploy.
        if label != change_label(ChangeKind::Deploy) && self.entries.iter().any(is_listed) {
            return;
        }
        let mut entry = Entry::new(time, kind, label, self.format.code(&format!("{subject} {summary}")));
        entry.subjects.push(subject.to_owned());
        self.entries.push(entry);
    }

    /// Adds the first start and the last end of each finding.
    fn add_findings<'e>(
        &mut self,
        episodes: impl Iterator<Item = &'e Episode>,
        period: &RangeInclusive<Timestamp>,
        outage: &Outage,
        status: Status,
    ) {
        let mut findings = BTreeMap::<_, Vec<&Episode>>::new();
        // The findings of an earlier outage would bury those of this one.
        let is_own = |episode: &&Episode| period.contains(&episode.since) && Some(episode.since) > outage.previous_end;
        for episode in episodes
            .filter(is_own)
            .filter(|episode| outage.involved.has_finding(&episode.id))
        {
            findings.entry(&episode.id).or_default().push(episode);
        }
        for episodes in findings.values() {
            let Some((first, last)) = episodes.first().zip(episodes.last()) else {
                continue;
            };
            let is_error = episodes.iter().any(|episode| episode.severity >= Severity::Error);
            let label = if is_error { "Error" } else { "Warning" };
            let headline = self.format.code(&first.headline);
            let runs = episodes.chunk_by(|earlier, later| later.since.since(earlier.last_held) < MIN_PAUSE);
            let mut text = match runs.count() {
                1 => headline.clone(),
                count => format!("{headline}, {count} times"),
            };
            let outage_end = outage.last_harm.before(END_TOLERANCE)..=outage.last_seen.after(END_TOLERANCE);
            let ends_with_outage = status != Status::Running && outage_end.contains(&last.last_held);
            let lasted = last.last_held.since(first.since);
            let is_brief = lasted <= END_TOLERANCE && distance(first.since, outage.since) > END_TOLERANCE;
            if last.has_ended && is_brief {
                text = format!("{text}, for {}", duration(lasted));
            } else if last.has_ended && !ends_with_outage {
                self.entries
                    .push(Entry::new(last.last_held, Kind::Finding, "Ended", headline));
            }
            self.entries.push(Entry::new(first.since, Kind::Finding, label, text));
        }
    }

    fn add_investigations(&mut self, outage: &Outage) {
        // One investigation may explain several findings.
        for same in outage.investigations.chunk_by(|first, next| first.time == next.time) {
            let (time, cause) = (same[0].time, &same[0].diagnosis.cause);
            let headline = self.format.code(&cause.headline(&cause.subject(), self.format.clock));
            self.entries
                .push(Entry::new(time, Kind::Investigation, "Found by `qd why`", headline));
        }
    }

    fn add_bounds(&mut self, outage: &Outage, status: Status) {
        let start = if outage.began_earlier {
            "The outage is first seen, and may have begun earlier"
        } else {
            "The outage begins"
        };
        let (time, end) = match status {
            Status::Running => (outage.last_seen, "The outage is still going on"),
            Status::Recovering => (outage.last_harm, "The last failure so far"),
            Status::Ended => (outage.last_harm, "The outage ends"),
            Status::EndedBy(time) => (time, "The outage is over"),
            Status::Unobserved => (outage.last_seen, "The outage is seen for the last time"),
        };
        for (time, kind, text) in [(outage.since, Kind::Start, start), (time, Kind::End, end)] {
            self.entries.push(Entry::new(time, kind, "", format!("**{text}.**")));
        }
    }

    /// Adds the starts and ends of the other outages that share a service with `outage`, or may be its unknown cause.
    pub(crate) fn add_others(&mut self, outage: &Outage, others: &[&Outage]) {
        let Some((first, last)) = self.entries.first().zip(self.entries.last()) else {
            return;
        };
        let period = first.time..=last.time;
        for other in others.iter().take(MAX_OTHER_OUTAGES) {
            let may_be_cause = !outage.has_cause() && outage.began_with(other);
            if !may_be_cause && !outage.involved.overlaps(&other.involved) {
                continue;
            }
            let name = self.format.code(&other.name());
            let start = (other.since, Kind::Start, format!("A separate outage of {name} begins."));
            let end = other
                .known_end()
                .map(|time| (time, Kind::End, format!("The separate outage of {name} ends.")));
            let bounds = std::iter::once(start).chain(end);
            for (time, kind, text) in bounds.filter(|(time, ..)| period.contains(&other.since) && period.contains(time))
            {
                self.entries.push(Entry::new(time, kind, "", text));
            }
        }
        self.sort();
    }

    /// Keeps the entries of each kind that are closest to the outage's start or end.
    fn apply_limits(&mut self, outage: &Outage) {
        let remoteness = |entry: &Entry| distance(entry.time, outage.since).min(distance(entry.time, outage.last_harm));
        self.entries.sort_by_key(remoteness);
        let mut counts = BTreeMap::<Kind, usize>::new();
        self.entries.retain(|entry| {
            let (limit, noun) = entry.kind.limit();
            let count = counts.entry(entry.kind).or_default();
            *count += 1;
            if *count > limit {
                *self.omitted.entry(noun).or_default() += 1;
            }
            *count <= limit
        });
    }

    /// Returns a list for each day, in which consecutive equal entries are one.
    pub(crate) fn render(&self) -> String {
        let mut lines = Vec::<String>::new();
        let mut day = String::new();
        let is_repeat =
            |a: &Entry, b: &Entry| (a.label, &a.text, &a.command, &a.block) == (b.label, &b.text, &b.command, &b.block);
        for run in self.entries.chunk_by(is_repeat) {
            let entry = &run[0];
            let own_day = format!("{}, {}:", self.format.date(entry.time), self.format.zone(entry.time));
            if own_day != day {
                lines.extend((!lines.is_empty()).then(String::new));
                lines.extend([own_day.clone(), String::new()]);
                day = own_day;
            }
            let label = if entry.label.is_empty() {
                String::new()
            } else {
                format!("{}: ", entry.label)
            };
            let repeats = match run {
                [_, .., last] => format!(
                    ", {} times until {}",
                    run.len(),
                    self.format.time_after(last.time, entry.time)
                ),
                _ => String::new(),
            };
            let command = entry.command.as_ref().map(|command| format!(", with {command}"));
            let (time, text) = (self.format.time(entry.time), &entry.text);
            let caveat = entry.caveat.as_ref().map(|caveat| format!(". {caveat}"));
            let (command, caveat) = (command.unwrap_or_default(), caveat.unwrap_or_default());
            let line = format!("- {time} {label}{text}{command}{repeats}{caveat}");
            lines.push(line.trim_end().to_owned());
            let block = entry.block.iter().flat_map(|block| block.lines());
            lines.extend(block.map(|line| format!("  {line}")));
        }
        if !self.omitted.is_empty() {
            let counts = Vec::from_iter(self.omitted.iter().map(|(noun, count)| format!("{count} more {noun}")));
            lines.extend([String::new(), format!("Not listed: {}.", counts.join(", "))]);
        }
        lines.join("\n")
    }
}
