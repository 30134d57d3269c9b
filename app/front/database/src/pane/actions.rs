//! The pane's keys and menu.

use std::sync::Arc;

use qd_database::{
    connection::Target,
    control::{EndRequest, Ending},
    model::Product,
    monitor::is_login_error,
};
use qd_kit::{
    ActionSpec, Context, Line, PaneEvent, Prompt,
    guard::{self, Access},
    verbs::ServiceVerb,
};

use super::{
    batch::NEEDS_SUDO,
    export,
    item::{Item, SessionRef},
    problems::{self, Paragraph},
    view::{DATABASES, DatabaseView, SESSIONS, TABLES},
};

const PAST: &str = "this is the past: t, then l, returns to live";
const ROOT_VIEW: &str = "the root view returns no literals; `sudo qd db sessions --literals` prints them";
const PASTE_BUFFERS: &str =
    "other programs can read the paste buffers, so literals are not copied; E exports them, and L hides them";
const REDACTING: &str = "refused by --redact";

#[derive(Clone)]
pub(super) enum Action {
    /// Asks whether to end the work of the marked sessions, or else of those of the selected row.
    Ask(Ending),
    /// Ends it, if it is still as the question has shown it.
    End(EndRequest),
    EndBatch(Ending, Vec<EndRequest>),
    Mark,
    MarkListed,
    OpenDetail,
    OpenService,
    Explain(Option<SessionRef>),
    ToggleLiterals,
    /// Folds or unfolds the group with this key.
    ToggleGroup(Arc<str>),
    GoToBlocker,
    ShowVerdict,
    ShowDeadlock,
    CopyStatement,
    OpenClient,
    ListDatabases,
    UseDatabase(String),
    Export,
    EnterPassword,
    Reconnect,
}

impl Action {
    pub(super) fn access(&self) -> Access {
        match self {
            Self::Ask(..) | Self::End(_) | Self::EndBatch(..) | Self::OpenClient | Self::Export => Access::Change,
            Self::Explain(_)
            | Self::Mark
            | Self::MarkListed
            | Self::OpenDetail
            | Self::OpenService
            | Self::ToggleLiterals
            | Self::ToggleGroup(_)
            | Self::GoToBlocker
            | Self::ShowVerdict
            | Self::ShowDeadlock
            | Self::CopyStatement
            | Self::ListDatabases
            | Self::UseDatabase(_)
            | Self::EnterPassword
            | Self::Reconnect => Access::Read,
        }
    }
}

impl DatabaseView {
    fn past_reason(&self) -> Option<&'static str> {
        let reason = if self.source.target().is_some() {
            PAST
        } else {
            "this is a replay"
        };
        self.source.is_past().then_some(reason)
    }

    /// Returns why there are no literals, and so no plans either.
    fn literals_reason(&self) -> Option<&'static str> {
        if guard::is_redacting() {
            Some(REDACTING)
        } else if self.source.is_past() {
            Some("the history has no literals")
        } else if self.product == Product::PgBouncer {
            Some("PgBouncer does not report statements")
        } else {
            self.is_read_as_root().then_some(ROOT_VIEW)
        }
    }

    /// Returns whether the listed rows have literals, which `L` shows or hides.
    fn has_literals(&self, cx: &Context<Self>) -> bool {
        cx.tab() == SESSIONS && self.literals_reason().is_none()
    }

    pub(super) fn literals_choice(&self, cx: &Context<Self>) -> export::Literals {
        match (self.has_literals(cx), self.shows_literals) {
            (false, _) => export::Literals::Unavailable,
            (true, false) => export::Literals::Hidden,
            (true, true) => export::Literals::Included,
        }
    }

    /// Returns whether `Enter` and `J` go without hints. The kit lists those first, which would leave no room for `D`.
    pub(super) fn has_few_hints(&self, cx: &Context<Self>) -> bool {
        self.is_narrow.get() && cx.tab() == SESSIONS && !self.source.is_past()
    }

    fn ending_actions(&self, cx: &Context<Self>) -> [ActionSpec<Action>; 2] {
        let chosen = self.chosen_sessions(cx);
        let (terminate, cancel) = match chosen.len() {
            0 | 1 => (
                "terminate the session: close its connection\u{2026}",
                "cancel the session's statement\u{2026}",
            ),
            _ => (
                "terminate these sessions: close their connections\u{2026}",
                "cancel these sessions' statements\u{2026}",
            ),
        };
        [("D", terminate, Ending::Terminate), ("C", cancel, Ending::Cancel)].map(|(keys, label, ending)| {
            let checks = || chosen.iter().map(|shown| ending.check(self.product, shown.session()));
            let count = checks().flatten().count();
            let refusal = checks().find_map(Result::err).filter(|_| count == 0);
            ActionSpec::new(keys, label, Action::Ask(ending))
                .hint(ending.as_str())
                .disabled(self.past_reason())
                .on_marked_rows(self.marks(&chosen, cx))
                .require(!chosen.is_empty(), "no session is selected")
                .disabled(self.unpicked_reason(cx))
                .disabled(refusal.map(|error| error.to_string()))
                .require(count <= 1 || !self.is_read_as_root(), NEEDS_SUDO)
        })
    }

    fn session_actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let (shown, no_session) = match cx.selected() {
            Some(Item::Session(shown)) => (Some(shown), None),
            Some(Item::Group(_)) => (None, Some("this row has several sessions; x unfolds it")),
            _ => (None, Some("no session is selected")),
        };
        let mut all = Vec::from(self.ending_actions(cx));
        match cx.selected() {
            Some(Item::Group(group)) => {
                let toggle = Action::ToggleGroup(Arc::clone(&group.key));
                let verb = if group.is_unfolded { "fold" } else { "unfold" };
                all.push(ActionSpec::new("x", format!("{verb} these sessions"), toggle.clone()).hint(verb));
                // On the idle sessions, Enter opens the details, which count them by client.
                if cx.selected().and_then(Item::typical_session).is_some() && !cx.is_detail_focused() {
                    all.push(ActionSpec::new("Enter", "toggle the list of these sessions", toggle).keys_only());
                }
            }
            Some(Item::Session(SessionRef { group: Some(key), .. })) => {
                let fold = ActionSpec::new("x", "fold these sessions", Action::ToggleGroup(Arc::clone(key)));
                all.push(fold.hint("fold"));
            }
            _ => {}
        }
        let literals = if self.shows_literals {
            ActionSpec::new("L", "hide the literals", Action::ToggleLiterals).hint("hide literals")
        } else {
            ActionSpec::new("L", "show the literals", Action::ToggleLiterals)
                .hint("literals")
                .disabled(self.literals_reason())
        };
        let explain = ActionSpec::new(
            "P",
            "show the statement's plan (EXPLAIN)",
            Action::Explain(shown.cloned()),
        )
        .hint("plan")
        .disabled(self.literals_reason())
        .disabled(no_session);
        let has_row = cx.selected().is_some();
        let mark = ActionSpec::new("Space", "mark or unmark the row", Action::Mark).hint("mark");
        let mark_listed = ActionSpec::new("V", "mark all listed sessions, or none", Action::MarkListed);
        all.extend([literals, explain]);
        all.extend(
            [mark, mark_listed].map(|spec| spec.disabled(self.past_reason()).require(has_row, "no row is listed")),
        );
        let has_own_enter = all.iter().any(|spec| spec.keys == "Enter");
        if self.has_few_hints(cx) && has_row && !has_own_enter && !cx.is_detail_focused() {
            all.push(ActionSpec::new("Enter", "open the details", Action::OpenDetail).keys_only());
        }
        all
    }

    pub(super) fn list_actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let error = self.error(cx.main_tab());
        let mut all = Vec::new();
        if self.has_few_hints(cx) && self.row_service(cx).is_some() {
            // `J` runs the first action without a key.
            let label = "open the service's tab, with the map of its calls (J)";
            all.push(ActionSpec::new("", label, Action::OpenService));
        }
        let has_login_failed = error.is_some_and(|error| is_login_error(error) || problems::needs_password(error));
        if has_login_failed && matches!(self.source.target(), Some(Target::Named(_))) {
            let is_needed = error.is_some_and(problems::needs_password);
            let keys = if is_needed { "Enter" } else { "" };
            let mut login = ActionSpec::new(keys, "use a password to log in\u{2026}", Action::EnterPassword);
            login.hint = is_needed.then_some("password");
            all.push(login.disabled(self.past_reason()));
        }
        match (cx.tab(), cx.selected()) {
            (SESSIONS, _) => all.extend(self.session_actions(cx)),
            (DATABASES, Some(Item::Database(name))) => {
                let action = Action::UseDatabase(name.clone());
                all.push(ActionSpec::new("Enter", "show this database's tables", action).hint("use"));
            }
            (TABLES, _) => all.push(
                ActionSpec::new("B", "choose the database\u{2026}", Action::ListDatabases)
                    .hint("database")
                    .disabled(self.past_reason())
                    .require(!self.databases.is_empty(), "the databases have not been read"),
            ),
            _ => {}
        }
        let has_statement = cx.selected().and_then(Item::statement).is_some();
        let client = match self.product {
            Product::Postgres | Product::PgBouncer => "psql",
            Product::MySql | Product::MariaDb => "mysql",
        };
        let mut reconnect = ActionSpec::new("r", "connect again now", Action::Reconnect);
        reconnect.hint = error.map(|_| "retry");
        all.extend([
            reconnect.disabled(self.past_reason()),
            ActionSpec::new("b", "go to the blocker", Action::GoToBlocker)
                .hint("blocker")
                .require(self.queues.blocker().is_some(), "no session is known to block another"),
            ActionSpec::new("i", "explain the verdict", Action::ShowVerdict).hint("verdict"),
            ActionSpec::new("K", "show the latest deadlock", Action::ShowDeadlock)
                .disabled(self.past_reason())
                .require(
                    self.product != Product::PgBouncer,
                    "PgBouncer does not report deadlocks",
                ),
            ActionSpec::new("y", "copy the statement, without its literals", Action::CopyStatement)
                .hint("copy")
                .require(has_statement, "the selected row has no statement")
                .require(self.literals_choice(cx) != export::Literals::Included, PASTE_BUFFERS),
            ActionSpec::new(
                "s",
                format!("open {client}, the server's own shell"),
                Action::OpenClient,
            )
            .hint(client)
            .disabled(self.past_reason()),
            ActionSpec::new("E", "export the listed rows as JSON or CSV\u{2026}", Action::Export)
                .hint("export")
                .require(!cx.rows().is_empty(), "no row is listed"),
        ]);
        all
    }

    fn verdict_page(&self) -> Vec<Line> {
        let snapshot = self.snapshot();
        let (_, role) = problems::mark(snapshot.verdict.health);
        let mut lines = vec![qd_kit::line(self.verdict_text(), role), Line::new()];
        let mut paragraphs = problems::verdict_paragraphs(&snapshot.verdict, &self.source.name());
        if let Some((error, target)) = snapshot.verdict.error.as_ref().zip(self.source.target()) {
            paragraphs.extend(problems::remedies(error, target).into_iter().map(Paragraph::plain));
        }
        // The page wraps them.
        lines.extend(paragraphs.iter().flat_map(|paragraph| paragraph.wrap(u16::MAX)));
        if let Some(server) = &snapshot.server {
            let product = problems::product_name(server.product);
            lines.push(Line::new());
            lines.push(qd_kit::field("server", format!("{product} {}", server.version)));
            lines.push(qd_kit::field("login", &server.login));
        }
        lines.extend(self.connections_text().map(|text| qd_kit::field("in use", text)));
        lines
    }

    fn toggle_group(&mut self, key: Arc<str>, cx: &mut Context<Self>) {
        cx.select(&*key);
        self.cursor.session = None;
        if !self.unfolded.remove(&key) {
            self.unfolded.insert(key);
        }
        self.version += 1;
    }

    pub(super) fn run_action(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        const NO_SESSION: &str = "no session is selected";
        match action {
            Action::Ask(ending) => self.ask(ending, cx)?,
            Action::EndBatch(ending, requests) => self.end_batch(ending, requests, cx)?,
            Action::Mark => self.toggle_mark(cx),
            Action::MarkListed => self.toggle_listed_marks(cx),
            Action::OpenDetail => cx.focus_detail(),
            Action::OpenService => {
                let service = self.row_service(cx).ok_or("no service is selected")?;
                cx.run_service_verb(ServiceVerb::OpenTab, &service)?;
            }
            Action::End(request) => self.end(request, cx)?,
            Action::Explain(shown) => self.explain(shown.ok_or(NO_SESSION)?.session(), cx)?,
            Action::ToggleLiterals => {
                self.shows_literals = !self.shows_literals;
                self.has_drawn_literals.set(true);
                self.version += 1;
            }
            Action::ToggleGroup(key) => self.toggle_group(key, cx),
            Action::GoToBlocker => self.go_to_blocker(cx),
            Action::ShowVerdict => cx.show_page("verdict", self.verdict_page()),
            Action::ShowDeadlock => self.request_deadlock(cx),
            Action::CopyStatement => {
                let statement = cx
                    .selected()
                    .and_then(Item::statement)
                    .ok_or("no statement is selected")?;
                let text = statement.display(usize::MAX);
                cx.emit(PaneEvent::Clipboard(text.into_bytes()));
                let advice = if self.has_literals(cx) {
                    "; L, then E, exports them"
                } else {
                    ""
                };
                cx.info(format!("copied the statement, without its literals{advice}"));
            }
            Action::OpenClient => self.open_client(cx)?,
            Action::ListDatabases => {
                cx.show_tab(DATABASES);
                if let Some(current) = self.tables_database() {
                    cx.select(current);
                }
            }
            Action::UseDatabase(name) => {
                self.database = Some(name);
                cx.close_panel();
            }
            Action::Export => {
                let name = format!("{}.jsonl", self.tabs[cx.tab()].name().to_lowercase());
                let help = format!("a new .jsonl, .json or .csv file{}", self.literals_choice(cx).remark());
                cx.prompt(Prompt::new("export to: ", &name, help).for_path(), Action::Export);
            }
            Action::EnterPassword => {
                let help = format!("for {}; it is kept only while this pane is open", self.source.name());
                cx.prompt(Prompt::new("password: ", "", help).secret(), Action::EnterPassword);
            }
            Action::Reconnect => self.source.engine().ok_or(PAST)?.restart(),
        }
        Ok(())
    }
}
