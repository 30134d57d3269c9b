//! The option `console "NAME"`: the pane shows the last output of one guest in place of the list.
//!
//! It reads the guest's console log, or the buffer of one of our own VMs. It never attaches, so it takes the console
//! from no other client and sends the guest nothing.

use std::{path::PathBuf, sync::Arc};

use qd_core::Wake;
use qd_kit::{Canvas, indent, row_at};
use qd_os::{blocking::BlockingCall, text::escape_line};
use qd_tty::Rect;
use qd_ui::Role;
use qd_vm_external::{Guest, Manager};

use super::{describe, own};

/// The last lines, or the reason why they cannot be read.
type Output = Result<Vec<String>, String>;

pub(super) struct ConsoleTail {
    pub(super) name: String,
    call: Option<BlockingCall<Output>>,
    output: Option<Output>,
}

fn read(guest: &Guest, sockets: Option<PathBuf>) -> Output {
    let text = match sockets.filter(|_| guest.manager == Manager::Qd) {
        Some(dir) => own::output(&dir.join("vm"), &guest.name).map_err(|error| error.to_string())?,
        None if guest.console_log.is_none() => return Err("it has no console log".to_owned()),
        None => guest.recent_output().ok_or("its console log cannot be read")?,
    };
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    Ok(lines.map(|line| escape_line(&line.replace('\t', " "))).collect())
}

impl ConsoleTail {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            call: None,
            output: None,
        }
    }

    /// Starts to read the output again, unless the last read is still running.
    pub(super) fn refresh(&mut self, guest: Arc<Guest>, sockets: Option<PathBuf>, wake: Wake) {
        if self.call.is_none() {
            match BlockingCall::start(move || read(&guest, sockets), move |_| wake()) {
                Ok(call) => self.call = Some(call),
                Err(error) => self.output = Some(Err(error.to_string())),
            }
        }
    }

    pub(super) fn poll(&mut self) {
        if let Some(output) = self.call.as_ref().and_then(BlockingCall::try_take) {
            (self.output, self.call) = (Some(output), None);
        }
    }

    /// Draws the guest's problem, if it has one, and its newest lines.
    pub(super) fn draw(&self, canvas: &mut Canvas<'_>, area: Rect, guest: &Guest) {
        let mut area = indent(area, 1);
        if let Some([headline, _]) = describe::problem(guest) {
            let text = format!("\u{2717} {}", escape_line(&headline));
            let used = canvas.paragraph(Rect { h: area.h / 2, ..area }, &text, Role::TextError);
            (area.y, area.h) = (area.y + used, area.h.saturating_sub(used));
        }
        let notice = match &self.output {
            None => return,
            Some(Ok(lines)) if lines.is_empty() => "No output yet. Enter attaches to its console.".to_owned(),
            Some(Err(reason)) => format!(
                "No output is shown: {}. Enter attaches to its console.",
                escape_line(reason)
            ),
            Some(Ok(lines)) => {
                let newest = &lines[lines.len().saturating_sub(area.h.into())..];
                for (index, line) in newest.iter().enumerate() {
                    canvas.text(row_at(area, index), line, Role::Text);
                }
                return;
            }
        };
        canvas.paragraph(area, &notice, Role::TextDim);
    }
}
