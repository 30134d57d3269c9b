//! The commands that a user sends to the server: cancel, terminate and EXPLAIN, and those that run in another pane.

use qd_core::supervise::PendingReply;
use qd_database::{
    DatabaseError,
    connection::Target,
    control::{self, EndOutcome, EndRequest, Ending},
    model::Session,
    monitor::{Reply, needs_root},
};
use qd_kit::{Confirm, Context, PaneEvent, format, line};
use qd_mux::{Arrange, Coordinates, FocusPolicy, Measure, OpenRequest, PanePosition, PaneSpec};
use qd_os::text::escape_line;
use qd_pane::view::new_pane;
use qd_ui::Role;

use super::{
    actions::Action,
    item::{Item, SessionRef},
    queue::QueueRole,
    view::{DatabaseView, SESSIONS},
};
use crate::cli::rights_advice;

/// PostgreSQL's `query_canceled` and `lock_not_available`, MySQL's `ER_LOCK_WAIT_TIMEOUT` and `ER_QUERY_TIMEOUT`, and
/// MariaDB's `ER_STATEMENT_TIMEOUT`.
const TIMEOUT_CODES: [&str; 5] = ["57014", "55P03", "1205", "3024", "1969"];

/// A command whose reply has not arrived yet.
pub(super) enum PendingCommand {
    End(EndRequest, PendingReply<Reply>),
    /// The plan of the session with this ID.
    Explain(u64, PendingReply<Reply>),
}

/// Describes a pane that runs `qd db` with these arguments, and stays open with its output.
fn command_pane(title: &str, uses_sudo: bool, arguments: &[&str]) -> PaneSpec {
    let executable = qd_pane::executable();
    let start = uses_sudo
        .then_some("sudo")
        .into_iter()
        .chain([executable.as_str(), "db"]);
    let words = start.chain(arguments.iter().copied());
    let mut spec = PaneSpec::command(words.map(str::to_owned).collect());
    spec.name = Some(escape_line(title));
    spec
}

/// Describes the pane that repeats a request under sudo. The command asks again, since a pane can be rerun.
pub(super) fn sudo_pane(request: &EndRequest, service: &str, may_use_credentials: bool) -> PaneSpec {
    let verb = request.ending.as_str();
    let id = request.id.to_string();
    let expect = format!("--expect={}", request.token());
    let mut arguments = vec![verb, "--sudo", &expect];
    // Otherwise the name would send root's stored passwords to a server that nobody has chosen.
    arguments.extend((!may_use_credentials).then_some("--local"));
    arguments.extend(["--", &id, service]);
    command_pane(
        &format!("{verb} session {id}"),
        // The command starts sudo itself, so that it can record the result as this user.
        false,
        &arguments,
    )
}

fn floating(spec: PaneSpec) -> PaneEvent {
    let at = Coordinates {
        width: Some(Measure::Percent(92)),
        height: Some(Measure::Percent(66)),
        ..Coordinates::default()
    };
    let request = OpenRequest {
        spec,
        spot: PanePosition::Floating { at, pinned: false },
        follow: FocusPolicy::Yes,
        until: None,
    };
    PaneEvent::Do(Box::new(qd_mux::Action::Arrange(Arrange::Open(request))))
}

impl DatabaseView {
    /// Returns whether the root helper reads the server. It returns no literals, and ends no session.
    pub(super) fn is_read_as_root(&self) -> bool {
        self.source.target().is_some_and(needs_root) && qd_root::is_active()
    }

    /// Asks whether to end the work of the chosen sessions, as their rows show them.
    pub(super) fn ask(&self, ending: Ending, cx: &mut Context<Self>) -> Result<(), String> {
        let mut chosen = self.chosen_sessions(cx);
        chosen.retain(|shown| ending.check(self.product, shown.session()).is_ok());
        match chosen.as_slice() {
            [] => return Err("no session is selected".to_owned()),
            [only] => self.ask_for_one(ending, only, cx),
            several => self.ask_for_batch(ending, several, cx),
        }
        Ok(())
    }

    /// Returns the warning for a session that the server does not report as a blocker.
    fn inference_warning(&self, shown: &SessionRef) -> Option<String> {
        let (QueueRole::Suspect, _) = self.queues.position(shown.session().id)? else {
            return None;
        };
        let waiters = shown.all.iter().filter(|session| session.lock().is_some()).count();
        Some(format!(
            "qd only infers that it is the blocker: the server names none. Waiting for a lock: {}.",
            format::plural(waiters as u64, "session")
        ))
    }

    fn ask_for_one(&self, ending: Ending, shown: &SessionRef, cx: &mut Context<Self>) {
        let session = shown.session();
        let subject = format!("session {} of {}", session.id, self.source.name());
        let question = match ending {
            Ending::Cancel => format!("Cancel the statement of {subject}?"),
            Ending::Terminate => format!("Terminate {subject}?"),
        };
        let mut facts = control::describe(ending, session, &shown.all);
        facts.splice(..0, self.inference_warning(shown));
        // A low pane cuts the end of a question, and the effect matters more than a long statement.
        facts.sort_by_key(|fact| fact.starts_with("Statement: ") || fact.starts_with("Last statement: "));
        let lines = Vec::from_iter([question].into_iter().chain(facts).map(|text| escape_line(&text)));
        let request = EndRequest::from_session(ending, session);
        cx.confirm(Confirm::new(lines.join("\n")), Action::End(request));
    }

    fn check_no_command(&self) -> Result<(), String> {
        if self.batch.is_some() {
            return Err("nothing was done: several sessions are still being ended".to_owned());
        }
        match &self.pending {
            Some(PendingCommand::End(request, _)) => Err(format!(
                "nothing was done: the {} of session {} is still being observed",
                request.ending.as_str(),
                request.id
            )),
            // A plan that has yet to arrive must not hold up a terminate.
            Some(PendingCommand::Explain(..)) | None => Ok(()),
        }
    }

    /// Checks that the requests can be sent, and keeps a repeated key from reaching the row that takes their place.
    pub(super) fn prepare_ending(&mut self, requests: &[EndRequest], cx: &mut Context<Self>) -> Result<(), String> {
        // The time cursor may have moved while the question was open.
        if self.source.is_past() {
            return Err("nothing was done: this pane shows the past".to_owned());
        }
        self.check_no_command()?;
        self.cursor.ended = requests.iter().map(|request| request.id).collect();
        self.cursor.needs_pick = true;
        self.clear_marks();
        cx.close_detail();
        Ok(())
    }

    pub(super) fn end(&mut self, request: EndRequest, cx: &mut Context<Self>) -> Result<(), String> {
        self.prepare_ending(std::slice::from_ref(&request), cx)?;
        let reply = self.source.end(request.clone())?;
        cx.announce(Ok(format!(
            "sending the {} to session {}",
            request.ending.as_str(),
            request.id
        )));
        self.pending = Some(PendingCommand::End(request, reply));
        Ok(())
    }

    pub(super) fn explain(&mut self, session: &Session, cx: &mut Context<Self>) -> Result<(), String> {
        self.check_no_command()?;
        self.pending = Some(PendingCommand::Explain(session.id, self.source.explain(session)?));
        cx.announce(Ok(format!("reading the plan of session {}", session.id)));
        Ok(())
    }

    /// Shows the reply to the pending command, once it has arrived.
    pub(super) fn poll_command(&mut self, cx: &mut Context<Self>) {
        let result = match &mut self.pending {
            Some(PendingCommand::End(_, reply)) => reply.try_take(),
            // A plan would replace a question that the user has opened since.
            Some(PendingCommand::Explain(_, reply)) if !cx.has_dialog() => reply.try_take(),
            _ => None,
        };
        let Some(result) = result else { return };
        match (self.pending.take(), result) {
            (Some(PendingCommand::End(request, _)), Ok(reply)) => self.show_ending(&request, reply, cx),
            (Some(PendingCommand::End(request, _)), Err(error)) => {
                cx.announce(Err(format!(
                    "cannot tell whether session {} was ended: {error}",
                    request.id
                )));
            }
            (Some(PendingCommand::Explain(id, _)), Ok(reply)) => self.show_plan(id, reply, cx),
            (_, Err(error)) => cx.announce(Err(format!("cannot read the plan: {error}"))),
            (None, Ok(_)) => {}
        }
    }

    pub(super) fn show_ending(&self, request: &EndRequest, reply: Reply, cx: &mut Context<Self>) {
        let verb = request.ending.as_str();
        let local_server = match self.source.target() {
            Some(Target::Local(server)) if !qd_root::is_root() => Some(server),
            _ => None,
        };
        let lacks_rights = match &reply {
            Reply::Ended(Err(error)) => control::is_permission_error(error),
            reply => matches!(reply, Reply::NeedsSudo),
        };
        if let Some(server) = local_server.filter(|_| lacks_rights) {
            cx.emit(floating(sudo_pane(
                request,
                &server.service,
                server.may_use_credentials,
            )));
            return cx.announce(Ok(format!("the {verb} needs sudo, so it continues in a pane")));
        }
        cx.announce(match reply {
            Reply::Ended(Ok(report)) if report.outcome == EndOutcome::Ended => Ok(report.to_string()),
            Reply::Ended(Ok(report)) => Err(report.to_string()),
            Reply::Ended(Err(error)) => Err(format!(
                "cannot {verb} session {}: {error}{}",
                request.id,
                self.source.target().map_or("", |target| rights_advice(target, &error))
            )),
            Reply::NeedsSudo | Reply::Plan(_) => Err(format!("cannot {verb} session {} from this pane", request.id)),
        });
    }

    pub(super) fn show_plan(&self, id: u64, reply: Reply, cx: &mut Context<Self>) {
        let lines = match reply {
            Reply::Plan(Ok(plan)) => plan.into_iter().map(|text| line(text, Role::Text)).collect(),
            Reply::Plan(Err(error)) if error == DatabaseError::TimedOut || TIMEOUT_CODES.contains(&error.code()) => {
                vec![line("cannot explain it: timed out; P tries again", Role::TextError)]
            }
            // The server's error may quote a literal, so it goes on the page too.
            Reply::Plan(Err(error)) => vec![line(format!("cannot explain it: {error}"), Role::TextError)],
            Reply::NeedsSudo | Reply::Ended(_) => vec![line("the root view runs no EXPLAIN", Role::TextError)],
        };
        self.has_drawn_literals.set(true);
        cx.clear_message();
        cx.show_page(&format!("plan of session {id}"), lines);
    }

    /// Opens `psql` or `mysql` through `qd db client`, which finds the login, so that no password enters a pane's spec.
    pub(super) fn open_client(&self, cx: &mut Context<Self>) -> Result<(), String> {
        let target = self.source.target().ok_or("this is a replay")?;
        let (server, uses_sudo) = match target {
            Target::Local(server) => {
                let has_own_login = !self.is_read_as_root() && self.error(SESSIONS).is_none();
                (server.service.clone(), needs_root(target) && !has_own_login)
            }
            Target::Named(login) => (self.url.clone().unwrap_or_else(|| login.to_string()), false),
        };
        let selected = match cx.selected() {
            Some(Item::Statement(load)) => Some(load.database.as_str()),
            item => item
                .and_then(Item::typical_session)
                .map(|session| session.database.as_str()),
        };
        let database = selected.filter(|name| !name.is_empty()).or(self.tables_database());
        let flag = database.map(|name| format!("--database={name}"));
        // To the command, a name alone means that the user has chosen the server.
        let is_unchosen = !target.may_use_credentials();
        let flags = is_unchosen.then_some("--local").into_iter().chain(flag.as_deref());
        let arguments = Vec::from_iter(["client"].into_iter().chain(flags).chain(["--", &server]));
        let mut spec = command_pane(&format!("client \u{25b8} {}", target.name()), uses_sudo, &arguments);
        // It shows the tables' contents.
        spec.args.insert(PaneSpec::RECORD.to_owned(), "false".to_owned());
        cx.emit(new_pane(spec));
        Ok(())
    }
}
