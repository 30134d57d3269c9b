//! Draws the parts around the tables: the problem above the sessions, the pools, the graph, and a failed reading.

use std::cmp::Reverse;

use qd_database::{
    DatabaseError,
    error::Reading,
    model::{Pool, StatementSource},
    verdict::{Fault, Health},
};
use qd_kit::{Canvas, Context, Line, TableAreas, format, indent, line, row_at};
use qd_tty::Rect;
use qd_ui::Role;

use super::{
    graph,
    item::{Item, seconds_text},
    problems::{self, Paragraph, product_name},
    queue::QueueRole,
    sessions::state_counts,
    view::{DatabaseView, REPLICATION, SESSIONS, STATEMENTS, TABLES},
};

/// The rows of sessions that the graph may cover no part of.
const MIN_TABLE_ROWS: u16 = 10;
/// The width from which the hint bar has room for `D` after the kit's own hints.
const MIN_WIDTH_FOR_ALL_HINTS: u16 = 110;

/// Draws lines at the top of an area, and returns the rest of it.
fn draw_lines(canvas: &mut Canvas<'_>, area: Rect, lines: &[Line]) -> Rect {
    let mut used = 0;
    for line in lines.iter().take(area.h.into()) {
        canvas.line(indent(row_at(area, used.into()), 1), line);
        used += 1;
    }
    Rect::new(area.x, area.y + used, area.w, area.h - used)
}

/// Cuts lines to a height. The last one then names the key that shows the rest.
fn truncate(mut lines: Vec<Line>, height: u16, more: &str) -> Vec<Line> {
    let height = usize::from(height);
    if lines.len() > height {
        lines.truncate(height.saturating_sub(1).max(1));
        lines.extend((height > 1).then(|| line(format!("  \u{2026} {more}"), Role::TextDim)));
    }
    lines
}

fn pool_line(pool: &Pool) -> Line {
    let servers = match pool.size {
        Some(size) => format!("{}/{size}", pool.active_servers),
        None => pool.active_servers.to_string(),
    };
    let clients = format::plural(pool.active_clients + pool.waiting_clients, "client");
    let mut parts = vec![format!("{servers} servers busy"), clients];
    parts.extend(pool.is_paused.then(|| "paused".to_owned()));
    if pool.waiting_clients > 0 {
        let longest = seconds_text(pool.wait_seconds);
        parts.push(format!("{} waiting, for up to {longest}", pool.waiting_clients));
    }
    let has_problem = pool.is_paused || pool.waiting_clients > 0;
    vec![
        (format!("  pool {}/{}: ", pool.database, pool.user), Role::TextDim),
        (parts.join(", "), if has_problem { Role::TextWarn } else { Role::Text }),
    ]
}

impl DatabaseView {
    /// Returns the cause for which a tab cannot be read, the remedies, and what is known without it.
    fn failure_paragraphs(&self, tab: usize, error: &DatabaseError) -> Vec<Paragraph> {
        let verdict = &self.snapshot().verdict;
        let is_verdicts_error = verdict.error.as_ref() == Some(error);
        let (mark, role) = problems::mark(match verdict.health {
            Health::Failing if is_verdicts_error => Health::Failing,
            _ => Health::Unknown,
        });
        let name = self.source.name();
        let subject = self.tabs[tab].name().to_lowercase();
        let mut paragraphs = vec![Paragraph::new(
            mark,
            format!("Cannot read the {subject}: {error}"),
            role,
        )];
        let target = self.source.target().filter(|_| !self.source.is_past());
        let remedies = target.into_iter().flat_map(|target| problems::remedies(error, target));
        paragraphs.extend(remedies.map(Paragraph::plain));
        if tab == TABLES && !is_verdicts_error && !self.databases.is_empty() {
            paragraphs.push(Paragraph::plain("B chooses another database."));
        }
        if is_verdicts_error && !verdict.faults.is_empty() {
            // Its gaps only repeat the error.
            let mut known = verdict.clone();
            known.gaps.clear();
            paragraphs.push(Paragraph::plain(""));
            paragraphs.extend(problems::verdict_paragraphs(&known, &name));
        }
        paragraphs
    }

    /// Returns the problems that the rows do not show by themselves.
    fn head_paragraphs(&self) -> Vec<Paragraph> {
        let verdict = &self.snapshot().verdict;
        let name = self.source.name();
        let is_in_tree = |fault: &Fault| {
            let position = fault.session.and_then(|id| self.queues.position(id));
            position.is_some_and(|(role, _)| role == QueueRole::Blocker)
        };
        let faults = verdict
            .faults
            .iter()
            .filter(|fault| fault.is_harmful() && !is_in_tree(fault));
        let gaps = verdict.gaps.iter().filter(|_| verdict.health == Health::Unknown);
        let summaries = faults.map(|fault| problems::fault_summary(fault, &name));
        summaries.chain(gaps.map(|sentence| problems::gap(sentence))).collect()
    }

    fn draw_sessions(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context<Self>) -> TableAreas {
        let paragraphs = self.head_paragraphs();
        let head = paragraphs
            .iter()
            .flat_map(|paragraph| paragraph.wrap(area.w.saturating_sub(2)));
        let head = truncate(head.collect(), area.h / 4, "i explains the verdict");
        let mut rest = draw_lines(canvas, area, &head);
        if let Reading::Read(_, pools) = &self.snapshot().pools {
            let mut pools = Vec::from_iter(pools);
            pools.sort_by_key(|pool| Reverse((pool.waiting_clients, pool.active_servers)));
            let lines = pools.into_iter().map(pool_line).collect();
            rest = draw_lines(canvas, rest, &truncate(lines, area.h / 4, "2 lists all pools"));
        }
        let table_rows = cx.table_height().max(3);
        let has_graph = rest.h >= table_rows.min(MIN_TABLE_ROWS) + graph::MAX_HEIGHT;
        if has_graph && matches!(self.snapshot().sessions, Reading::Read(..)) {
            rest.h -= graph::draw(canvas, rest, &self.source);
        }
        TableAreas::new(rest, Rect::default())
    }

    /// Returns the status line of a tab. A bad verdict comes first, since the frame has only its own colour for it.
    pub(super) fn summary_line(&self, cx: &Context<Self>) -> Line {
        let health = self.snapshot().verdict.health;
        let mut parts = Line::new();
        if matches!(health, Health::Degraded | Health::Failing) {
            parts.push((self.verdict_text(), problems::mark(health).1));
            parts.push((" \u{b7} ".to_owned(), Role::TextDim));
        }
        parts.extend(self.tab_summary(cx));
        parts
    }

    fn tab_summary(&self, cx: &Context<Self>) -> Line {
        let snapshot = self.snapshot();
        let mut parts = Vec::new();
        match cx.main_tab() {
            SESSIONS if !self.marked.is_empty() => {
                return line(format!("{} marked \u{b7} Esc unmarks", self.marked.len()), Role::Text);
            }
            SESSIONS if let Some(advice) = self.blocker_advice(cx) => return advice,
            SESSIONS => parts.extend(self.session_counts()),
            STATEMENTS if let Reading::Read(_, statements) = &snapshot.statements => {
                let origin = match statements.source {
                    StatementSource::Statistics => "the server's statistics",
                    StatementSource::Samples => "samples of the active sessions",
                };
                parts.push(format!("from {origin}, over {}", seconds_text(statements.seconds)));
            }
            REPLICATION if let Reading::Read(_, replication) = &snapshot.replication => {
                parts.push(if replication.is_replica { "replica" } else { "primary" }.to_owned());
                parts.extend(replication.is_read_only.then(|| "read-only".to_owned()));
            }
            TABLES if let Reading::Read(_, tables) = &snapshot.tables => {
                let total = format::plural(tables.total, "table");
                parts.push(match tables.rows.len() as u64 {
                    listed if listed < tables.total => format!("the largest {listed} of {total}"),
                    _ => total,
                });
                parts.push("B chooses the database".to_owned());
            }
            _ => {}
        }
        if let Some(server) = &snapshot.server {
            parts.push(format!("{} {}", product_name(server.product), server.version));
        }
        line(parts.join(" \u{b7} "), Role::TextDim)
    }

    /// Returns the line for a cursor on the head of a queue.
    fn blocker_advice(&self, cx: &Context<Self>) -> Option<Line> {
        let Some(Item::Session(shown)) = cx.selected() else {
            return None;
        };
        let id = shown.session().id;
        let text = match self.queues.position(id)? {
            (QueueRole::Waiter, _) => return None,
            (QueueRole::Suspect, _) => format!("{id} is the likely blocker"),
            (_, waiters) => format!("{id} blocks {}", format::plural(waiters as u64, "session")),
        };
        let mut parts = vec![(text, Role::TextWarn)];
        if !self.source.is_past() && !qd_kit::guard::is_read_only() {
            parts.push((" \u{b7} D terminates it".to_owned(), Role::Text));
        }
        Some(parts)
    }

    fn session_counts(&self) -> Option<String> {
        let Reading::Read(_, sessions) = &self.snapshot().sessions else {
            return None;
        };
        let past_idle: usize = self.snapshot().idle.iter().map(|entry| entry.count as usize).sum();
        Some(state_counts(sessions.iter(), past_idle)).filter(|text| !text.is_empty())
    }

    pub(super) fn connections_text(&self) -> Option<String> {
        let connections = self.snapshot().connections?;
        Some(format!("{}/{} connections", connections.used, connections.limit))
    }
}

impl DatabaseView {
    pub(super) fn draw_overview(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context<Self>) -> Option<TableAreas> {
        // This is not called while a page is open, so no plan is on the screen any more.
        self.has_drawn_literals.set(self.shows_literals);
        self.is_narrow.set(area.w < MIN_WIDTH_FOR_ALL_HINTS);
        let tab = cx.main_tab();
        if let Some(error) = self.error(tab) {
            let paragraphs = self.failure_paragraphs(tab, error);
            let lines = paragraphs
                .iter()
                .flat_map(|paragraph| paragraph.wrap(area.w.saturating_sub(2)));
            draw_lines(
                canvas,
                area,
                &truncate(lines.collect(), area.h, "i explains the verdict"),
            );
            return Some(TableAreas::new(Rect::default(), Rect::default()));
        }
        (tab == SESSIONS && !cx.is_detail_open()).then(|| self.draw_sessions(canvas, area, cx))
    }
}
