//! The CPU profile: a flame graph and a table of functions, from a running probe or a file of folded stacks.

mod draw;
mod graph;
mod search;
mod source;
mod table;

use std::{path::PathBuf, sync::Arc};

use qd_core::{Handle, Wake};
use qd_kit::{
    ActionSpec, BodyHooks, Canvas, Choice, Context, Cursor, Detail, DialogHooks, FilterHooks, FilterPrompt, Focus,
    InputError, Line, OverviewHooks, Prompt, Row, Scroll, Tab, View, ViewHooks, format, guard::Access, indent, line,
};
use qd_mux::PaneSpec;
use qd_pane::{OpenContext, Pane, Refused, RootViewHooks, SessionHooks, SessionLinks, base_dir, option};
use qd_probe_profile::{CallTree, FrameKind, MAX_FREQUENCY, NodeId, Profile};
use qd_tty::{InputEvent, MouseButton, MouseKind, Rect, Size};
use qd_ui::Role;

use super::child::{ChildAction, ProbeChild};
use draw::DrawnGraph;
use graph::FlameGraph;
use search::{FrameFields, Search};
use source::{ProfileStore, Snapshot};

/// The kit omits the tab bar from a lower pane.
const MIN_TAB_BAR_HEIGHT: u16 = 5;
const GRAPH: usize = 0;
const TABS: &[Tab] = &[Tab::custom("Flame graph"), Tab::table("Functions", table::COLUMNS)];

enum Origin {
    Probe(ProbeChild),
    /// A file, with the error of the last attempt to read it.
    File(PathBuf, Option<String>),
}

struct ProfileView {
    origin: Origin,
    store: ProfileStore,
    /// The profile on screen, which stays behind the store's while paused.
    shown: Snapshot,
    is_paused: bool,
    is_loading: bool,
    graph: FlameGraph,
    drawn: DrawnGraph,
    /// The rows of the pane above the graph.
    tab_bar_rows: u16,
    search: Search,
    /// Increases with every change of `shown` or `search`.
    version: u64,
    directory: PathBuf,
    wake: Wake,
}

#[derive(Clone)]
enum Action {
    Child(ChildAction),
    Sideways(isize),
    Zoom,
    ZoomOut,
    ShowInGraph,
    Describe,
    NextMatch(isize),
    FilterByFunction,
    TogglePause,
    Reset,
    Reload,
    Export,
    Copy,
}

pub(super) fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let (store, directory) = (ProfileStore::default(), base_dir(spec));
    if option(spec, "budget").is_some() {
        return Err(Refused(
            "the `budget` option is unsupported for a profile; use `frequency`".to_owned(),
        ));
    }
    let origin = if let Some(file) = option(spec, "file") {
        if let Some(key) = ["pid", "uid", "cgroup"]
            .into_iter()
            .find(|key| option(spec, key).is_some())
        {
            return Err(format!("the `{key}` option is unsupported for a profile from a file").into());
        }
        let path = directory.join(qd_os::path::expand(file));
        store.load(&path, &context.wake)?;
        Origin::File(path, None)
    } else {
        let frequency = option(spec, "frequency");
        if let Some(text) = frequency.filter(|text| !text.parse().is_ok_and(|hz| (1..=MAX_FREQUENCY).contains(&hz))) {
            return Err(format!("invalid `frequency` option `{text}`: expected 1-{MAX_FREQUENCY}").into());
        }
        let arguments = Vec::from_iter(frequency.map(|hz| format!("--frequency={hz}")));
        let store = store.clone();
        Origin::Probe(ProbeChild::start(context, spec, "profile", arguments, move |line| {
            store.add_line(line);
            None
        })?)
    };
    let view = ProfileView {
        is_loading: matches!(origin, Origin::File(..)),
        origin,
        store,
        shown: Snapshot::default(),
        is_paused: false,
        graph: FlameGraph::default(),
        drawn: DrawnGraph::default(),
        tab_bar_rows: u16::from(context.size.rows >= MIN_TAB_BAR_HEIGHT),
        search: Search::default(),
        version: 0,
        directory,
        wake: Arc::clone(&context.wake),
    };
    let mut pane = context.pane(view, spec)?;
    // The details show long names in full.
    pane.cx.detail.is_wrapped = true;
    Ok(Box::new(pane))
}

impl ProfileView {
    fn tree(&self) -> &CallTree {
        &self.shown.profile.tree
    }

    fn child(&self) -> Option<&ProbeChild> {
        match &self.origin {
            Origin::Probe(child) => Some(child),
            Origin::File(..) => None,
        }
    }

    fn receive(&mut self) {
        let Some(latest) = self.store.snapshot() else { return };
        let is_replaced = latest.generation != self.shown.generation;
        if latest.version == self.shown.version || self.is_paused && !is_replaced {
            return;
        }
        if is_replaced {
            (self.graph, self.drawn) = (FlameGraph::default(), DrawnGraph::default());
            self.search.clear_results();
        }
        self.search.update(&latest.profile.tree);
        (self.shown, self.version) = (latest, self.version + 1);
    }

    /// Returns the name of the selected frame or row, without its suffix.
    fn selected_name(&self, cx: &Context<Self>) -> Option<&str> {
        let index = if cx.tab() == GRAPH {
            self.tree().node(self.graph.selected).function
        } else {
            *cx.selected()?
        };
        let function = self.tree().functions().get(index).filter(|_| index > 0)?;
        Some(FrameKind::split(&function.name).0)
    }

    fn go_to_match(&mut self, step: isize, cx: &mut Context<Self>) -> Result<(), Refused> {
        let matches = self.search.matches(self.tree());
        let current = matches.iter().position(|id| *id == self.graph.selected);
        let next = current.map_or(0, |index| {
            (index + matches.len()).saturating_add_signed(step) % matches.len()
        });
        let id = *matches.get(next).ok_or("no frame matches")?;
        self.graph.select(&self.shown.profile.tree, id);
        cx.info(format!("match {} of {}", next + 1, matches.len()));
        Ok(())
    }

    /// Selects the frame at a position in the pane. A click on the selected frame zooms into it.
    fn click(&mut self, column: u16, row: u16) -> bool {
        let DrawnGraph { area, blocks } = &self.drawn;
        let Some(row) = row.checked_sub(self.tab_bar_rows).filter(|row| *row < area.h) else {
            return false;
        };
        let depth = self.graph.top + usize::from(row);
        let mut hits = blocks.iter().rev();
        let hit = hits.find(|block| block.depth == depth && (block.x..block.x + block.width).contains(&column));
        let Some(&id) = hit.and_then(|block| block.nodes.first()) else {
            return false;
        };
        if id == self.graph.selected {
            self.graph.zoom_in(&self.shown.profile.tree);
        }
        self.graph.select(&self.shown.profile.tree, id);
        true
    }

    fn waiting_text(&self) -> String {
        match &self.origin {
            Origin::Probe(_) if self.is_paused => "paused; f shows the new samples".to_owned(),
            Origin::Probe(child) => child.empty_text("no samples yet: the target has not used the CPU"),
            Origin::File(_, Some(error)) => error.clone(),
            Origin::File(path, None) if self.is_loading => format!("reading {}", path.display()),
            Origin::File(path, None) => format!("{} has no samples", path.display()),
        }
    }
}

impl View for ProfileView {
    type Item = usize;
    type Action = Action;
    const KIND: &'static str = "probe";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.filter().overview().dialog().body();

    fn title(&self, _: &Context<Self>) -> String {
        match &self.origin {
            Origin::Probe(child) => child.title("profile"),
            Origin::File(path, _) => {
                let name = path.file_name().unwrap_or_default();
                format!("probe \u{25b8} profile \u{25b8} {}", name.display())
            }
        }
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let spec = ActionSpec::new;
        let with_samples = |spec: ActionSpec<Action>| spec.require(self.tree().samples() > 0, "there are no samples");
        let with_name =
            |spec: ActionSpec<Action>| spec.require(self.selected_name(cx).is_some(), "no function is selected");
        let with_filter = |spec: ActionSpec<Action>| spec.require(self.search.is_active(), "there is no filter");
        let mut actions = if cx.tab() == GRAPH {
            vec![
                with_samples(spec("Enter", "zoom in to show the frame at full width", Action::Zoom).hint("zoom")),
                with_samples(spec("Right", "move to the next frame", Action::Sideways(1)).hint("move")).keys_only(),
                spec("Left", "move to the previous frame", Action::Sideways(-1)).keys_only(),
                spec("0", "zoom out to the whole graph", Action::ZoomOut)
                    .require(self.graph.zoomed() != NodeId::ROOT, "the graph is not zoomed"),
                with_samples(spec("d", "describe the frame and its callers", Action::Describe)),
                with_filter(spec("n", "go to the next match", Action::NextMatch(1)).hint("next")),
                with_filter(spec("N", "go to the previous match", Action::NextMatch(-1))),
            ]
        } else {
            vec![with_name(
                spec("Enter", "show the function in the flame graph", Action::ShowInGraph).hint("graph"),
            )]
        };
        let filter = spec("*", "filter by this function", Action::FilterByFunction);
        actions.push(with_name(filter));
        actions.push(with_name(spec("y", "copy the function's name", Action::Copy)));
        if let Some(child) = self.child() {
            let pause = spec("f", "follow new samples, or pause", Action::TogglePause);
            let is_useful = self.is_paused || child.state().phase.is_active();
            let hint = if self.is_paused { "follow" } else { "pause" };
            actions.push(pause.hint(hint).require(is_useful, "the probe is not running"));
        }
        actions.push(with_samples(
            spec("E", "export folded stacks to a file\u{2026}", Action::Export).hint("export"),
        ));
        match self.child() {
            Some(child) => {
                actions.push(with_samples(
                    spec("C", "reset the profile: clear all samples", Action::Reset).hint("reset"),
                ));
                actions.extend(child.actions(Action::Child));
            }
            None => actions.push(spec("r", "reload the file", Action::Reload)),
        }
        actions
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Child(_)
            | Action::Sideways(_)
            | Action::Zoom
            | Action::ZoomOut
            | Action::ShowInGraph
            | Action::Describe
            | Action::NextMatch(_)
            | Action::FilterByFunction
            | Action::TogglePause
            | Action::Reset
            | Action::Reload
            | Action::Copy => Access::Read,
            Action::Export => Access::Change,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        let tree = &self.shown.profile.tree;
        match action {
            Action::Child(action) => self.child().map_or(Ok(()), |child| child.perform(action, cx))?,
            Action::Sideways(step) => self.graph.move_sideways(tree, step),
            Action::Zoom => self.graph.zoom_in(tree),
            Action::ZoomOut => while self.graph.zoom_out(tree) {},
            Action::ShowInGraph => {
                let frame = cx.selected().and_then(|function| table::widest_frame(tree, *function));
                self.graph.select(tree, frame.ok_or("no function is selected")?);
                cx.show_tab(GRAPH);
            }
            Action::Describe if cx.is_detail_open() => cx.close_detail(),
            Action::Describe => cx.open_detail(),
            Action::NextMatch(step) => self.go_to_match(step, cx)?,
            Action::FilterByFunction => {
                let name = self.selected_name(cx).ok_or("no function is selected")?;
                cx.set_filter(search::exact_filter(name));
            }
            Action::TogglePause => self.is_paused = !self.is_paused,
            Action::Reset => {
                self.store.replace(Profile::default());
                self.is_paused = false;
            }
            Action::Reload => {
                if let Origin::File(path, _) = &self.origin {
                    self.store.load(path, &self.wake)?;
                    self.is_loading = true;
                }
            }
            Action::Export => {
                let help =
                    "a new file for flamegraph.pl or speedscope; it gets all stacks, whatever the zoom and filter";
                cx.prompt(Prompt::new("export to: ", "profile.folded", help), Action::Export);
            }
            Action::Copy => {
                let name = self.selected_name(cx).ok_or("no function is selected")?;
                super::copy(name, cx);
            }
        }
        self.receive();
        Ok(())
    }

    fn engine(&self) -> Option<&dyn Handle> {
        self.child()?.engine()
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        match (self.store.take_outcome(), &mut self.origin) {
            (Some(outcome), Origin::File(_, error)) if self.is_loading => {
                (*error, self.is_loading) = (outcome.err(), false)
            }
            (Some(outcome), _) => cx.report(outcome),
            (None, _) => {}
        }
        self.receive();
    }

    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        cx.tab() == GRAPH && self.graph.zoom_out(&self.shown.profile.tree)
    }

    fn rows(&self, _: usize) -> Vec<Row<usize>> {
        table::rows(self.tree(), &self.search)
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, _: usize) -> String {
        if self.tree().samples() > 0 {
            return "no function matches the filter \u{b7} Esc clears it".to_owned();
        }
        self.waiting_text()
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        if cx.tab() == GRAPH {
            Some(table::frame_detail(self.tree(), self.graph.selected))
        } else {
            table::function_detail(self.tree(), *cx.selected()?)
        }
    }

    fn detail_version(&self, cx: &Context<Self>) -> Option<u64> {
        (cx.tab() != GRAPH).then_some(self.version)
    }

    fn status(&self, _: &Context<Self>) -> String {
        let filter = self.search.is_active().then(|| format!("[{}]", self.search.text));
        let phase = match self.child() {
            Some(_) if self.is_paused => Some("paused".to_owned()),
            child => child.map(ProbeChild::status),
        };
        Vec::from_iter(filter.into_iter().chain(phase)).join(" ")
    }

    fn summary(&self, cx: &Context<Self>) -> Option<Line> {
        let (profile, mut parts) = (&self.shown.profile, Line::new());
        if self.search.is_active() {
            let share = draw::share(self.search.samples_within(NodeId::ROOT), profile.tree.samples());
            parts.push((format!("{share} match"), Role::TextInfo));
        }
        if self.shown.version > 0 {
            parts.push((format::plural(profile.tree.samples(), "sample"), Role::TextDim));
        }
        if let Some(quality) = &profile.quality {
            let role = |is_notable| if is_notable { Role::TextWarn } else { Role::TextDim };
            let broken = crate::or_dash(quality.broken_percent().map(|share| format!("{share:.0}%")));
            let lost = format::grouped(quality.lost);
            parts.push((format!("{lost} lost"), role(quality.lost > 0)));
            parts.push((format!("broken stacks {broken}"), role(quality.hint().is_some())));
        }
        if cx.tab() != GRAPH && cx.rows().len() == 2 * table::MAX_ROWS {
            let all = format::grouped(table::matching(self.tree(), &self.search).count() as u64);
            parts.push((format!("top {} of {all}", cx.rows().len()), Role::TextDim));
        }
        let separated = parts
            .into_iter()
            .flat_map(|part| [(" \u{b7} ".to_owned(), Role::TextDim), part]);
        Some(separated.skip(1).collect())
    }
}

impl FilterHooks for ProfileView {
    fn filter(&self, _: usize) -> Option<String> {
        Some(self.search.text.clone())
    }

    fn ignores_filter_order(&self) -> bool {
        true
    }

    fn set_filter(&mut self, text: &str, _: &mut Context<Self>) -> Result<(), InputError> {
        (self.search, self.version) = (Search::new(text, self.tree())?, self.version + 1);
        Ok(())
    }

    fn complete_filter(&self, text: &str, _: &Context<Self>) -> Vec<Choice> {
        let names = self.tree().functions().iter().skip(1);
        let frames = names.map(|function| FrameFields(&function.name));
        FilterPrompt::complete(text, &search::schema(), frames)
    }

    fn filter_help(&self, _: usize) -> &'static str {
        "match functions: word, \"a phrase\", /regex/, kind:kernel, -term \u{b7} Tab completes"
    }
}

impl OverviewHooks for ProfileView {
    fn metrics(&self, _: &Context<Self>) -> Vec<String> {
        let profile = &self.shown.profile;
        let Some(frequency) = profile.frequency.filter(|_| profile.elapsed_ms > 0) else {
            return Vec::new();
        };
        let lost = profile.quality.as_ref().map_or(0, |quality| quality.lost);
        let samples = profile.tree.samples().saturating_add(lost);
        let cores = samples as f64 * 1000.0 / (f64::from(frequency) * profile.elapsed_ms as f64);
        vec![
            format!("{} s", profile.elapsed_ms / 1000),
            format!("{cores:.2} cores"),
            format!("{frequency} Hz"),
        ]
    }

    fn banners(&self) -> Vec<Line> {
        let has_data = self.tree().samples() > 0;
        let mut banners = match &self.origin {
            Origin::Probe(child) => child.banners(has_data),
            Origin::File(_, Some(error)) if has_data => vec![line(error, Role::TextError)],
            Origin::File(..) => Vec::new(),
        };
        let warnings = self.shown.profile.warnings();
        banners.extend(warnings.into_iter().map(|text| line(text, Role::TextWarn)));
        banners
    }
}

impl DialogHooks for ProfileView {
    fn submit(&mut self, _: &Action, text: &str, _: &mut Context<Self>) -> Result<(), InputError> {
        if text.trim().is_empty() {
            return Err("enter a file name".into());
        }
        let path = self.directory.join(qd_os::path::expand(text.trim()));
        let started = self.store.export(Arc::clone(&self.shown.profile), path, &self.wake);
        Ok(started.map_err(String::from)?)
    }

    fn complete(&self, _: &Action, text: &str) -> Vec<Choice> {
        Choice::paths(text, &self.directory)
    }
}

impl BodyHooks for ProfileView {
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, _: Focus, _: &mut Context<Self>) -> Cursor {
        if self.tree().samples() == 0 {
            canvas.paragraph(indent(area, 1), &self.waiting_text(), Role::TextDim);
        } else {
            self.drawn = draw::draw(canvas, area, &self.shown.profile.tree, &mut self.graph, &self.search);
        }
        None
    }

    fn scroll_body(&mut self, scroll: Scroll, _: &mut Context<Self>) {
        self.graph
            .move_vertically(&self.shown.profile.tree, scroll.rows(self.drawn.area.h));
    }

    fn body_input(&mut self, event: &InputEvent, _: &mut Context<Self>) -> bool {
        let InputEvent::Mouse(mouse) = event else { return false };
        match mouse.kind {
            MouseKind::Press(MouseButton::Left) => self.click(mouse.col, mouse.row),
            MouseKind::Press(MouseButton::Right) => self.graph.zoom_out(&self.shown.profile.tree),
            _ => false,
        }
    }
}

impl SessionHooks for ProfileView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.root_view();

    fn resize(&mut self, size: Size) {
        self.tab_bar_rows = u16::from(size.rows >= MIN_TAB_BAR_HEIGHT);
    }
}

impl RootViewHooks for ProfileView {
    fn root_view_changed(&mut self, _: &mut qd_kit::Context<Self>) -> Result<(), Refused> {
        self.child().map_or(Ok(()), ProbeChild::root_view_changed)
    }
}
