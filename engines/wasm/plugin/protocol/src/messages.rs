//! The message structs. A field is written as its tag, its name and its protobuf type.
#![allow(missing_docs, reason = "zellij documents the fields")]

macro_rules! rust_type {
    (optional $($kind:tt)*) => { Option<rust_type!($($kind)*)> };
    (repeated $($kind:tt)*) => { Vec<rust_type!($($kind)*)> };
    (message $name:ident) => { $name };
    (string) => { String };
    (bytes) => { Vec<u8> };
    (bool) => { bool };
    (uint32) => { u32 };
    (uint64) => { u64 };
    (int32) => { i32 };
    (int64) => { i64 };
    (float) => { f32 };
    (double) => { f64 };
}

macro_rules! messages {
    ($($name:ident { $($tag:tt $field:ident: $($word:ident)+ $(($message:ident))?),* })*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name {
            $(#[prost($($word,)+ tag = $tag)] pub $field: rust_type!($($word)+ $($message)?),)*
        }
    )*};
}

// Used in both directions.
messages! {
    Pair { 1 name: string, 2 value: string }
    Pairs { 1 pairs: repeated message(Pair) }
    PaneId { 1 is_plugin: bool, 2 id: uint32 }
    Number { 1 value: uint64 }
    Text { 1 text: string }
    Resize { 1 is_decrease: bool, 2 direction: optional uint32 }
    Layout { 1 name: string, 2 source: string }
    WorkerMessage { 1 name: string, 2 payload: string, 3 worker: optional string }
}

// Events.
messages! {
    Event {
        1 name: uint32, 2 mode: optional message(Mode), 3 tabs: optional message(Tabs),
        4 panes: optional message(Panes), 5 key: optional message(Key), 6 mouse: optional message(Mouse),
        7 timer: optional float, 8 clipboard: optional uint32, 9 visible: optional bool,
        10 custom: optional message(Pair), 11 files: optional message(Files), 12 granted: optional message(Number),
        13 sessions: optional message(Sessions), 14 command: optional message(CommandResult),
        15 web: optional message(WebResult), 16 command_opened: optional message(PaneOpened),
        17 command_exited: optional message(PaneExited), 18 closed: optional message(PaneTarget),
        19 editor_opened: optional message(PaneOpened), 20 editor_exited: optional message(PaneExited),
        23 clients: optional message(Clients), 24 folder: optional message(Text),
        25 folder_error: optional message(Text), 26 pasted: optional message(Text),
        38 bindings: optional message(Bindings)
    }
    Key { 2 named: optional uint32, 3 character: optional uint32, 4 modifiers: repeated uint32 }
    Position { 1 line: int64, 2 column: int64 }
    Mouse { 1 name: uint32, 2 lines: optional uint32, 3 position: optional message(Position) }
    Mode {
        1 mode: uint32, 2 bindings: repeated message(ModeBindings), 3 style: optional message(Style),
        4 simplified_ui: bool, 5 session_name: optional string, 6 base_mode: optional uint32
    }
    Bindings { 1 modes: repeated message(ModeBindings) }
    ModeBindings { 1 mode: uint32, 2 bindings: repeated message(Binding) }
    Binding { 1 key: optional message(Key), 2 actions: repeated bytes }
    Launch { 1 location: string, 2 float: bool, 4 move_to_focused_tab: bool }
    Style { 4 styling: bytes }
    Color { 1 is_indexed: bool, 3 index: optional uint32 }
    Tabs { 1 tabs: repeated message(Tab) }
    Tab {
        1 position: uint32, 2 name: string, 3 is_active: bool, 4 panes_to_hide: uint32, 5 is_fullscreen: bool,
        6 is_synced: bool, 7 shows_floating: bool, 9 swap_layout: optional string, 11 viewport_rows: uint32,
        12 viewport_columns: uint32, 13 rows: uint32, 14 columns: uint32, 15 tiled_count: uint32,
        16 floating_count: uint32, 17 id: uint32, 18 has_bell: bool
    }
    Panes { 1 tabs: repeated message(TabPanes) }
    TabPanes { 1 position: uint32, 2 panes: repeated message(Pane) }
    Pane {
        1 id: uint32, 2 is_plugin: bool, 3 is_focused: bool, 4 is_fullscreen: bool, 5 is_floating: bool,
        6 is_suppressed: bool, 7 title: string, 8 has_exited: bool, 9 exit_status: optional int32, 10 is_held: bool,
        11 x: uint32, 12 content_x: uint32, 13 y: uint32, 14 content_y: uint32, 15 rows: uint32,
        16 content_rows: uint32, 17 columns: uint32, 18 content_columns: uint32, 20 command: optional string,
        21 location: optional string, 22 is_selectable: bool
    }
    Sessions { 1 running: repeated message(Session), 2 saved: repeated message(SavedSession) }
    Session {
        1 name: string, 2 tabs: repeated message(Tab), 3 panes: repeated message(TabPanes), 4 clients: uint32,
        5 is_current: bool, 6 layouts: repeated message(Layout), 7 plugins: repeated message(IdAndName),
        12 age_seconds: uint64
    }
    SavedSession { 1 name: string, 2 age_seconds: uint64 }
    Files { 1 paths: repeated string, 2 metadata: repeated message(Metadata) }
    Metadata { 1 is_set: bool, 2 is_dir: bool, 3 is_file: bool, 4 is_symlink: bool, 5 len: uint64 }
    CommandResult { 1 exit_code: optional int32, 2 stdout: bytes, 3 stderr: bytes, 4 context: repeated message(Pair) }
    WebResult { 1 status: int32, 3 body: bytes, 4 context: repeated message(Pair) }
    PaneOpened { 1 id: uint32, 2 context: repeated message(Pair) }
    PaneExited { 1 id: uint32, 2 exit_code: optional int32, 3 context: repeated message(Pair) }
    Clients { 1 clients: repeated message(Client) }
    Client { 1 id: uint32, 2 pane: optional message(PaneId), 3 command: string, 4 is_current: bool }
    Pipe {
        1 source: uint32, 2 cli_id: optional string, 3 plugin_id: optional uint32, 4 name: string,
        5 payload: optional string, 6 args: repeated message(Pair), 7 is_private: bool
    }
}

// Commands and their replies.
messages! {
    Numbers { 1 values: repeated uint64 }
    Subscription { 1 events: optional message(Numbers) }
    Strings { 1 values: repeated string }
    Timeout { 1 seconds: double }
    Posted { 1 message: optional message(WorkerMessage) }
    IdAndName { 1 id: uint64, 2 name: string }
    PaneTarget { 1 pane: optional message(PaneId) }
    PaneFlag { 1 pane: optional message(PaneId), 2 flag: bool }
    PaneList { 1 panes: repeated message(PaneId) }
    PaneInput { 1 bytes: bytes, 2 pane: optional message(PaneId) }
    PaneResize { 1 resize: optional message(Resize), 2 pane: optional message(PaneId) }
    PaneMove { 1 pane: optional message(PaneId), 2 direction: optional message(Number) }
    Move { 1 direction: optional message(Number) }
    NewTab { 1 name: optional string, 2 cwd: optional string }
    TabLayout { 1 layout: optional message(Layout) }
    File { 1 path: string, 2 line: optional int32, 3 cwd: optional string }
    OpenFile {
        1 file: optional message(File), 2 at: optional message(Coordinates), 3 context: repeated message(Pair),
        4 close_plugin: bool
    }
    Program { 1 path: string, 2 args: repeated string, 3 cwd: optional string }
    OpenProgram {
        1 program: optional message(Program), 2 at: optional message(Coordinates), 3 context: repeated message(Pair),
        4 close_plugin: bool
    }
    FloatingPlugin { 3 at: optional message(Coordinates) }
    OpenPlugin { 1 location: string, 2 configuration: repeated message(Pair) }
    RunCommand {
        1 argv: repeated string, 2 env: repeated message(Pair), 3 cwd: string, 4 context: repeated message(Pair)
    }
    LoadPlugin { 3 in_background: bool }
    WebRequest { 5 context: repeated message(Pair) }
    SwitchSession {
        1 name: optional string, 2 tab: optional uint32, 3 pane: optional uint32, 5 layout: optional message(Layout),
        6 cwd: optional string
    }
    MessageToPlugin {
        1 location: optional string, 2 configuration: repeated message(Pair), 3 name: string,
        4 payload: optional string, 5 args: repeated message(Pair), 6 launch: optional message(LaunchOptions),
        7 pane: optional uint32
    }
    LaunchOptions { 4 cwd: optional string }
    Point { 1 x: uint32, 2 y: uint32 }
    ShowCursor { 1 position: optional message(Point) }
    Placements { 1 panes: repeated message(PanePlacement) }
    PanePlacement { 1 pane: optional message(PaneId), 2 at: optional message(Coordinates) }
    Coordinates {
        1 x: optional message(Length), 2 y: optional message(Length), 3 width: optional message(Length),
        4 height: optional message(Length), 5 pinned: optional bool
    }
    Length { 1 is_percent: bool, 2 value: uint32 }
    PluginIds { 1 plugin_id: uint32, 2 pid: uint32, 3 cwd: string, 4 client_id: uint32 }
    FocusedPane { 1 tab: uint32, 2 pane: optional message(PaneId) }
}
