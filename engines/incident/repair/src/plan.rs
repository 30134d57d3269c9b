//! The plan of a restart or reload.

use qd_host_model::ProcessId;
use qd_os::process::{Field, Stat};

use crate::{CommandLine, RepairError, Sign, manager::UnitName};

/// A change to a running service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Stops the service if it runs, and starts it.
    Restart,
    /// Makes the running service read its configuration again.
    Reload,
}

impl Verb {
    /// Returns the word that managers and users have for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Reload => "reload",
        }
    }
}

/// The commands that make a change, with what the user should know first.
#[derive(Debug)]
pub struct Plan {
    /// The kind of change.
    pub verb: Verb,
    /// The commands in their order. Each runs as this user, or under sudo.
    pub commands: Vec<CommandLine>,
    /// Sentences to show before the question.
    pub warnings: Vec<String>,
    /// The running services to which systemd passes the change on.
    pub(crate) dependents: Vec<UnitName>,
    /// The process that a command names by its pid.
    pub process: Option<ProcessId>,
    /// Whether Compose replaces the container, which it does only if the definition differs.
    pub is_recreation: bool,
    /// The observation that will show that it worked.
    pub sign: Sign,
}

impl Plan {
    pub(crate) fn new(verb: Verb, command: CommandLine) -> Self {
        Self {
            verb,
            commands: vec![command],
            warnings: Vec::new(),
            dependents: Vec::new(),
            process: None,
            is_recreation: false,
            sign: Sign::default(),
        }
    }

    /// Runs the commands up to the first that fails, and returns the last status.
    pub fn run(&self) -> Result<i32, RepairError> {
        // The question may have been open for long.
        if let Some(id) = self.process
            && Stat::read(id.pid).and_then(|stat| stat.get(Field::StartTime)) != Some(id.start_ticks)
        {
            return Err(RepairError::ProcessExited(id.pid));
        }
        for command in &self.commands {
            let status = command.run()?;
            if status != 0 {
                return Ok(status);
            }
        }
        Ok(0)
    }
}
