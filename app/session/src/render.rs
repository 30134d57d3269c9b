//! Composes each client's frame, redrawing only the panes that changed. The painter then sends the diff. Frames follow
//! the configured rate, except the first after an idle period. A key's echo is drawn at once and alone, so that it does
//! not wait for a flood in another pane.

mod damage;

use std::{
    collections::HashMap,
    ops::Range,
    time::{Duration, Instant},
};

use qd_kit::Canvas;
use qd_mux::{PaneId, PaneInfo, PaneStyle, Placement, Rgb, TabId};
use qd_pane::{Focus, Pane};
use qd_tty::{Color, CursorShape, Rect, Size};
use qd_ui::{
    Glyphs, ResolvedTheme, Role,
    bars::{Hint, HintBar, StatusItem, TabBar, TabItem},
    pane_frame::{FrameState, PaneFrame},
};

use crate::{
    client::{Boost, Client, Connection},
    session::Session,
    slots::{Slot, guarded},
};

/// The longest sleep while a client is attached.
const IDLE_ATTACHED: Duration = Duration::from_secs(1);

/// The shortest interval of a pane's timed redraws.
const SHORTEST_DUE: Duration = Duration::from_millis(10);

const ALL_ROWS: Range<u16> = 0..u16::MAX;

/// The status line shows round trips of at least this length.
const SLOW_LINK: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Update {
    Nothing,
    Frame,
    Echo,
}

impl Session {
    /// Sends every frame that is due. Returns how long the loop may wait.
    pub(crate) fn render_due(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let mut wait: Option<Duration> = None;
        let mut sooner = |d: Duration| wait = Some(wait.map_or(d, |w: Duration| w.min(d)));
        let ids: Vec<u32> = self
            .clients
            .iter()
            .filter(|(_, c)| c.is_attached())
            .map(|(id, _)| *id)
            .collect();
        let attached = !ids.is_empty();
        let mut drawn = Vec::new();
        for id in ids {
            self.select_client(id);
            if self.toasts.expire(self.millis(now)) == qd_ui::Turnover::Gone {
                self.touch_chrome();
            }
            if let Some(at) = self.toasts.next_expiry() {
                sooner(Duration::from_millis(at.saturating_sub(self.millis(now)).max(1)));
            }
            let need = self.need(id, now, &mut sooner);
            if need == Update::Nothing {
                continue;
            }
            let Some(c) = self.clients.get_mut(&id) else { continue };
            let boost = if need == Update::Echo { Boost::Yes } else { Boost::No };
            if !c.may_send(boost) {
                continue; // An acknowledgement, or room in the socket, wakes the loop.
            }
            if boost == Boost::No
                && let Err(d) = c.pace.take(now)
            {
                sooner(d);
                continue;
            }
            let rows = self.compose(id, boost, now);
            let is_native = |slot: &Slot| slot.pane.fd().is_none() && slot.crashed.is_none();
            drawn.extend(
                self.model
                    .focused()
                    .filter(|pane| self.slots.get(pane).is_some_and(is_native)),
            );
            if let Some(c) = self.clients.get_mut(&id) {
                let gone = c.send_frame(rows) == Connection::Closed;
                self.after_client(id, gone);
            }
        }
        if attached {
            sooner(IDLE_ATTACHED);
            // The lower bound keeps a slow client from making the loop spin.
            self.timed_redraws()
                .for_each(|(_, t)| sooner(t.saturating_duration_since(now).max(SHORTEST_DUE)));
        }
        self.select_last_typist();
        // A native pane collects its data while it draws, which can change its title and hints.
        let chrome = self.chrome;
        for pane in drawn {
            self.after_pane(pane);
        }
        if self.chrome != chrome {
            sooner(SHORTEST_DUE);
        }
        wait
    }

    /// Returns the visible panes that have a timed redraw, with its deadline.
    pub(crate) fn timed_redraws(&self) -> impl Iterator<Item = (PaneId, Instant)> {
        self.model.placements().into_iter().filter_map(|p| {
            let s = self.slots.get(&p.pane).filter(|s| s.crashed.is_none())?;
            Some((p.pane, s.pane.due()?))
        })
    }

    fn need(&self, id: u32, now: Instant, sooner: &mut impl FnMut(Duration)) -> Update {
        let Some(c) = self.clients.get(&id) else {
            return Update::Nothing;
        };
        let mut need = if c.drawn_chrome != self.chrome || c.has_extra() {
            Update::Frame
        } else {
            Update::Nothing
        };
        for p in self.model.placements() {
            let Some(s) = self.slots.get(&p.pane) else { continue };
            if c.drawn.get(&p.pane) == Some(&s.generation) {
                continue;
            }
            if let Some(left) = Self::sync_delay(s, now) {
                sooner(left);
                continue;
            }
            if s.boost_until.is_some_and(|t| now < t) && self.overlays.is_empty() {
                return Update::Echo;
            }
            need = Update::Frame;
        }
        need
    }

    /// Brings a client's frame up to date. Returns the rows that may have changed.
    fn compose(&mut self, id: u32, boost: Boost, now: Instant) -> Range<u16> {
        let Some(mut c) = self.clients.remove(&id) else {
            return ALL_ROWS;
        };
        let placements = self.model.placements();
        // A menu's bar that lies over a full-screen pane must be redrawn with it.
        let bar = self.model.bottom_bar();
        let over = bar.is_some_and(|bar| !bar.intersect(self.model.area()).is_empty());
        let covered = !self.overlays.is_empty() || over;
        let whole = c.drawn_chrome != self.chrome || covered;
        let echo_only = boost == Boost::Yes && !whole;
        if whole {
            c.frame.clear();
            c.drawn.clear();
            if placements.is_empty() {
                c.frame.fill(c.frame.area(), c.theme.blank(Role::Background));
            }
        }
        // The redrawn areas. Floating panes over them must be redrawn too.
        let mut below: Vec<Rect> = Vec::new();
        let mut changed = (whole || !self.visible_toasts().is_empty() || !c.is_interactive()).then_some(ALL_ROWS);
        let floats = placements.iter().any(|p| p.floating);
        for (i, p) in placements.iter().enumerate() {
            let (rewound, time) = (self.is_rewound(p.pane), self.time_mark(p.pane));
            let Some(s) = self.slots.get_mut(&p.pane) else { continue };
            let fresh = c.drawn.get(&p.pane) == Some(&s.generation);
            let boosted = s.boost_until.is_some_and(|t| now < t);
            let held = !whole && Self::sync_delay(s, now).is_some();
            let spoilt = p.floating && below.iter().any(|r| !r.intersect(p.outer).is_empty());
            if (fresh || held || (echo_only && !boosted)) && !spoilt {
                continue;
            }
            if floats {
                below.push(p.outer);
            }
            let Some(info) = self.model.pane(p.pane) else { continue };
            let pinned = p.floating && self.model.active_tab().is_some_and(|t| t.is_pinned(p.pane));
            let marks = match (pinned, self.model.group().contains(&p.pane)) {
                (true, true) => "pinned \u{b7} marked",
                (true, false) => "pinned",
                (false, true) => "marked",
                (false, false) => "",
            };
            let still = self.ops.time.stills.get_mut(&p.pane).filter(|_| rewound);
            let partial = if rewound || spoilt {
                None
            } else {
                damage::draw_damage(s, p, &mut c, info)
            };
            let (rows, cursor) = partial.unwrap_or_else(|| {
                let shown = still.map_or(&mut *s, |(still, _)| still);
                (ALL_ROWS, draw_pane(shown, p, &mut c, info, [time, marks]))
            });
            changed = Some(if changed.is_none() { rows } else { ALL_ROWS });
            let hidden =
                |(x, y, _): &(u16, u16, CursorShape)| placements[i + 1..].iter().any(|p| p.outer.contains(*x, *y));
            let cursor = cursor.filter(|at| !hidden(at));
            c.drawn.insert(p.pane, s.generation);
            if p.focused {
                c.frame.set_cursor(cursor);
            }
        }
        if whole {
            self.draw_bars(&mut c);
            c.drawn_chrome = self.chrome;
            if c.size != self.model.size() {
                shade_rest(&mut c, self.model.size());
            }
            let area = self.screen_of(&c);
            let mut border = crate::toasts::bottom_border(&placements, self.model.area().intersect(area));
            if let Some(top) = self.overlays.last_mut() {
                let uncovered = border.map(|row| c.frame.row(row.y).to_vec());
                c.frame.set_cursor(None);
                top.overlay.draw(area, &mut c.frame, &c.theme);
                // An overlay that reaches the border row has its own content there.
                border = border.filter(|row| uncovered.as_deref() == Some(c.frame.row(row.y)));
            }
            c.toast_rows = self.reserve_toast_rows(&mut c, border);
            let title = self.outer_title();
            if c.title != title {
                c.push_extra(format!("\x1b]2;{title}\x1b\\").as_bytes());
                c.title = title;
            }
        }
        // A pane that was redrawn has also redrawn its border.
        self.visible_toasts().draw_in(&c.toast_rows, &mut c.frame, &c.theme);
        if !c.is_interactive() {
            draw_watch_bar(&mut c);
        }
        self.clients.insert(id, c);
        changed.unwrap_or(ALL_ROWS)
    }

    pub(crate) fn screen_of(&self, c: &Client) -> Rect {
        let s = self.model.size();
        Rect::new(0, 0, s.cols.min(c.size.cols), s.rows.min(c.size.rows))
    }

    fn outer_title(&self) -> String {
        let pane = self
            .model
            .focused()
            .and_then(|id| self.model.pane(id))
            .map_or("", |i| i.label());
        let text = if pane.is_empty() {
            self.name.clone()
        } else {
            format!("{} \u{2014} {pane}", self.name)
        };
        text.chars().filter(|c| !c.is_control()).take(120).collect()
    }

    fn draw_bars(&mut self, c: &mut Client) {
        let screen = self.screen_of(c);
        if c.is_interactive() {
            // A bar that is not drawn takes no clicks.
            self.mouse.tab_hits.clear();
            self.mouse.hint_hits.clear();
        }
        if let Some(area) = self.model.tab_bar() {
            let tabs = self.tab_items();
            let bar = TabBar {
                session: &self.name,
                tabs: &tabs,
                right: "",
            };
            let hits = bar.draw(&mut c.frame, area.intersect(screen), &c.theme);
            // Read-only clients cannot click.
            if c.is_interactive() {
                self.mouse.tab_hits = hits;
            }
        }
        if let Some(area) = self.model.bottom_bar() {
            let (mode, role) = self.mode_word();
            let hints = self.hint_list();
            let right = self.status_items(c);
            let bar = HintBar {
                mode,
                mode_role: role,
                hints: &hints,
                right: &right,
            };
            let hits = bar.draw(&mut c.frame, area.intersect(screen), &c.theme);
            if c.is_interactive() {
                self.mouse.hint_hits = hits;
            }
        }
    }

    fn tab_items(&self) -> Vec<TabItem> {
        let active = self.model.active_tab().map(|t| t.id);
        let mut marks = HashMap::<Option<TabId>, (bool, bool, bool)>::new();
        for (id, slot) in self.slots.iter().filter(|(_, s)| s.bell || s.activity || s.silent) {
            let (bell, activity, silence) = marks.entry(self.model.pane_tab(*id)).or_default();
            *bell |= slot.bell;
            *activity |= slot.activity;
            *silence |= slot.silent;
        }
        self.model
            .tabs()
            .iter()
            .enumerate()
            .map(|(i, t)| {
                let (bell, activity, silence) = marks.get(&Some(t.id)).copied().unwrap_or_default();
                TabItem {
                    index: i + 1,
                    name: if t.synced {
                        format!("{} (sync)", t.name)
                    } else {
                        t.name.clone()
                    },
                    active: active == Some(t.id),
                    bell,
                    activity,
                    silence,
                }
            })
            .collect()
    }

    pub(crate) fn mode_word(&self) -> (&'static str, Role) {
        if let Some(o) = self.overlays.last() {
            let word = o.overlay.mode();
            return (word, Role::for_mode(word));
        }
        let mode = match self.model.mode() {
            _ if self.rewound_hints().is_some() => qd_mux::Mode::Nav,
            qd_mux::Mode::Nav if self.is_pane_prompting() => qd_mux::Mode::Input,
            other => other,
        };
        (mode.word(), Role::for_mode(mode.word()))
    }

    pub(crate) fn is_pane_prompting(&self) -> bool {
        let slot = self.model.focused().and_then(|id| self.slots.get(&id));
        slot.is_some_and(|slot| slot.pane.prompts())
    }

    /// Returns the hints, the most useful first. Each one's index selects its actions on a click.
    fn hint_list(&mut self) -> Vec<Hint> {
        self.mouse.hint_actions.clear();
        if self.hints == qd_config::Hints::Off {
            return Vec::new();
        }
        if let Some(hints) = self
            .overlays
            .last()
            .map(|o| o.overlay.hints())
            .or_else(|| self.rewound_hints())
        {
            let own = hints.into_iter().map(|(key, label)| Hint::new(key, label, usize::MAX));
            return own.collect();
        }
        let (mode, history_hints) = (self.model.mode(), self.history_hints());
        let (root_hint, is_tab_restricted) = (self.root_hint(), self.is_tab_restricted());
        let mut out = Vec::new();
        let mut add = |actions: Vec<qd_mux::Action>, key: String, label: String| {
            out.push(Hint::new(key, label, self.mouse.hint_actions.len()));
            self.mouse.hint_actions.push(actions);
        };
        let dead = self
            .model
            .focused()
            .and_then(|id| self.slots.get(&id))
            .is_some_and(|s| s.pane.is_dead());
        let crashed = self
            .model
            .focused()
            .and_then(|id| self.slots.get(&id))
            .is_some_and(|s| s.crashed.is_some());
        if mode == qd_mux::Mode::Raw && crashed {
            add(vec![qd_mux::Action::RerunPane], "r".into(), "restart".into());
        } else if mode == qd_mux::Mode::Raw && dead {
            add(vec![qd_mux::Action::RerunPane], "Enter".into(), "rerun".into());
            add(vec![qd_mux::Action::ClosePane], "Ctrl-c".into(), "close".into());
        }
        if let Some((key, label)) = root_hint.clone().filter(|_| mode == qd_mux::Mode::Raw) {
            add(vec![qd_mux::Extension::RootView.into()], key, label);
        }
        if mode == qd_mux::Mode::Nav {
            let own = self.model.focused().and_then(|id| self.slots.get(&id));
            let mut own = own.map(|s| s.pane.hints()).unwrap_or_default();
            let has_opener = self.model.focused().is_some_and(|id| self.model.opener(id).is_some());
            if has_opener && own.iter().all(|(key, _)| key != "Esc") {
                own.insert(own.len().min(1), ("Esc".to_owned(), "back".to_owned()));
            }
            own.splice(own.len().min(1)..own.len().min(1), history_hints);
            own.splice(own.len().min(1)..own.len().min(1), root_hint);
            for (key, label) in own {
                add(Vec::new(), key, label);
            }
        }
        if matches!(mode, qd_mux::Mode::Raw | qd_mux::Mode::Nav | qd_mux::Mode::Lock)
            && let Some(leader) = self.keymap.leader()
        {
            let text = if mode == qd_mux::Mode::Lock {
                "twice unlocks"
            } else {
                "menu"
            };
            add(
                vec![qd_mux::Action::SwitchMode(qd_mux::Mode::Leader)],
                leader.to_string(),
                text.into(),
            );
            let via = |key: &str| format!("{leader} {key}");
            if mode == qd_mux::Mode::Raw && self.hints == qd_config::Hints::Full {
                let wanted = [
                    qd_mux::Action::Palette,
                    qd_mux::Action::SwitchMode(qd_mux::Mode::New),
                    qd_mux::Action::SwitchMode(qd_mux::Mode::Tab),
                    qd_mux::Action::SwitchMode(qd_mux::Mode::Copy),
                    qd_mux::Action::Detach,
                    qd_mux::Action::Help,
                ];
                let root_view = (is_tab_restricted && !dead).then(|| qd_mux::Extension::RootView.into());
                for a in root_view.into_iter().chain(wanted) {
                    let found = self
                        .keymap
                        .bindings(qd_mux::Mode::Leader)
                        .find(|(_, b)| b.actions.as_slice() == std::slice::from_ref(&a))
                        .map(|(c, b)| (c.to_string(), b.label.clone()));
                    if let Some((key, label)) = found {
                        add(vec![a], via(&key), label);
                    }
                }
            }
        }
        let bound: Vec<_> = self
            .keymap
            .bindings(mode)
            .filter(|(_, b)| !b.label.is_empty())
            .map(|(c, b)| (c.to_string(), b.label.clone(), b.actions.clone()))
            .collect();
        let mut seen: Vec<String> = Vec::new();
        for (key, label, actions) in bound {
            if !seen.contains(&label) {
                seen.push(label.clone());
                add(actions, key, label);
            }
        }
        out
    }

    pub(crate) fn status_items(&self, c: &Client) -> Vec<StatusItem> {
        let mut out = Vec::new();
        if let Some(t) = c.round_trip.filter(|t| c.remote || *t >= SLOW_LINK) {
            out.push(StatusItem {
                text: format!("link {} ms", t.as_millis()),
                role: Role::BarText,
            });
        }
        let n = self.clients.values().filter(|c| c.is_attached()).count() + 1;
        if n > 1 {
            out.push(StatusItem {
                text: format!("{n} clients"),
                role: Role::BarText,
            });
        }
        if self.model.active_tab().is_some_and(|t| t.fullscreen) {
            out.push(StatusItem {
                text: "zoomed".to_owned(),
                role: Role::BarText,
            });
        }
        let errors = self.messages.unseen_errors();
        if errors > 0 {
            out.push(StatusItem {
                text: format!("\u{2717} {errors} :messages"),
                role: Role::TabBell,
            });
        }
        out.extend(self.storage.item(c.size.cols));
        out.extend(self.time_status(c.size.cols));
        out.extend(self.root_status());
        out
    }
}

/// Draws a pane's content and frame.
fn draw_pane(
    s: &mut Slot,
    p: &Placement,
    c: &mut Client,
    info: &PaneInfo,
    marks: [&str; 2],
) -> Option<(u16, u16, CursorShape)> {
    let focus = if p.focused { Focus::Focused } else { Focus::Unfocused };
    let Client { frame, theme, .. } = c;
    let mut cursor = None;
    if p.framed && PaneFrame::is_compact(p.outer) {
        Canvas { frame, theme }.clear(p.outer);
    } else if s.crashed.is_none() && !p.inner.is_empty() {
        cursor = guarded(s, |pane: &mut dyn Pane| pane.draw(frame, p.inner, theme, focus)).flatten();
        let theme_background = s.pane.screen().is_none().then(|| theme.style(Role::Background).bg);
        tint(frame, p.inner, &info.spec.look, theme_background);
    }
    if let Some(message) = &s.crashed
        && !(p.framed && PaneFrame::is_compact(p.outer))
    {
        draw_crash(&mut Canvas { frame, theme }, p.inner, message);
        cursor = None;
    }
    if p.framed {
        let exit = s.pane.terminal().and_then(|terminal| terminal.exit());
        let has_succeeded = s.crashed.is_none() && exit.is_some_and(|it| it.code == Some(0) && it.signal.is_none());
        let has_failed = s.crashed.is_some() || (s.pane.is_dead() && !has_succeeded);
        let state = match (has_failed, s.bell, p.focused) {
            (true, _, true) => FrameState::DeadFocused,
            (true, ..) => FrameState::Dead,
            (false, true, false) => FrameState::Alert,
            (false, _, true) => FrameState::Focused,
            _ => FrameState::Normal,
        };
        let status = match &s.crashed {
            Some(_) => "crashed \u{b7} r restarts".to_owned(),
            None if has_succeeded => format!("{} {}", theme.marks().done, s.pane.status()),
            None => s.pane.status(),
        };
        // When space is short, the last part is dropped first.
        let status = [status.as_str(), marks[0], marks[1]];
        let status: Vec<&str> = status.into_iter().filter(|t| !t.is_empty()).collect();
        let status = status.join(" \u{b7} ");
        let title = if p.folded {
            format!("\u{25b8} {}", info.label())
        } else {
            info.label().to_owned()
        };
        // zellij's layouts give plugins narrow sidebars: strider has 16 of 80 columns.
        let is_sidebar =
            PaneFrame::is_compact(p.outer) && s.spec.kind == qd_mux::PaneSpec::PLUGIN && !p.inner.is_empty();
        let pf = PaneFrame {
            title: &title,
            right: if is_sidebar { "" } else { &status },
            state,
            scroll: s.pane.scroll(),
            ticks: &[],
        };
        pf.draw(frame, p.outer, theme);
        if is_sidebar {
            cursor = guarded(s, |pane: &mut dyn Pane| pane.draw(frame, p.inner, theme, focus)).flatten();
        }
    } else {
        draw_dividers(frame, p, theme);
    }
    cursor
}

/// Gives cells with default colours the pane's own. In a view, the theme's background counts as default.
fn tint(frame: &mut qd_frame::Frame, area: Rect, colors: &PaneStyle, theme_background: Option<Color>) {
    let color = |c: Option<Rgb>| c.map(|Rgb(r, g, b)| Color::rgb(r, g, b));
    let (fg, bg) = (color(colors.fg), color(colors.bg));
    if fg.is_none() && bg.is_none() {
        return;
    }
    for y in area.y..area.bottom().min(frame.size().rows) {
        let row = frame.row_mut(y);
        let end = usize::from(area.right()).min(row.len());
        for cell in &mut row[usize::from(area.x).min(end)..end] {
            if let Some(fg) = fg.filter(|_| cell.fg.is_default()) {
                cell.fg = fg;
            }
            if let Some(bg) = bg.filter(|_| cell.bg.is_default() || Some(cell.bg) == theme_background) {
                cell.bg = bg;
            }
        }
    }
}

/// Draws the lines to the right of and below a frameless pane.
fn draw_dividers(frame: &mut qd_frame::Frame, p: &Placement, theme: &ResolvedTheme) {
    let role = if p.focused {
        Role::PaneFrameFocused
    } else {
        Role::PaneFrame
    };
    let style = theme.on(role, Role::Background);
    let (down, across) = match theme.glyphs() {
        Glyphs::Ascii => ('|', '-'),
        Glyphs::Unicode => ('\u{2502}', '\u{2500}'),
    };
    if p.inner.right() < p.outer.right() {
        let r = Rect::new(p.inner.right(), p.outer.y, p.outer.right() - p.inner.right(), p.outer.h);
        frame.fill(r, style.cell(qd_tty::Sym::from_char(down)));
    }
    if p.inner.bottom() < p.outer.bottom() {
        let r = Rect::new(
            p.outer.x,
            p.inner.bottom(),
            p.outer.w,
            p.outer.bottom() - p.inner.bottom(),
        );
        frame.fill(r, style.cell(qd_tty::Sym::from_char(across)));
    }
}

fn draw_crash(canvas: &mut Canvas<'_>, area: Rect, message: &str) {
    canvas.clear(area);
    let rows = canvas.paragraph(area, &format!("This pane crashed: {message}"), Role::TextError);
    let rest = Rect::new(area.x, area.y + rows, area.w, area.h - rows);
    canvas.paragraph(
        rest,
        "r restarts it. Its program keeps running, and nothing is lost.",
        Role::TextDim,
    );
}

/// Draws a read-only client's bottom line. Its screen may be smaller than the session's.
fn draw_watch_bar(c: &mut Client) {
    let area = Rect::new(0, c.size.rows.saturating_sub(1), c.size.cols, 1);
    let hints = [Hint::new("q", "leave", usize::MAX)];
    let bar = HintBar {
        mode: "WATCH",
        mode_role: Role::ModeNav,
        hints: &hints,
        right: &[],
    };
    let Client { frame, theme, .. } = c;
    bar.draw(frame, area, theme);
}

/// Shades the part of a client's screen that is outside the tab's size.
fn shade_rest(c: &mut Client, size: Size) {
    let dot = qd_tty::Sym::from_char(if c.caps.ascii { '.' } else { '\u{b7}' });
    let cell = c.theme.on(Role::TextDim, Role::Background).cell(dot);
    let (w, h) = (c.size.cols, c.size.rows);
    if w > size.cols {
        c.frame.fill(Rect::new(size.cols, 0, w - size.cols, h), cell);
    }
    if h > size.rows {
        c.frame
            .fill(Rect::new(0, size.rows, w.min(size.cols), h - size.rows), cell);
    }
}
