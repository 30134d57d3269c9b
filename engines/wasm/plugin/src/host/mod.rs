//! The host: the engine that owns a plugin's thread, and everything that runs on that thread.

mod actions;
mod commands;
mod components;
mod error;
mod events;
mod files;
mod grants;
mod guest;
mod keys;
mod log;
mod process;
mod run;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::{
    Schema, Severity, SourceId, Wake,
    filter::FieldType,
    supervise::{Context, Engine, Policy, Restart, Supervisor, SupervisorError},
};
use qd_plugin_protocol::{
    location::plugin_name,
    session::{Command, Response},
};
use qd_tty::Size;

use crate::{
    Plugin,
    mailbox::{Mailbox, State},
};
pub use components::{BACKGROUND, FOREGROUND, ORANGE, SELECTION};
use error::{CommandError, RunError};
use log::Log;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of one plugin.
#[derive(Debug, Clone, Default)]
pub struct PluginConfig {
    /// `file:PATH`, or `zellij:NAME`, a name or a URL, whose file must be in a plugin directory.
    pub location: String,
    /// The settings that the plugin receives.
    pub configuration: BTreeMap<String, String>,
    /// The directory that becomes `/host`.
    pub cwd: PathBuf,
    /// The directory for grants and for `/cache`. It must never come from a layout, which could then grant itself
    /// permissions.
    pub state_dir: PathBuf,
    /// The directory for compiled code (default: the user's WebAssembly cache).
    pub code_cache: Option<PathBuf>,
    /// The initial size.
    pub size: Size,
}

impl Plugin {
    /// Starts loading a plugin. `wake` is called when it has a new picture, request, prompt or failure.
    pub fn start(supervisor: &Supervisor, config: PluginConfig, wake: Wake) -> Result<Self, SupervisorError> {
        let (state, changed) = (Mutex::<State>::default(), tokio::sync::Notify::new());
        state.lock().size = config.size;
        let (mailbox, location) = (Arc::new(Mailbox { state, changed, wake }), config.location.clone());
        let policy = Policy {
            restart: Restart::Never,
            ..Policy::default()
        };
        let source = SourceId::new(plugin_name(&location));
        Ok(Self {
            handle: Box::new(supervisor.start::<PluginEngine>(source, (config, Arc::clone(&mailbox)), policy)?),
            location,
            mailbox,
        })
    }
}

impl Mailbox {
    /// Sends a command to the session and waits for its result, so that a plugin cannot outrun the session.
    async fn request(&self, command: Command) -> Result<Response, CommandError> {
        let response = self.state.lock().request(command);
        (self.wake)();
        match tokio::time::timeout(RESPONSE_TIMEOUT, response).await {
            Ok(Ok(result)) => result.map_err(CommandError::Failed),
            Ok(Err(_dropped)) => Ok(Response::default()),
            Err(_) => Err(CommandError::Failed("the session timed out".to_owned())),
        }
    }
}

struct PluginEngine;

impl Engine for PluginEngine {
    type Config = (PluginConfig, Arc<Mailbox>);
    type Command = ();
    type Reply = ();
    type Snapshot = ();
    type Error = RunError;
    const KIND: &'static str = "plugin";

    fn schema() -> Schema {
        Schema::default().with("plugin", FieldType::Keyword, "The plugin's name")
    }

    async fn run((config, mailbox): Self::Config, cx: Context<Self>) -> Result<(), RunError> {
        let log = Arc::new(Log {
            hub: cx.records(),
            source: cx.source().clone(),
            clock: cx.clock(),
            plugin: plugin_name(&config.location).to_owned(),
            limits: Mutex::default(),
        });
        mailbox.state.lock().failure = None;
        cx.running();
        let (sender, finished) = tokio::sync::oneshot::channel();
        let (shared, thread_log, runtime) = (Arc::clone(&mailbox), Arc::clone(&log), cx.runtime().clone());
        let work = move |stop| drop(sender.send(run::run(config, shared, thread_log, runtime, stop)));
        // Unlike `Context::thread`, this reports a panic as the plugin's failure.
        let stop = cx.stop_token();
        let thread = std::thread::Builder::new().name("qd-plugin".to_owned());
        let result = match thread.spawn(move || work(stop)) {
            Ok(_) => (finished.await).unwrap_or_else(|_| Err(std::io::Error::other("its thread crashed").into())),
            Err(error) => Err(error.into()),
        };
        let failure = result.as_ref().err().map(ToString::to_string);
        failure.iter().for_each(|text| log.write(Severity::Error, text));
        mailbox.finish(failure);
        result
    }
}
