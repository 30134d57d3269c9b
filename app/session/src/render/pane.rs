//! Draws one pane: its content, its frame, and its crash.

use std::ops::Range;

use qd_frame::Frame;
use qd_kit::Canvas;
use qd_mux::{PaneInfo, PaneStyle, Placement, Rgb};
use qd_pane::{Cursor, Focus};
use qd_tty::{Color, Rect};
use qd_ui::{
    Glyphs, ResolvedTheme, Role,
    pane_frame::{FrameState, PaneFrame},
};

use crate::panes::Slot;

/// Draws only the changed rows of a terminal over its previous generation. Returns those rows of the frame, and the cursor.
pub(super) fn draw_damage(
    s: &mut Slot,
    p: &Placement,
    frame: &mut Frame,
    info: &PaneInfo,
) -> Option<(Range<u16>, Cursor)> {
    let rows = s.damage()?;
    let is_shown = s.crash().is_none() && rows.end <= p.inner.h && !(p.framed && PaneFrame::is_compact(p.outer));
    if !(is_shown && p.focused) {
        return None;
    }
    let area = Rect::new(p.inner.x, p.inner.y + rows.start, p.inner.w, rows.end - rows.start);
    let cursor = s.guarded(|pane| Some(pane.terminal()?.draw_rows(frame, p.inner, rows)))??;
    tint(frame, area, &info.spec.look, None);
    Some((area.y..area.bottom(), cursor))
}

/// Draws a pane's content and frame.
pub(super) fn draw_pane(
    s: &mut Slot,
    p: &Placement,
    Canvas { frame, theme }: Canvas<'_>,
    info: &PaneInfo,
    marks: [&str; 2],
    has_bell: bool,
) -> Cursor {
    let focus = if p.focused { Focus::Focused } else { Focus::Unfocused };
    let mut cursor = None;
    if p.folded && s.is_native() {
        // A view collects its data while it draws, and its title line summarises that.
        let mut hidden = Frame::new(p.content);
        let area = hidden.area();
        s.guarded(|pane| pane.draw(&mut hidden, area, theme, Focus::Unfocused));
    }
    if p.framed && PaneFrame::is_compact(p.outer) {
        Canvas { frame, theme }.clear(p.outer);
    } else if s.crash().is_none() && !p.inner.is_empty() {
        cursor = s.with_shown(|pane| pane.draw(frame, p.inner, theme, focus)).flatten();
        let theme_background = s.screen().is_none().then(|| theme.style(Role::Background).bg);
        tint(frame, p.inner, &info.spec.look, theme_background);
    }
    if let Some(message) = s.crash()
        && !(p.framed && PaneFrame::is_compact(p.outer))
    {
        draw_crash(&mut Canvas { frame, theme }, p.inner, message);
        cursor = None;
    }
    if p.framed {
        let exit = s.terminal().and_then(|terminal| terminal.exit());
        let has_succeeded = s.crash().is_none() && exit.is_some_and(|it| it.code == Some(0) && it.signal.is_none());
        let has_failed = s.crash().is_some() || (s.pane().is_dead() && !has_succeeded);
        let state = match (has_failed, has_bell, p.focused) {
            (true, _, true) => FrameState::DeadFocused,
            (true, ..) => FrameState::Dead,
            (false, true, false) => FrameState::Alert,
            (false, _, true) => FrameState::Focused,
            _ => FrameState::Normal,
        };
        let status = match s.crash() {
            Some(_) => "crashed \u{b7} r restarts".to_owned(),
            None if has_succeeded => format!("{} {}", theme.marks().done, s.pane().status()),
            None => s.shown().status(),
        };
        // When space is short, the last part is dropped first.
        let status = [status.as_str(), marks[0], marks[1]];
        let status: Vec<&str> = status.into_iter().filter(|t| !t.is_empty()).collect();
        let status = status.join(" \u{b7} ");
        let mut title = s.frame_title(info.label());
        if p.folded {
            title.insert_str(0, "\u{25b8} ");
        }
        // zellij's layouts give plugins narrow sidebars: strider has 16 of 80 columns.
        let is_sidebar =
            PaneFrame::is_compact(p.outer) && s.spec().kind == qd_mux::PaneSpec::PLUGIN && !p.inner.is_empty();
        let pf = PaneFrame {
            title: &title,
            right: if is_sidebar { "" } else { &status },
            state,
            scroll: s.shown().scrollback().scroll(),
            ticks: &[],
        };
        if p.folded && state == FrameState::Normal && qd_pane::companions::Role::from_spec(&info.spec).is_some() {
            crate::companions::draw_folded(&mut Canvas { frame, theme }, p.outer, &title, &status);
        } else {
            pf.draw(frame, p.outer, theme);
        }
        if is_sidebar {
            cursor = s.with_shown(|pane| pane.draw(frame, p.inner, theme, focus)).flatten();
        }
    } else {
        draw_dividers(frame, p, theme);
    }
    cursor
}

/// Gives cells with default colours the pane's own. In a view, the theme's background counts as default.
fn tint(frame: &mut Frame, area: Rect, colors: &PaneStyle, theme_background: Option<Color>) {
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
fn draw_dividers(frame: &mut Frame, p: &Placement, theme: &ResolvedTheme) {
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
        let top = p.inner.bottom();
        let r = Rect::new(p.outer.x, top, p.outer.w, p.outer.bottom() - top);
        frame.fill(r, style.cell(qd_tty::Sym::from_char(across)));
    }
}

fn draw_crash(canvas: &mut Canvas<'_>, area: Rect, message: &str) {
    canvas.clear(area);
    let rows = canvas.paragraph(area, &format!("This pane crashed: {message}"), Role::TextError);
    let rest = Rect::new(area.x, area.y + rows, area.w, area.h - rows);
    let advice = "r restarts it. Its program keeps running, and nothing is lost.";
    canvas.paragraph(rest, advice, Role::TextDim);
}
