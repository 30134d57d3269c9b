//! A live overlay with the pipe graph and its counts, the alerts and the recorder's state.

use qd_bus::pipe::Pipe;
use qd_core::Bytes;
use qd_frame::Frame;
use qd_mux::join_words;
use qd_tty::{Key, KeyEvent, MouseEvent, Rect, Size};
use qd_ui::{Outcome, Overlay, ResolvedTheme, Role, fit};

use super::Records;
use crate::{
    chrome::{Chrome, OpenOverlay, Purpose, centered, draw_box, hints, run_command},
    settings::Settings,
};

pub(crate) const NEW_ALERT: &str = ":add-alert errors --above 0 --within 1m --filter level:>=error";

#[derive(Debug, Clone, PartialEq)]
struct Row {
    text: String,
    /// The right-aligned text.
    counts: String,
    role: Role,
    remove: Option<String>,
}

fn row(text: impl Into<String>, role: Role) -> Row {
    Row {
        text: text.into(),
        counts: String::new(),
        role,
        remove: None,
    }
}

pub(crate) struct Board {
    rows: Vec<Row>,
    /// The selection, as an index among the removable rows.
    at: usize,
}

/// Adds the pipes from `from`, each followed by those that start at its end. Each pipe is added once.
fn grow(pipes: &[Pipe], from: &str, depth: usize, done: &mut [bool], rows: &mut Vec<Row>) {
    for (n, pipe) in pipes.iter().enumerate() {
        if end(pipe, "from") != from || std::mem::replace(&mut done[n], true) {
            continue;
        }
        let (counts, indent) = (pipe.counters(), "    ".repeat(depth));
        let more = pipe
            .settings()
            .iter()
            .filter(|(name, _)| !["from", "to"].contains(&name.as_str()));
        let more: Vec<String> = more.map(|(name, value)| format!("{name}={value}")).collect();
        rows.push(Row {
            text: format!(
                "{indent} \u{2500}{}\u{2500}\u{25b8} {}  {}",
                n + 1,
                end(pipe, "to"),
                more.join(" ")
            ),
            counts: format!(
                "{:>9} {:>8} {:>7} {:>6}",
                counts.delivered, counts.filtered, counts.dropped, counts.queued
            ),
            role: if counts.dropped > 0 { Role::TextWarn } else { Role::Text },
            remove: Some(format!(":remove-pipe {}", n + 1)),
        });
        rows.extend(
            counts
                .trouble
                .map(|why| row(format!("{indent}      \u{2717} {why}"), Role::TextError)),
        );
        grow(pipes, end(pipe, "to"), depth + 1, done, rows);
    }
}

fn end<'a>(pipe: &'a Pipe, which: &str) -> &'a str {
    pipe.settings().get(which).map_or("", String::as_str)
}

impl Board {
    fn choices(&self) -> Vec<usize> {
        (0..self.rows.len())
            .filter(|n| self.rows[*n].remove.is_some())
            .collect()
    }
}

impl Overlay for Board {
    fn key(&mut self, e: &KeyEvent) -> Outcome {
        match e.key {
            Key::Down | Key::Char('j') => self.at = (self.at + 1).min(self.choices().len().saturating_sub(1)),
            Key::Up | Key::Char('k') => self.at = self.at.saturating_sub(1),
            Key::Char('D') => {
                return self
                    .choices()
                    .get(self.at)
                    .and_then(|n| self.rows[*n].remove.as_deref())
                    .map_or(Outcome::Ignored, run_command);
            }
            Key::Char('|') => return run_command("pipe-picker"),
            Key::Char('+') => return run_command(NEW_ALERT),
            Key::Esc | Key::Char('q') => return Outcome::Close,
            _ => return Outcome::Ignored,
        }
        Outcome::Changed
    }

    fn mouse(&mut self, _: &MouseEvent) -> Outcome {
        Outcome::Ignored
    }

    fn paste(&mut self, _: &str) -> Outcome {
        Outcome::Ignored
    }

    fn draw(&mut self, area: Rect, frame: &mut Frame, theme: &ResolvedTheme) {
        let (width, height) = (
            area.w.min(120),
            area.h
                .saturating_sub(2)
                .min(u16::try_from(self.rows.len() + 2).unwrap_or(u16::MAX)),
        );
        let outer = centered(area, Size::new(width, height));
        draw_box(frame, outer, "pipes and alerts", "", theme);
        let selected = self.choices().get(self.at).copied();
        let (room, lines) = (width.saturating_sub(4), height.saturating_sub(2));
        let top = (selected.unwrap_or(0) + 5)
            .min(self.rows.len())
            .saturating_sub(lines.into())
            .min(selected.unwrap_or(0));
        for (y, (n, row)) in (outer.y + 1..).zip(self.rows.iter().enumerate().skip(top).take(lines.into())) {
            let left = usize::from(room).saturating_sub(row.counts.len() + 1);
            let text = row.text.replace(char::is_control, " ");
            let pointer = if selected == Some(n) {
                theme.marks().pointer
            } else {
                " "
            };
            let line = format!(
                "{pointer}{:<left$} {}",
                fit(&text, left, theme.marks().ellipsis),
                row.counts
            );
            frame.put_str(outer.x + 1, y, room + 1, &theme.text(&line), theme.style(row.role));
        }
    }

    fn mode(&self) -> &'static str {
        "NAV"
    }

    fn hints(&self) -> Vec<(String, String)> {
        hints(&[
            ("|", "new pipe"),
            ("+", "new alert"),
            ("j k", "move"),
            ("D", "remove"),
            ("Esc", "close"),
        ])
    }
}

impl Records {
    fn board_rows(&self, settings: &Settings) -> Vec<Row> {
        let pipes = &self.rules.pipes;
        let mut rows = vec![Row {
            counts: "delivered filtered dropped queued".to_owned(),
            ..row("PIPES", Role::TextDim)
        }];
        let mut done = vec![false; pipes.len()];
        // Sources without an incoming pipe come first, so that a chain is drawn from its start.
        let mut order: Vec<usize> = (0..pipes.len()).collect();
        order.sort_by_key(|n| pipes.iter().any(|other| end(other, "to") == end(&pipes[*n], "from")));
        for n in order {
            if !done[n] {
                let from = end(&pipes[n], "from");
                let known = from == qd_bus::SESSION || self.find_source(from).is_some();
                rows.push(row(
                    format!("{from}{}", if known { "" } else { "  (no pane has this name)" }),
                    Role::TextInfo,
                ));
                grow(pipes, from, 0, &mut done, &mut rows);
            }
        }
        rows.extend([row("", Role::Text), row("ALERTS", Role::TextDim)]);
        let bus = &self.bus;
        bus.alerts(|all, _| {
            rows.extend(all.iter().map(|alert| Row {
                text: format!("{}: {}", alert.name(), alert.describe()),
                counts: if alert.is_firing() { "FIRING" } else { "ok" }.to_owned(),
                role: if alert.is_firing() { Role::TextError } else { Role::Text },
                remove: Some(format!(":remove-alert {}", join_words(&[alert.name().to_owned()]))),
            }));
        });
        rows.extend([row("", Role::Text), row("RECORDER", Role::TextDim)]);
        match bus.recorder().map(|r| r.stats()) {
            None => rows.push(row("off", Role::Text)),
            Some(s) => {
                let (size, limit, flood) = (
                    Bytes(s.size),
                    Bytes(settings.config().recorder_bytes as u64),
                    Bytes(s.output_skipped),
                );
                rows.push(row(
                    format!(
                        "{size} of {limit}; {} records, {} lost; {flood} of output skipped",
                        s.records, s.records_lost
                    ),
                    Role::Text,
                ));
                rows.extend(s.trouble.map(|why| row(format!("\u{2717} {why}"), Role::TextError)));
            }
        }
        rows
    }

    pub(crate) fn board(&self, settings: &Settings) -> OpenOverlay {
        Purpose::Offer.with(Board {
            rows: self.board_rows(settings),
            at: 0,
        })
    }

    pub(super) fn refresh_board(&self, settings: &Settings, chrome: &mut Chrome) {
        if let Some(board) = chrome.top_as::<Board>()
            && std::mem::replace(&mut board.rows, self.board_rows(settings)) != board.rows
        {
            chrome.touch();
        }
    }
}
