//! Composes each client's frame, redrawing only the panes that changed. The painter then sends the diff. Frames follow
//! the configured rate, except the first after an idle period. A key's echo is drawn at once and alone, so that it does
//! not wait for a flood in another pane.

mod bars;
mod guide;
mod key_menu;
mod leader_hints;
mod pace;
mod pane;
mod toasts;

use std::{
    collections::{BTreeMap, HashMap},
    ops::Range,
    time::{Duration, Instant},
};

use qd_frame::{Frame, Painter};
use qd_kit::Canvas;
use qd_mux::{Model, PaneId};
use qd_proto::Capabilities;
use qd_tty::{Rect, Size};
use qd_ui::{
    Glyphs, ResolvedTheme, Role, Theme,
    bars::{Hint, HintBar, TabBar},
};

use crate::{
    chrome::Chrome,
    clients::{Boost, Client, Connection},
    event_loop::Timeout,
    panes::Panes,
    record::Records,
    settings::Settings,
};
pub(crate) use bars::{Bars, clients_status, status_items};
use pace::FrameLimiter;

const ALL_ROWS: Range<u16> = 0..u16::MAX;
/// A narrower strip beside the tab cannot hold a sentence.
const MIN_NOTICE_COLUMNS: u16 = 16;

/// The screens of the attached clients.
#[derive(Default)]
pub(crate) struct Renderer(BTreeMap<u32, Screen>);

impl Renderer {
    pub(crate) fn add(&mut self, id: u32, client: &Client, settings: &Settings) {
        let screen = Screen::new(client.size(), client.caps(), client.is_interactive(), settings);
        self.0.insert(id, screen);
    }

    pub(crate) fn remove(&mut self, id: u32) {
        self.0.remove(&id);
    }

    pub(crate) fn screen(&mut self, id: u32) -> Option<&mut Screen> {
        self.0.get_mut(&id)
    }

    pub(crate) fn set_theme(&mut self, theme: &Theme) {
        for screen in self.0.values_mut() {
            (screen.theme, screen.drawn_chrome) = (resolve(theme, screen.caps), 0);
        }
    }

    /// Takes on a client's size and capabilities, and resends everything.
    pub(crate) fn reset(&mut self, id: u32, client: &Client, theme: &Theme) {
        let Some(screen) = self.screen(id) else { return };
        (screen.caps, screen.theme, screen.drawn_chrome) = (client.caps(), resolve(theme, client.caps()), 0);
        screen.frame.resize(client.size());
        screen.painter.set_caps(screen.caps.paint);
        screen.painter.invalidate();
    }
}

fn resolve(theme: &Theme, caps: Capabilities) -> ResolvedTheme {
    let glyphs = if caps.ascii { Glyphs::Ascii } else { Glyphs::Unicode };
    ResolvedTheme::new(theme, caps.paint.depth, glyphs)
}

impl Bars {
    /// Puts the hint for `q` first, where a narrow bar does not drop it.
    pub(crate) fn offer_quit(&mut self, label: &str) {
        if !self.hints.is_empty() && self.hints.iter().all(|hint| hint.key != "q") {
            self.hints.retain(|hint| hint.label != label);
            self.hints.insert(0, Hint::new("q", label, usize::MAX));
        }
    }
}

/// One client's last frame.
pub(crate) struct Screen {
    caps: Capabilities,
    is_interactive: bool,
    /// Whether the tab was larger than the screen when the chrome was last drawn.
    is_cropped: bool,
    frame: Frame,
    painter: Painter,
    theme: ResolvedTheme,
    pace: FrameLimiter,
    /// The generations of the panes and of the chrome in `frame`, and the round trip that it shows.
    drawn: HashMap<PaneId, u64>,
    drawn_chrome: u64,
    drawn_round_trip: Option<Duration>,
    /// The rows of `frame` that hold toasts. They are chosen whenever the chrome is drawn.
    toast_rows: Vec<Rect>,
    /// The last title sent to the terminal.
    title: String,
}

/// A frame whose panes have been drawn.
pub(crate) struct Composed {
    /// The rows that may have changed.
    rows: Range<u16>,
    /// Whether everything was cleared, so that [`Screen::draw_chrome`] must follow.
    pub(crate) is_whole: bool,
}

impl Screen {
    fn new(size: Size, caps: Capabilities, is_interactive: bool, settings: &Settings) -> Self {
        Self {
            caps,
            is_interactive,
            is_cropped: false,
            frame: Frame::new(size),
            painter: Painter::new(caps.paint),
            theme: resolve(settings.theme(), caps),
            pace: FrameLimiter::new(settings.config().frame_rate.into(), Instant::now()),
            drawn: HashMap::new(),
            drawn_chrome: 0,
            drawn_round_trip: None,
            toast_rows: Vec::new(),
            title: String::new(),
        }
    }

    /// Returns the part of the screen that the tab covers.
    fn area(&self, model: &Model) -> Rect {
        Rect::new(0, 0, model.size().cols, model.size().rows).intersect(self.frame.area())
    }

    /// Returns the kind of frame to send now, if any. Limits `timeout` to when a delayed one is due.
    pub(crate) fn next_frame(
        &mut self,
        client: &Client,
        now: Instant,
        model: &Model,
        panes: &Panes,
        chrome: &Chrome,
        timeout: &mut Timeout,
    ) -> Option<Boost> {
        if std::mem::replace(&mut self.drawn_round_trip, client.round_trip_shown()) != self.drawn_round_trip {
            self.drawn_chrome = 0;
        }
        let mut next = (self.drawn_chrome != chrome.generation() || client.has_extra()).then_some(Boost::No);
        for p in model.placements() {
            let Some(slot) = panes.get(p.pane) else { continue };
            if self.drawn.get(&p.pane) == Some(&slot.generation(panes.epoch())) {
                continue;
            }
            if let Some(left) = slot.sync_delay(now) {
                timeout.limit(left);
            } else if slot.is_echoing(now) && !chrome.has_overlay() {
                next = Some(Boost::Yes);
                break;
            } else {
                next = Some(Boost::No);
            }
        }
        // An acknowledgement, or room in the socket, wakes the loop.
        let boost = next.filter(|boost| client.may_send(*boost))?;
        if boost == Boost::No {
            self.pace.take(now).map_err(|wait| timeout.limit(wait)).ok()?;
        }
        Some(boost)
    }

    /// Draws the panes that have changed, for the current client, whose ID is `client`.
    pub(crate) fn draw_panes(
        &mut self,
        (boost, now): (Boost, Instant),
        client: Option<u32>,
        model: &Model,
        panes: &mut Panes,
        records: &mut Records,
        chrome: &Chrome,
    ) -> Composed {
        let (placements, epoch) = (model.placements(), panes.epoch());
        // A menu's popup, and a bar that lies over a full-screen pane, must be redrawn with the panes.
        let overlaps = |bar: Rect| !bar.intersect(model.area()).is_empty();
        let is_covered = chrome.has_overlay() || model.mode().is_menu() || model.bottom_bar().is_some_and(overlaps);
        let is_whole = self.drawn_chrome != chrome.generation() || is_covered;
        if is_whole {
            self.frame.clear();
            self.drawn.clear();
            if placements.is_empty() {
                self.frame.fill(self.frame.area(), self.theme.blank(Role::Background));
            }
        }
        // The redrawn areas. Floating panes over them must be redrawn too.
        let mut below: Vec<Rect> = Vec::new();
        let has_own_bar = !self.is_interactive || self.is_cropped;
        let mut changed = (is_whole || chrome.has_toasts() || has_own_bar).then_some(ALL_ROWS);
        let has_floats = placements.iter().any(|p| p.floating);
        for (i, p) in placements.iter().enumerate() {
            let (Some(slot), Some(info)) = (panes.get(p.pane), model.pane(p.pane)) else {
                continue;
            };
            let (drawn, generation) = (self.drawn.get(&p.pane).copied(), slot.generation(epoch));
            let must_wait =
                !is_whole && (slot.sync_delay(now).is_some() || boost == Boost::Yes && !slot.is_echoing(now));
            let is_spoilt = p.floating && below.iter().any(|area| !area.intersect(p.outer).is_empty());
            if (drawn == Some(generation) || must_wait) && !is_spoilt {
                continue;
            }
            below.extend(has_floats.then_some(p.outer));
            let is_pinned = p.floating && model.active_tab().is_some_and(|tab| tab.is_pinned(p.pane));
            let marks = match (is_pinned, model.group().contains(&p.pane)) {
                (true, true) => "pinned \u{b7} marked",
                (true, false) => "pinned",
                (false, true) => "marked",
                (false, false) => "",
            };
            let is_rewound = records.is_rewound(p.pane, client, model);
            let marks = [records.time_mark(p.pane, client, model, panes), marks];
            let has_bell = !is_rewound && panes.marks(p.pane).bell;
            let Some(slot) = panes.get_mut(p.pane) else { continue };
            let has_rest = !is_rewound && !is_spoilt && drawn == Some(generation - 1);
            let partial = has_rest
                .then(|| pane::draw_damage(slot, p, &mut self.frame, info))
                .flatten();
            let (rows, cursor) = partial.unwrap_or_else(|| {
                let shown = records.still(p.pane).filter(|_| is_rewound).unwrap_or(&mut *slot);
                let canvas = Canvas {
                    frame: &mut self.frame,
                    theme: &self.theme,
                };
                (ALL_ROWS, pane::draw_pane(shown, p, canvas, info, marks, has_bell))
            });
            changed = Some(if changed.is_none() { rows } else { ALL_ROWS });
            self.drawn.insert(p.pane, slot.generation(epoch));
            if p.focused {
                let is_hidden = |x, y| placements[i + 1..].iter().any(|p| p.outer.contains(x, y));
                self.frame.set_cursor(cursor.filter(|(x, y, _)| !is_hidden(*x, *y)));
            }
        }
        Composed {
            rows: changed.unwrap_or(ALL_ROWS),
            is_whole,
        }
    }

    /// Draws the bars and the top overlay. Returns the sequence that sets the terminal's title, if that has changed.
    pub(crate) fn draw_chrome(&mut self, bars: Bars, model: &Model, chrome: &mut Chrome) -> Option<String> {
        self.draw_guide(model, chrome);
        let area = self.area(model);
        self.is_cropped = area.w < model.size().cols || area.h < model.size().rows;
        let tab_bar = TabBar {
            session: &bars.session,
            tabs: &bars.tabs,
            right: "",
        };
        let mut menu_area = model.area().intersect(area);
        menu_area.h = model
            .bottom_bar()
            .map_or(0, |bar| bar.y.saturating_sub(menu_area.y))
            .min(menu_area.h);
        let is_menu_whole = bars.menu.as_ref().is_some_and(|menu| menu.fits(menu_area, &self.theme));
        let hint_bar = HintBar {
            mode: bars.mode,
            mode_role: Role::for_mode(bars.mode),
            hints: if is_menu_whole { &bars.menu_hints } else { &bars.hints },
            right: &bars.status,
        };
        let (frame, theme) = (&mut self.frame, &self.theme);
        let [top, bottom] = [model.tab_bar(), model.bottom_bar()].map(|row| Some(row?.intersect(area)));
        let tab_hits = top.map(|row| tab_bar.draw(frame, row, theme));
        let hint_hits = bottom.map(|row| hint_bar.draw(frame, row, theme));
        let menu_hits = bars.menu.as_ref().map(|menu| menu.draw(frame, menu_area, theme));
        let hint_hits = self
            .draw_tip(tab_hits.as_deref().unwrap_or_default(), &bars, model, chrome)
            .or(hint_hits);
        self.drawn_chrome = chrome.generation();
        self.shade_rest(model.size());
        if let Some(notice) = &bars.size_notice {
            self.draw_beside_tab(notice, model.size());
        }
        let mut border = toasts::bottom_border(&model.placements(), model.area().intersect(area));
        if let Some(top) = chrome.top() {
            let uncovered = border.map(|row| self.frame.row(row.y).to_vec());
            self.frame.set_cursor(None);
            top.draw(area, &mut self.frame, &self.theme);
            // An overlay that reaches the border row has its own content there.
            border = border.filter(|row| uncovered.as_deref() == Some(self.frame.row(row.y)));
        }
        let hint_hits = self.reserve_toast_rows(border, &bars, model, chrome).or(hint_hits);
        // Read-only clients cannot click, and a bar that is not drawn takes no clicks.
        if self.is_interactive {
            let (tab_hits, hint_hits) = (tab_hits.unwrap_or_default(), hint_hits.unwrap_or_default());
            let hint_hits = [hint_hits, menu_hits.unwrap_or_default()].concat();
            chrome.mouse().set_hits(tab_hits, hint_hits, bars.actions);
        }
        (std::mem::replace(&mut self.title, bars.title) != self.title).then(|| format!("\x1b]2;{}\x1b\\", self.title))
    }

    /// Shades the part of the screen that is outside the tab's size.
    fn shade_rest(&mut self, tab: Size) {
        let dot = qd_tty::Sym::from_char(if self.caps.ascii { '.' } else { '\u{b7}' });
        let cell = self.theme.on(Role::TextDim, Role::Background).cell(dot);
        let Size { cols, rows } = self.frame.size();
        if cols > tab.cols {
            self.frame.fill(Rect::new(tab.cols, 0, cols - tab.cols, rows), cell);
        }
        if rows > tab.rows {
            self.frame
                .fill(Rect::new(0, tab.rows, cols.min(tab.cols), rows - tab.rows), cell);
        }
    }

    /// Draws a text in the shaded part: below the tab, or else to its right.
    fn draw_beside_tab(&mut self, text: &str, tab: Size) {
        let Size { cols, rows } = self.frame.size();
        let below = Rect::new(
            1,
            tab.rows + 1,
            cols.saturating_sub(2),
            rows.saturating_sub(tab.rows + 1),
        );
        let right = Rect::new(
            tab.cols + 2,
            1,
            cols.saturating_sub(tab.cols + 3),
            rows.saturating_sub(1),
        );
        let height = |area: &Rect| u16::try_from(qd_ui::wrap(text, area.w.into()).len()).unwrap_or(u16::MAX);
        let has_room = |area: &Rect| area.w >= MIN_NOTICE_COLUMNS && height(area) <= area.h;
        if let Some(mut area) = [below, right].into_iter().find(has_room) {
            area.h = height(&area);
            let (frame, theme) = (&mut self.frame, &self.theme);
            let mut canvas = Canvas { frame, theme };
            canvas.clear(area);
            canvas.paragraph(area, text, Role::TextInfo);
        }
    }

    /// Draws the toasts, and sends what differs from the last frame.
    pub(crate) fn send(&mut self, composed: Composed, client: &mut Client, chrome: &Chrome) -> Connection {
        // A pane that was redrawn has also redrawn its border.
        let toasts = chrome.visible_toasts();
        toasts.draw(&self.toast_rows, &mut self.frame, &self.theme);
        // The screen of a read-only or dormant client may be smaller than the tab, whose own bar is then cut off.
        let own_bar = if self.is_interactive {
            self.is_cropped
                .then_some(("IDLE", "any key", "fits the tab to this terminal again"))
        } else {
            Some(("WATCH", "q", "leave"))
        };
        if let Some((mode, key, label)) = own_bar {
            let (size, hints) = (self.frame.size(), [Hint::new(key, label, usize::MAX)]);
            let bar = HintBar {
                mode,
                mode_role: Role::ModeNav,
                hints: &hints,
                right: &[],
            };
            let last_row = Rect::new(0, size.rows.saturating_sub(1), size.cols, 1);
            bar.draw(&mut self.frame, last_row, &self.theme);
        }
        client.send_frame(|out| {
            self.painter.paint_rows(&self.frame, composed.rows, out);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{panes::tests::placeholders, settings::tests::settings};

    #[test]
    fn only_a_changed_pane_is_drawn_again() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, mut chrome) = (settings(dir.path(), ""), Chrome::new());
        let (model, mut panes) = placeholders(&settings, &["first", "second"]);
        let mut records = Records::new(panes.registry(), &settings);
        let mut screen = Screen::new(Size::new(90, 24), Capabilities::default(), true, &settings);
        let mut draw = |screen: &mut Screen, panes: &mut Panes| {
            let composed = screen.draw_panes((Boost::No, Instant::now()), None, &model, panes, &mut records, &chrome);
            let bars = composed
                .is_whole
                .then(|| Bars::new(Vec::new(), None, &model, panes, &records, &settings, &chrome));
            bars.and_then(|bars| screen.draw_chrome(bars, &model, &mut chrome))
        };
        assert_eq!(
            draw(&mut screen, &mut panes).unwrap(),
            "\x1b]2;test \u{2014} second\x1b\\"
        );
        let has_pane = |screen: &Screen| screen.frame.to_text().contains("placeholder");
        assert!(has_pane(&screen));

        screen.frame.clear();
        panes.touch(PaneId(1));
        assert!(draw(&mut screen, &mut panes).is_none() && !has_pane(&screen));
        panes.touch(PaneId(2));
        assert!(draw(&mut screen, &mut panes).is_none() && has_pane(&screen));
    }
}
