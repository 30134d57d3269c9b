//! What is known about one program.

use std::time::Duration;

use crate::{
    meaning::{Tag, Tags},
    message::{Haystack, Message},
    reload::ReloadBehavior,
};

/// The type of a program, which decides what can be opened on it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProgramKind {
    /// An etcd server.
    Etcd,
    /// TiKV's placement driver.
    Pd,
    /// A TiKV store.
    Tikv,
    /// A Firecracker microVM.
    Firecracker,
    /// A container engine.
    Containers,
    /// An HTTP server or proxy.
    Http,
    /// A database, cache or message broker.
    Database,
    /// Any other program.
    #[default]
    Other,
}

impl ProgramKind {
    pub(crate) const NAMES: &[(&str, Self)] = &[
        ("http", Self::Http),
        ("database", Self::Database),
        ("other", Self::Other),
        ("etcd", Self::Etcd),
        ("pd", Self::Pd),
        ("tikv", Self::Tikv),
        ("firecracker", Self::Firecracker),
        ("containers", Self::Containers),
    ];

    /// Returns whether qd may connect to such a program unasked. A user's file must not cause that.
    pub(crate) fn is_contacted(self) -> bool {
        !matches!(self, Self::Http | Self::Database | Self::Other)
    }
}

/// A part that a program plays for others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A command interpreter.
    Shell,
    /// An interpreter or virtual machine. Its name does not identify a service.
    Runtime,
    /// A program that starts another and waits for it, such as sudo, tini or npm.
    Wrapper,
    /// A server that runs an application's code, such as gunicorn or PHP-FPM.
    ApplicationServer,
    /// A program that runs an application's tasks from a queue, such as Celery.
    TaskWorker,
    /// A web server or proxy whose configuration names upstreams.
    Proxy,
    /// A program that holds a listening socket for another.
    Forwarder,
    /// A program that starts services and logs their exits.
    Supervisor,
    /// A server whose children are its workers, although they have other names.
    Master,
    /// A daemon that writes the logs of other programs.
    LogCollector,
    /// A program that copies its input to a file.
    Logger,
    /// A program that selects or reformats the lines of its input.
    Filter,
    /// A database that logs the statements and logins that it rejects.
    QueryServer,
    /// A key-value store whose log shows its state.
    Store,
    /// A server that runs no application's code, so that the logs in its working directory are not its own.
    SelfContained,
    /// It also asks the servers in `resolv.conf`, unless a setting with [`Marker::NoFallback`](crate::Marker) forbids that.
    SystemResolver,
    /// Its workers write a log for each client, which is open only while that client is connected.
    ClientLogs,
    /// A program that serves all its clients on one thread.
    EventLoop,
    /// A program in which only one thread at a time runs the application's code.
    InterpreterLock,
    /// A server that runs the scripts in a web server's document root, and caches them by their paths.
    ScriptCache,
    /// A server that reads no configuration unless its arguments name one. Its usual file is what packages pass.
    ExplicitConfiguration,
}

impl Role {
    pub(crate) const NAMES: &[(&str, Self)] = &[
        ("shell", Self::Shell),
        ("runtime", Self::Runtime),
        ("wrapper", Self::Wrapper),
        ("application-server", Self::ApplicationServer),
        ("task-worker", Self::TaskWorker),
        ("proxy", Self::Proxy),
        ("forwarder", Self::Forwarder),
        ("supervisor", Self::Supervisor),
        ("master", Self::Master),
        ("log-collector", Self::LogCollector),
        ("logger", Self::Logger),
        ("filter", Self::Filter),
        ("query-server", Self::QueryServer),
        ("store", Self::Store),
        ("self-contained", Self::SelfContained),
        ("system-resolver", Self::SystemResolver),
        ("client-logs", Self::ClientLogs),
        ("event-loop", Self::EventLoop),
        ("explicit-configuration", Self::ExplicitConfiguration),
        ("interpreter-lock", Self::InterpreterLock),
        ("script-cache", Self::ScriptCache),
    ];
}

/// The name of a program's process.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ProcessName {
    /// A final `*` stands for any rest.
    pub(crate) name: String,
    /// The directory that must contain the executable, for a name that other programs have too.
    pub(crate) under: Option<String>,
}

/// A setting that limits how much a server does at once.
#[derive(Debug, Clone, PartialEq)]
pub struct LimitSetting {
    /// Its spellings as an option, a key or a variable. The first is the one to show.
    pub names: Vec<String>,
    /// Whether it limits connected clients, and not workers.
    pub limits_clients: bool,
    /// The starts of the words by which a command line shows that it runs the server.
    pub commands: Vec<String>,
}

/// The data that a program keeps only in memory, and so loses at a restart.
#[derive(Debug, Clone, PartialEq)]
pub struct VolatileData {
    /// The words that follow "loses", such as `all its keys`.
    pub description: String,
    /// The setting, with its value, without which the data is stored.
    pub when: Option<String>,
    /// The setting, with its value, that stores the data all the same.
    pub unless: Option<String>,
}

/// A change to a running server's settings that its files lack, so that a restart or reload drops it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuntimeChange {
    /// The words that follow "loses".
    pub description: String,
    /// A regular expression for the lines that it logs at such a change, and at a load that replaces all settings.
    pub pattern: String,
    /// The text that marks the former.
    pub mark: Option<String>,
    /// The argument with which a restart keeps the changes.
    pub unless: Option<String>,
}

/// The test of a tool that generates a program's configuration at each start. Where it is installed, it replaces the
/// program's own test, which would read only the last result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GeneratorTest {
    /// The words of the command.
    pub command: Vec<String>,
    /// The file that the program reads instead, if it exists.
    pub unless: Option<String>,
}

/// The start of an isolated copy of a running server, which finds the errors that its test misses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrialStart {
    /// Whether a copy may be started.
    pub is_on: bool,
    /// A part of the command line of a process that appears once the configuration is accepted. The copy is stopped
    /// then, before it works on its data.
    pub until_process: Option<String>,
    /// Whether the copy is stopped as soon as it listens.
    pub ends_at_listener: bool,
    /// Whether the running process has other arguments or variables than it was started with.
    pub needs_definition: bool,
    /// Whether it binds each address of the machine, and runs without those that another program has.
    pub skips_taken_addresses: bool,
}

/// A program of the catalogue. In each list, the entries of users' files come first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Program {
    /// The name of the product, such as `postgresql`.
    pub name: String,
    /// Other names that select it, such as `postgres` and `pg`.
    pub aliases: Vec<String>,
    /// The names of its tools and drivers, such as `psql`. They refer to it, but do not select it.
    pub related_names: Vec<String>,
    /// Its type.
    pub kind: ProgramKind,
    /// The TCP ports on which it listens unless it is configured otherwise.
    pub ports: Vec<u16>,
    /// The ports that it commonly serves, and that other programs use too. They only hint at a dead server.
    pub usual_ports: Vec<u16>,
    /// Its usual unix sockets. `PORT` stands for its port, and a path may be only the end of one.
    pub sockets: Vec<String>,
    /// The files that it reads when its arguments name none. They may have `*`, or be relative to its data directory.
    pub configuration: Vec<String>,
    /// The absolute paths of its usual logs. They may have `*`.
    pub logs: Vec<String>,
    /// The absolute paths of its usual data directories. They may have `*`.
    pub data_directories: Vec<String>,
    /// The absolute paths of the directories in which its work waits as files.
    pub spools: Vec<String>,
    /// The words of the command that tests its configuration, or none. It runs only at the user's request.
    pub test_command: Vec<String>,
    /// The options with a value that the test needs if the server has them, such as that of its configuration file.
    pub test_options: Vec<String>,
    /// The server's options for a file that the test takes as its last argument.
    pub test_file_options: Vec<String>,
    /// Whether the test is the server itself, and takes all of its arguments.
    pub test_takes_all_arguments: bool,
    /// Whether the test fails without them.
    pub test_needs_arguments: bool,
    /// The text with which the test reports an invalid configuration, if its status does not show that.
    pub test_error_text: Option<String>,
    /// The text with which the test ends on a valid configuration, if its status does not show that.
    pub test_success_text: Option<String>,
    /// The test of the sources from which a distribution generates its configuration.
    pub generator_test: Option<GeneratorTest>,
    /// The start of a copy that follows its test.
    pub trial_start: Option<TrialStart>,
    /// The name, without `SIG`, of the signal on which its main process reads its configuration again.
    pub reload_signal: Option<&'static str>,
    /// The effects of a reload, and the changes that it leaves out.
    pub reload: ReloadBehavior,
    /// The time after a start or reload within which it still exits on a fault, if that is unusually long.
    pub settle_time: Option<Duration>,
    /// The data that a restart loses.
    pub volatile: Option<VolatileData>,
    /// The settings that a restart or reload loses.
    pub runtime_change: Option<RuntimeChange>,
    /// Whether `systemctl reload` applies a changed configuration. Otherwise it needs a restart.
    pub can_reload: bool,
    /// The settings that limit its concurrency.
    pub limits: Vec<LimitSetting>,
    /// Whether a user's file defines or extends it.
    pub is_user_defined: bool,
    pub(crate) roles: Vec<Role>,
    pub(crate) processes: Vec<ProcessName>,
    /// The commands that only start it.
    pub(crate) launchers: Vec<String>,
    pub(crate) scripts: Vec<String>,
    pub(crate) units: Vec<String>,
    /// The names of the programs whose messages it logs too.
    pub(crate) similar: Vec<String>,
    /// Its messages while files are loaded. They then move to the catalogue, which sets the next two fields.
    pub(crate) messages: Vec<Message>,
    pub(crate) has_messages: bool,
    pub(crate) message_tags: Tags,
    /// The words by which its client libraries mark its errors.
    pub(crate) client_marks: Vec<Message>,
}

impl Program {
    /// Returns whether it plays this part.
    #[must_use]
    pub fn has_role(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Returns whether its name identifies a service. That of a shell, runtime or wrapper does not.
    #[must_use]
    pub fn is_service(&self) -> bool {
        use Role::{Filter, Logger, Runtime, Shell, Wrapper};
        let is_port_forwarder = self.roles == [Role::Forwarder];
        !is_port_forwarder
            && !(self.roles.iter()).any(|role| matches!(role, Shell | Runtime | Wrapper | Logger | Filter))
    }

    /// Returns the words of its test if a user can type them as they are, and otherwise none.
    #[must_use]
    pub fn standalone_test(&self) -> &[String] {
        if self.test_needs_arguments {
            &[]
        } else {
            &self.test_command
        }
    }

    /// Returns whether one of its own messages has this meaning.
    #[must_use]
    pub fn has_message(&self, tag: Tag) -> bool {
        self.message_tags.has(tag)
    }

    /// Returns whether another program's error comes from one of this program's client libraries.
    #[must_use]
    pub fn is_client_error(&self, text: &str) -> bool {
        (self.client_marks.iter()).any(|mark| mark.is_in(&Haystack::new(text), false))
    }

    /// Returns whether the messages of the program with this name are its own.
    pub(crate) fn logs_like(&self, name: &str) -> bool {
        self.name == name || self.similar.iter().any(|similar| similar == name)
    }

    /// Returns whether its log may have the lines of any program or library.
    pub(crate) fn has_shared_log(&self) -> bool {
        use Role::{ApplicationServer, LogCollector, Supervisor, TaskWorker};
        let hosts_others = [ApplicationServer, TaskWorker, Supervisor, LogCollector].map(|role| self.has_role(role));
        // A user's service is built from libraries, and nothing is known about the log of a program without messages.
        hosts_others.contains(&true) || !self.is_service() || self.is_user_defined || !self.has_messages
    }

    /// Adds a later definition of the same program, which takes precedence.
    pub(crate) fn extend(&mut self, later: Self) {
        fn prepend<T>(list: &mut Vec<T>, first: Vec<T>) {
            list.splice(..0, first);
        }
        prepend(&mut self.aliases, later.aliases);
        prepend(&mut self.related_names, later.related_names);
        prepend(&mut self.ports, later.ports);
        prepend(&mut self.usual_ports, later.usual_ports);
        prepend(&mut self.sockets, later.sockets);
        prepend(&mut self.configuration, later.configuration);
        prepend(&mut self.logs, later.logs);
        prepend(&mut self.data_directories, later.data_directories);
        prepend(&mut self.spools, later.spools);
        prepend(&mut self.limits, later.limits);
        prepend(&mut self.roles, later.roles);
        prepend(&mut self.processes, later.processes);
        prepend(&mut self.launchers, later.launchers);
        prepend(&mut self.scripts, later.scripts);
        prepend(&mut self.units, later.units);
        prepend(&mut self.similar, later.similar);
        prepend(&mut self.messages, later.messages);
        prepend(&mut self.client_marks, later.client_marks);
        if later.kind != ProgramKind::Other {
            self.kind = later.kind;
        }
        if !later.test_command.is_empty() {
            self.test_command = later.test_command;
            self.test_options = later.test_options;
            self.test_needs_arguments = later.test_needs_arguments;
            self.test_error_text = later.test_error_text;
            self.test_success_text = later.test_success_text;
            self.generator_test = None;
            self.test_file_options = later.test_file_options;
            self.test_takes_all_arguments = later.test_takes_all_arguments;
        }
        self.generator_test = later.generator_test.or(self.generator_test.take());
        self.trial_start = later.trial_start.or(self.trial_start.take());
        self.reload_signal = later.reload_signal.or(self.reload_signal);
        self.volatile = later.volatile.or(self.volatile.take());
        self.runtime_change = later.runtime_change.or(self.runtime_change.take());
        self.reload.extend(later.reload);
        self.settle_time = later.settle_time.or(self.settle_time);
        self.can_reload |= later.can_reload;
        self.is_user_defined |= later.is_user_defined;
    }
}
