//! Drives a small table pane by keys and checks what is drawn.
#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::{sync::Arc, time::Duration};

use qd_core::{TimeContext, Timestamp, filter::FieldType};
use qd_frame::{ColorDepth, Frame};
use qd_kit::{
    ActionSpec, Column, Confirm, Context, DialogHooks, Field, FieldKind, Focus, Form, InputError, OverviewHooks,
    PaneEvent, Prompt, ResourcePane, Row, Tab, TimeCursor, TimeHooks, View, ViewHooks,
    service::ServiceRef,
    verbs::{SelectedService, ServiceVerb, VerbSupport},
};
use qd_mux::Mode;
use qd_tty::{Chord, InputEvent, KeyEvent, Mods, MouseButton, MouseEvent, MouseKind, Rect, Size};
use qd_ui::{Glyphs, ResolvedTheme, Theme};

const COLUMNS: &[Column] = &[
    Column::new("name", 12, FieldType::Keyword, "the file's name").ascending(),
    Column::new("owner", 8, FieldType::Keyword, "its owner"),
    Column::new("size", 9, FieldType::Bytes, "its size").alias("bytes"),
];
const TABS: &[Tab] = &[Tab::table("Files", COLUMNS), Tab::table("Recent", COLUMNS).following()];
const FIELDS: &[Field] = &[
    Field::new("name", FieldKind::Text, "the new file").required(),
    Field::new("owner", FieldKind::Choice(&["root", "alice"]), "its owner"),
];

type File = (String, &'static str, u64);

#[derive(Default)]
struct Files {
    files: Vec<File>,
    notices: Vec<String>,
    followed: Vec<Option<Timestamp>>,
    service: Option<SelectedService>,
}

#[derive(Clone)]
enum Action {
    AskDelete,
    Delete(String),
    AskRename,
    Rename(String),
    New,
}

impl View for Files {
    type Item = File;
    type Action = Action;
    const KIND: &'static str = "files";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.time().overview().dialog();

    fn title(&self, _: &Context<Self>) -> String {
        "files".to_owned()
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn rows(&self, _: usize) -> Vec<Row<File>> {
        let row = |file: &File| Row::new(&file.0, file.clone()).text(&file.0).text(file.1).bytes(file.2);
        self.files.iter().map(row).collect()
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let is_own = cx.selected().is_some_and(|file| file.1 != "root");
        vec![
            ActionSpec::new("D", "delete the file", Action::AskDelete)
                .hint("delete")
                .require(is_own, "it is root's"),
            ActionSpec::new("g r", "rename the file", Action::AskRename).short("rename"),
            ActionSpec::new("+", "create a file", Action::New),
        ]
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        let name = cx.selected().map(|file| file.0.clone()).unwrap_or_default();
        match action {
            Action::AskDelete => cx.confirm(Confirm::new(format!("delete {name}?")), Action::Delete(name)),
            Action::Delete(name) => self.files.retain(|file| file.0 != name),
            Action::AskRename => cx.prompt(Prompt::new("name: ", "", ""), Action::Rename(name)),
            _ => cx.form(Form::new("new file", FIELDS, "/".into()), Action::New),
        }
        Ok(())
    }

    fn selected_service(&self, _: &Context<Self>) -> Option<SelectedService> {
        self.service.clone()
    }
}

impl TimeHooks for Files {
    fn time_changed(&mut self, at: Option<Timestamp>, _: &mut Context<Self>) {
        self.followed.push(at);
    }

    fn present(&self) -> TimeContext {
        TimeContext::utc(Timestamp(0).after(Duration::from_secs(3600)))
    }
}

impl OverviewHooks for Files {
    fn notices(&self) -> Vec<String> {
        self.notices.clone()
    }
}

impl DialogHooks for Files {
    fn submit(&mut self, action: &Action, text: &str, _: &mut Context<Self>) -> Result<(), InputError> {
        let file = self
            .files
            .iter_mut()
            .find(|file| matches!(action, Action::Rename(name) if *name == file.0));
        file.filter(|_| !text.is_empty()).ok_or("the name is empty")?.0 = text.to_owned();
        Ok(())
    }

    fn submit_form(&mut self, _: &Action, form: &Form, _: &mut Context<Self>) -> Result<(), String> {
        self.files.push((form.value("name").unwrap().to_owned(), "alice", 0));
        Ok(())
    }
}

type Pane = ResourcePane<Files>;

fn pane_at(time: TimeCursor) -> Pane {
    let files = [
        ("a.log", "root", 10),
        ("b.log", "alice", 5000),
        ("c\x1b[2J", "alice", 300),
    ];
    let files = files.map(|(name, owner, size)| (name.to_owned(), owner, size)).into();
    let mut pane = ResourcePane::new(
        Files {
            files,
            ..Files::default()
        },
        time,
        Arc::new(|| {}),
    );
    draw(&mut pane);
    pane
}

fn pane() -> Pane {
    pane_at(TimeCursor::default())
}

fn draw_at(pane: &mut Pane, size: Size, theme: &ResolvedTheme) -> String {
    let mut frame = Frame::new(size);
    let area = frame.area();
    pane.draw(&mut frame, area, theme, Focus::Focused);
    assert_eq!(pane.screen_text(), frame.to_text());
    frame.to_text()
}

fn theme() -> ResolvedTheme {
    ResolvedTheme::new(&Theme::builtin("nord").unwrap(), ColorDepth::True, Glyphs::Unicode)
}

fn draw(pane: &mut Pane) -> String {
    draw_at(pane, Size::new(60, 20), &theme())
}

/// Presses keys, separated by blanks. A word that is not a key is typed. Returns the screen.
fn press(pane: &mut Pane, keys: &str) -> String {
    for word in keys.split(' ') {
        pane.input(&match word.parse::<Chord>() {
            Ok(chord) => InputEvent::Key(KeyEvent::new(chord.key, chord.mods)),
            Err(_) => InputEvent::Paste(word.as_bytes().to_vec()),
        });
    }
    draw(pane)
}

fn names(pane: &Pane) -> String {
    pane.cx.rows().iter().map(|row| &row.key[..1]).collect()
}

fn selected(pane: &Pane) -> &str {
    &pane.cx.selected().unwrap().0
}

/// Clicks on a text of the header. Returns the screen.
fn click_heading(pane: &mut Pane, text: &str) -> String {
    let screen = pane.screen_text();
    let before = screen.lines().nth(1).unwrap().split_once(text).unwrap().0;
    pane.input(&InputEvent::Mouse(MouseEvent {
        kind: MouseKind::Press(MouseButton::Left),
        col: qd_ui::width(before) as u16,
        row: 1,
        mods: Mods::empty(),
    }));
    draw(pane)
}

#[test]
fn a_removed_row_gives_its_width_back() {
    let mut pane = pane();
    let before = draw(&mut pane);
    pane.view.files.push(("long".repeat(20), "root", 0));
    draw(&mut pane);
    pane.view.files.pop();
    assert_eq!(draw(&mut pane), before);
}

#[test]
fn a_click_on_a_heading_sorts_and_reverses() {
    let mut pane = pane();
    assert!(draw(&mut pane).contains("NAME↑"));
    assert!(press(&mut pane, "/ sort:-bytes Enter").contains("SIZE↓"));
    press(&mut pane, "Esc");
    for (heading, marked, order) in [
        ("NAME", "NAME↓", "cba"),
        ("SIZE", "SIZE↓", "bca"),
        ("SIZE", "SIZE↑", "acb"),
    ] {
        let screen = click_heading(&mut pane, heading);
        assert!(
            screen.contains(marked) && screen.matches(['↑', '↓']).count() == 1,
            "{screen}"
        );
        assert_eq!((names(&pane).as_str(), pane.cx.selected_index()), (order, 0));
    }
    press(&mut pane, "~");
    assert_eq!(names(&pane), "bca");
}

#[test]
fn headings_stay_apart_and_dropped_columns_are_marked() {
    let mut pane = pane();
    for cols in 16..60 {
        let screen = draw_at(&mut pane, Size::new(cols, 10), &theme());
        let header = screen.lines().nth(1).unwrap();
        assert!(
            header
                .split("  ")
                .filter(|heading| !heading.trim_start().starts_with(char::is_numeric))
                .all(|heading| !heading.trim_matches([' ', '›']).contains(' ')),
            "{header}"
        );
        assert_ne!(header.contains("SIZE"), header.contains('›'), "{header}");
    }
}

#[test]
fn zoomed_details_take_the_screen_and_give_it_back() {
    let toggle = PaneEvent::Do(Box::new(qd_mux::Action::ToggleFullscreen));
    let toggles = |pane: &mut Pane| pane.take_events().iter().filter(|event| **event == toggle).count();
    for (height, key, expected) in [(10, "z", 1), (10, "Esc", 1), (10, "2", 1), (20, "Tab", 0)] {
        let mut pane = pane();
        press(&mut pane, "d");
        assert!(pane.hints().contains(&("z".to_owned(), "zoom".to_owned())));
        pane.draw(
            &mut Frame::new(Size::new(60, 20)),
            Rect::new(0, 0, 60, height),
            &theme(),
            Focus::Focused,
        );
        let screen = press(&mut pane, "z");
        assert!(screen.contains("a.log") && !screen.contains("b.log"), "{screen}");
        assert_eq!(toggles(&mut pane), expected);
        assert!(press(&mut pane, key).contains("b.log"));
        assert_eq!(toggles(&mut pane), expected);
    }
}

#[test]
fn notices_are_a_count_until_requested() {
    let mut pane = pane();
    pane.view.notices = vec!["cannot read /root".to_owned(), "sizes are rounded".to_owned()];
    assert!(!draw(&mut pane).contains("rounded"));
    assert_eq!(pane.status(), "2 notices (i)");
    assert!(press(&mut pane, "i").contains("sizes are rounded"));
}

#[test]
fn filters_use_typed_values_and_can_be_inverted_and_cancelled() {
    let mut pane = pane();
    for (keys, expected) in [
        ("/ bytes:>1K Enter", "b"),
        ("!", "ac"),
        ("!", "b"),
        ("/ Ctrl-u own Tab al Tab", "bc"),
        ("Esc", "b"),
        ("Esc g g *", "a"),
        ("\\ / sort:-size Space limit:2 Enter", "bc"),
    ] {
        press(&mut pane, keys);
        assert_eq!(names(&pane), expected, "{keys}");
    }
    assert_eq!(pane.status(), "[sort:-size limit:2] 2/3");
    assert!(press(&mut pane, "\\ / none Enter").contains("0 of 3 match the filter"));
    assert!(press(&mut pane, "\\ / size:>big Enter").contains("big"));
    assert_eq!(pane.mode(), Mode::Input, "an invalid filter stays open");
}

#[test]
fn the_selection_stays_on_its_row_when_rows_move() {
    let mut pane = pane();
    assert!(press(&mut pane, "j S S").contains("sorted by size"));
    assert_eq!((names(&pane).as_str(), selected(&pane)), ("bca", "b.log"));
    pane.view.files.insert(0, ("z".to_owned(), "root", 1 << 20));
    draw(&mut pane);
    assert_eq!((names(&pane).as_str(), selected(&pane)), ("zbca", "b.log"));
    pane.view.files.push(("b.log".to_owned(), "root", 400));
    draw(&mut pane);
    press(&mut pane, "j j");
    assert_eq!(&selected(&pane)[..1], "c", "a repeated key does not trap the selection");
}

#[test]
fn a_following_tab_stops_when_the_user_moves_up() {
    let mut pane = pane();
    for (keys, name, expected) in [
        ("2", "d", "d"),
        ("k", "e", "c\x1b[2J"),
        ("G", "f", "f"),
        ("d", "g", "f"),
    ] {
        press(&mut pane, keys);
        pane.view.files.push((name.to_owned(), "root", 0));
        draw(&mut pane);
        assert_eq!(selected(&pane), expected, "{keys}");
    }
}

#[test]
fn one_action_list_drives_keys_menu_help_and_hints() {
    let mut pane = pane();
    let has_hint = |pane: &Pane, label: &str| pane.hints().iter().any(|hint| hint.1 == label);
    assert!(press(&mut pane, "D").contains("unavailable: it is root's") && !has_hint(&pane, "delete"));
    assert!(press(&mut pane, "?").contains("g r               rename the file"));
    assert!(press(&mut pane, "Esc j a").contains("delete the file"));
    assert!(press(&mut pane, "Enter").contains("delete b.log?"));
    assert!(press(&mut pane, "Enter Esc").contains("cancelled") && has_hint(&pane, "delete"));
    press(&mut pane, "g");
    assert!(has_hint(&pane, "rename"));
    press(&mut pane, "Esc");
    assert!(pane.run_action("delete the file") && !pane.run_action("fly"));
    press(&mut pane, "y");
    assert_eq!(names(&pane), "ac");
}

#[test]
fn prompts_and_forms_keep_their_input_after_an_error() {
    let mut pane = pane();
    assert!(press(&mut pane, "g r Enter").contains("the name is empty"));
    assert!(press(&mut pane, "x.log Enter g r Up").contains("name: x.log"));
    assert!(press(&mut pane, "Esc + Enter").contains("`name` is required"));
    assert!(press(&mut pane, "new.log Tab bob Enter").contains("invalid owner `bob`: expected root, alice"));
    press(&mut pane, "Ctrl-u al Tab Enter");
    assert_eq!(names(&pane), "xbcn");
}

#[test]
fn only_panes_with_the_same_time_cursor_move_together() {
    let time = TimeCursor::default();
    let mut panes = [pane_at(time.clone()), pane_at(time.clone()), pane()];
    press(&mut panes[0], "t : 2026-01-31T12:00:00Z Enter");
    let followed = panes.each_mut().map(|pane| (draw(pane), pane.view.followed.clone()).1);
    assert_eq!(time.get(), Some(Timestamp(1_769_860_800_000_000_000)));
    assert_eq!(followed, [vec![time.get()], vec![time.get()], Vec::new()]);
}

#[test]
fn typed_times_are_relative_to_the_present_of_the_view() {
    let mut pane = pane();
    for (keys, seconds) in [("t : -10m Enter", 3000), ("t : 00:03 Enter", 180)] {
        press(&mut pane, keys);
        assert_eq!(pane.cx.time(), Some(Timestamp(0).after(Duration::from_secs(seconds))));
    }
    press(&mut pane, "t : soon Enter");
    assert_eq!(pane.mode(), Mode::Input, "an invalid time stays open");
}

#[test]
fn every_state_draws_at_every_size_without_control_characters() {
    let theme = theme();
    for keys in [
        "G",
        "Enter w",
        "a",
        "?",
        "/ own Tab",
        "j D",
        "g r Enter",
        "+",
        "Right Right",
    ] {
        let mut pane = pane();
        assert!(!press(&mut pane, keys).contains('\x1b'));
        for cols in (0..24).chain([61, 141]) {
            for rows in 0..20 {
                draw_at(&mut pane, Size::new(cols, rows), &theme);
            }
        }
    }
}

#[test]
fn a_path_prompt_completes_and_resolves_in_the_directory_of_the_pane() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("flows.har");
    std::fs::write(&file, "").unwrap();
    for (keys, expected) in [("flo Tab Enter", file.to_str().unwrap()), ("/srv/a Enter", "/srv/a")] {
        let mut pane = pane();
        pane.cx.set_base_dir(dir.path().to_owned());
        pane.cx.prompt(
            Prompt::new("to: ", "", "").for_path(),
            Action::Rename("a.log".to_owned()),
        );
        press(&mut pane, keys);
        assert_eq!(pane.view.files[0].0, expected);
    }
}

#[test]
fn the_menu_and_the_palette_never_act_on_a_row_that_replaced_the_selected_one() {
    for uses_menu in [true, false] {
        let run_after = |keys, change: fn(&mut Vec<File>)| {
            let mut pane = pane();
            press(&mut pane, keys);
            if uses_menu {
                press(&mut pane, "a");
            } else {
                assert!(!pane.actions().is_empty());
            }
            change(&mut pane.view.files);
            draw(&mut pane);
            if uses_menu {
                press(&mut pane, "Enter");
            } else {
                assert!(pane.run_action("delete the file"));
            }
            draw(&mut pane)
        };
        let screen = run_after("j", |files| drop(files.remove(1)));
        assert!(screen.contains("no longer listed"), "{screen}");
        let screen = run_after("2", |files| files.push(("newest".to_owned(), "alice", 0)));
        assert!(screen.contains("delete c"), "{screen}");
    }
}

#[test]
fn a_report_from_the_background_leaves_the_answer_to_a_key() {
    let mut pane = pane();
    let last_rows = |screen: &str| Vec::from_iter(screen.lines().rev().take(2).map(|row| row.trim().to_owned()));
    assert!(press(&mut pane, "D").contains("it is root's"));
    pane.cx.announce(Err("still failing".to_owned()));
    let rows = last_rows(&draw(&mut pane));
    assert!(
        rows[0] == "still failing" && rows[1].contains("it is root's"),
        "{rows:?}"
    );

    // A slow answer leaves the report too, and only a later report replaces it.
    pane.cx.announce(Ok("recovered".to_owned()));
    pane.cx.info("deleted");
    assert_eq!(last_rows(&draw(&mut pane)), ["recovered", "deleted"]);
    let screen = press(&mut pane, "j");
    assert!(!screen.contains("recovered") && !screen.contains("deleted"), "{screen}");
}

#[test]
fn a_long_question_is_shown_to_its_end() {
    let mut pane = pane();
    pane.cx
        .confirm(Confirm::new("a volume, ".repeat(35) + "finally"), Action::New);
    assert!(draw(&mut pane).contains("finally"));
}

/// Returns a pane whose rows belong to a service, in a build that lacks the logs pane.
fn service_pane(service: SelectedService, time: TimeCursor) -> Pane {
    let mut pane = pane_at(time);
    pane.view.service = Some(service);
    let blocker = |kind: &str| (kind == "logs").then(|| "this build has no logs".to_owned());
    pane.cx.set_verb_support(VerbSupport::new(|| "qd".to_owned(), blocker));
    pane
}

fn shop() -> SelectedService {
    SelectedService::new(ServiceRef::Local("pid:7".to_owned()))
        .with_name("shop")
        .with_start(99)
}

/// Returns the command line or the kind and options of the pane that the keys open.
fn opened_by(pane: &mut Pane, keys: &str) -> Option<String> {
    press(pane, keys);
    pane.take_events().into_iter().find_map(|event| match event {
        PaneEvent::Do(action) => match *action {
            qd_mux::Action::Arrange(qd_mux::Arrange::Open(request)) => Some(request.spec.command?.join(" ")),
            qd_mux::Action::NewTab { spec: Some(spec), .. } => Some(format!("{} {:?}", spec.kind, spec.args)),
            _ => None,
        },
        _ => None,
    })
}

#[test]
fn a_row_of_a_service_has_its_verbs() {
    let message = "password=hunter2 is invalid in /etc/shop.ini:3";
    let mut pane = service_pane(shop().with_message(message), TimeCursor::default());
    assert_eq!(opened_by(&mut pane, "J").unwrap(), r#"service {"service": "pid:7"}"#);
    assert_eq!(
        opened_by(&mut pane, "; r").unwrap(),
        "qd manage restart --pause --started=99 -- pid:7"
    );
    assert_eq!(
        opened_by(&mut pane, "; e").unwrap(),
        "qd manage edit --pause --started=99 --mentioned=/etc/shop.ini:3 -- pid:7"
    );
    assert_eq!(
        opened_by(&mut pane, "; u").unwrap(),
        "qd manage revert --pause --started=99 -- pid:7"
    );
    let listed = press(&mut pane, ";");
    assert!(
        listed.contains("e edit  u revert") && listed.contains("files"),
        "{listed}"
    );
    press(&mut pane, "Esc");
    assert!(press(&mut pane, "a").contains("shop: restart"));
}

#[test]
fn a_verb_that_cannot_run_gives_its_reason() {
    let past = TimeCursor::default();
    past.set(Some(Timestamp(1)));
    let named_like_a_host = SelectedService::new(ServiceRef::Local("a.test:80".to_owned()));
    for (service, time, keys, reason) in [
        (shop(), past, "; r", "this is the past"),
        (shop(), TimeCursor::default(), "; l", "this build has no logs"),
        (
            shop().disabled(Some("another host")),
            TimeCursor::default(),
            "J",
            "another host",
        ),
        (
            shop().read_only(Some("read-only")),
            TimeCursor::default(),
            "; e",
            "read-only",
        ),
        (
            SelectedService::for_file("/etc/a"),
            TimeCursor::default(),
            "; r",
            "the service of this file",
        ),
        (
            named_like_a_host,
            TimeCursor::default(),
            "; w",
            "its name is an address",
        ),
    ] {
        let mut pane = service_pane(service, time);
        assert_eq!(opened_by(&mut pane, keys), None, "{reason}");
        assert!(draw(&mut pane).contains(&format!("unavailable: {reason}")), "{reason}");
    }
}

#[test]
fn a_verb_runs_the_action_that_the_view_has_for_it() {
    let mut pane = service_pane(shop().with_own_key(ServiceVerb::Edit, "+"), TimeCursor::default());
    assert!(!press(&mut pane, "a").contains("shop: edit"));
    assert!(press(&mut pane, "Esc ; e").contains("new file"));
}
