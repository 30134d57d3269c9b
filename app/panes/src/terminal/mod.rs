//! The terminal pane: a program on a PTY, its screen, its scrollback, and copy mode over both. The emulation and the
//! process belong to the engine (`qd-terminal`); this module places cells in the frame and turns input into the bytes
//! that the program expects.

use std::{os::fd::BorrowedFd, path::PathBuf, sync::Arc, time::Instant};

use qd_frame::Frame;
use qd_mux::{Action, CopyKeys, PaneId};
#[cfg(feature = "search")]
use qd_search_live::{Kind, Source, Text, Texts};
use qd_terminal::{
    Adopted, ExitStatus, Focus as TermFocus, Link, LinkError, Look as Remains, More, Progress, Rgb, Scheme, SpawnSpec,
    Terminal, TerminalError, Turn, VtEvent,
};
use qd_tty::{InputEvent, Mods, MouseEvent, Rect, Size};
use qd_ui::{Look, pane_frame::Scroll};

use crate::{
    Cursor, Focus, Pane, PaneEvent, Refused, Screen,
    screen::{self, Program, ScreenView},
};

/// The newest rows of a terminal that can be searched from outside.
const SEARCHED: u64 = 500_000;

/// How a terminal pane behaves, from the configuration.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TerminalOptions {
    /// Whether a mouse selection is copied when the button is released.
    pub copy_on_select: CopyOnSelect,
    /// Whose manners the copy mode has.
    pub copy_keys: CopyKeys,
}

/// Whether a mouse selection is copied at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CopyOnSelect {
    /// At once.
    #[default]
    Yes,
    /// When asked.
    No,
}

/// Who starts a pane's program, and keeps it.
#[derive(Debug, Clone)]
pub enum Keeper {
    /// This process: the program ends with it.
    Own,
    /// A holder, to which the pane is known by a number.
    Holder(Link, u32),
}

impl Keeper {
    fn spawn(&self, spec: &SpawnSpec) -> Result<Terminal, Refused> {
        match self {
            Self::Own => Terminal::spawn(spec),
            Self::Holder(link, meta) => match Terminal::spawn_held(link, *meta, spec) {
                // Without its holder a session goes on as it can.
                Err(TerminalError::Holder(LinkError::Gone | LinkError::Io(_))) => Terminal::spawn(spec),
                other => other,
            },
        }
        .map_err(|e| Refused(e.to_string()))
    }
}

/// A program on a PTY and what is seen of it.
pub struct TerminalPane {
    term: Terminal,
    keeper: Keeper,
    spec: SpawnSpec,
    exit: Option<ExitStatus>,
    view: ScreenView,
    events: Vec<PaneEvent>,
    /// What the program printed since [`TerminalPane::take_printed`].
    printed: Vec<u8>,
    /// When the shell's command began.
    since: Option<Instant>,
    /// How far a long job is, as the program tells it.
    progress: Progress,
    size: Size,
    scheme: Scheme,
    /// The colours of text and ground that were chosen for this pane.
    own: (Option<Rgb>, Option<Rgb>),
}

impl TerminalPane {
    /// Starts the program of `spec`.
    ///
    /// # Errors
    /// One sentence, when it cannot be started.
    pub fn spawn(spec: SpawnSpec, options: TerminalOptions, keeper: Keeper) -> Result<Self, Refused> {
        let term = keeper.spawn(&spec)?;
        Ok(Self::new(term, spec, options, keeper))
    }

    /// Takes over a terminal that the server before this one left.
    ///
    /// # Errors
    /// One sentence, when what it left cannot be read.
    pub fn adopt(link: &Link, adopted: Adopted, look: Remains, options: TerminalOptions) -> Result<Self, Refused> {
        let keeper = Keeper::Holder(link.clone(), adopted.meta);
        let spec = adopted.spec.clone();
        let term = Terminal::adopt(link, adopted, look).map_err(|e| Refused(e.to_string()))?;
        let mut pane = Self::new(term, spec, options, keeper);
        pane.size = pane.term.vt().size();
        pane.collect();
        // What happened before this server was told by the one before; names stay.
        pane.events
            .retain(|e| matches!(e, PaneEvent::Title(_) | PaneEvent::Cwd(_)));
        Ok(pane)
    }

    fn new(term: Terminal, spec: SpawnSpec, options: TerminalOptions, keeper: Keeper) -> Self {
        let size = spec.size;
        Self {
            term,
            keeper,
            spec,
            exit: None,
            view: ScreenView::new(options),
            events: Vec::new(),
            since: None,
            printed: Vec::new(),
            progress: Progress::Clear,
            size,
            scheme: Scheme::Dark,
            own: (None, None),
        }
    }

    /// What its terminal's holder knows it by.
    #[must_use]
    pub fn holder_key(&self) -> Option<u64> {
        self.term.holder_key()
    }

    /// Whether [`TerminalPane::settle`] has something to do.
    #[must_use]
    pub fn unsettled(&self) -> bool {
        self.term.unsettled()
    }

    /// Gives back memory that only a lively program needs.
    pub fn settle(&mut self) {
        self.term.settle();
    }

    /// Reads what the program has written, at most about `budget` bytes.
    pub fn read_turn(&mut self, budget: usize) -> Turn {
        let turn = self
            .term
            .read_turn_with(budget, &mut |bytes| self.printed.extend_from_slice(bytes))
            .unwrap_or(Turn {
                bytes: 0,
                more: More::Eof,
            });
        if turn.bytes > 0 {
            self.collect();
        }
        turn
    }

    /// What was read since the last call, which is due after every round of turns.
    pub fn take_printed(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.printed)
    }

    /// The screen as the recorder keeps it.
    pub fn picture(&mut self) -> Vec<u8> {
        let size = self.term.vt().size();
        let mut picture = qd_recorder::picture_header(size.cols, size.rows);
        self.term.vt_mut().redraw(0, &mut picture);
        picture
    }

    fn collect(&mut self) {
        for e in self.term.take_events() {
            match e {
                VtEvent::CommandStart => {
                    self.since = Some(Instant::now());
                    self.events.push(PaneEvent::CommandStarted);
                }
                VtEvent::CommandEnd { exit } => {
                    // A prompt that is drawn anew ends nothing.
                    if let Some(since) = self.since.take() {
                        let lasted = Some(since.elapsed());
                        self.events.push(PaneEvent::CommandEnded { exit, lasted });
                    }
                }
                VtEvent::Progress(p) => self.progress = p,
                // Whatever told how far it is, it is over.
                VtEvent::PromptStart => self.progress = Progress::Clear,
                e => self.events.extend(screen::event(e)),
            }
        }
    }

    /// Looks whether the program has ended; reaps it.
    pub fn poll_exit(&mut self) -> Option<ExitStatus> {
        if self.exit.is_none() {
            self.exit = self.term.try_wait();
            if let Some(s) = self.exit {
                self.events.push(PaneEvent::Exited(describe_exit(s)));
            }
        }
        self.exit
    }

    /// How the program ended, if it has.
    #[must_use]
    pub fn exit(&self) -> Option<ExitStatus> {
        self.exit
    }

    /// Whether bytes for the program wait for room in the PTY.
    #[must_use]
    pub fn wants_write(&self) -> bool {
        self.term.wants_write()
    }

    /// Writes what waits, as far as the PTY takes it.
    pub fn flush(&mut self) {
        let _ = self.term.flush();
    }

    /// Bytes for the program, as they are.
    pub fn write(&mut self, bytes: &[u8]) {
        self.term.write(bytes);
    }

    /// Tells the program which colours of text and ground were chosen for its pane, for when it asks.
    pub fn set_colors(&mut self, text: Option<Rgb>, ground: Option<Rgb>) {
        if self.own != (text, ground) {
            self.own = (text, ground);
            self.set_scheme(self.scheme);
        }
    }

    /// Lets somebody hear what the program prints from now on, or nobody.
    pub fn set_tap(&mut self, tap: Option<qd_terminal::Tap>) {
        self.term.set_tap(tap);
    }

    /// The newest lines above the cursor with their looks, as they are printed; of an empty or an alternate screen nothing.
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

    /// Shows such text again, before what the program prints.
    pub fn show_past(&mut self, text: &str) {
        self.term
            .show(format!("{text}\r\n\x1b[2m[until here from before]\x1b[0m\r\n").as_bytes());
    }

    /// The visible rows, or all rows, with SGR sequences for their colours and attributes.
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

    /// Leaves the terminal to a server of another build ([`Terminal::hand_over`]).
    pub fn hand_over(&mut self, form: Option<u8>) {
        self.term.hand_over(form);
    }

    /// Tells the program that its terminal goes away.
    pub fn hang_up(&mut self) {
        self.term.hangup();
    }

    /// Ends the program without asking it.
    pub fn kill(&mut self) {
        self.term.kill();
    }

    /// The engine.
    #[must_use]
    pub fn engine(&self) -> &Terminal {
        &self.term
    }

    /// A mouse event: the program's when it wants it, else for the scrollback and the selection.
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
        palette.foreground = self.own.0.unwrap_or(palette.foreground);
        palette.background = self.own.1.unwrap_or(palette.background);
        palette.cursor = palette.foreground;
        self.term.vt_mut().set_palette(palette);
        self.term.send_replies();
    }

    fn set_options(&mut self, options: TerminalOptions) {
        self.view.options = options;
    }
}

/// Towards which end a search runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchDirection {
    /// Towards older lines.
    Older,
    /// Towards newer lines.
    Newer,
}

/// Progress in words.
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

/// An exit status in words.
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

    fn draw(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        let program = if self.exit.is_some() {
            Program::Ended
        } else {
            Program::Runs
        };
        self.view.draw(self.term.vt(), frame, area, look, focus, program)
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

    fn go_to(&mut self, _part: Option<u32>, line: u64) -> Result<(), Refused> {
        self.view.visit(self.term.vt_mut(), line);
        Ok(())
    }

    #[cfg(feature = "search")]
    fn source(&mut self, id: PaneId, title: &str) -> Option<Arc<dyn Source>> {
        let copy = self.term.vt_mut().copy_lines(SEARCHED);
        let text = Text::later(crate::part_id(id, 0), title, move || copy.text());
        Some(Arc::new(Texts::new(Kind::Scrollback, vec![text])))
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
        if self.exit.is_none() {
            self.term.hangup();
        }
        let mut spec = self.spec.clone();
        spec.size = self.size;
        self.term = self.keeper.spawn(&spec)?;
        self.exit = None;
        self.view.reset();
        Ok(())
    }

    fn upgrade_blocker(&self) -> Option<String> {
        (self.holder_key().is_none() && !self.is_dead())
            .then(|| "its program would end with this server (see `ulimit -f`)".to_owned())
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

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.term.fd()
    }

    fn pid(&self) -> Option<u32> {
        self.term.pid()
    }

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

impl TerminalPane {
    /// The commands that were run in it, one a line, where its shell marks them; `title` is what a person is shown for them.
    #[must_use]
    #[cfg(feature = "search")]
    pub fn commands(&self, id: PaneId, title: &str) -> Option<Text> {
        let mut text = String::new();
        for command in self.term.vt().commands() {
            text.push_str(command);
            text.push('\n');
        }
        (!text.is_empty()).then(|| Text::new(crate::part_id(id, 1), title, text.into_bytes()))
    }
}

/// The directory a pane's process works in, by the process table.
#[must_use]
pub fn process_cwd(pid: u32) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/{pid}/cwd")).ok()
}
