//! A session for one plugin, and a generator of small plugins.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Overflow, RealClock, Receiver, Record, Supervisor};
use qd_plugin::*;
pub(crate) use qd_plugin_protocol::session::PluginHandle;
use qd_plugin_protocol::{
    CommandName, EventType, Message, Numbers, Permission, number_field, session::*, single_field,
};
use qd_tty::{Chord, InputEvent, KeyEvent, Size};

pub(crate) const OWN_PANE: u32 = 7;

/// The directories and the runtime that several plugins can share.
pub(crate) struct World {
    supervisor: Supervisor,
    _runtime: tokio::runtime::Runtime,
    pub(crate) dir: tempfile::TempDir,
}

pub(crate) struct Session {
    pub(crate) plugin: Plugin,
    pub(crate) commands: Vec<Command>,
    pub(crate) prompts: Vec<Vec<Permission>>,
    /// The answer to every prompt.
    pub(crate) answer: Option<bool>,
    pub(crate) log: String,
    records: Receiver<Record>,
}

pub(crate) fn state() -> SessionState {
    let tab = |id, name: &str| TabInfo {
        id,
        name: name.to_owned(),
        is_active: id == 1,
        size: Size::new(120, 30),
        panes: vec![PaneInfo {
            id,
            title: format!("shell-{id}"),
            is_focused: true,
            is_selectable: true,
            ..PaneInfo::default()
        }],
        ..TabInfo::default()
    };
    let session = |name: &str, is_running| SessionInfo {
        name: name.to_owned(),
        is_running,
        ..SessionInfo::default()
    };
    let bind = |mode, key: &str, actions: &str| KeyBinding {
        mode,
        key: key.parse().unwrap(),
        actions: actions.split("; ").map(str::to_owned).collect(),
    };
    let bindings = vec![
        bind(InputMode::Normal, "Ctrl-g", "SwitchToMode Locked"),
        bind(InputMode::Normal, "Ctrl-p", "SwitchToMode Pane"),
        bind(InputMode::Normal, "Ctrl-t", "SwitchToMode Tab"),
        bind(InputMode::Normal, "Ctrl-q", "Quit"),
        bind(InputMode::Pane, "Ctrl-p", "SwitchToMode Normal"),
        bind(InputMode::Pane, "n", "NewPane; SwitchToMode Normal"),
        bind(InputMode::Pane, "Left", "MoveFocus Left"),
        bind(InputMode::Pane, "Down", "MoveFocus Down"),
        bind(InputMode::Pane, "Up", "MoveFocus Up"),
        bind(InputMode::Pane, "Right", "MoveFocus Right"),
        bind(InputMode::Pane, "x", "CloseFocus; SwitchToMode Normal"),
        bind(InputMode::Pane, "?", "NoSuchAction"),
    ];
    SessionState {
        mode: ModeInfo {
            session_name: "here".to_owned(),
            bindings,
            ..ModeInfo::default()
        },
        tabs: vec![tab(1, "first"), tab(2, "second")],
        sessions: vec![
            session("here", true),
            session("elsewhere", true),
            session("archived", false),
        ],
        layouts: vec!["default".to_owned()],
    }
}

impl World {
    pub(crate) fn new() -> Self {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let world = Self {
            supervisor: Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new())),
            _runtime: runtime,
            dir: tempfile::tempdir().unwrap(),
        };
        std::fs::create_dir(world.host()).unwrap();
        world
    }

    pub(crate) fn host(&self) -> PathBuf {
        self.dir.path().join("host")
    }

    pub(crate) fn open(&self, location: &str, size: Size, answer: Option<bool>) -> Session {
        let mut config = PluginConfig::default();
        (config.location, config.cwd, config.size) = (location.to_owned(), self.host(), size);
        config.state_dir = self.dir.path().join("state");
        config.code_cache = Some(Path::new(env!("CARGO_TARGET_TMPDIR")).join("plugin-code"));
        let plugin = Plugin::start(&self.supervisor, config, Arc::new(|| {})).unwrap();
        // The plugin waits for the first sync, so no record is missed.
        let records = plugin.engine().subscribe(4096, Overflow::DropOldest);
        plugin.sync(OWN_PANE, true, &Arc::new(state()));
        Session {
            plugin,
            commands: Vec::new(),
            prompts: Vec::new(),
            answer,
            log: String::new(),
            records,
        }
    }

    pub(crate) fn run(&self, module: &str, answer: Option<bool>) -> Session {
        std::fs::write(self.host().join("test.wasm"), module).unwrap();
        self.open("file:test.wasm", Size::new(60, 6), answer)
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.supervisor.shutdown_blocking(Duration::from_secs(10));
    }
}

pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(300);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

impl Session {
    pub(crate) fn screen(&self) -> String {
        let mut text = String::new();
        for row in self.plugin.picture().iter().flat_map(|picture| &picture.rows) {
            row.iter().for_each(|cell| cell.sym.push_to(&mut text));
            text = format!("{}\n", text.trim_end_matches(' '));
        }
        text
    }

    /// Serves the plugin until the condition holds. A failure of the plugin fails the test unless it satisfies it.
    pub(crate) fn wait(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let mut deadline = Instant::now() + Duration::from_secs(300);
        loop {
            let failure = self.plugin.failure();
            let requests = self.plugin.take_requests();
            self.commands
                .extend(requests.into_iter().map(|request| request.command));
            while let Some(record) = self.records.try_recv() {
                self.log += &format!("{}\n", record.body());
            }
            if let Some((request, answer)) = self.plugin.permission_request().zip(self.answer) {
                self.prompts.push(request.permissions);
                self.plugin.answer_permissions(answer);
            }
            if condition(self) {
                return;
            }
            if self.plugin.picture().is_some() {
                deadline = deadline.min(Instant::now() + Duration::from_secs(60));
            }
            let (location, screen) = (self.plugin.location(), self.screen());
            let is_waiting = failure.is_none() && Instant::now() < deadline;
            assert!(
                is_waiting,
                "{location}: no {what}: {failure:?}\n{screen}{}{:?}",
                self.log, self.commands
            );
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub(crate) fn shows(&mut self, text: &str) {
        self.wait(text, |session| session.screen().contains(text));
    }

    pub(crate) fn logs(&mut self, text: &str) {
        self.wait(text, |session| session.log.contains(text));
    }

    pub(crate) fn sends(&mut self, command: &Command) {
        self.wait(&format!("{command:?}"), |session| session.commands.contains(command));
    }

    pub(crate) fn fails(&mut self, text: &str) {
        self.wait(text, |session| {
            session.plugin.failure().is_some_and(|failure| failure.contains(text))
        });
    }

    /// Waits for an event that a plugin from [`module`] has logged.
    pub(crate) fn receives(&mut self, kind: EventType, fill: impl FnOnce(&mut qd_plugin_protocol::Event)) {
        let mut event = qd_plugin_protocol::Event::new(kind);
        fill(&mut event);
        self.logs(&json(&event.encode_to_vec()));
    }

    pub(crate) fn press(&self, keys: &str) {
        for chord in keys.split(' ').map(|key| key.parse::<Chord>().unwrap()) {
            assert!(
                self.plugin
                    .input(&InputEvent::Key(KeyEvent::new(chord.key, chord.mods)))
            );
        }
    }
}

pub(crate) fn action(words: &str) -> Command {
    Command::Action(words.split(' ').map(str::to_owned).collect())
}

pub(crate) fn json(bytes: &[u8]) -> String {
    serde_json::to_string(bytes).unwrap()
}

/// Returns instructions that store `text` at address 1024.
pub(crate) fn store(text: &str) -> String {
    let stores = (1024..).zip(text.bytes());
    stores
        .map(|(at, byte)| format!("(i32.store8 (i32.const {at}) (i32.const {byte}))"))
        .collect()
}

/// Returns instructions that write `text` to a descriptor.
pub(crate) fn write(fd: u32, text: &str) -> String {
    format!(
        "{} (call $write (i32.const {fd}) (i32.const {}))",
        store(text),
        text.len()
    )
}

/// Returns instructions that send a command.
pub(crate) fn command(name: CommandName, payload: impl Into<Vec<u8>>) -> String {
    let bytes = [number_field(1, name as u64), single_field(2, payload)].concat();
    write(1, &format!("{}\n", json(&bytes))) + "(call $command)"
}

pub(crate) fn subscribe(events: &[EventType]) -> String {
    let values = events.iter().map(|event| *event as u64).collect();
    command(
        CommandName::Subscribe,
        single_field(1, Numbers { values }.encode_to_vec()),
    )
}

pub(crate) fn request(permissions: &[Permission]) -> String {
    let values = permissions.iter().map(|permission| *permission as u64).collect();
    command(
        CommandName::RequestPluginPermissions,
        Numbers { values }.encode_to_vec(),
    )
}

/// Returns a plugin with these instructions in `load` and `render`, which logs every event and pipe message.
/// `$echo` copies standard input to standard error.
pub(crate) fn module(load: &str, render: &str) -> String {
    format!(
        r#"(module
        (import "zellij" "host_run_plugin_command" (func $command))
        (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
        (import "wasi_snapshot_preview1" "path_open"
            (func $path_open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
        (memory (export "memory") 1)
        (func $vector (param i32) (i32.store (i32.const 0) (i32.const 1024)) (i32.store (i32.const 4) (local.get 0)))
        (func $write (param i32 i32)
            (call $vector (local.get 1))
            (drop (call $fd_write (local.get 0) (i32.const 0) (i32.const 1) (i32.const 8))))
        (func $echo (result i32)
            (call $vector (i32.const 4000))
            (drop (call $fd_read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 8)))
            (call $write (i32.const 2) (i32.load (i32.const 8)))
            (i32.const 1))
        (export "update" (func $echo))
        (export "pipe" (func $echo))
        (func (export "load") {load})
        (func (export "render") (param i32 i32) {render}))"#
    )
}
