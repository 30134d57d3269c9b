//! The pane onto machines: the serial console of one as a terminal, its numbers beside it, and views of our own for the
//! rest. While a guest runs every key is its own but the leader; `Leader a` opens the menu. When it has ended the keys are
//! ours, and `r` starts it anew. The machines run in the engine; the pane holds what is seen of them.

mod acts;
mod desk;
mod draw;
mod facts;
mod form;
pub(crate) mod keys;
mod origin;
mod upgrade;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{
    EngineHandle, SourceId, Supervisor, Wake, WakeGuard,
    supervise::{Handle, Pending, Policy, Restart},
};
use qd_frame::Frame;
use qd_mux::{Action, Mode, PaneId, PaneSpec};
#[cfg(feature = "search")]
use qd_search_live::{Kind, Source, Text, Texts};
use qd_terminal::Scheme;
use qd_tty::{InputEvent, KeyEvent, KeyKind, MouseButton, MouseKind, Rect, Size};
use qd_ui::{Look, edit::LineEdit, pane_frame::Scroll};
use qd_vm_host::{
    Command, EngineConfig, Life, OnReboot, Reply, Seen, Short, Verb, VmEngine,
    shelf::{Kept, Shelf},
};

use crate::{Cursor, Focus, Pane, PaneEvent, Refused, Screen, SearchDirection, TerminalOptions, screen};
use acts::Act;
use desk::Desk;
use form::Form;

/// How often numbers are asked for while they are seen.
const LOOK: Duration = Duration::from_secs(1);
/// How long the engine may take to end guests.
const DEADLINE: Duration = Duration::from_secs(5);
/// The newest rows of a console that can be searched from outside.
const SEARCHED: u64 = 500_000;

/// A view of our own.
enum Panel {
    /// What can be done, with the row under the cursor.
    Menu(usize),
    /// All machines, with the row under the cursor.
    Machines(usize),
    /// Everything about the machine, from a line on.
    Facts(usize),
    /// What was asked by its API, from a line on.
    Calls(usize),
    /// Snapshots that are kept, with the row under the cursor.
    Snapshots(usize),
    /// The keys, from a line on.
    Help(usize),
    /// A machine to be.
    New(Box<Form>),
}

/// A question that is open.
enum Ask {
    /// Whether it shall be done.
    Sure(String, Act, String),
    /// The name of the machine that shall be killed, typed out.
    Name(LineEdit, String),
}

/// A pane onto machines.
pub(crate) struct VmPane {
    handle: EngineHandle<VmEngine>,
    _guard: WakeGuard,
    wake: Wake,
    /// What the engine knows, as of the last look.
    seen: Vec<Seen>,
    snapshots: Vec<Kept>,
    desks: BTreeMap<String, Desk>,
    /// The machine that is shown.
    at: String,
    /// Whether it starts when it is first seen.
    waits: bool,
    /// The machines that were made of a few words.
    shorts: BTreeMap<String, Short>,
    panel: Option<Panel>,
    ask: Option<Ask>,
    /// Whether the numbers are beside the console where there is room.
    side: bool,
    note: Option<(String, bool)>,
    pending: Vec<(Pending<Reply>, bool)>,
    rates: facts::Rates,
    looked: Option<Instant>,
    base: PathBuf,
    state: PathBuf,
    options: TerminalOptions,
    scheme: Option<Scheme>,
    size: Size,
    /// The size of the console within the pane.
    inner: Size,
    events: Vec<PaneEvent>,
    titled: (String, &'static str, Vec<(String, String)>),
    text: Vec<String>,
    /// Rows of the screen with the rows of a list that stand there, for the mouse.
    rows: Vec<(u16, usize)>,
    due: Option<Instant>,
    upgrade_losses: Vec<String>,
}

impl VmPane {
    /// Makes the machine that a layout names.
    ///
    /// # Errors
    /// What is wrong with what the layout says.
    pub(crate) fn open(
        supervisor: &Supervisor,
        dir: Option<PathBuf>,
        wake: Wake,
        spec: &PaneSpec,
        size: Size,
    ) -> Result<VmPane, Refused> {
        let origin = origin::read(spec)?;
        let at = origin.birth.id.clone();
        let scope = qd_os::handover::scope().unwrap_or_default();
        let suspended = upgrade::SuspendedPane::take(&scope);
        let config = EngineConfig {
            births: Vec::from_iter(suspended.is_none().then_some(origin.birth)),
            dir: dir.map(|d| d.join("vm")),
            shelf: Shelf(crate::state::state_dir(spec, "vm").join("snapshots")),
            wake: Arc::clone(&wake),
            cwd: spec.cwd.as_deref().map(PathBuf::from).unwrap_or_default(),
            on_reboot: spec
                .args
                .get("on-reboot")
                .map_or(Ok(OnReboot::Stop), |v| v.parse())
                .map_err(Refused)?,
        };
        let policy = Policy {
            restart: Restart::Never,
            stop_deadline: DEADLINE,
            ..Policy::default()
        };
        let name = SourceId::new(spec.name.as_deref().unwrap_or("vm"));
        let handle = supervisor
            .start::<VmEngine>(name, config, policy)
            .map_err(|e| Refused(e.to_string()))?;
        let mut pane = VmPane {
            _guard: handle.on_change(Arc::clone(&wake)),
            handle,
            wake,
            seen: Vec::new(),
            snapshots: Vec::new(),
            desks: BTreeMap::new(),
            waits: origin.waits,
            shorts: BTreeMap::new(),
            panel: None,
            ask: None,
            side: true,
            note: None,
            pending: Vec::new(),
            rates: facts::Rates::default(),
            looked: None,
            base: spec.cwd.as_deref().map(PathBuf::from).unwrap_or_default(),
            state: crate::state::state_dir(spec, "vm"),
            options: TerminalOptions::default(),
            scheme: None,
            size,
            inner: size,
            events: Vec::new(),
            titled: Default::default(),
            text: Vec::new(),
            rows: Vec::new(),
            due: None,
            upgrade_losses: Vec::new(),
            at,
        };
        if let Some(short) = origin.short {
            pane.shorts.insert(pane.at.clone(), short);
        }
        if let Some(suspended) = suspended {
            pane.resume_machines(suspended, &scope);
        }
        Ok(pane)
    }

    /// The handle, for whoever publishes its records.
    pub(crate) fn handle(&self) -> &dyn Handle {
        &self.handle
    }

    /// Takes what has come: machines, their consoles, answers.
    fn poll(&mut self) {
        let picture = self.handle.snapshot();
        if self.snapshots != picture.snapshots {
            self.snapshots.clone_from(&picture.snapshots);
        }
        let same = |a: &Seen, b: &Seen| Arc::ptr_eq(&a.view, &b.view);
        if self.seen.len() != picture.machines.len()
            || !self.seen.iter().zip(&picture.machines).all(|(a, b)| same(a, b))
        {
            self.seen.clone_from(&picture.machines);
            let known = |id: &String| picture.machines.iter().any(|m| m.instance.id() == id);
            self.desks.retain(|id, _| known(id));
            for m in &picture.machines {
                let id = m.instance.id();
                if !self.desks.contains_key(id) {
                    let mut desk = Desk::new(Arc::clone(&m.instance), self.inner);
                    desk.view.options = self.options;
                    if let Some(scheme) = self.scheme {
                        desk.vt.set_palette(screen::palette(scheme));
                    }
                    self.desks.insert(id.to_owned(), desk);
                }
            }
            // A name that was taken got a number.
            if !self.desks.contains_key(&self.at)
                && let Some(first) = picture.machines.first()
            {
                let id = first.instance.id().to_owned();
                if let Some(short) = self.shorts.remove(&self.at) {
                    self.shorts.insert(id.clone(), short);
                }
                self.at = id;
            }
            if let Some(m) = picture.machines.iter().find(|m| m.instance.id() == self.at) {
                self.rates.take(&m.view);
            }
        }
        let mut more = false;
        for desk in self.desks.values_mut() {
            more |= desk.read();
        }
        if more {
            (self.wake)();
        }
        self.answers();
    }

    fn answers(&mut self) {
        let mut said = Vec::new();
        self.pending.retain_mut(|(answer, shows)| match answer.try_take() {
            None => true,
            Some(done) => {
                said.push((done, *shows));
                false
            }
        });
        for (done, shows) in said {
            match done {
                Ok(Ok(words)) if words.is_empty() => {}
                // The answer to a birth is a name.
                Ok(Ok(name)) if shows => {
                    self.at = name;
                    self.waits = false;
                    self.panel = None;
                }
                Ok(Ok(words)) => self.tell(words, false),
                Ok(Err(why)) => self.tell(why, true),
                Err(e) => self.tell(e.to_string(), true),
            }
        }
    }

    /// Says something: in the view that is open, or over the console.
    fn tell(&mut self, words: String, wrong: bool) {
        if self.panel.is_some() || self.ask.is_some() {
            self.note = Some((words, wrong));
        } else {
            self.events.push(PaneEvent::Notify {
                title: String::new(),
                body: words,
            });
        }
    }

    fn call(&mut self, command: Command) {
        let shows = matches!(
            command,
            Command::Create(_) | Command::Replace(..) | Command::Clone(_) | Command::Restore(_)
        );
        match self.handle.call(command) {
            Ok(answer) => self.pending.push((answer, shows)),
            Err(e) => self.tell(e.to_string(), true),
        }
    }

    fn order(&mut self, id: &str, verb: Verb) {
        self.call(Command::Tell(id.to_owned(), verb));
    }

    /// Asks for the numbers of now, if they are seen and old.
    fn look(&mut self) {
        if self.looked.is_none_or(|at| at.elapsed() >= LOOK) {
            self.looked = Some(Instant::now());
            // The answer is the picture, which wakes us.
            drop(self.handle.call(Command::Look));
        }
    }

    fn desk(&mut self) -> Option<&mut Desk> {
        self.desks.get_mut(&self.at)
    }

    fn life_of(&self, id: &str) -> Life {
        self.desks.get(id).map(|d| d.instance.life()).unwrap_or_default()
    }

    fn is_alive(&self) -> bool {
        self.life_of(&self.at).is_alive()
    }

    /// The title and the hints, when they are other ones.
    fn retitle(&mut self) {
        let mut title = format!("vm \u{25b8} {}", self.at);
        match &self.panel {
            None => {}
            Some(p) => {
                title.push_str(" \u{25b8} ");
                title.push_str(draw::name_of(p));
            }
        }
        let now = (title, self.life_of(&self.at).word(), keys::hints(self));
        if now != self.titled {
            // The frame is drawn anew with it, and says how the machine is.
            self.events.push(PaneEvent::Title(now.0.clone()));
            self.titled = now;
        }
    }

    /// Whether the keys are the guest's.
    fn is_console(&self) -> bool {
        self.panel.is_none() && self.ask.is_none() && self.is_alive()
    }

    fn key(&mut self, k: &KeyEvent) -> bool {
        if !self.is_console() {
            return self.own_key(k);
        }
        if let Some(desk) = self.desk() {
            if k.kind != KeyKind::Release {
                desk.view.deselect();
                desk.vt.scroll_to_bottom();
            }
            desk.send(|vt, out| vt.encode_key(k, out));
        }
        true
    }
}

impl Screen for VmPane {
    fn in_copy_mode(&self) -> bool {
        self.desks.get(&self.at).is_some_and(|d| d.view.in_copy_mode())
    }

    fn enter_copy(&mut self) {
        self.panel = None;
        if let Some(d) = self.desk() {
            d.view.enter_copy(&d.vt);
        }
    }

    fn leave_copy(&mut self) {
        if let Some(d) = self.desk() {
            d.view.leave_copy(&mut d.vt);
        }
    }

    fn search(&mut self, text: &str, back: SearchDirection) -> Result<(), Refused> {
        self.panel = None;
        match self.desk() {
            Some(d) => d.view.search(&mut d.vt, text, back),
            None => Err(Refused("there is no console yet".to_owned())),
        }
    }

    fn copy_key(&mut self, key: &qd_tty::KeyEvent, bound: bool) -> Result<bool, Refused> {
        self.desk()
            .map_or(Ok(false), |d| d.view.copy_key(&mut d.vt, key, bound))
    }

    fn paste_needs_confirmation(&self, text: &[u8]) -> bool {
        self.is_console()
            && self
                .desks
                .get(&self.at)
                .is_some_and(|d| screen::paste_is_risky(&d.vt, text))
    }

    fn answer_clipboard(&mut self, data: &[u8]) {
        if let Some(d) = self.desk() {
            d.vt.answer_clipboard(data);
            d.reply();
        }
    }

    fn set_scheme(&mut self, scheme: Scheme) {
        self.scheme = Some(scheme);
        for d in self.desks.values_mut() {
            d.vt.set_palette(screen::palette(scheme));
            d.reply();
        }
    }

    fn set_options(&mut self, options: TerminalOptions) {
        self.options = options;
        self.desks.values_mut().for_each(|d| d.view.options = options);
    }
}

impl Pane for VmPane {
    fn kind(&self) -> &str {
        "vm"
    }

    fn draw(&mut self, frame: &mut Frame, area: Rect, look: &Look, focus: Focus) -> Cursor {
        if self.waits && self.desks.contains_key(&self.at) {
            self.waits = false;
            let id = self.at.clone();
            if self.life_of(&id) == Life::New {
                self.order(&id, Verb::Start);
            }
        }
        self.poll();
        self.paint(frame, area, look, focus)
    }

    fn resize(&mut self, size: Size) {
        self.size = size;
    }

    fn input(&mut self, event: &InputEvent) -> bool {
        let used = match event {
            InputEvent::Key(k) => self.key(k),
            InputEvent::Paste(data) if self.is_console() => {
                if let Some(d) = self.desk() {
                    d.vt.scroll_to_bottom();
                    d.send(|vt, out| vt.encode_paste(data, out));
                }
                true
            }
            InputEvent::Paste(data) => self.paste(&String::from_utf8_lossy(data)),
            InputEvent::Mouse(m) if self.panel.is_some() => match m.kind {
                MouseKind::WheelUp => self.step(-3),
                MouseKind::WheelDown => self.step(3),
                MouseKind::Press(MouseButton::Left) => self.click(m.row),
                _ => false,
            },
            InputEvent::Mouse(m) => {
                let inside = m.col < self.inner.cols && m.row < self.inner.rows;
                inside && self.desk().is_some_and(|d| d.mouse(m))
            }
            InputEvent::FocusGained | InputEvent::FocusLost => {
                let word: &[u8] = match event {
                    InputEvent::FocusGained => b"\x1b[I",
                    _ => b"\x1b[O",
                };
                if let Some(d) = self.desk().filter(|d| d.vt.modes().focus_events) {
                    d.instance.input(word);
                }
                true
            }
            InputEvent::Unknown(bytes) => {
                let console = self.is_console();
                if let Some(d) = self.desk().filter(|_| console) {
                    d.instance.input(bytes);
                }
                console
            }
        };
        self.retitle();
        used
    }

    fn act(&mut self, action: &Action) -> Result<(), Refused> {
        let alive = self.is_alive();
        let Some(desk) = self.desks.get_mut(&self.at) else {
            return Err(Refused("there is no machine yet".to_owned()));
        };
        let types = |desk: &mut Desk, bytes: &[u8]| {
            if !alive {
                return Err(Refused("the machine does not run".to_owned()));
            }
            desk.instance.input(bytes);
            Ok(())
        };
        match action {
            Action::PaneMenu => {
                self.panel = Some(Panel::Menu(0));
                self.retitle();
                Ok(())
            }
            Action::Write(bytes) => types(desk, bytes),
            Action::WriteChars(text) => types(desk, text.as_bytes()),
            Action::Paste(text) => {
                let mut out = Vec::new();
                desk.vt.encode_paste(text.as_bytes(), &mut out);
                types(desk, &out)
            }
            Action::SendKeys(chords) => {
                let mut out = Vec::new();
                for c in chords {
                    desk.vt.encode_key(&KeyEvent::new(c.key, c.mods), &mut out);
                }
                types(desk, &out)
            }
            _ => desk.view.act(&mut desk.vt, action),
        }
    }

    fn go_to(&mut self, _part: Option<u32>, line: u64) -> Result<(), Refused> {
        self.panel = None;
        if let Some(d) = self.desk() {
            d.view.visit(&mut d.vt, line);
        }
        Ok(())
    }

    #[cfg(feature = "search")]
    fn source(&mut self, id: PaneId, title: &str) -> Option<Arc<dyn Source>> {
        let copy = self.desk()?.vt.copy_lines(SEARCHED);
        let text = Text::later(crate::part_id(id, 0), title, move || copy.text());
        Some(Arc::new(Texts::new(Kind::Scrollback, vec![text])))
    }

    fn status(&self) -> String {
        let copy = self.desks.get(&self.at).and_then(|d| d.view.status());
        copy.unwrap_or_else(|| self.life_of(&self.at).word().to_owned())
    }

    fn events(&mut self) -> Vec<PaneEvent> {
        // A console that nobody sees is read all the same, so that its scrollback has everything.
        self.poll();
        self.retitle();
        let mut events = std::mem::take(&mut self.events);
        if let Some(d) = self.desk() {
            events.append(&mut d.events());
        }
        events
    }

    fn restart(&mut self) -> Result<(), Refused> {
        let id = self.at.clone();
        self.order(&id, Verb::Restart);
        Ok(())
    }

    fn upgrade_blocker(&self) -> Option<String> {
        let blocker =
            |(id, desk): (_, &Desk)| Some(format!("VM {id}: {}", qd_vm_host::carry::blocker(&desk.instance)?));
        self.desks.iter().find_map(blocker)
    }

    fn suspend(&mut self, scope: &str) -> Vec<String> {
        self.suspend_machines(scope)
    }

    fn upgrade_losses(&self) -> &[String] {
        &self.upgrade_losses
    }

    fn is_dead(&self) -> bool {
        false
    }

    fn screen_text(&self) -> String {
        let mut out = self.text.join("\n");
        out.push('\n');
        out
    }

    fn full_text(&self) -> String {
        match self.desks.get(&self.at) {
            Some(d) if self.panel.is_none() => screen::full_text(&d.vt),
            _ => self.screen_text(),
        }
    }

    fn home(&self) -> Mode {
        if self.is_console() { Mode::Raw } else { Mode::Nav }
    }

    fn prompts(&self) -> bool {
        matches!(self.panel, Some(Panel::New(_))) || matches!(self.ask, Some(Ask::Name(..)))
    }

    fn hints(&self) -> Vec<(String, String)> {
        keys::hints(self)
    }

    fn due(&self) -> Option<Instant> {
        self.due
    }

    fn screen(&mut self) -> Option<&mut dyn Screen> {
        Some(self)
    }

    fn has_selection(&self) -> bool {
        let desk = self.desks.get(&self.at);
        desk.is_some_and(|d| d.view.selection_range(&d.vt).is_some())
    }

    fn is_scrolled(&self) -> bool {
        self.desks.get(&self.at).is_some_and(|d| d.vt.scroll_offset() > 0)
    }

    fn scroll(&self) -> Option<Scroll> {
        let desk = self.desks.get(&self.at).filter(|_| self.panel.is_none())?;
        screen::scroll(&desk.vt)
    }
}

impl Drop for VmPane {
    fn drop(&mut self) {
        // The future only waits; the request to end holds without it.
        drop(self.handle.shutdown(DEADLINE));
    }
}
