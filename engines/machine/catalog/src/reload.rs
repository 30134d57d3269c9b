//! What a reload does to a program, apart from the messages that it logs.

use crate::{error::ParseError, syntax::Node};

/// A setting that a program reads only at its start, and whose change it ignores without a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestartSetting {
    /// Its name in a configuration file.
    pub name: String,
    /// Whether its value is ports, addresses or socket paths, which can be compared with the program's listeners.
    pub is_listener: bool,
}

/// The effects of a reload, and the changes that it leaves out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReloadBehavior {
    /// Whether it replaces the workers, and does so only if the new configuration is accepted.
    pub replaces_workers: bool,
    /// The words in the title of a replaced worker that still finishes its connections.
    pub retiring_title: Option<String>,
    /// Whether it may replace the main process.
    pub replaces_main_process: bool,
    /// Whether it reads other data, but no configuration file.
    pub skips_configuration: bool,
    /// The options and settings with which it keeps the application's old code.
    pub preload_settings: Vec<String>,
    /// The settings that it does not apply.
    pub restart_settings: Vec<RestartSetting>,
}

impl ReloadBehavior {
    /// Reads a `reload-replaces` node.
    pub(crate) fn add_replaced(&mut self, node: &mut Node, part: &str) -> Result<(), ParseError> {
        if node.choose("part", part, &[("workers", true), ("main-process", false)])? {
            self.replaces_workers = true;
            self.retiring_title = node.take_property("retiring");
        } else {
            self.replaces_main_process = true;
        }
        Ok(())
    }

    /// Reads a `reload-skips` node.
    pub(crate) fn add_skipped(&mut self, node: &mut Node, part: &str) -> Result<(), ParseError> {
        if node.choose("part", part, &[("configuration", true), ("code", false)])? {
            self.skips_configuration = true;
        } else {
            let settings = node.take_property("with");
            let settings = settings.ok_or_else(|| node.error("`reload-skips \"code\"` needs with=\"its settings\""))?;
            self.preload_settings
                .extend(settings.split_whitespace().map(str::to_owned));
        }
        Ok(())
    }

    /// Reads a `restart-only` node.
    pub(crate) fn add_restart_settings(&mut self, node: &mut Node, names: Vec<String>) -> Result<(), ParseError> {
        let is_listener = node.take_flag("listener")?;
        let settings = names.into_iter().map(|name| RestartSetting { name, is_listener });
        self.restart_settings.extend(settings);
        Ok(())
    }

    /// Adds a later definition of the same program.
    pub(crate) fn extend(&mut self, later: Self) {
        self.replaces_workers |= later.replaces_workers;
        self.retiring_title = later.retiring_title.or(self.retiring_title.take());
        self.replaces_main_process |= later.replaces_main_process;
        self.skips_configuration |= later.skips_configuration;
        self.preload_settings.extend(later.preload_settings);
        self.restart_settings.extend(later.restart_settings);
    }
}
