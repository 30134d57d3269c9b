//! Folds a stream of lines into entries.

use std::collections::VecDeque;
use std::time::Duration;

use super::{Failure, ReportKind, fields, grammar};
use crate::{Entry, Line, OomParser, OomVictim};

/// Reports that different CPUs can print at once.
const MAX_OPEN_REPORTS: usize = 8;
/// Devices and tables whose messages are folded at once.
const MAX_OPEN_FAILURES: usize = 4;
/// Lines of the log that one report of a failure spans, so that a flood does not hold back other lines.
const MAX_FAILURE_LINES: u64 = 100;
/// Unrelated lines in a row after which a report is over.
const MAX_UNRELATED_LINES: usize = 100;
/// The longest time between two lines of a report.
const MAX_LINE_INTERVAL: Duration = Duration::from_secs(5);
/// Lines of free text in a warning's or a panic's message.
const MAX_MESSAGE_LINES: usize = 6;
/// The size of the lines that wait for a report's end. An OOM report has a line for each process.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// The length of the rule after a hung task's list of held locks.
const LOCK_LIST_RULE_LENGTH: usize = 45;

/// A report whose lines are in the queue.
#[derive(Debug, Default)]
struct Draft {
    id: u64,
    /// `None` between an opening line, such as `cut here`, and the headline.
    kind: Option<ReportKind>,
    /// The positions of the headline and of the last line in the input.
    headline: u64,
    last: u64,
    /// The threads or CPUs whose lines belong to the report, and their machine.
    callers: Vec<Option<String>>,
    host: Option<String>,
    uptime: Option<Duration>,
    time: Option<qd_core::Timestamp>,
    /// How many further lines of any text may follow.
    message_lines: usize,
    starts_with_rule: bool,
    has_cpu_line: bool,
    has_trace: bool,
    has_died: bool,
    has_panicked: bool,
    expects_other_cpus: bool,
    /// Whether `end trace` was seen, after which an oops repeats its registers.
    has_ended: bool,
    is_closed: bool,
    is_cut: bool,
    is_before_panic: bool,
    oom: Option<OomVictim>,
    /// The device or table of a failure. Such a draft has no callers, and keeps the times of its first line.
    subject: Option<String>,
}

impl Draft {
    fn is_stale(&self, line: &Line, position: u64) -> bool {
        let interval = match (self.uptime.zip(line.uptime), self.time.zip(line.time)) {
            (Some((last, next)), _) => last.abs_diff(next),
            (None, Some((last, next))) => next.since(last),
            (None, None) => Duration::ZERO,
        };
        position - self.last > MAX_UNRELATED_LINES as u64
            || self.subject.is_some() && position - self.headline >= MAX_FAILURE_LINES
            || self.host == line.host && interval > MAX_LINE_INTERVAL
    }

    /// Returns whether a headline is a later part of this report, as `Oops:` is after `BUG: unable to handle`.
    fn continues_with(&self, kind: ReportKind, text: &str) -> bool {
        use ReportKind::{Bug, Oom, Oops, Panic, RustPanic, Segfault};
        match self.kind {
            None => kind != Segfault,
            Some(Segfault) => false,
            Some(Oom) if kind == Oom => crate::oom::is_selection(text),
            Some(_) if self.has_trace || self.has_ended => false,
            Some(_) if kind == Panic => !self.has_panicked,
            Some(RustPanic) if kind == Bug => !self.has_died && text.contains("ernel BUG at "),
            Some(Oops | Bug | RustPanic) => !self.has_died && grammar::is_die(text),
            Some(_) => false,
        }
    }

    /// Returns whether a line that is no headline belongs to this report.
    fn accepts(&self, text: &str, is_adjacent: bool) -> bool {
        let Some(kind) = self.kind else {
            return self.message_lines > 0;
        };
        if self.has_ended {
            return grammar::is_registers(text) || self.has_panicked && grammar::is_panic_tail(text);
        }
        if grammar::is_cut_here(text) {
            return kind == ReportKind::RustPanic && !self.has_died;
        }
        if grammar::is_rule(text) {
            let is_sanitizer = matches!(kind, ReportKind::Kasan | ReportKind::Ubsan);
            return is_sanitizer || kind == ReportKind::HungTask && text.len() == LOCK_LIST_RULE_LENGTH;
        }
        if kind == ReportKind::Segfault && !is_adjacent {
            return false;
        }
        if grammar::is_cpu_line(text) {
            let is_first = !self.has_cpu_line && (!self.has_trace || kind == ReportKind::Kasan);
            return is_first || self.expects_other_cpus || self.has_panicked && !self.has_trace;
        }
        grammar::is_end(text) && kind != ReportKind::Segfault
            || grammar::is_body(kind, text)
            || self.has_panicked && grammar::is_panic_tail(text)
            || is_adjacent && (self.message_lines > 0 || kind != ReportKind::Segfault && grammar::is_indented(text))
    }

    /// Updates the state with a line of the report.
    fn advance(&mut self, line: &Line, position: u64, headline: Option<ReportKind>) {
        let text = line.text.as_str();
        (self.last, self.uptime, self.time) = (position, line.uptime.or(self.uptime), line.time.or(self.time));
        self.message_lines = self.message_lines.saturating_sub(1);
        if headline.is_some() || self.kind.is_some() && (grammar::is_cut_here(text) || grammar::is_cpu_line(text)) {
            self.message_lines = 0;
        }
        if self.kind.is_none() && headline.is_some() {
            (self.kind, self.headline) = (headline, position);
            self.message_lines = match headline {
                Some(ReportKind::RustPanic) => MAX_MESSAGE_LINES,
                Some(ReportKind::Ubsan) => 1,
                _ => 0,
            };
        }
        self.has_cpu_line |= grammar::is_cpu_line(text);
        self.has_trace |= grammar::is_trace_start(text);
        self.has_died |= grammar::is_die(text);
        self.has_panicked |= headline == Some(ReportKind::Panic);
        self.expects_other_cpus |= self.kind != Some(ReportKind::Backtrace)
            && grammar::starts_with_any(text, "Sending NMI from CPU|NMI backtrace for cpu");
        self.has_ended |= grammar::is_end(text);
        let is_last_rule = self.kind.is_some() && grammar::is_rule(text) && self.kind != Some(ReportKind::HungTask);
        self.is_closed |= is_last_rule || self.has_ended && !self.has_died || text.starts_with("Rebooting in ");
    }
}

#[derive(Debug)]
struct Slot {
    position: u64,
    line: Line,
    /// The ID of the report that the line belongs to.
    owner: Option<u64>,
    /// The number of messages that were lost here.
    lost: Option<u64>,
}

/// A streaming folder. Every line that is pushed is in exactly one entry, and entries are in the order of their first
/// lines. Lines that interleave with a report follow it as entries of their own.
#[derive(Debug, Default)]
pub struct Folder {
    queue: VecDeque<Slot>,
    queued_bytes: usize,
    drafts: Vec<Draft>,
    oom: OomParser,
    position: u64,
    next_entry_id: u64,
}

impl Folder {
    /// Takes the next line.
    pub fn push(&mut self, line: Line) {
        let dropped = line
            .text
            .strip_prefix("** ")
            .filter(|text| text.contains(" printk messages dropped"));
        if let Some(lost) = dropped.and_then(crate::oom::leading_number) {
            return self.push_loss(line, lost);
        }
        self.position += 1;
        let position = self.position;
        for draft in &mut self.drafts {
            draft.is_closed |= draft.is_stale(&line, position) || self.queued_bytes > MAX_QUEUED_BYTES;
        }
        let owner = if line.is_from_kernel {
            self.assign(&line).or_else(|| self.assign_failure(&line))
        } else {
            None
        };
        self.enqueue(line, owner, None);
    }

    /// Records that messages were overwritten before they were read.
    pub fn push_gap(&mut self, lost: u64) {
        self.push_loss(
            Line::from_text(format!("** {lost} kernel messages were overwritten **")),
            lost,
        );
    }

    fn push_loss(&mut self, line: Line, lost: u64) {
        for draft in self.drafts.iter_mut().filter(|draft| !draft.is_closed) {
            (draft.is_closed, draft.is_cut) = (true, !draft.has_ended);
        }
        self.oom = OomParser::default();
        self.position += 1;
        self.enqueue(line, None, Some(lost));
    }

    /// Ends all open reports. Call it at the end of the input, and after a pause in a live one.
    pub fn flush(&mut self) {
        for draft in &mut self.drafts {
            draft.is_closed = true;
        }
    }

    /// Returns a number that changes when an open report grows, or `None` if there is no open report.
    pub fn progress(&self) -> Option<u64> {
        self.drafts
            .iter()
            .filter(|draft| !draft.is_closed)
            .map(|draft| draft.last)
            .max()
    }

    /// Returns the next finished entry.
    pub fn pop(&mut self) -> Option<Entry> {
        let owner = self.queue.front()?.owner;
        let Some(index) = self.drafts.iter().position(|draft| Some(draft.id) == owner) else {
            let slot = self.queue.pop_front()?;
            self.queued_bytes -= slot.line.size();
            return Some(self.entry(vec![slot.line], None, slot.lost));
        };
        if !self.drafts[index].is_closed {
            return None;
        }
        let draft = self.drafts.remove(index);
        let Some(kind) = draft
            .kind
            .filter(|kind| *kind != ReportKind::Backtrace || draft.has_trace)
        else {
            // Without their draft, the lines come out one by one.
            return self.pop();
        };
        let span = self.queue.partition_point(|slot| slot.position <= draft.last);
        let (own, others): (Vec<_>, Vec<_>) = self.queue.drain(..span).partition(|slot| slot.owner == owner);
        others.into_iter().rev().for_each(|slot| self.queue.push_front(slot));
        let headline = own.partition_point(|slot| slot.position < draft.headline);
        let lines = Vec::from_iter(own.into_iter().map(|slot| slot.line));
        self.queued_bytes -= lines.iter().map(Line::size).sum::<usize>();
        let mut report = fields::extract(kind, &lines, headline, draft.oom);
        let has_gap = draft.is_cut && kind != ReportKind::Segfault && !kind.is_failure();
        report.is_complete = !has_gap && fields::is_complete(&report, &lines, draft.is_before_panic);
        Some(self.entry(lines, Some(Box::new(report)), None))
    }

    fn entry(&mut self, lines: Vec<Line>, report: Option<Box<super::Report>>, lost: Option<u64>) -> Entry {
        self.next_entry_id += 1;
        Entry::new(self.next_entry_id, lines, report, lost)
    }

    fn enqueue(&mut self, line: Line, owner: Option<u64>, lost: Option<u64>) {
        self.queued_bytes += line.size();
        self.queue.push_back(Slot {
            position: self.position,
            line,
            owner,
            lost,
        });
    }

    /// Returns the ID of the report that a line continues or starts.
    fn assign(&mut self, line: &Line) -> Option<u64> {
        let text = line.text.as_str();
        let victim = self.oom.push(text.trim_start());
        let headline = victim
            .as_ref()
            .map(|_| ReportKind::Oom)
            .or_else(|| grammar::headline(text));
        let current = self.find_draft(line);
        let mut joined = None;
        if let Some(index) = current {
            let draft = &self.drafts[index];
            let is_after_rule = draft.kind.is_none() && draft.starts_with_rule;
            let headline = headline.or_else(|| grammar::ruled_headline(text).filter(|_| is_after_rule));
            let is_opener = grammar::is_cut_here(text) || grammar::is_rule(text);
            let joins = match headline {
                _ if victim.is_some() => draft.kind == Some(ReportKind::Oom),
                Some(kind) => draft.continues_with(kind, text),
                None if draft.kind.is_none() && (is_opener || grammar::is_cpu_line(text)) => false,
                None => draft.accepts(text, self.is_adjacent(draft, line)),
            };
            if joins {
                self.claim_skipped_lines(index, line);
                joined = Some((index, headline));
            }
        }
        let (index, headline) = match joined {
            Some(joined) => joined,
            None => self.start(line, headline, current)?,
        };
        let draft = &mut self.drafts[index];
        draft.advance(line, self.position, headline);
        if !draft.callers.contains(&line.caller) {
            draft.callers.push(line.caller.clone());
        }
        draft.is_closed |= victim.is_some();
        draft.oom = victim;
        Some(draft.id)
    }

    /// Returns the ID of the report about the same device or table, if the line is a failure. Other reports stay open.
    fn assign_failure(&mut self, line: &Line) -> Option<u64> {
        let failure = Failure::classify(&line.text)?;
        let (kind, subject) = (Some(failure.kind), Some(failure.subject));
        let open = self
            .drafts
            .iter_mut()
            .rev()
            .filter(|draft| !draft.is_closed && draft.subject.is_some());
        for (count, draft) in (1..).zip(open) {
            if draft.kind == kind && draft.subject == subject && draft.host == line.host {
                draft.last = self.position;
                return Some(draft.id);
            }
            draft.is_closed = count >= MAX_OPEN_FAILURES;
        }
        self.drafts.push(Draft {
            id: self.position,
            headline: self.position,
            last: self.position,
            host: line.host.clone(),
            uptime: line.uptime,
            time: line.time,
            kind,
            subject,
            ..Draft::default()
        });
        Some(self.position)
    }

    /// Returns the newest open report of the line's caller, or a stall report that waits for another CPU's trace.
    fn find_draft(&self, line: &Line) -> Option<usize> {
        let is_open = |draft: &Draft| !draft.is_closed && draft.host == line.host;
        let own = self
            .drafts
            .iter()
            .rposition(|draft| is_open(draft) && draft.callers.contains(&line.caller));
        own.or_else(|| {
            let is_requested = line.text.starts_with("NMI backtrace for cpu");
            self.drafts
                .iter()
                .rposition(|draft| is_requested && is_open(draft) && draft.expects_other_cpus)
        })
    }

    /// Starts a report if the line can begin one. `current` is the open report that the line does not belong to.
    fn start(
        &mut self,
        line: &Line,
        headline: Option<ReportKind>,
        current: Option<usize>,
    ) -> Option<(usize, Option<ReportKind>)> {
        let text = line.text.as_str();
        let is_trace = grammar::is_cpu_line(text) || text.starts_with("NMI backtrace for cpu");
        let headline = headline.or(is_trace.then_some(ReportKind::Backtrace));
        let starts_with_rule = grammar::is_rule(text);
        if headline.is_none() && !starts_with_rule && !grammar::is_cut_here(text) {
            return None;
        }
        if let Some(index) = current {
            let draft = &mut self.drafts[index];
            // A process can crash while the kernel prints a report, which then continues.
            if headline == Some(ReportKind::Segfault) && draft.kind != headline && !draft.has_ended {
                return Some((self.push_draft(line, false, true), headline));
            }
            (draft.is_closed, draft.is_before_panic) = (true, headline == Some(ReportKind::Panic));
        }
        Some((self.push_draft(line, starts_with_rule, false), headline))
    }

    fn push_draft(&mut self, line: &Line, starts_with_rule: bool, is_closed: bool) -> usize {
        let mut open = self
            .drafts
            .iter_mut()
            .filter(|draft| !draft.is_closed && draft.subject.is_none());
        if let Some(oldest) = open.nth_back(MAX_OPEN_REPORTS - 1) {
            oldest.is_closed = true;
        }
        self.drafts.push(Draft {
            id: self.position,
            host: line.host.clone(),
            message_lines: if starts_with_rule { 1 } else { 1 + MAX_MESSAGE_LINES },
            starts_with_rule,
            is_closed,
            ..Draft::default()
        });
        self.drafts.len() - 1
    }

    /// Returns whether the caller's previous line is the report's last one.
    fn is_adjacent(&self, draft: &Draft, line: &Line) -> bool {
        let mut later = self.queue.iter().rev().take_while(|slot| slot.position > draft.last);
        later.all(|slot| slot.line.caller != line.caller || slot.line.host != line.host || !slot.line.is_from_kernel)
    }

    /// Adds the unrecognized lines between two lines of a report to it, if the same thread logged them.
    fn claim_skipped_lines(&mut self, index: usize, next: &Line) {
        let draft = &self.drafts[index];
        if next.caller.is_none() || draft.has_ended || !draft.callers.contains(&next.caller) {
            return;
        }
        for slot in self
            .queue
            .iter_mut()
            .rev()
            .take_while(|slot| slot.position > draft.last)
        {
            if slot.owner.is_none() && slot.line.caller == next.caller && slot.line.host == next.host {
                slot.owner = Some(draft.id);
            }
        }
    }
}
