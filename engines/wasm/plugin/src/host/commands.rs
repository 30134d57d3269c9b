//! Executes a plugin's commands, and encodes their replies.

use std::{sync::Arc, time::Duration};

use qd_plugin_protocol::{
    self as protocol, CommandName, CommandName::*, Envelope, EventType, Message, Permission, number_field,
    session::Response, single_field,
};
use tokio::{sync::mpsc::error::TrySendError, task::JoinSet, time::Instant};

use super::{actions, error::CommandError, events, process, run::Run};
use crate::{input, mailbox::MAX_QUEUED};

/// The version of zellij whose interface the host implements.
const ZELLIJ_VERSION: &str = "0.45.1";

/// Waiting for the session uses no CPU time, so a loop of commands needs a limit of its own.
const MAX_SESSION_COMMANDS_PER_CALL: usize = 1000;
const MAX_PROGRAMS: usize = 32;
const MAX_TIMERS: usize = 1024;
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);

/// The commands that the host executes without the session.
#[rustfmt::skip]
const LOCAL: &[CommandName] = &[
    Subscribe, Unsubscribe, SetSelectable, ShowCursor, CloseSelf, ReportCrash, RequestPluginPermissions, GetPluginIds,
    GetZellijVersion, SetTimeout, PostMessageTo, PostMessageToPlugin, RunCommand, ExecCmd, ScanHostFolder,
    ChangeHostFolder, BlockCliPipeInput, UnblockCliPipeInput, GetSessionList, GetFocusedPaneInfo, GetPaneInfo,
    GetTabInfo, ListClients, GetSessionEnvironmentVariables, WebRequest,
];

/// The effects of the commands in one call of an export.
#[derive(Default)]
pub(crate) struct CallState {
    session_commands: usize,
    pub(crate) closes: bool,
    pub(crate) panic: Option<String>,
}

/// Returns the reply that reports an error. An empty reply is valid for every query.
fn error_reply(name: CommandName, error: &CommandError) -> Vec<u8> {
    match name {
        KillSessionsAndReply | DeleteDeadSessionAndReply | DeleteAllDeadSessionsAndReply => {
            single_field(1, error.to_string())
        }
        DumpLayout
        | DumpSessionLayout
        | GetFocusedPaneInfo
        | GetPaneCwd
        | GetPanePid
        | GetPaneRunningCommand
        | GetPaneScrollback
        | GetSessionList
        | SaveSession
        | SaveLayout
        | DeleteLayout
        | RenameLayout
        | EditLayout
        | ShowFloatingPanes
        | HideFloatingPanes
        | RevokeWebLoginToken
        | RevokeAllWebLoginTokens
        | RenameWebLoginToken => single_field(2, error.to_string()),
        GenerateWebLoginToken => single_field(3, error.to_string()),
        NewTab
        | NewTabUnfocused
        | FocusOrCreateTab
        | BreakPanesToNewTab
        | BreakPanesToTabWithIndex
        | BreakPanesToTabWithId => number_field(2, 1),
        _ => Vec::new(),
    }
}

fn success_reply(name: CommandName, response: Response) -> Vec<u8> {
    match (name, response.tab, response.pane) {
        (SaveSession | ShowFloatingPanes | HideFloatingPanes, ..) => number_field(1, 1),
        (NewTab | FocusOrCreateTab | NewTabsWithLayout | NewTabsWithLayoutInfo, tab, _) => {
            tab.map_or_else(|| number_field(2, 1), |id| number_field(1, id.into()))
        }
        (KillSessionsAndReply | DeleteDeadSessionAndReply | DeleteAllDeadSessionsAndReply, ..) | (.., None) => {
            Vec::new()
        }
        (.., Some(id)) => {
            let is_plugin = name == OpenPluginPaneFloating;
            single_field(1, protocol::PaneId { is_plugin, id }.encode_to_vec())
        }
    }
}

/// Reduces the report of zellij-tile's panic hook, which is the message and a debug dump, to the message and place.
fn panic_message(report: &str) -> String {
    let (message, dump) = report.rsplit_once("\r\n\rPanic").unwrap_or((report, ""));
    let field = |name| Some(dump.split_once(name)?.1.lines().next()?.trim_matches(['"', ',', '\r']));
    let message = message
        .replace("<NO PAYLOAD>", "the plugin reported no message")
        .replace('\r', "");
    let place = field("file: ")
        .zip(field("line: "))
        .map(|(file, line)| format!(" (at {file}:{line})"));
    format!("{message:.2000}{:.300}", place.unwrap_or_default())
}

fn has_capacity(tasks: &mut JoinSet<()>, limit: usize) -> bool {
    while tasks.try_join_next().is_some() {}
    tasks.len() < limit
}

impl Run {
    /// Executes an encoded command and returns its reply. An error fails the plugin.
    pub(crate) async fn command(&self, bytes: Option<&[u8]>, call: &mut CallState) -> wasmtime::Result<Vec<u8>> {
        let command = bytes.and_then(Envelope::parse);
        let Some((name, command)) = command
            .as_ref()
            .and_then(|command| Some((CommandName::from_value(command.name)?, command)))
        else {
            let number = command.map(|command| format!("unknown command {} ignored", command.name));
            (self.log).warn_once(number.unwrap_or_else(|| "invalid command ignored".to_owned()));
            return Ok(Vec::new());
        };
        let result = if LOCAL.contains(&name) {
            self.local(name, command, call).await
        } else {
            self.forward(name, command, call).await
        };
        wasmtime::ensure!(
            call.session_commands <= MAX_SESSION_COMMANDS_PER_CALL,
            "limit of {MAX_SESSION_COMMANDS_PER_CALL} commands in one call exceeded"
        );
        Ok(result.unwrap_or_else(|error| {
            self.log.warn_once(format!("command {name:?} failed: {error}"));
            error_reply(name, &error)
        }))
    }

    async fn check(&self, name: CommandName) -> Result<(), CommandError> {
        match name.permission() {
            Some(needed) if !self.is_permitted(Some(needed)).await => Err(CommandError::Denied(needed.name())),
            _ => Ok(()),
        }
    }

    async fn forward(
        &self,
        name: CommandName,
        command: &Envelope<'_>,
        call: &mut CallState,
    ) -> Result<Vec<u8>, CommandError> {
        // Translating has no effects. It comes first so that an unsupported command causes no prompt.
        let translation = actions::translate(self, name, command)?;
        self.check(name).await?;
        call.session_commands += translation.commands.len();
        let mut response = Response::default();
        if call.session_commands <= MAX_SESSION_COMMANDS_PER_CALL {
            for command in translation.commands {
                response = self.mailbox.request(command).await?;
            }
        }
        if let Some((id, watched)) = response.pane.zip(translation.watched) {
            let context = watched.context.clone();
            let opened = Some(protocol::PaneOpened { id, context });
            if watched.is_editor {
                (self.mailbox).post(EventType::EditPaneOpened, |event| event.editor_opened = opened);
            } else {
                (self.mailbox).post(EventType::CommandPaneOpened, |event| event.command_opened = opened);
            }
            let mut panes = self.watched_panes.lock();
            if panes.len() == MAX_QUEUED {
                panes.pop_first();
            }
            panes.insert(id, watched);
        }
        if let (Some(id), at @ Some(_)) = (response.pane, translation.at) {
            let pane = Some(protocol::PaneId { is_plugin: false, id });
            let command = actions::place(protocol::PanePlacement { pane, at });
            // The plugin gets the pane's ID even if the pane cannot be moved.
            if let Err(error) = self.mailbox.request(command).await {
                self.log
                    .warn_once(format!("cannot place the pane of {name:?}: {error}"));
            }
        }
        Ok(success_reply(name, response))
    }

    async fn local(
        &self,
        name: CommandName,
        command: &Envelope<'_>,
        call: &mut CallState,
    ) -> Result<Vec<u8>, CommandError> {
        self.check(name).await?;
        let mailbox = &self.mailbox;
        match name {
            Subscribe | Unsubscribe => {
                let events = command.payload::<protocol::Subscription>()?.events.unwrap_or_default();
                let bits = events
                    .values
                    .iter()
                    .filter(|value| **value < 64)
                    .fold(0, |bits, value| bits | 1 << value);
                let mut state = mailbox.state.lock();
                state.subscriptions = state.subscriptions & !bits | if name == Subscribe { bits } else { 0 };
                drop(state);
                mailbox.changed.notify_one();
                (mailbox.wake)();
            }
            SetSelectable => {
                let is_unselectable = command.number == 0;
                if std::mem::replace(&mut mailbox.state.lock().is_unselectable, is_unselectable) != is_unselectable {
                    (mailbox.wake)();
                }
            }
            ShowCursor => {
                let position = command.payload::<protocol::ShowCursor>()?.position;
                mailbox.state.lock().cursor =
                    position.and_then(|at| Some((at.x.try_into().ok()?, at.y.try_into().ok()?)));
            }
            CloseSelf => call.closes = true,
            ReportCrash => call.panic = Some(panic_message(&command.text())),
            RequestPluginPermissions => {
                let values = command.payload::<protocol::Numbers>()?.values;
                let known = values.iter().filter_map(|value| Permission::ALL.get(*value as usize));
                let value = self.request_permissions(known.copied().collect()).await.into();
                mailbox.post(EventType::PermissionRequestResult, |event| {
                    event.granted = Some(protocol::Number { value })
                });
            }
            SetTimeout => self.set_timeout(command.payload::<protocol::Timeout>()?.seconds)?,
            PostMessageTo => {
                let message = command.payload::<protocol::Posted>()?.message.unwrap_or_default();
                let export = format!("{}_worker", message.worker.as_deref().unwrap_or_default());
                let sent = self
                    .workers
                    .lock()
                    .get(&export)
                    .map(|queue| queue.try_send(message.encode_to_vec()));
                match sent {
                    Some(Ok(())) => {}
                    Some(Err(TrySendError::Full(_))) => {
                        return Err(CommandError::Failed(format!("the queue of {export} is full")));
                    }
                    _ => return Err(CommandError::Failed(format!("{export} not found"))),
                }
            }
            PostMessageToPlugin => {
                let message = command.payload::<protocol::Posted>()?.message.unwrap_or_default();
                let (name, value) = (message.name, message.payload);
                mailbox.post(EventType::CustomMessage, |event| {
                    event.custom = Some(protocol::Pair { name, value })
                });
            }
            RunCommand | ExecCmd => self.start_program(command.payload()?, name == RunCommand),
            WebRequest => {
                let result = protocol::WebResult {
                    status: 501,
                    body: CommandError::Unsupported.to_string().into(),
                    context: command.payload::<protocol::WebRequest>()?.context,
                };
                mailbox.post(EventType::WebRequestResult, |event| event.web = Some(result));
                return Err(CommandError::Unsupported);
            }
            ScanHostFolder => {
                let files = self.dirs.scan(&command.text(), &self.log)?;
                mailbox.post(EventType::FileSystemUpdate, |event| event.files = Some(files));
            }
            ChangeHostFolder => {
                let wanted = command.payload::<protocol::Text>()?.text;
                let text = |text| Some(protocol::Text { text });
                match self.dirs.change_host(&wanted) {
                    Ok(path) => mailbox.post(EventType::HostFolderChanged, |event| {
                        event.folder = text(path.display().to_string())
                    }),
                    Err(error) => mailbox.post(EventType::FailedToChangeHostFolder, |event| {
                        event.folder_error = text(format!("cannot open {wanted}: {error}"));
                    }),
                }
            }
            BlockCliPipeInput | UnblockCliPipeInput => {
                let (pipe, mut blocked) = (command.text(), self.blocked_pipes.lock());
                blocked.retain(|other| *other != pipe);
                if name == BlockCliPipeInput && mailbox.state.lock().open_pipes.contains(&pipe) {
                    blocked.push(pipe);
                }
            }
            _ => return self.query(name, command),
        }
        Ok(Vec::new())
    }

    fn query(&self, name: CommandName, command: &Envelope<'_>) -> Result<Vec<u8>, CommandError> {
        let mut state = self.mailbox.state.lock();
        state.lists_sessions |= name == GetSessionList;
        let (session, own_pane) = (Arc::clone(&state.session), state.pane);
        drop(state);
        let focus = || events::focus(&session).ok_or_else(|| CommandError::Failed("no pane has the focus".to_owned()));
        let found = match name {
            GetPluginIds => {
                let ids = protocol::PluginIds {
                    plugin_id: own_pane.unwrap_or_default(),
                    pid: std::process::id(),
                    cwd: self.dirs.host().display().to_string(),
                    client_id: events::CLIENT_ID,
                };
                return Ok(ids.encode_to_vec());
            }
            GetSessionEnvironmentVariables => {
                let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
                let pairs = input::pairs(std::env::vars_os().map(|(name, value)| (text(name), text(value))));
                return Ok(protocol::Pairs { pairs }.encode_to_vec());
            }
            GetZellijVersion => Some(ZELLIJ_VERSION.into()),
            GetSessionList => Some(events::sessions(&session).encode_to_vec()),
            GetFocusedPaneInfo => {
                let (tab, pane) = focus().map(|(tab, pane)| (tab.id, events::pane_id(pane)))?;
                Some(protocol::FocusedPane { tab, pane }.encode_to_vec())
            }
            GetPaneInfo => {
                let id = command.payload::<protocol::PaneTarget>()?.pane.unwrap_or_default().id;
                let mut panes = events::panes(&session.tabs).into_iter().flat_map(|tab| tab.panes);
                panes.find(|pane| pane.id == id).map(|pane| pane.encode_to_vec())
            }
            GetTabInfo => {
                let id = command.payload::<protocol::Number>()?.value;
                let tab = events::tabs(&session.tabs)
                    .into_iter()
                    .find(|tab| u64::from(tab.id) == id);
                tab.map(|tab| tab.encode_to_vec())
            }
            ListClients => {
                let (_, pane) = focus()?;
                let clients = vec![protocol::Client {
                    id: events::CLIENT_ID,
                    pane: events::pane_id(pane),
                    command: pane
                        .command
                        .clone()
                        .or_else(|| pane.plugin.clone())
                        .unwrap_or_else(|| "N/A".to_owned()),
                    is_current: true,
                }];
                (self.mailbox).post(EventType::ListClients, |event| {
                    event.clients = Some(protocol::Clients { clients })
                });
                None
            }
            _ => return Err(CommandError::Unsupported),
        };
        Ok(found.map(|content| single_field(1, content)).unwrap_or_default())
    }

    fn set_timeout(&self, seconds: f64) -> Result<(), CommandError> {
        let (mut timers, mailbox, started) = (self.timers.lock(), Arc::clone(&self.mailbox), Instant::now());
        if !has_capacity(&mut timers, MAX_TIMERS) {
            return Err(CommandError::Failed(format!("{MAX_TIMERS} timers are already pending")));
        }
        let delay = Duration::try_from_secs_f64(seconds.max(0.0)).map_or(MAX_TIMEOUT, |delay| delay.min(MAX_TIMEOUT));
        timers.spawn(async move {
            tokio::time::sleep_until(started + delay).await;
            mailbox.post(EventType::Timer, |event| {
                event.timer = Some(started.elapsed().as_secs_f32())
            });
        });
        Ok(())
    }

    fn start_program(&self, command: protocol::RunCommand, reports_result: bool) {
        let (mailbox, log, cwd) = (
            Arc::clone(&self.mailbox),
            Arc::clone(&self.log),
            self.dirs.translate(&command.cwd),
        );
        let report = move |command: protocol::RunCommand, result: std::io::Result<protocol::CommandResult>| {
            let mut result = result.unwrap_or_else(|error| protocol::CommandResult {
                exit_code: Some(process::NOT_STARTED),
                stderr: format!(
                    "cannot run {}: {error}",
                    command.argv.first().map_or("", String::as_str)
                )
                .into(),
                ..protocol::CommandResult::default()
            });
            result.context = command.context;
            if reports_result {
                mailbox.post(EventType::RunCommandResult, |event| event.command = Some(result));
            }
        };
        let mut programs = self.programs.lock();
        if !has_capacity(&mut programs, MAX_PROGRAMS) {
            return report(
                command,
                Err(std::io::Error::other(format!(
                    "{MAX_PROGRAMS} commands are already running"
                ))),
            );
        }
        let task = async move {
            let result = process::run(&command, &cwd, &log).await;
            report(command, result);
        };
        programs.spawn_on(task, &self.runtime);
    }
}
