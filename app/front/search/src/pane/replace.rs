//! Replacing: a review in which each change can be excluded, and the result of applying or undoing it.

use std::{collections::BTreeSet, sync::Arc};

use qd_kit::{Canvas, Confirm, Line, Scroll, format::plural, indent, line, row_at};
use qd_pane::{Focus, Refused};
use qd_preview::expand_tabs;
use qd_search_live::{
    engine::{Command, Replace},
    replace::{Plan, Report},
};
use qd_tty::Rect;
use qd_ui::Role;

use super::{Context, SearchAction, SearchView};

pub(super) const HINTS: &[(&str, &str)] = &[
    ("Enter", "replace"),
    ("Space", "exclude"),
    ("j k", "move"),
    ("Esc", "cancel"),
];

#[derive(Default)]
pub(super) struct Replacement {
    pub(super) review: Option<Review>,
    /// The latest plan. Snapshots still hold it for a moment after its review has closed.
    seen_plan: Option<Arc<Plan>>,
    is_reported: bool,
}

impl Replacement {
    /// Returns the status line while a replacement is reviewed or runs.
    pub(super) fn summary(&self, state: &Replace) -> Option<Line> {
        if let Replace::Working(step) = state {
            return Some(line(format!("{step}\u{2026}"), Role::TextInfo));
        }
        let review = self.review.as_ref()?;
        let skipped = match review.plan.skipped.len() {
            0 => String::new(),
            count => format!(", {} cannot be changed", plural(count as u64, "file")),
        };
        let text = format!("{} would change{skipped}", review.extent());
        Some(line(text, Role::TextWarn))
    }
}

pub(super) struct Review {
    plan: Arc<Plan>,
    /// The file and hunk index of each excluded change.
    excluded: BTreeSet<(u32, u32)>,
    /// The file index of each row, and its hunk index unless it is a heading.
    rows: Vec<(u32, Option<u32>)>,
    selected: usize,
    top: usize,
    height: u16,
}

impl Review {
    fn new(plan: Arc<Plan>) -> Self {
        let mut rows = Vec::new();
        for (index, file) in (0..).zip(&plan.files) {
            rows.push((index, None));
            rows.extend((0..).zip(&file.hunks).map(|(hunk, _)| (index, Some(hunk))));
        }
        Self {
            plan,
            excluded: BTreeSet::new(),
            rows,
            selected: 0,
            top: 0,
            height: 0,
        }
    }

    fn hunk_count(&self, file: u32) -> usize {
        self.plan.files[file as usize].hunks.len()
    }

    fn included_count(&self, file: u32) -> usize {
        self.hunk_count(file) - self.excluded.range((file, 0)..=(file, u32::MAX)).count()
    }

    /// Describes the included changes: `3 lines in 2 files`.
    fn extent(&self) -> String {
        let indexes = (0..).take(self.plan.files.len());
        let files = indexes.filter(|file| self.included_count(*file) > 0).count();
        let lines = self.plan.hunk_count() - self.excluded.len();
        format!("{} in {}", plural(lines as u64, "line"), plural(files as u64, "file"))
    }

    pub(super) fn scroll(&mut self, scroll: Scroll) {
        self.selected = scroll.apply(self.selected, self.rows.len().saturating_sub(1), self.height);
    }

    /// Excludes or includes the selected change or file, and moves down.
    pub(super) fn toggle(&mut self) {
        let Some(&(file, hunk)) = self.rows.get(self.selected) else {
            return;
        };
        let keys: Vec<_> = match hunk {
            Some(hunk) => vec![(file, hunk)],
            None => (0..).take(self.hunk_count(file)).map(|hunk| (file, hunk)).collect(),
        };
        if keys.iter().all(|key| self.excluded.contains(key)) {
            for key in &keys {
                self.excluded.remove(key);
            }
        } else {
            self.excluded.extend(keys);
        }
        self.scroll(Scroll::Rows(1));
    }

    pub(super) fn confirm(&self, cx: &mut Context) -> Result<(), &'static str> {
        if self.excluded.len() == self.plan.hunk_count() {
            return Err("all changes are excluded");
        }
        let question = Confirm::new(format!("Replace {}?", self.extent()));
        cx.confirm(question, SearchAction::Apply(self.excluded.clone()));
        Ok(())
    }

    pub(super) fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) {
        let height = |(_, hunk): &(u32, Option<u32>)| 1 + usize::from(hunk.is_some());
        let mut used = 0;
        let fitting = self.rows.iter().take(self.selected + 1).rev().take_while(|row| {
            used += height(row);
            used <= usize::from(area.h)
        });
        let lowest_top = self.selected + 1 - fitting.count().max(1);
        (self.top, self.height) = (self.top.clamp(lowest_top, self.selected), area.h);

        let checkbox = |is_included| (if is_included { "[x] " } else { "[ ] " }.to_owned(), Role::ListMarked);
        let text = |bytes: &[u8]| expand_tabs(String::from_utf8_lossy(bytes).trim_end_matches('\r'));
        let mut y = 0;
        for (index, &(file, hunk)) in self.rows.iter().enumerate().skip(self.top).take(area.h.into()) {
            let (row, plan) = (row_at(area, y), &self.plan.files[file as usize]);
            if let Some(hunk) = hunk {
                let (is_included, hunk) = (!self.excluded.contains(&(file, hunk)), &plan.hunks[hunk as usize]);
                let number = format!("{:>4} ", hunk.line);
                let added = format!("{}+{}", " ".repeat(number.len()), text(&hunk.new));
                let removed = (format!("{number}-{}", text(&hunk.old)), Role::DiffRemoved);
                canvas.line(indent(row, 3), &[checkbox(is_included), removed]);
                let role = if is_included { Role::DiffAdded } else { Role::TextDim };
                canvas.text(indent(row_at(area, y + 1), 7), &added, role);
            } else {
                let included = self.included_count(file);
                let title = (plan.title.clone(), Role::TextInfo);
                let count = (format!("  {included} of {}", plan.hunks.len()), Role::TextDim);
                canvas.line(indent(row, 1), &[checkbox(included > 0), title, count]);
            }
            if index == self.selected {
                canvas.select(row, focus);
            }
            y += height(&(file, hunk));
        }
    }
}

fn show_report(action: &str, report: &Report, hint: &str, cx: &mut Context) {
    let done = format!("{action} in {}", plural(report.done.len() as u64, "file"));
    match report.refused.as_slice() {
        [] => cx.info(format!("{done}{hint}")),
        [(path, reason), others @ ..] => {
            let more = if others.is_empty() {
                String::new()
            } else {
                format!(" and {} more", others.len())
            };
            cx.error(format!("{done}; skipped {}{more}: {reason}{hint}", path.display()));
        }
    }
}

impl SearchView {
    /// Opens the review of a new plan, or shows a result once.
    pub(super) fn update_replacement(&mut self, state: &Replace, cx: &mut Context) -> Result<(), Refused> {
        let replacement = &mut self.replacement;
        let is_finished = matches!(state, Replace::Refused(_) | Replace::Applied(_) | Replace::Undone(_));
        if std::mem::replace(&mut replacement.is_reported, is_finished) && is_finished {
            return Ok(());
        }
        match state {
            Replace::Off | Replace::Working(_) => return Ok(()),
            Replace::Planned(plan) => {
                let seen = replacement.seen_plan.replace(Arc::clone(plan));
                if seen.is_some_and(|seen| Arc::ptr_eq(&seen, plan)) {
                    return Ok(());
                }
                if plan.hunk_count() > 0 {
                    replacement.review = Some(Review::new(Arc::clone(plan)));
                    cx.show_tab(super::RESULTS_TAB);
                    return Ok(());
                }
                match plan.skipped.first() {
                    Some((path, reason)) => cx.error(format!("nothing would change: {reason}: {}", path.display())),
                    None => cx.info("nothing would change"),
                }
            }
            Replace::Refused(reason) => cx.error(reason),
            Replace::Applied(report) => show_report("replaced", report, " \u{b7} u undoes it", cx),
            Replace::Undone(report) => show_report("undone", report, "", cx),
        }
        replacement.review = None;
        self.send(Command::Leave)?;
        if matches!(state, Replace::Applied(_) | Replace::Undone(_)) && !self.query.text.is_empty() {
            self.send(Command::Again)?;
        }
        Ok(())
    }
}
