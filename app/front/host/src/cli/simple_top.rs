//! The screen of `qd top` when its full view cannot start. It needs no other process, thread or file.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use qd_command::{Failure, RawModeGuard, ResultExt, output, stop_flag};
use qd_host_model::HostState;
use qd_os::text::escape_line;
use qd_watch_tables::{Query, Table, TableKind};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{OVERVIEW_WIDTH, sampling, text};

/// Keys are awaited for most of the time between two samples.
const KEY_TIMEOUT: Duration = Duration::from_millis(900);
const CTRL_C: u8 = 3;
const DEFAULT_SIZE: (usize, usize) = (80, 24);

/// Redraws the processes each second until the user quits. `reason` is why the full view is missing.
pub(super) fn run(query: &Query, reason: &str) -> Result<(), Failure> {
    let stop = stop_flag()?;
    let _raw_mode = RawModeGuard::enter().context("cannot use the terminal")?;
    for state in sampling::watch() {
        output::print(&screen(&page(&Arc::new(state), query, reason), terminal_size()));
        if await_quit() || stop.load(Ordering::Relaxed) {
            break;
        }
    }
    output::print("\r\n");
    Ok(())
}

fn terminal_size() -> (usize, usize) {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok();
    let known = size.filter(|size| size.ws_col > 0 && size.ws_row > 0);
    known.map_or(DEFAULT_SIZE, |size| (size.ws_col.into(), size.ws_row.into()))
}

fn page(state: &Arc<HostState>, query: &Query, reason: &str) -> String {
    let heading = format!("Simple view without findings (q quits): {reason}");
    let notices = [&heading].into_iter().chain(&state.sample.notices);
    let mut page: String = notices.map(|notice| escape_line(notice) + "\n").collect();
    let table = Table::new(TableKind::Processes, state, query);
    page += &text::summary(state);
    page += &text::table(&table, &query.order(TableKind::Processes), Some(OVERVIEW_WIDTH));
    page
}

/// Returns the bytes that replace the screen by as much of `page` as fits.
fn screen(page: &str, (columns, rows): (usize, usize)) -> String {
    let erase_and_draw = |line: &str| format!("\x1b[K{}", qd_ui::fit(line, columns, "\u{2026}"));
    let mut lines = Vec::from_iter(page.lines().take(rows).map(erase_and_draw));
    if lines.len() < rows {
        lines.push("\x1b[J".to_owned());
    }
    format!("\x1b[H{}", lines.join("\r\n"))
}

/// Waits until the next sample is nearly due. Returns true at `q` or Ctrl-C, or when the terminal has closed.
fn await_quit() -> bool {
    let (stdin, deadline) = (io::stdin(), Instant::now() + KEY_TIMEOUT);
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        let mut waiting = [PollFd::new(&stdin, PollFlags::IN)];
        if poll(&mut waiting, Timespec::try_from(left).ok().as_ref()) != Ok(1) {
            break;
        }
        let mut keys = [0_u8; 64];
        match rustix::io::read(&stdin, keys.as_mut_slice()) {
            Ok(length @ 1..) if !keys[..length].iter().any(|key| [b'q', CTRL_C].contains(key)) => {}
            _ => return true,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_never_scrolls_the_screen() {
        assert_eq!(
            screen("one\nlong line\nthree\n", (5, 2)),
            "\x1b[H\x1b[Kone\r\n\x1b[Klong\u{2026}"
        );
        assert_eq!(screen("one\n", (5, 2)), "\x1b[H\x1b[Kone\r\n\x1b[J");
    }
}
