//! The keys of the Kubernetes pane, and what happens with the engine's replies.

use std::{collections::VecDeque, sync::Arc};

use qd_core::supervise::PendingReply;
use qd_kit::{ActionSpec, Choice, Marks, PaneEvent, Prompt, guard::Access};
use qd_kube::{Change, Command, Error, HELM_RELEASES, LogMode, ObjectRef, Operation, Reply, Scope, Target, Tool};
use qd_kube_client::ClusterRef;
use qd_mux::{OnExit, PaneSpec};
use qd_os::text::escape_line;
use qd_pane::{
    Refused,
    view::{new_tab, pane_spec, refused},
};

use super::{Context, KubeView, OBJECTS, Position, delete, drain::DrainProgress, rows::Item};
use crate::{
    cli::guard::guarded_command,
    verbs::READ_ONLY,
    why::{WhyLink, why_action},
};

const MAX_PENDING: usize = 16;
const MAX_HISTORY: usize = 32;
const NO_ROW: &str = "no row is selected";
const FAILING: &str = "health:failing";

#[derive(Clone)]
pub(crate) enum Action {
    /// Uses the selected row of a picker.
    Pick,
    Run(ObjectRef, Operation),
    AskDelete,
    Delete(Vec<ObjectRef>, Operation),
    Ask(Question),
    Logs(LogMode),
    Why,
    Mark,
    Sort,
    ShowFailing,
    CopyName,
    Reconnect,
    Login,
    ShowReleases,
    CloseSheet,
    ShowDrain,
    CancelDrain,
}

impl Action {
    pub(super) fn access(&self) -> Access {
        match self {
            Self::Pick
            | Self::Run(
                _,
                Operation::Describe
                | Operation::FindPods
                | Operation::FindLogs(..)
                | Operation::FollowLogs(..)
                | Operation::FindOwner
                | Operation::ListRevisions
                | Operation::RevealSecret,
            )
            | Self::Ask(Question::Kind | Question::Namespace | Question::Selector)
            | Self::Logs(_)
            | Self::Why
            | Self::Mark
            | Self::Sort
            | Self::ShowFailing
            | Self::CopyName
            | Self::Reconnect
            | Self::ShowReleases
            | Self::CloseSheet
            | Self::ShowDrain => Access::Read,
            Self::Run(..) | Self::AskDelete | Self::Delete(..) | Self::Ask(_) | Self::Login | Self::CancelDrain => {
                Access::Change
            }
        }
    }
}

/// The subject of a prompt.
#[derive(Clone)]
pub(crate) enum Question {
    Kind,
    Namespace,
    Selector,
    Container(ObjectRef),
    DebugImage(ObjectRef),
    Ports(ObjectRef),
    Replicas(ObjectRef),
    Revision(ObjectRef),
}

/// A command whose reply has not arrived.
pub(super) struct PendingCommand {
    reply: PendingReply<Result<Reply, Error>>,
    object: Option<ObjectRef>,
    /// The cluster that was shown when the command was sent.
    cluster: Option<ClusterRef>,
    /// Names the pane that the reply opens, or is the message for its success.
    label: String,
    /// The kubectl command that it equals, if it restarts the object.
    restart_command: Option<String>,
}

impl PendingCommand {
    pub(super) fn is_restart(&self) -> bool {
        self.restart_command.is_some()
    }
}

impl KubeView {
    pub(super) fn action_specs(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let own = if let Some(sheet) = &self.sheet {
            self.sheet_actions(sheet)
        } else if cx.tab() == OBJECTS {
            self.object_actions(cx)
        } else {
            let pick = ActionSpec::new("Enter", "use the selected row", Action::Pick).hint("use");
            vec![pick.require(cx.selected().is_some(), NO_ROW)]
        };
        let (mut all, spec) = (self.drain_actions(), ActionSpec::new);
        all.extend(own);
        let ask = |keys, label, question| spec(keys, label, Action::Ask(question));
        all.extend([
            ask("K", "go to a kind by name\u{2026}", Question::Kind).hint("kind"),
            ask("g n", "go to a namespace by name\u{2026}", Question::Namespace).short("namespace"),
            spec("g h", "list the Helm releases", Action::ShowReleases).short("Helm releases"),
            ask("=", "select by labels\u{2026}", Question::Selector),
            spec("r", "refresh: read the kubeconfig and reconnect", Action::Reconnect),
            spec("I", "log in through kubectl in a terminal", Action::Login),
        ]);
        all
    }

    fn object_actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        let of_table = [
            ActionSpec::new("F", "show only failing objects, or all", Action::ShowFailing),
            ActionSpec::new("S", "sort by the next column", Action::Sort),
        ];
        let Some((object, row)) = self.selected_object(cx) else {
            return of_table.into();
        };
        let mut all = Vec::new();
        let (resource, spec) = (Arc::clone(&object.resource), ActionSpec::new);
        let marks = self.marks(cx);
        let run = |operation| Action::Run(object.clone(), operation);
        let ask =
            |keys, label, question: fn(ObjectRef) -> Question| spec(keys, label, Action::Ask(question(object.clone())));
        let (is_pod, has_pods) = (resource.is("pods"), resource.has_pods());
        let is_release = resource.is_helm_release();
        if (has_pods || is_release) && !cx.is_detail_open() {
            all.push(spec("Enter", "show its pods", run(Operation::FindPods)).hint("pods"));
        }
        let logs = |keys, label, mode| {
            spec(keys, label, Action::Logs(mode))
                .require(is_pod || has_pods, "this kind has no logs")
                .disabled(self.fronts.missing_engine_error("logs"))
                .on_marked_rows(marks)
        };
        all.extend([
            logs("l", "open the logs", LogMode::Current).hint("logs"),
            logs("P", "open the logs from before the last restart", LogMode::Previous),
            logs("L", "open the merged logs of all containers", LogMode::AllContainers),
        ]);
        let has_path = WhyLink::from_object(&object).is_some();
        all.push(why_action(Action::Why, has_path, self.fronts).on_selected_row(marks));
        let own = self.kind_actions(&object, &row);
        all.extend(own.into_iter().map(|spec| spec.on_selected_row(marks)));
        let can_forward = is_pod || has_pods && resource.is_namespaced;
        let kubectl = |keys, label, tool| spec(keys, label, run(Operation::Kubectl(tool)));
        let on_pod = |spec: ActionSpec<Action>| spec.require(is_pod, "not a pod");
        let changes = [
            on_pod(kubectl("s", "open a shell in the pod", Tool::Shell(None)).hint("shell")),
            on_pod(ask(
                "",
                "open a shell in a named container\u{2026}",
                Question::Container,
            )),
            on_pod(ask(
                "B",
                "debug the pod with another image\u{2026}",
                Question::DebugImage,
            )),
            ask("W", "forward ports\u{2026}", Question::Ports).require(can_forward, "this kind has no ports"),
            kubectl("e", "edit with kubectl", Tool::Edit),
        ];
        let delete = spec("D", "delete\u{2026}", Action::AskDelete)
            .hint("delete")
            .on_marked_rows(marks);
        let changes = changes
            .into_iter()
            .map(|spec| spec.on_selected_row(marks))
            .chain([delete]);
        let changes = changes.map(|spec| spec.require(!is_release, "use helm to change a release"));
        all.extend(changes.map(|spec| spec.require(!self.is_read_only, READ_ONLY)));
        all.push(spec("y", "copy the name", Action::CopyName).on_marked_rows(marks));
        all.push(spec("Space", "mark or unmark the row", Action::Mark));
        all.extend(of_table);
        all
    }

    fn marks(&self, cx: &Context) -> Marks {
        let marked = &self.list.marked;
        let listed = self.list.shown().iter().filter(|row| marked.contains_key(&row.key));
        Marks::new(marked.len(), listed.take(marked.len()).count(), cx)
    }

    /// Returns the marked objects, or else the selected one.
    fn targets(&self, cx: &Context) -> Vec<ObjectRef> {
        let marked = (self.list.table.iter()).flat_map(|table| self.list.marked.values().map(|row| table.object(row)));
        let selected = self.selected_object(cx).filter(|_| self.list.marked.is_empty());
        marked.chain(selected.map(|(object, _)| object)).collect()
    }

    pub(super) fn run_action(&mut self, action: Action, cx: &mut Context) -> Result<(), Refused> {
        let selected = self.selected_object(cx).ok_or(NO_ROW);
        match action {
            Action::Pick => match cx.selected().cloned() {
                Some(Item::Kind(resource)) => self.show_kind(resource, cx)?,
                Some(Item::Namespace(scope)) => self.show_scope(scope, cx)?,
                Some(Item::Context(name)) => {
                    self.history.clear();
                    self.switch(Command::UseContext(name), cx)?;
                }
                _ => {}
            },
            Action::Run(object, operation) => {
                let label = object.name.clone();
                self.send(Command::Run(object, operation), label)?;
            }
            Action::AskDelete => {
                let targets = self.targets(cx);
                let (first, others) = targets.split_first().ok_or(NO_ROW)?;
                self.send(
                    Command::Run(first.clone(), Operation::PlanDelete(others.to_vec())),
                    String::new(),
                )?;
                let delete = Action::Delete(targets.clone(), Operation::DeleteUnplanned);
                self.confirm(first.clone(), delete::question(first, &targets, None), delete, cx);
                self.unplanned = targets;
            }
            Action::Delete(targets, operation) => {
                self.list.marked.clear();
                self.deletions.add(targets, &operation);
                self.deletions.advance(&self.handle, cx);
            }
            Action::Ask(question) => cx.prompt(self.prompt(&question), Action::Ask(question)),
            Action::Logs(mode) => {
                let mut others = VecDeque::from(self.targets(cx));
                let (first, others) = (others.pop_front().ok_or(NO_ROW)?, Vec::from(others));
                let label = match others.len() {
                    0 => format!("logs {}", first.name),
                    more => format!("logs {} and {more} more", first.name),
                };
                self.send(Command::Run(first, Operation::FollowLogs(mode, others)), label)?;
            }
            Action::Why => {
                let link = WhyLink::from_object(&selected?.0).ok_or(NO_ROW)?;
                cx.emit(link.open(self.cluster.as_ref().ok_or(NO_ROW)?));
            }
            Action::Mark => {
                let (_, row) = selected?;
                if self.list.marked.remove(&row.key).is_none() {
                    self.list.marked.insert(row.key.clone(), row);
                }
                if let Some(next) = self.list.shown().get(cx.selected_index() + 1) {
                    cx.select(&*next.key);
                }
            }
            Action::Sort => {
                let table = self.list.table.clone().ok_or("there are no rows to sort")?;
                self.list.sort = self.list.initial_sort(self.list.sort.map_or(0, |sort| sort.column) + 1);
                self.list.sync();
                let title = self.list.sort.map(|sort| &table.columns[sort.column].title);
                cx.info(title.map_or("default order".to_owned(), |title| format!("sorted by {title}")));
                cx.mark_sort(OBJECTS, self.list.sort);
            }
            Action::ShowFailing => cx.set_filter(if self.list.filter_text == FAILING { "" } else { FAILING }),
            Action::CopyName => {
                let name = Vec::from_iter(self.targets(cx).iter().map(|object| escape_line(&object.name))).join(" ");
                cx.info(format!("copied {name}"));
                cx.emit(PaneEvent::Clipboard(name.into_bytes()));
            }
            Action::Reconnect => self.send(Command::Reconnect, String::new())?,
            Action::ShowReleases => self.show_kind(HELM_RELEASES.to_owned(), cx)?,
            Action::CloseSheet => self.close_sheet(cx),
            Action::ShowDrain => self.show_drain(cx),
            Action::CancelDrain => {
                self.update_drain();
                self.drain.iter_mut().for_each(DrainProgress::cancel);
            }
            Action::Login => self.send(Command::Login, "login".to_owned())?,
        }
        Ok(())
    }

    fn prompt(&self, question: &Question) -> Prompt {
        match question {
            Question::Kind => Prompt::new("kind: ", "", "for example deploy, nodes or events \u{b7} Tab completes"),
            Question::Namespace => Prompt::new("namespace: ", "", "a name, or all \u{b7} Tab completes"),
            Question::Selector => Prompt::new(
                "labels: ",
                &self.snapshot.target.selector,
                "for example app=web,tier!=db",
            ),
            Question::Container(_) => Prompt::new("container: ", "", "d lists the pod's containers"),
            Question::DebugImage(_) => {
                Prompt::new("image: ", "busybox", "adds a container that stays in the pod's spec")
            }
            Question::Replicas(_) => Prompt::new("replicas: ", "", "the new number of replicas"),
            Question::Revision(_) => Prompt::new(
                "revision: ",
                "",
                "a number from the history (default: the previous one)",
            ),
            Question::Ports(_) => Prompt::new("ports: ", "", "for example 8080, or 8000:80 for a different local port"),
        }
    }

    pub(super) fn answer(&mut self, question: &Question, text: &str, cx: &mut Context) -> Result<(), Refused> {
        let is_port = |word: &str| {
            word.split(':').count() <= 2 && word.chars().all(|c| c.is_ascii_alphanumeric() || ":-".contains(c))
        };
        let plan = |object: &ObjectRef, change| Action::Run(object.clone(), Operation::Plan(change));
        let (object, tool) = match question {
            Question::Replicas(object) => {
                let replicas = text.parse::<i32>().ok().and_then(|count| count.try_into().ok());
                let replicas = replicas.ok_or("invalid number of replicas: expected 0-2147483647")?;
                return self.run_action(plan(object, Change::Scale(replicas)), cx);
            }
            Question::Revision(object) => {
                let number = (!text.is_empty()).then(|| text.parse()).transpose();
                let number = number.map_err(|_| "invalid revision: expected a number")?;
                return self.run_action(plan(object, Change::Undo(number)), cx);
            }
            Question::Selector => {
                let mut target = self.snapshot.target.clone();
                text.clone_into(&mut target.selector);
                target.owner.take_if(|_| target.node.is_none());
                return self.show(target, cx);
            }
            _ if text.is_empty() => return Err("a value is required".into()),
            Question::Kind => return self.show_kind(text.to_owned(), cx),
            Question::Namespace => return self.show_scope(Scope::parse(text).map_err(refused)?, cx),
            Question::Container(object) => (object, Tool::Shell(Some(text.to_owned()))),
            Question::DebugImage(object) => (object, Tool::Debug(text.to_owned())),
            Question::Ports(_) if !text.split_whitespace().all(is_port) => {
                return Err("invalid ports: expected [LOCAL:]REMOTE".into());
            }
            Question::Ports(object) => (
                object,
                Tool::PortForward(text.split_whitespace().map(str::to_owned).collect()),
            ),
        };
        self.run_action(Action::Run(object.clone(), Operation::Kubectl(tool)), cx)
    }

    pub(super) fn completions(&self, question: &Question, text: &str) -> Vec<Choice> {
        let catalog = &self.snapshot.catalog;
        let names = match question {
            Question::Kind => {
                let served = catalog.resources.iter().map(|resource| resource.full_name());
                served.chain([HELM_RELEASES.to_owned()]).collect()
            }
            Question::Namespace => catalog.namespaces.clone().unwrap_or_default(),
            _ => Vec::new(),
        };
        let matching = names.into_iter().filter(|name| name.starts_with(text));
        matching
            .map(|name| Choice {
                start: 0,
                label: name.clone(),
                text: name,
            })
            .collect()
    }

    fn show_kind(&mut self, resource: String, cx: &mut Context) -> Result<(), Refused> {
        let scope = self.chosen_scope();
        let target = Target {
            resource,
            scope,
            ..Target::default()
        };
        self.show(target, cx)
    }

    fn show_scope(&mut self, scope: Scope, cx: &mut Context) -> Result<(), Refused> {
        let current = &self.snapshot.target;
        let selector = current.owner.is_none().then(|| current.selector.clone());
        let target = Target {
            resource: current.resource.clone(),
            scope,
            selector: selector.unwrap_or_default(),
            ..Target::default()
        };
        self.show(target, cx)
    }

    /// Shows other objects, and remembers the current ones for Esc.
    pub(super) fn show(&mut self, target: Target, cx: &mut Context) -> Result<(), Refused> {
        cx.show_tab(OBJECTS);
        self.close_sheet(cx);
        if target != self.snapshot.target {
            self.history.drain(..self.history.len().saturating_sub(MAX_HISTORY));
            let key = cx.selected_row().map(|row| row.key.clone());
            self.history.push(Position {
                target: self.snapshot.target.clone(),
                filter: self.list.filter_text.clone(),
                key,
            });
            self.switch(Command::Show(target), cx)?;
        }
        Ok(())
    }

    fn send(&mut self, command: Command, label: String) -> Result<(), Refused> {
        if self.pending.len() >= MAX_PENDING {
            return Err("too many requests are waiting for the server".into());
        }
        let object = match &command {
            Command::Run(object, _) => Some(object.clone()),
            _ => None,
        };
        let restart_command = match &command {
            Command::Run(_, Operation::Apply(plan)) if plan.change == Change::Restart => plan.command.clone(),
            _ => None,
        };
        let reply = self.handle.request(command)?;
        self.pending.push(PendingCommand {
            reply,
            object,
            cluster: self.cluster.clone(),
            label,
            restart_command,
        });
        Ok(())
    }

    pub(super) fn collect_replies(&mut self, cx: &mut Context) {
        for mut pending in std::mem::take(&mut self.pending) {
            let Some(reply) = pending.reply.try_take() else {
                self.pending.push(pending);
                continue;
            };
            let reply = reply.unwrap_or_else(|error| Err(Error::Unavailable(error.to_string())));
            if let (Some(cluster), Some(object), Some(command)) =
                (&pending.cluster, &pending.object, &pending.restart_command)
            {
                self.restarts.add(cluster, object, command, reply.as_ref().err());
            }
            let result = reply
                .map_err(refused)
                .and_then(|reply| self.use_reply(reply, pending, cx));
            result.unwrap_or_else(|error| cx.error(error));
        }
    }

    fn use_reply(&mut self, reply: Reply, command: PendingCommand, cx: &mut Context) -> Result<(), Refused> {
        let PendingCommand {
            object, cluster, label, ..
        } = command;
        let spec = match reply {
            Reply::Target(target) => return self.show(target, cx),
            Reply::Changed(notice) if object.is_none() => {
                self.close_sheet(cx);
                self.cluster = self
                    .handle
                    .snapshot()
                    .table
                    .as_ref()
                    .map(|table| table.cluster().clone());
                self.list.marked.clear();
                cx.info(notice);
                return Ok(());
            }
            Reply::LogPaths(paths) => {
                let id = cluster.ok_or(NO_ROW)?.id;
                let paths = Vec::from_iter(paths.iter().map(|path| id.bind_location(path)));
                pane_spec("logs", &[("path", &paths.join("\n"))])
            }
            Reply::CommandLine(words) => PaneSpec {
                name: object.as_ref().map(|object| {
                    escape_line(&format!(
                        "kubectl \u{25b8} {} \u{25b8} {}",
                        object.context,
                        object.label()
                    ))
                }),
                command: Some(match &object {
                    Some(object) => guarded_command(&cluster.ok_or(NO_ROW)?, object, words),
                    None => words,
                }),
                on_exit: OnExit::Hold,
                ..PaneSpec::default()
            },
            reply => {
                if let Some(object) = object {
                    return self.use_operation_reply(reply, object, cx);
                }
                if !label.is_empty() {
                    cx.info(label);
                }
                return Ok(());
            }
        };
        cx.emit(new_tab(escape_line(&label), spec));
        Ok(())
    }
}
