//! The tab bar at the top and the hint bar at the bottom. They are drawn straight into the frame, since they change
//! with every key.

use qd_frame::{Frame, Style};
use qd_tty::{Attrs, Rect};

use crate::{
    canvas::{Pen, fit, width, width16},
    theme::{Glyphs, ResolvedTheme, Role},
};

/// A clickable element of a bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum HitId {
    /// The tab with this index in [`TabBar::tabs`], or an arrow that stands for hidden tabs.
    Tab(usize),
    /// The button that opens a tab.
    NewTab,
    /// The session's name.
    Session,
    /// The mode word.
    Mode,
    /// The hint whose [`Hint::action`] is this.
    Hint(usize),
    /// The mark for hints that do not fit.
    MoreHints,
}

/// A clickable area of a bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hit {
    /// The area.
    pub rect: Rect,
    /// The element.
    pub id: HitId,
}

/// Returns the element at `x`, `y`.
#[must_use]
pub fn hit(hits: &[Hit], x: u16, y: u16) -> Option<HitId> {
    hits.iter().find(|h| h.rect.contains(x, y)).map(|h| h.id)
}

/// A tab on the tab bar.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TabItem {
    /// The displayed number, from 1.
    pub index: usize,
    /// The name.
    pub name: String,
    /// Whether it is the one that is shown.
    pub active: bool,
    /// Whether a bell rang in it since it was last shown.
    pub bell: bool,
    /// Whether it has output since it was last shown.
    pub activity: bool,
    /// Whether something in it fell silent since it was last shown.
    pub silence: bool,
    /// Whether an open incident concerns one of its panes.
    pub has_incident: bool,
}

/// The tab bar.
#[derive(Debug, Clone, Copy)]
pub struct TabBar<'a> {
    /// The session's name.
    pub session: &'a str,
    /// The tabs, left to right.
    pub tabs: &'a [TabItem],
    /// Text at the right end, dropped first when space is short.
    pub right: &'a str,
}

/// The name widths to try, widest first, before tabs are hidden.
const NAME_WIDTHS: [usize; 4] = [32, 20, 14, 9];

impl TabItem {
    fn marks(&self, theme: &ResolvedTheme) -> [Option<(&'static str, Role)>; 4] {
        let m = theme.marks();
        [
            self.has_incident.then_some((m.failed, Role::TabBell)),
            self.bell.then_some((m.bell, Role::TabBell)),
            self.activity.then_some((m.activity, Role::TabActivity)),
            self.silence.then_some((m.silence, Role::TabActivity)),
        ]
    }

    /// Returns its width with a name of at most `name` columns: ` 1 shell ! `.
    fn cols(&self, name: usize, theme: &ResolvedTheme) -> usize {
        let marks = self.marks(theme).iter().flatten().count();
        let name = width(&self.name).min(name);
        2 + width(&self.index.to_string()) + usize::from(name > 0) + name + 2 * marks
    }

    fn draw(&self, pen: &mut Pen<'_>, name: usize, theme: &ResolvedTheme) -> Rect {
        let style = theme.style(if self.active {
            Role::TabActive
        } else {
            Role::TabInactive
        });
        // With almost no space, only the number is drawn.
        let start = if pen.room() >= 3 {
            pen.put(" ", style)
        } else {
            Rect::new(pen.x, pen.y(), 0, 1)
        };
        pen.put(&self.index.to_string(), style);
        let shown = theme.text(&self.name);
        let shown = fit(&shown, name, theme.marks().ellipsis);
        if !shown.is_empty() {
            pen.put(" ", style);
            pen.put(&shown, style);
        }
        for (mark, role) in self.marks(theme).into_iter().flatten() {
            let mut s = theme.style(role);
            if self.active {
                s = Style {
                    attrs: style.attrs | s.attrs,
                    ..style
                };
            }
            pen.put(" ", style);
            pen.put(mark, s);
        }
        pen.put(" ", style);
        Rect::new(start.x, start.y, pen.x - start.x, 1)
    }
}

impl TabBar<'_> {
    /// Draws the bar on the first row of `area` and returns its clickable areas.
    pub fn draw(&self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme) -> Vec<Hit> {
        let mut hits = Vec::new();
        if area.is_empty() {
            return hits;
        }
        let area = Rect { h: 1, ..area };
        frame.fill(area, theme.blank(Role::BarBackground));
        let tabs = self.tabs;
        let active = tabs.iter().position(|t| t.active).unwrap_or(0);
        let need: usize = tabs.get(active).map_or(0, |t| t.cols(9, theme));
        let mut pen = Pen::new(frame, theme, area, area.y);
        if usize::from(area.w) >= need + 8 && !self.session.is_empty() {
            let shown = theme.text(self.session);
            let shown = fit(
                &shown,
                usize::from(area.w).saturating_sub(need + 4).min(24),
                theme.marks().ellipsis,
            );
            let rect = pen.put(&format!(" {shown} "), theme.style(Role::BarSession));
            hits.push(Hit {
                rect,
                id: HitId::Session,
            });
            pen.put(" ", theme.style(Role::BarBackground));
        }
        let plan = Plan::new(tabs, active, pen.room().into(), theme);
        let dim = theme.style(Role::TabInactive);
        if let Some(hidden) = plan.range.start.checked_sub(1).filter(|_| pen.room() >= 5) {
            let (text, role) = arrow(Side::Left, &tabs[..=hidden], theme);
            let rect = pen.put(&text, theme.style(role));
            hits.push(Hit {
                rect,
                id: HitId::Tab(hidden),
            });
        }
        for i in plan.range.clone() {
            let Some(tab) = tabs.get(i) else { break };
            let rect = tab.draw(&mut pen, plan.name, theme);
            hits.push(Hit {
                rect,
                id: HitId::Tab(i),
            });
        }
        if plan.range.end < self.tabs.len() {
            let (text, role) = arrow(Side::Right, &tabs[plan.range.end..], theme);
            let rect = pen.put(&text, theme.style(role));
            hits.push(Hit {
                rect,
                id: HitId::Tab(plan.range.end),
            });
        } else if pen.room() >= 3 {
            let rect = pen.put(" + ", dim);
            hits.push(Hit {
                rect,
                id: HitId::NewTab,
            });
        }
        let right = theme.text(self.right);
        let w = width16(&right);
        if w > 0 && pen.room() >= w.saturating_add(3) {
            let x = area.right().saturating_sub(w + 1);
            pen.at(x).put(&right, theme.style(Role::BarText));
        }
        hits.retain(|h| !h.rect.is_empty());
        hits
    }
}

/// The end of the bar at which tabs are hidden.
#[derive(Clone, Copy)]
enum Side {
    Left,
    Right,
}

/// Returns the arrow that stands for hidden tabs. The mark of an incident in one of them is on its outer side.
fn arrow(side: Side, hidden: &[TabItem], theme: &ResolvedTheme) -> (String, Role) {
    let marks = theme.marks();
    match (side, hidden.iter().any(|tab| tab.has_incident)) {
        _ if hidden.is_empty() => (String::new(), Role::TabInactive),
        (Side::Left, false) => (marks.more_left.to_owned(), Role::TabInactive),
        (Side::Right, false) => (marks.more_right.to_owned(), Role::TabInactive),
        (Side::Left, true) => (format!("{} {}", marks.failed, marks.more_left), Role::TabBell),
        (Side::Right, true) => (format!("{} {}", marks.more_right, marks.failed), Role::TabBell),
    }
}

/// Which tabs are shown, and how wide their names may be.
struct Plan {
    range: std::ops::Range<usize>,
    name: usize,
}

impl Plan {
    fn new(tabs: &[TabItem], active: usize, room: usize, theme: &ResolvedTheme) -> Self {
        for name in NAME_WIDTHS {
            if tabs.iter().map(|t| t.cols(name, theme)).sum::<usize>() <= room {
                return Self {
                    range: 0..tabs.len(),
                    name,
                };
            }
        }
        // Some have to hide: keep the active one, then its neighbours in turn while they fit.
        let [.., narrow] = NAME_WIDTHS;
        let cols = |i: usize| tabs.get(i).map_or(0, |t| t.cols(narrow, theme));
        let (mut start, mut end) = (active, (active + 1).min(tabs.len()));
        let mut used = cols(active);
        let arrows = |start: usize, end: usize| {
            let (left, _) = arrow(Side::Left, &tabs[..start], theme);
            let (right, _) = arrow(Side::Right, &tabs[end..], theme);
            width(&left) + width(&right)
        };
        loop {
            let mut grown = false;
            if end < tabs.len() && used + cols(end) + arrows(start, end + 1) <= room {
                used += cols(end);
                end += 1;
                grown = true;
            }
            if start > 0 && used + cols(start - 1) + arrows(start - 1, end) <= room {
                used += cols(start - 1);
                start -= 1;
                grown = true;
            }
            if !grown {
                break;
            }
        }
        let fixed = tabs.get(active).map_or(0, |t| t.cols(0, theme)) + arrows(start, end) + 1;
        let name = if end - start <= 1 {
            room.saturating_sub(fixed).min(NAME_WIDTHS[0])
        } else {
            narrow
        };
        Self {
            range: start..end,
            name,
        }
    }
}

/// Whether a hint can be used now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum HintState {
    /// Available.
    #[default]
    Ready,
    /// Unavailable: dimmed and struck through.
    Disabled,
}

/// A key and its label.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Hint {
    /// The key, as displayed.
    pub key: String,
    /// The action, in a word or two.
    pub label: String,
    /// The caller's identifier.
    pub action: usize,
    /// Whether it can be used now.
    pub state: HintState,
}

impl Hint {
    /// Creates an available hint.
    #[must_use]
    pub fn new(key: impl Into<String>, label: impl Into<String>, action: usize) -> Self {
        Self {
            key: key.into(),
            label: label.into(),
            action,
            state: HintState::Ready,
        }
    }
}

/// Text at the right end of the hint bar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusItem {
    /// The text.
    pub text: String,
    /// The role.
    pub role: Role,
}

/// Returns the word that the screen shows for a mode's name in capitals.
#[must_use]
pub fn mode_label(mode: &str) -> &str {
    match mode {
        "RAW" => "TERMINAL",
        "NAV" => "VIEW",
        other => other,
    }
}

/// The hint bar.
#[derive(Debug, Clone, Copy)]
pub struct HintBar<'a> {
    /// The mode's name, which is shown as its [`mode_label`].
    pub mode: &'a str,
    /// The mode's role; see [`Role::for_mode`].
    pub mode_role: Role,
    /// The hints, the most useful first.
    pub hints: &'a [Hint],
    /// The status items, the most important last.
    pub right: &'a [StatusItem],
}

impl HintBar<'_> {
    /// Draws the bar on the first row of `area` and returns its clickable areas.
    ///
    /// When space is short, status items are dropped from the left until they take at most half of it and leave room
    /// for two hints. Then hints are dropped from the right. A last item with [`Role::TextWarn`] outlasts all hints,
    /// and alerts ([`Role::TabBell`]) outlast that.
    pub fn draw(&self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme) -> Vec<Hit> {
        let mut hits = Vec::new();
        if area.is_empty() {
            return hits;
        }
        let area = Rect { h: 1, ..area };
        frame.fill(area, theme.blank(Role::BarBackground));
        let mut pen = Pen::new(frame, theme, area, area.y);
        let mode = mode_label(self.mode);
        let word = if usize::from(area.w) >= width(mode) + 2 {
            format!(" {mode} ")
        } else {
            mode.into()
        };
        let rect = pen.put(&word, theme.style(self.mode_role));
        hits.push(Hit { rect, id: HitId::Mode });

        let room = usize::from(pen.room());
        let wanted: usize = self.hints.iter().map(|h| hint_cols(h, theme)).sum();
        // At most half of the line, and not at the cost of the first hints.
        let first: usize = self.hints.iter().take(2).map(|h| hint_cols(h, theme)).sum::<usize>() + 4;
        let most = room
            .saturating_sub(wanted)
            .max(room.saturating_sub(first).min(room / 2));
        let right = &visible_status(self.right, most, room, theme);
        let left = room.saturating_sub(status_cols(right, theme));
        self.draw_hints(&mut pen, left, theme, &mut hits);

        let x = area
            .right()
            .saturating_sub(u16::try_from(status_cols(right, theme).min(room)).unwrap_or(u16::MAX));
        let mut pen = pen.at(x);
        for (i, item) in right.iter().enumerate() {
            pen.put(if i == 0 { " " } else { "  " }, theme.style(Role::BarBackground));
            pen.put(&item.text, theme.on(item.role, Role::BarBackground));
        }
        hits.retain(|h| !h.rect.is_empty());
        hits
    }

    fn draw_hints(&self, pen: &mut Pen<'_>, mut room: usize, theme: &ResolvedTheme, hits: &mut Vec<Hit>) {
        for (i, hint) in self.hints.iter().enumerate() {
            let cols = hint_cols(hint, theme);
            let (remaining, later) = (&self.hints[i..], &self.hints[i + 1..]);
            let rest_fits = remaining.iter().map(|h| hint_cols(h, theme)).sum::<usize>() <= room;
            // A narrow bar shows its first hint rather than the key for the others.
            let mark = more_mark(if i == 0 { &[] } else { later }, theme);
            if cols + width(mark) + 2 > room && !rest_fits {
                let marks = [more_mark(remaining, theme), more_mark(&[], theme)];
                if let Some(mark) = marks.into_iter().find(|mark| width(mark) + 2 <= room) {
                    pen.put("  ", theme.style(Role::BarBackground));
                    let rect = pen.put(mark, theme.style(Role::HintKey));
                    hits.push(Hit {
                        rect,
                        id: HitId::MoreHints,
                    });
                }
                return;
            }
            let (key, label) = match hint.state {
                HintState::Ready => (Role::HintKey, Role::HintLabel),
                HintState::Disabled => (Role::HintDisabled, Role::HintDisabled),
            };
            pen.put("  ", theme.style(Role::BarBackground));
            let at = pen.x;
            let y = pen.put(&hint.key, theme.style(key)).y;
            if !hint.label.is_empty() {
                let mut gap = theme.style(label);
                gap.attrs -= Attrs::STRIKE;
                pen.put(" ", gap);
                pen.put(&hint.label, theme.style(label));
            }
            room -= cols;
            if hint.state == HintState::Ready {
                hits.push(Hit {
                    rect: Rect::new(at, y, pen.x - at, 1),
                    id: HitId::Hint(hint.action),
                });
            }
        }
    }
}

/// Returns the status items that fit in `room` columns, of which ordinary ones may take `share`. The last alert always stays.
fn visible_status(items: &[StatusItem], share: usize, room: usize, theme: &ResolvedTheme) -> Vec<StatusItem> {
    let badge = items.last().filter(|item| item.role == Role::TextWarn);
    let urgency = |item: &StatusItem| 2 * u8::from(item.role == Role::TabBell) + u8::from(Some(item) == badge);
    let mut items = items.to_vec();
    while let Some((index, least)) = items.iter().enumerate().min_by_key(|(_, item)| urgency(item)) {
        let ordinary = Vec::from_iter(items.iter().filter(|item| urgency(item) == 0).cloned());
        let fits = status_cols(&ordinary, theme) <= share && status_cols(&items, theme) <= room;
        if fits || items.len() == 1 && least.role == Role::TabBell {
            break;
        }
        items.remove(index);
    }
    items
}

/// Returns the mark for hints that do not fit. It names `?` only where that key lists them.
fn more_mark(hidden: &[Hint], theme: &ResolvedTheme) -> &'static str {
    if hidden.iter().any(|hint| hint.key == "?") {
        "? more"
    } else if theme.glyphs() == Glyphs::Ascii {
        "..."
    } else {
        theme.marks().ellipsis
    }
}

/// The columns of a hint with the gap before it.
fn hint_cols(h: &Hint, theme: &ResolvedTheme) -> usize {
    2 + width(&theme.text(&h.key)) + usize::from(!h.label.is_empty()) + width(&theme.text(&h.label))
}

/// The columns of the status items, with a blank on either side and two between them.
fn status_cols(items: &[StatusItem], theme: &ResolvedTheme) -> usize {
    if items.is_empty() {
        return 0;
    }
    items.iter().map(|i| 2 + width(&theme.text(&i.text))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incidents_are_marked_on_shown_and_hidden_tabs() {
        let theme = ResolvedTheme::new(
            &crate::Theme::builtin("mono").unwrap(),
            qd_frame::ColorDepth::Mono,
            Glyphs::Unicode,
        );
        let tabs = Vec::from_iter((1..=9).map(|index| TabItem {
            index,
            name: "service".to_owned(),
            active: index == 5,
            has_incident: [1, 6].contains(&index),
            ..TabItem::default()
        }));
        let bar = TabBar {
            session: "",
            tabs: &tabs,
            right: "",
        };
        let mut frame = Frame::new(qd_tty::Size::new(60, 1));
        bar.draw(&mut frame, Rect::new(0, 0, 60, 1), &theme);
        assert_eq!(
            frame.to_text().trim_end(),
            "✗ ‹ 4 service  5 service  6 service ✗  7 service ›"
        );
    }

    #[test]
    fn a_badge_never_hides_an_alert() {
        let theme = ResolvedTheme::new(
            &crate::Theme::builtin("mono").unwrap(),
            qd_frame::ColorDepth::Mono,
            Glyphs::Unicode,
        );
        let right = [
            ("! failing requests", Role::TabBell),
            ("LIVE", Role::BarText),
            ("# ROOT", Role::TextWarn),
        ];
        let right = right.map(|(text, role)| StatusItem {
            text: text.to_owned(),
            role,
        });
        let hints = vec![Hint::new("Enter", "details", 0); 9];
        for cols in 9..200 {
            let mut frame = Frame::new(qd_tty::Size::new(cols, 1));
            let bar = HintBar {
                mode: "NAV",
                mode_role: Role::ModeNav,
                hints: &hints,
                right: &right,
            };
            bar.draw(&mut frame, Rect::new(0, 0, cols, 1), &theme);
            let text = frame.to_text();
            assert!(
                text.starts_with(" VIEW ") && text.contains(if cols < 26 { "!" } else { "! failing requests" }),
                "{text}"
            );
            assert_eq!(text.contains("# ROOT"), cols >= 34, "{text}");
        }
    }
}
