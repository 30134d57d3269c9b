//! Connects the log pane to the kit and the session.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    path::PathBuf,
};

use qd_core::{Record, Timestamp, Value};
use qd_kit::{
    ActionSpec, BodyHooks, Canvas, Choice, Cursor, Detail, DialogHooks, Focus, InputError, Line, OverviewHooks,
    PaneEvent, Prompt, Refused, ResourcePane, Row, RowHooks, Scroll, Tab, TableAreas, TimeHooks, View, ViewHooks,
    format::{grouped, plural},
    guard::Access,
    line, now,
    verbs::SelectedService,
};
use qd_logs_view::{Anchor, LineNumber, plain};
use qd_pane::{LogExcerpts, RecordingHooks, RootViewHooks, SearchHooks, SessionHooks, SessionLinks, view::refused};
use qd_tty::{InputEvent, KeyEvent, MouseButton, MouseKind, Rect, Size};
use qd_ui::Role;

use super::{
    Context, LogView,
    actions::Action,
    culprit::Follower,
    draw::append_for_redaction,
    fields::{COMPARE, FIELDS, FieldsAction},
    haystack::OpenLogs,
    jobs::RunningJob,
    opening::Opening,
    panels::{ERRORS, Item, LINES, PATTERNS, RESULTS},
    patterns,
    prompt::Input,
    show_error,
    tail_only::UNREAD_NOTICE,
    text::line_label,
};

/// Returns whether the current tab shows a table in place of the lines.
fn hides_lines(cx: &Context) -> bool {
    matches!(cx.tab(), PATTERNS | ERRORS | FIELDS | COMPARE)
}

impl View for LogView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "logs";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().time().overview().dialog().body();

    fn title(&self, _: &Context) -> String {
        let subject = match self.snapshot().sources.as_slice() {
            [] if self.locations.is_empty() => String::new(),
            // The path of a descriptor means nothing to the user.
            [one] if self.service.is_some() && one.name.starts_with("/proc/") => String::new(),
            [] => "no sources".to_owned(),
            [one] => self.display_name(one.id),
            [first, rest @ ..] if self.locations.len() == 1 && self.locations.concat().starts_with("kube://") => {
                let count = plural(rest.len() as u64, "log");
                format!("{} \u{b7} {count}", self.display_name(first.id))
            }
            all if self.locations.len() == 1 => format!("{} \u{b7} {} logs", self.locations.concat(), all.len()),
            [first, rest @ ..] => format!("{} and {} more", self.display_name(first.id), rest.len()),
        };
        let filter = match self.filter_label().as_str() {
            "" => String::new(),
            text => format!("  [{text}]"),
        };
        let state = self.follow_summary().map(|state| format!(" \u{b7} {state}"));
        let owner = self.follower.as_ref().map(|follower| follower.owner.as_str());
        let owner = owner.or(self.service.as_ref().map(|service| service.name.as_str()));
        let mut parts = vec!["logs", owner.unwrap_or_default(), &subject];
        parts.retain(|part| !part.is_empty());
        plain(&format!(
            "{}{filter}{}",
            parts.join(" \u{25b8} "),
            state.unwrap_or_default()
        ))
    }

    fn tabs(&self) -> &[Tab] {
        &self.panels.tabs
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        match cx.tab() {
            FIELDS | COMPARE => self.fields_actions(cx),
            _ => self.action_list(cx),
        }
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(action.access())
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        self.index_chosen_logs();
        self.run(action, cx).map_err(|error| error.to_string())
    }

    fn restart(&mut self, cx: &mut Context) -> Result<(), String> {
        let restarted = self.look_up_skipped_system_logs().and_then(|()| self.reopen(cx));
        restarted.map_err(|error| error.to_string())
    }

    fn update(&mut self, cx: &mut Context) {
        if hides_lines(cx) || self.histogram.is_some() || self.start_line.is_some() {
            self.logs.index_all();
        }
        if !self.logs.has_postponed_lines() {
            self.nav.track_indexing(&self.logs);
        }
        self.complete_jump_to_start();
        // A replay's lines are indexed after its cursor has been set.
        if self.is_replayed && self.nav.track_replay(self.logs.snapshot().lines) {
            self.go_to_time_cursor(cx.time());
        }
        // `t c` in this pane moves the time cursor without a call of `time_changed`.
        if std::mem::replace(&mut self.time_cursor, cx.time()) != self.time_cursor && self.time_cursor.is_some() {
            self.pause();
        }
        self.poll(cx);
        let snapshot = self.snapshot();
        if let Some(line) = self.start_line.take_if(|_| snapshot.indexed && snapshot.lines > 0)
            && let Err(error) = self.go_to(snapshot.sources.first().map(|source| source.id), line, cx)
        {
            cx.error(error);
        }
        if matches!(cx.tab(), PATTERNS | ERRORS) {
            show_error(self.update_patterns(cx), cx);
        } else {
            self.suspend_patterns();
        }
        self.update_fields(cx);
    }

    fn selected_service(&self, cx: &Context) -> Option<SelectedService> {
        self.line_service().filter(|_| !hides_lines(cx))
    }

    fn back(&mut self, cx: &mut Context) -> bool {
        if hides_lines(cx) {
            return self.leave_values(cx);
        }
        if self.histogram.take().is_some() || self.marked.clear() || std::mem::take(&mut self.nav.left_column) > 0 {
            return true;
        }
        if self.search.is_none() && self.leave_request() {
            return true;
        }
        let before = self.snapshot();
        let is_narrowed = self.is_narrowed(&before);
        if is_narrowed {
            show_error(self.clear_last(cx), cx);
            self.return_to_origin(&before, cx);
        }
        is_narrowed
    }

    fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        match tab {
            FIELDS | COMPARE => self.fields.rows(tab),
            _ => self.panel_rows(tab),
        }
    }

    fn selection_changed(&mut self, cx: &mut Context) {
        self.fields.stay_at_top(cx);
    }

    fn rows_version(&self, tab: usize) -> Option<u64> {
        match tab {
            RESULTS => Some(self.panels.results_version),
            PATTERNS | ERRORS => Some(self.patterns.version),
            FIELDS | COMPARE => Some(self.fields.version),
            _ => None,
        }
    }

    fn empty_text(&self, tab: usize) -> String {
        match tab {
            PATTERNS | ERRORS => self.patterns.empty_text(tab, &self.snapshot()),
            FIELDS | COMPARE => self.fields_empty_text(tab),
            _ => super::panels::empty_text(tab).to_owned(),
        }
    }

    fn detail(&self, width: u16, cx: &Context) -> Option<Detail> {
        match cx.selected() {
            Some(Item::Result(index)) => self.panels.result_detail(*index),
            Some(Item::Pattern(pattern)) => Some(patterns::detail(pattern, width)),
            _ if hides_lines(cx) => self.fields.detail(width, cx),
            _ => self.entry_detail(cx.detail.section),
        }
    }

    fn detail_version(&self, _: &Context) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        let is_indexed = self.snapshot().indexed;
        (
            self.nav.cursor,
            self.revision,
            self.patterns.version,
            self.fields.version,
            is_indexed,
        )
            .hash(&mut hasher);
        Some(hasher.finish())
    }

    fn status(&self, _: &Context) -> String {
        if let Some(time) = self.excerpt.taken {
            return format!("last lines at {}", qd_kit::format::clock(time));
        }
        if let Some(status) = self.companion_status() {
            return status;
        }
        let snapshot = self.snapshot();
        if snapshot.sources.is_empty() {
            return String::new();
        }
        let is_filtered = snapshot.filters.iter().any(|filter| filter.enabled) || snapshot.level.is_some();
        let has_postponed_lines = self.logs.has_postponed_lines();
        let is_tail = has_postponed_lines || self.logs.has_cut_journal();
        let entries = self.logs.entry_counts();
        let total = grouped(entries.total);
        let mut parts = vec![if is_filtered {
            format!("{}/{total}", grouped(entries.passing))
        } else {
            total
        }];
        if !self.marked.lines.is_empty() {
            parts.push(format!("({} marked)", grouped(self.marked.lines.len() as u64)));
        }
        if snapshot.has_unread_lines() || !self.hung_mounts().is_empty() {
            parts.push("(incomplete)".to_owned());
        }
        if is_tail {
            parts.push("(end only)".to_owned());
        }
        if !snapshot.indexed && !has_postponed_lines {
            parts.push(format!("indexing {:.0}%", snapshot.progress * 100.0));
        }
        if self.is_replayed {
            return parts.join(" ") + " recorded";
        }
        // A pane's name replaces its title, so the status shows an interruption too.
        if let Some(state) = self.follow_summary().filter(|state| state != "following") {
            parts[0].push_str(if entries.total == 1 { " entry" } else { " entries" });
            parts.push(match state.split(':').next().unwrap_or_default() {
                "waiting" => "\u{b7} waiting for more".to_owned(),
                other => format!("\u{b7} {other}"),
            });
            if self.nav.is_following {
                return parts.join(" ");
            }
        }
        parts.push(match entries.total.saturating_sub(self.nav.entries_at_pause) {
            _ if self.nav.is_following => "\u{25cf}follow".to_owned(),
            0 => "paused".to_owned(),
            new => format!("paused, {} new", grouped(new)),
        });
        parts.join(" ")
    }

    fn summary(&self, cx: &Context) -> Option<Line> {
        if matches!(cx.tab(), PATTERNS | ERRORS) {
            return Some(line(self.patterns.summary(cx.tab()).unwrap_or_default(), Role::TextDim));
        }
        if matches!(cx.tab(), FIELDS | COMPARE) {
            return Some(self.fields_summary(cx.tab()));
        }
        if self.is_low() && self.job.is_none() {
            return None;
        }
        if self.excerpt.taken.is_some() {
            let text = "A fast log. Go to this pane to follow it.";
            return Some(line(text, Role::TextInfo));
        }
        if let Some(job) = &self.job {
            return Some(line(job.description() + "\u{2026} Esc stops it", Role::TextInfo));
        }
        let text = self.panel_summary(cx).or_else(|| self.position_summary());
        Some(line(plain(&text.unwrap_or_default()), Role::TextDim))
    }
}

impl RowHooks for LogView {
    fn is_sortable(&self, tab: usize) -> bool {
        tab != COMPARE
    }
}

impl TimeHooks for LogView {
    fn time_changed(&mut self, at: Option<Timestamp>, _: &mut Context) {
        self.go_to_time_cursor(at);
    }

    fn selected_time(&self, cx: &Context) -> Option<Timestamp> {
        if hides_lines(cx) {
            return cx.selected_row()?.time;
        }
        self.selected()?.time
    }
}

impl OverviewHooks for LogView {
    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context) -> Option<TableAreas> {
        self.fields.draw(canvas, area, cx)
    }

    fn banners(&self) -> Vec<Line> {
        let service = self.service.iter().filter(|_| !self.locations.is_empty());
        let mut problems = Vec::from_iter(service.flat_map(|service| &service.problems).cloned());
        let describe = |mount: &PathBuf| format!("{} does not respond: its logs are not read", mount.display());
        problems.extend(self.hung_mounts().iter().map(describe).map(|text| plain(&text)));
        problems.extend(self.opening.as_ref().and_then(Opening::notice).map(|text| plain(&text)));
        problems.iter().map(|problem| line(problem, Role::TextWarn)).collect()
    }

    fn metrics(&self, cx: &Context) -> Vec<String> {
        let snapshot = self.snapshot();
        let mut parts = Vec::from_iter(cx.time().map(|at| format!("all at {}", qd_kit::format::clock(at))));
        let dropped: u64 = snapshot.sources.iter().map(|source| source.dropped).sum();
        parts.extend((dropped > 0).then(|| format!("{} dropped", grouped(dropped))));
        if let Some(search) = &snapshot.search {
            let is_complete = snapshot.indexed && search.evaluated >= snapshot.lines;
            parts.push(plural(search.hits, "hit") + if is_complete { "" } else { " so far" });
            parts.push(format!("find: {:.24}", plain(&search.text)));
        }
        parts
    }
}

impl DialogHooks for LogView {
    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context) -> Result<(), InputError> {
        if let Action::Fields(FieldsAction::Measure) = action {
            return Ok(self.fields.measure(text.trim())?);
        }
        let Action::Prompt(input) = action else { return Ok(()) };
        if let Input::Filter(_) = input
            && let Some(error) = &self.filter_input.error
        {
            return Err(error.clone());
        }
        self.submit_input(input, text.trim(), cx)
            .map_err(|error| error.to_string().into())
    }

    fn complete(&self, action: &Action, text: &str) -> Vec<Choice> {
        match action {
            Action::Prompt(Input::Filter(mode)) if mode.kind().is_some() => self.complete_fields(text),
            Action::Fields(FieldsAction::Measure) => self.fields.complete_measured(text),
            Action::Prompt(Input::Open | Input::Export) => Choice::paths(text, &self.base_dir),
            _ => Vec::new(),
        }
    }

    fn prompt_changed(&mut self, action: &Action, prompt: &mut Prompt, _: &mut Context) {
        if let Action::Prompt(Input::Filter(mode)) = action {
            self.preview_filter(*mode, prompt.text());
            prompt.error.clone_from(&self.filter_input.error);
        }
    }

    fn prompt_key(&mut self, key: &KeyEvent, action: &mut Action, prompt: &mut Prompt) -> bool {
        let Action::Prompt(Input::Filter(mode)) = action else {
            return false;
        };
        self.filter_input.key(key, mode, prompt)
    }

    fn prompt_help(&self, action: &Action) -> Option<String> {
        let Action::Prompt(Input::Filter(mode)) = action else {
            return None;
        };
        Some(
            self.filter_input
                .help(*mode, &self.snapshot(), &self.logs.entry_counts()),
        )
    }

    fn cancel(&mut self, action: &Action, cx: &mut Context) {
        self.logs.end_preview();
        if let Action::Overwrite(_) = action {
            cx.info("nothing was written");
        }
    }
}

impl BodyHooks for LogView {
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context) -> Cursor {
        // The recorder also draws panes that nobody sees, but never with the focus.
        if focus == Focus::Focused {
            self.index_chosen_logs();
        }
        self.draw(canvas, area, focus, cx);
        None
    }

    fn scroll_body(&mut self, scroll: Scroll, cx: &mut Context) {
        if cx.is_detail_open() {
            if let Scroll::HalfPages(_) = scroll {
                return cx.detail.scroll(scroll);
            }
            cx.detail.scroll(Scroll::Top);
        }
        show_error(self.move_cursor(scroll), cx);
    }

    fn body_input(&mut self, event: &InputEvent, _: &mut Context) -> bool {
        let InputEvent::Mouse(mouse) = event else { return false };
        let Some(row) = mouse.row.checked_sub(self.body_top) else {
            return false;
        };
        let index = self
            .drawn_rows
            .iter()
            .rposition(|(y, _)| *y <= row && row < self.body_size.rows);
        let clicked = index.filter(|_| mouse.kind == MouseKind::Press(MouseButton::Left));
        clicked
            .map(|index| self.place_cursor(self.drawn_rows[index].1))
            .is_some()
    }
}

impl LogView {
    /// Shows the results of jobs and new problems of the sources.
    fn poll(&mut self, cx: &mut Context) {
        qd_logs_view::limit_reads_on_this_thread();
        show_error(self.poll_opening(cx), cx);
        self.follow_culprit(cx);
        self.index_for_filter();
        self.update_stores(cx);
        show_error(self.poll_service(), cx);
        show_error(self.retry_service(cx), cx);
        show_error(self.limit_unattended_log(cx), cx);
        show_error(self.marks.take_error(), cx);
        show_error(self.poll_job(cx), cx);
        self.count_errors();
        self.report_exits(cx);
        self.report_problems(cx);
    }

    /// Returns the words in the screen's text that may be secrets of services which have not been read yet.
    fn possible_secrets(&self, screen: &str) -> Vec<String> {
        let words_in = |text: &str| qd_redact::texts_at(text, qd_redact::find_possible_values(text.as_bytes()));
        // An excerpt's publisher is stopped. An earlier one has had its lines.
        if self.excerpt.taken.is_some() {
            return Vec::new();
        }
        if !self.publisher.has_read_secrets() {
            return words_in(screen);
        }
        let rows = self.row_cache.lines.iter().map(|line| &line.row);
        let unchecked = rows.filter(|row| !self.publisher.has_read_secrets_for(row));
        unchecked.flat_map(|row| words_in(&row.text())).collect()
    }

    /// Returns a container's label, or any other source's name.
    fn display_name(&self, source: u32) -> String {
        let label = self.feeds.labels.lock().get(&source).cloned();
        label.unwrap_or_else(|| self.source_name(source))
    }

    /// Returns the source, number, comment, time and format of the selected line.
    fn position_summary(&self) -> Option<String> {
        let row = self.selected()?;
        let name = self.display_name(row.pos.source);
        let file_name = name.rsplit('/').next().unwrap_or(&name);
        let is_descriptor = name.starts_with("/proc/") && name.contains("/fd/");
        let mut parts = Vec::from_iter((!is_descriptor).then(|| file_name.to_owned()));
        parts.push(line_label(row.number));
        parts.extend(self.logs.has_postponed_lines().then(|| format!("({UNREAD_NOTICE})")));
        let comment = self.mark_of(&row).and_then(|mark| mark.comment.as_ref());
        parts.extend(comment.map(|text| format!("\u{201c}{text}\u{201d}")));
        parts.extend(row.time.map(|time| time.date_time(&now().zone)));
        parts.extend(row.format().map(super::text::format_label));
        Some(parts.join("  "))
    }
}

impl SessionHooks for LogView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.search().recording().root_view();

    fn resize(&mut self, size: Size) {
        self.body_top = super::tab_bar_height(size, self.companion.is_some());
        (self.body_size, self.nav.height) = (size, size.rows.saturating_sub(2 * self.body_top));
    }

    fn focus_changed(&mut self, focus: Focus) {
        if let Some(follower) = &mut self.follower {
            follower.is_focused = focus == Focus::Focused;
        }
        if let Some(companion) = &mut self.companion {
            companion.is_focused = focus == Focus::Focused;
        }
    }

    fn act(&mut self, action: &qd_mux::Action, cx: &mut Context) -> Option<Result<(), Refused>> {
        match action {
            qd_mux::Action::GoToLine(line) => Some(self.go_to(None, *line, cx)),
            _ if hides_lines(cx) => None,
            _ => Scroll::from_action(action).map(|scroll| self.move_cursor(scroll).map_err(refused)),
        }
    }

    fn poll_events(&mut self, cx: &mut Context) {
        self.poll(cx);
        // The kit only announces a title while it draws, and sources also appear in a hidden pane.
        let title = self.title(cx);
        if title != self.reported_title {
            self.reported_title.clone_from(&title);
            cx.emit(PaneEvent::Title(title));
        }
    }

    fn current_filter(pane: &ResourcePane<Self>) -> Option<String> {
        Some(pane.view.filter_text())
    }

    fn apply_filter(pane: &mut ResourcePane<Self>, text: &str) -> Result<(), Refused> {
        pane.view.replace_filters(text).map_err(refused)?;
        pane.view.logs.index_all();
        pane.cx.warn_of_filter_order(text);
        Ok(())
    }

    fn reveal(&mut self, record: &Record, cx: &mut Context) -> Result<(), Refused> {
        let (Some(Value::Str(file)), Some(Value::Uint(line))) = (record.get("log.file"), record.get("log.line")) else {
            return Ok(());
        };
        cx.show_tab(LINES);
        // A replay numbers its lines anew, and the time cursor is at the record already.
        if self.is_replayed {
            return Ok(());
        }
        // After a rotation, several sources have the name.
        for source in self.snapshot().sources.iter().filter(|source| source.name == **file) {
            if self.go_to(Some(source.id), *line, cx).is_err() {
                continue;
            }
            let is_awaited = matches!(self.job, Some(RunningJob::GoToLine { .. }));
            if is_awaited || self.selected().is_some_and(|row| row.number == LineNumber::At(*line)) {
                return Ok(());
            }
        }
        Err(refused("the line is no longer in its log, or a filter hides it"))
    }

    fn copy_text(&self, cx: &Context) -> Option<String> {
        let shows_lines = cx.tab() == LINES && !cx.is_detail_open() && !cx.has_dialog();
        let (_, last) = self.drawn_rows.last().filter(|_| shows_lines)?;
        let rows = self.rows_up_to(Anchor::At(*last));
        Some(Vec::from_iter(rows.iter().map(|row| plain(&row.text()))).join("\n"))
    }
}

impl SearchHooks for LogView {
    fn go_to(&mut self, part: Option<u32>, line: u64, cx: &mut Context) -> Result<(), Refused> {
        if hides_lines(cx) {
            cx.show_tab(LINES);
        }
        let source = part.or(self.nav.cursor.map(|pos| pos.source)).unwrap_or(0);
        match self.logs.at_line(source, line).map_err(refused)? {
            Some(pos) => self.visit(pos),
            None => self.go_to_line(source, line).map_err(refused)?,
        }
        Ok(())
    }

    fn source(&mut self, id: qd_mux::PaneId, title: &str) -> Option<std::sync::Arc<dyn qd_search_source::Source>> {
        Some(std::sync::Arc::new(OpenLogs::new(id, title, self.logs.clone())))
    }
}

impl RecordingHooks for LogView {
    fn log_excerpts(&self, from: Option<Timestamp>, to: Timestamp) -> LogExcerpts {
        self.excerpts(from, to)
    }

    fn is_replayed(&self) -> bool {
        self.is_replayed
    }

    fn secret_texts(&self, cx: &Context) -> Vec<String> {
        let mut text = self.drawn_text.clone();
        let mut secrets = Vec::from_iter(
            self.row_cache
                .lines
                .iter()
                .flat_map(|line| self.logs.context_secret_texts(&line.row)),
        );
        // In a low pane, the details replace the lines.
        if let Some(row) = cx.is_detail_open().then(|| self.selected()).flatten() {
            for row in self.entry_of(&row).rows() {
                append_for_redaction(&mut text, row);
                secrets.extend(self.logs.context_secret_texts(row));
            }
        }
        // The rows around the selection include all that are on the screen.
        let height = usize::from(self.body_size.rows);
        let first = cx.selected_index().saturating_sub(height);
        // A pattern or a query's result does not show which column a value is from.
        let has_secret_columns = self.logs.has_secret_columns();
        for row in cx.rows().iter().skip(first).take(2 * height + 1) {
            if let Item::Pattern(pattern) = &row.item {
                text.extend([&pattern.template, "\n", &pattern.example, "\n"]);
                if has_secret_columns {
                    secrets.extend([pattern.template.clone(), pattern.example.clone()]);
                }
            } else if let Item::Result(index) = &row.item {
                secrets.extend(self.panels.result_texts(*index).filter(|_| has_secret_columns));
            } else if let Item::Fields(item) = &row.item {
                text.extend(self.fields.text_for_redaction(item));
            }
        }
        secrets.extend(super::text::secrets_in(&text));
        secrets.extend(self.possible_secrets(&text));
        secrets
    }
}

impl RootViewHooks for LogView {
    fn is_restricted(&self) -> bool {
        self.service
            .as_ref()
            .is_some_and(|service| !service.problems.is_empty())
            || self.has_restricted_sources()
            || self.follower.as_ref().is_some_and(Follower::is_restricted)
    }

    fn root_view_changed(&mut self, cx: &mut Context) -> Result<(), Refused> {
        if let Some(follower) = &mut self.follower {
            follower.reset(&self.wake).map_err(refused)?;
        }
        self.look_up_service().map_err(refused)?;
        self.follow_root_view(cx).map_err(refused)
    }
}
