//! The terminal pane: a program on a PTY, with scrollback and copy mode. `qd-terminal` owns the emulator and the
//! process. This module draws the screen and forwards input.

mod damage;

use std::{ops::Range, os::fd::BorrowedFd, path::PathBuf, sync::Arc, time::Instant};

use qd_frame::Frame;
use qd_mux::{Action, CopyKeys, PaneId};
use qd_search_source::{Source, Text};
use qd_terminal::{
    ExitStatus, Focus as TermFocus, InheritedTerminal, Link, LinkError, Progress, ReadOutcome, ReadStatus,
    ResolvedProgram, RestoreMode, Rgb, Scheme, SpawnSpec, Terminal, TerminalError, VtEvent,
};
use qd_tty::{InputEvent, Mods, MouseEvent, Rect, Size};
use qd_ui::{ResolvedTheme, pane_frame::Scroll};

use self::damage::DamageTracker;
use crate::{
    Cursor, Focus, Pane, PaneEvent, Refused, Screen,
    capability::{Lifecycle, Process, Scrollback, Searchable},
    screen::{self, ProgramState, ScreenView},
    view::refused,
};

/// The configurable behaviour of a terminal pane.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TerminalOptions {
    /// Whether a mouse selection is copied when the button is released.
    pub copy_on_select: CopyOnSelect,
    /// The key style of copy mode.
    pub copy_keys: CopyKeys,
}

/// Whether a mouse selection is copied at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CopyOnSelect {
    /// Copy when the button is released.
    #[default]
    Yes,
    /// Copy only on request.
    No,
}

/// The process that starts and owns a pane's program.
#[derive(Debug, Clone)]
pub enum ProcessOwner {
    /// This process. The program exits with it.
    Own,
    /// A holder, with the pane's ID.
    Holder(Link, u32),
}

impl ProcessOwner {
    fn spawn(&self, spec: &SpawnSpec, resolved: &ResolvedProgram) -> Result<Terminal, Refused> {
        match self {
            Self::Own => Terminal::spawn(spec, resolved),
            Self::Holder(link, meta) => match Terminal::spawn_held(link, *meta, spec, resolved) {
                // A session that has lost its holder starts programs itself.
                Err(TerminalError::Holder(LinkError::Gone | LinkError::Io(_))) => Terminal::spawn(spec, resolved),
                other => other,
            },
        }
        .map_err(refused)
    }
}

/// A program on a PTY, with its screen.
pub struct TerminalPane {
    term: Terminal,
    owner: ProcessOwner,
    spec: SpawnSpec,
    exit: Option<ExitStatus>,
    view: ScreenView,
    events: Vec<PaneEvent>,
    /// The output since [`TerminalPane::take_printed`].
    printed: Vec<u8>,
    damage: DamageTracker,
    changed_rows: Option<Range<u16>>,
    /// Whether the next output must redraw every row, as after a selection that a key has cleared.
    is_view_stale: bool,
    /// When the shell's current command started.
    command_started_at: Option<Instant>,
    progress: Progress,
    size: Size,
    scheme: Scheme,
    /// The pane's own foreground and background colours.
    colors: (Option<Rgb>, Option<Rgb>),
}

impl TerminalPane {
    /// Starts the program of `spec`, whose files are `resolved`. Fails when it cannot be started.
    pub fn spawn(
        spec: SpawnSpec,
        resolved: &ResolvedProgram,
        options: TerminalOptions,
        owner: ProcessOwner,
    ) -> Result<Self, Refused> {
        let term = owner.spawn(&spec, resolved)?;
        let mut pane = Self::new(term, spec, options, owner);
        pane.damage = DamageTracker::at_start();
        Ok(pane)
    }

    /// Returns the parameters with which its program was started.
    #[must_use]
    pub fn spawn_spec(&self) -> &SpawnSpec {
        &self.spec
    }

    /// Like [`Pane::restart`], with the files of [`TerminalPane::spawn_spec`], and so without waiting for them.
    pub fn restart_resolved(&mut self, resolved: &ResolvedProgram) -> Result<(), Refused> {
        if self.exit.is_none() {
            self.term.hangup();
        }
        let mut spec = self.spec.clone();
        spec.size = self.size;
        self.term = self.owner.spawn(&spec, resolved)?;
        self.exit = None;
        self.damage = DamageTracker::at_start();
        self.is_view_stale = true;
        self.view.reset();
        Ok(())
    }

    /// Takes over a terminal from the previous server. Fails when its saved state cannot be read.
    pub fn adopt(
        link: &Link,
        adopted: InheritedTerminal,
        mode: RestoreMode,
        options: TerminalOptions,
    ) -> Result<Self, Refused> {
        let owner = ProcessOwner::Holder(link.clone(), adopted.meta);
        let spec = adopted.spec.clone();
        let term = Terminal::adopt(link, adopted, mode).map_err(|e| Refused(e.to_string()))?;
        let mut pane = Self::new(term, spec, options, owner);
        pane.size = pane.term.vt().size();
        pane.collect();
        // The previous server has reported the other events already.
        pane.events
            .retain(|e| matches!(e, PaneEvent::Title(_) | PaneEvent::Cwd(_)));
        Ok(pane)
    }

    fn new(term: Terminal, spec: SpawnSpec, options: TerminalOptions, owner: ProcessOwner) -> Self {
        let size = spec.size;
        Self {
            term,
            owner,
            spec,
            exit: None,
            view: ScreenView::new(options),
            events: Vec::new(),
            command_started_at: None,
            printed: Vec::new(),
            damage: DamageTracker::default(),
            changed_rows: None,
            is_view_stale: false,
            progress: Progress::Clear,
            size,
            scheme: Scheme::Dark,
            colors: (None, None),
        }
    }

    /// Returns the key that identifies the terminal to its holder.
    #[must_use]
    pub fn holder_key(&self) -> Option<u64> {
        self.term.holder_key()
    }

    /// Releases memory that is only needed while the program is active.
    pub fn settle(&mut self) {
        self.term.settle();
    }

    /// Packs the screen of an idle terminal ([`Terminal::pack`]).
    pub fn pack(&mut self) {
        self.term.pack();
    }

    /// Unpacks the screen ahead of the next key ([`Terminal::unpack`]).
    pub fn unpack(&mut self) {
        self.term.unpack();
    }

    /// Reads about `budget` bytes of the program's output at most.
    pub fn read_turn(&mut self, budget: usize) -> ReadOutcome {
        let (start, cursor) = (self.printed.len(), self.term.vt().cursor_cell());
        let turn = self
            .term
            .read_turn(budget, &mut |bytes| self.printed.extend_from_slice(bytes))
            .unwrap_or(ReadOutcome {
                bytes: 0,
                more: ReadStatus::Eof,
            });
        if turn.bytes > 0 {
            let vt = self.term.vt();
            let is_plain = !std::mem::take(&mut self.is_view_stale) && self.view.is_plain(vt) && self.exit.is_none();
            let rows = self.damage.changed_rows(&self.printed[start..], cursor, vt);
            self.changed_rows = rows.filter(|_| is_plain);
            self.collect();
        }
        turn
    }

    /// Returns the rows that the last output has changed, if nothing else needs to be redrawn for it.
    #[must_use]
    pub fn changed_rows(&self) -> Option<Range<u16>> {
        self.changed_rows.clone()
    }

    /// Draws [`TerminalPane::changed_rows`] over the pane's previous contents in `area`, and returns the cursor.
    pub fn draw_rows(&mut self, frame: &mut Frame, area: Rect, rows: Range<u16>) -> Cursor {
        self.view.draw_rows(self.term.vt(), frame, area, rows);
        let (x, y, shape) = self.term.vt().cursor()?;
        (x < area.w && y < area.h).then_some((area.x + x, area.y + y, shape))
    }

    /// Takes the output read since the last call. Call it after every round of reads.
    pub fn take_printed(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.printed)
    }

    /// Returns the screen as a keyframe for the recorder.
    pub fn keyframe(&mut self) -> Vec<u8> {
        let size = self.term.vt().size();
        let mut keyframe = qd_recorder::keyframe_header(size.cols, size.rows);
        self.term.vt_mut().redraw(0, &mut keyframe);
        keyframe
    }

    fn collect(&mut self) {
        for e in self.term.take_events() {
            match e {
                VtEvent::CommandStart => {
                    self.command_started_at = Some(Instant::now());
                    self.events.push(PaneEvent::CommandStarted);
                }
                VtEvent::CommandEnd { exit } => {
                    // A redrawn prompt does not end a command.
                    if let Some(command_started_at) = self.command_started_at.take() {
                        let lasted = Some(command_started_at.elapsed());
                        self.events.push(PaneEvent::CommandEnded { exit, lasted });
                    }
                }
                VtEvent::Progress(p) => self.progress = p,
                // A new prompt means that the job has finished.
                VtEvent::PromptStart => self.progress = Progress::Clear,
                e => self.events.extend(screen::event(e)),
            }
        }
    }

    /// Reaps the program if it has exited, and returns its status.
    pub fn poll_exit(&mut self) -> Option<ExitStatus> {
        if self.exit.is_none() {
            self.exit = self.term.try_wait();
            if let Some(s) = self.exit {
                self.events.push(PaneEvent::Exited(describe_exit(s)));
            }
        }
        self.exit
    }

    /// Takes the descriptor that [`Process::fd`] returned before EOF, if it is still open.
    pub fn take_ended_fd(&mut self) -> Option<std::os::fd::OwnedFd> {
        self.term.take_ended_fd()
    }

    /// Returns the exit status, if the program has exited.
    #[must_use]
    pub fn exit(&self) -> Option<ExitStatus> {
        self.exit
    }

    /// Returns whether input is queued because the PTY is full.
    #[must_use]
    pub fn wants_write(&self) -> bool {
        self.term.wants_write()
    }

    /// Writes as much queued input as the PTY accepts.
    pub fn flush(&mut self) {
        let _ = self.term.flush();
    }

    /// Sends raw bytes to the program.
    pub fn write(&mut self, bytes: &[u8]) {
        self.term.write(bytes);
    }

    /// Sets the foreground and background colours that are reported to the program.
    pub fn set_colors(&mut self, foreground: Option<Rgb>, background: Option<Rgb>) {
        if self.colors != (foreground, background) {
            self.colors = (foreground, background);
            self.set_scheme(self.scheme);
        }
    }

    /// Sets or removes the tap that receives the program's output.
    pub fn set_tap(&mut self, tap: Option<qd_terminal::Tap>) {
        self.term.set_tap(tap);
    }

    /// Returns the last lines above the cursor with their SGR sequences. It is empty on the alternate screen.
    #[must_use]
    pub fn past_text(&self, lines: u64) -> String {
        let vt = self.term.vt();
        if vt.modes().alt_screen {
            return String::new();
        }
        let end = vt.screen_top_line() + u64::from(vt.cursor_cell().1);
        let bytes = vt.styled_lines(end.saturating_sub(lines)..end);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Shows the result of [`TerminalPane::past_text`] above the program's output.
    pub fn show_past(&mut self, text: &str) {
        self.is_view_stale = true;
        self.term
            .show(format!("{text}\r\n\x1b[2m[end of restored output]\x1b[0m\r\n").as_bytes());
    }

    /// Shows a line of the session's own among the program's output.
    pub fn show_notice(&mut self, text: &str) {
        self.is_view_stale = true;
        let text = qd_os::text::escape_line(text);
        self.term.show(format!("\x1b[1m[{text}]\x1b[0m\r\n").as_bytes());
    }

    /// Returns the directory that was requested for the program.
    #[must_use]
    pub fn start_dir(&self) -> Option<&std::path::Path> {
        self.spec.cwd.as_deref()
    }

    /// Returns the visible rows, or all rows, with SGR sequences for their colours and attributes.
    #[must_use]
    pub fn styled_text(&self, extent: qd_mux::Extent) -> String {
        let vt = self.term.vt();
        let (first, top) = match extent {
            qd_mux::Extent::Screen => (vt.view_top_line(), vt.view_top_line()),
            qd_mux::Extent::Full => (vt.first_line(), vt.screen_top_line()),
        };
        let bytes = vt.styled_lines(first..top + u64::from(vt.size().rows));
        String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", "\n") + "\n"
    }

    /// Hands the terminal over to a server of another build ([`Terminal::hand_over`]).
    pub fn hand_over(&mut self, form: Option<u8>) {
        self.term.hand_over(form);
    }

    /// Sends SIGHUP to the program.
    pub fn hang_up(&mut self) {
        self.term.hangup();
    }

    /// Kills the program.
    pub fn kill(&mut self) {
        self.term.kill();
    }

    /// Returns the underlying terminal.
    #[must_use]
    pub fn engine(&self) -> &Terminal {
        &self.term
    }

    /// Sends a mouse event to a program that tracks the mouse, and otherwise scrolls or selects.
    fn mouse(&mut self, m: &MouseEvent) -> bool {
        let bypass = m.mods.contains(Mods::SHIFT);
        if !bypass && self.exit.is_none() && !self.view.in_copy_mode() && self.term.mouse(m) {
            return true;
        }
        self.view.mouse(self.term.vt_mut(), m)
    }
}

impl Screen for TerminalPane {
    fn in_copy_mode(&self) -> bool {
        self.view.in_copy_mode()
    }

    fn enter_copy(&mut self) {
        self.view.enter_copy(self.term.vt());
    }

    fn leave_copy(&mut self) {
        self.view.leave_copy(self.term.vt_mut());
    }

    fn search(&mut self, text: &str, back: SearchDirection) -> Result<(), Refused> {
        self.view.search(self.term.vt_mut(), text, back)
    }

    fn copy_key(&mut self, key: &qd_tty::KeyEvent, bound: bool) -> Result<bool, Refused> {
        self.view.copy_key(self.term.vt_mut(), key, bound)
    }

    fn paste_needs_confirmation(&self, text: &[u8]) -> bool {
        self.exit.is_none() && screen::paste_is_risky(self.term.vt(), text)
    }

    fn answer_clipboard(&mut self, data: &[u8]) {
        self.term.vt_mut().answer_clipboard(data);
        self.term.send_replies();
    }

    fn set_scheme(&mut self, scheme: Scheme) {
        self.scheme = scheme;
        let mut palette = screen::palette(scheme);
        palette.foreground = self.colors.0.unwrap_or(palette.foreground);
        palette.background = self.colors.1.unwrap_or(palette.background);
        palette.cursor = palette.foreground;
        self.term.vt_mut().set_palette(palette);
        self.term.send_replies();
    }

    fn set_options(&mut self, options: TerminalOptions) {
        self.view.options = options;
    }
}

/// The direction of a search.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchDirection {
    /// Towards older lines.
    Older,
    /// Towards newer lines.
    Newer,
}

fn describe_progress(p: Progress) -> String {
    let percent = |n: Option<u8>| n.map(|n| format!(" at {n}%")).unwrap_or_default();
    match p {
        Progress::Clear => String::new(),
        Progress::Percent(n) => format!("{n}%"),
        Progress::Error(n) => format!("failed{}", percent(n)),
        Progress::Indeterminate => "working".to_owned(),
        Progress::Paused(n) => format!("paused{}", percent(n)),
    }
}

fn describe_exit(s: ExitStatus) -> String {
    match (s.code, s.signal) {
        (_, Some(sig)) => format!("killed by signal {sig}"),
        (Some(code), _) => format!("exit {code}"),
        _ => "ended".to_owned(),
    }
}

impl Pane for TerminalPane {
    fn kind(&self) -> &str {
        "terminal"
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor {
        let program = if self.exit.is_some() {
            ProgramState::Exited
        } else {
            ProgramState::Running
        };
        self.is_view_stale |= !self.view.is_plain(self.term.vt());
        self.view.draw(self.term.vt(), frame, area, theme, focus, program)
    }

    fn resize(&mut self, size: Size) {
        if size.cols == 0 || size.rows == 0 || size == self.size {
            return;
        }
        self.size = size;
        self.spec.size = size;
        self.view.deselect();
        self.term.resize(size);
    }

    fn input(&mut self, event: &InputEvent) -> bool {
        if self.exit.is_some() && !matches!(event, InputEvent::Mouse(_)) {
            if matches!(event, InputEvent::FocusLost) {
                self.pack();
            }
            return false;
        }
        match event {
            InputEvent::Key(k) => {
                if k.kind != qd_tty::KeyKind::Release {
                    self.view.deselect();
                    self.term.vt_mut().scroll_to_bottom();
                }
                self.term.key(k);
            }
            InputEvent::Paste(data) => {
                self.term.vt_mut().scroll_to_bottom();
                self.term.paste(data);
            }
            InputEvent::Mouse(m) => return self.mouse(m),
            InputEvent::FocusGained => self.term.focus(TermFocus::In),
            InputEvent::FocusLost => self.term.focus(TermFocus::Out),
            InputEvent::Unknown(bytes) => self.term.write(bytes),
        }
        true
    }

    fn act(&mut self, action: &Action) -> Result<(), Refused> {
        match action {
            Action::Write(_) | Action::WriteChars(_) | Action::Paste(_) | Action::SendKeys(_)
                if self.exit.is_some() =>
            {
                return Err(Refused("cannot type into the pane: its program has exited".to_owned()));
            }
            Action::Write(bytes) => self.term.write(bytes),
            Action::WriteChars(text) => self.term.write(text.as_bytes()),
            Action::Paste(text) => self.term.paste(text.as_bytes()),
            Action::SendKeys(chords) => {
                for c in chords {
                    self.term.key(&qd_tty::KeyEvent::new(c.key, c.mods));
                }
            }
            _ => return self.view.act(self.term.vt_mut(), action),
        }
        Ok(())
    }

    fn status(&self) -> String {
        if let Some(s) = self.view.status() {
            return s;
        }
        match self.exit {
            Some(s) => format!("{} \u{b7} Enter reruns \u{b7} Ctrl-c closes", describe_exit(s)),
            None => describe_progress(self.progress),
        }
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        let mut events = std::mem::take(&mut self.events);
        events.append(&mut self.view.events());
        events
    }

    fn restart(&mut self) -> Result<(), Refused> {
        let resolved = self.spec.resolve().map_err(refused)?;
        self.restart_resolved(&resolved)
    }

    fn is_dead(&self) -> bool {
        self.exit.is_some()
    }

    fn screen_text(&self) -> String {
        screen::screen_text(self.term.vt())
    }

    fn full_text(&self) -> String {
        screen::full_text(self.term.vt())
    }

    fn terminal(&mut self) -> Option<&mut TerminalPane> {
        Some(self)
    }

    fn screen(&mut self) -> Option<&mut dyn Screen> {
        Some(self)
    }

    fn searchable(&mut self) -> &mut dyn Searchable {
        self
    }

    fn lifecycle(&self) -> &dyn Lifecycle {
        self
    }

    fn lifecycle_mut(&mut self) -> &mut dyn Lifecycle {
        self
    }

    fn scrollback(&self) -> &dyn Scrollback {
        self
    }

    fn process(&self) -> &dyn Process {
        self
    }
}

impl Searchable for TerminalPane {
    fn go_to(&mut self, _part: Option<u32>, line: u64) -> Result<(), Refused> {
        self.view.visit(self.term.vt_mut(), line);
        Ok(())
    }

    fn source(&mut self, id: PaneId, title: &str) -> Option<Arc<dyn Source>> {
        Some(screen::search_source(self.term.vt_mut(), id, title))
    }
}

impl Lifecycle for TerminalPane {
    fn upgrade_blocker(&self) -> Option<String> {
        (self.holder_key().is_none() && !self.is_dead())
            .then(|| "its program would exit with this server (see `ulimit -f`)".to_owned())
    }
}

impl Scrollback for TerminalPane {
    fn has_selection(&self) -> bool {
        self.view.selection_range(self.term.vt()).is_some()
    }

    fn is_scrolled(&self) -> bool {
        self.term.vt().scroll_offset() > 0
    }

    fn scroll(&self) -> Option<Scroll> {
        screen::scroll(self.term.vt())
    }
}

impl Process for TerminalPane {
    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.term.fd()
    }

    fn pid(&self) -> Option<u32> {
        self.term.pid()
    }
}

impl TerminalPane {
    /// Returns the commands that the shell has marked, one per line, as a search source named `title`.
    #[must_use]
    pub fn commands(&self, id: PaneId, title: &str) -> Option<Text> {
        let mut text = String::new();
        for command in self.term.vt().commands() {
            text.push_str(command);
            text.push('\n');
        }
        (!text.is_empty()).then(|| Text::new(crate::part_id(id, 1), title, text.into_bytes()))
    }
}

/// Returns a process's working directory.
#[must_use]
pub fn process_cwd(pid: u32) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/{pid}/cwd")).ok()
}
