//! Turns the nodes of a file into programs.

use std::{path::Path, sync::Arc, time::Duration};

use crate::{
    error::ParseError,
    message::{Example, Marker, Message, Scope},
    program::{
        GeneratorTest, LimitSetting, ProcessName, Program, ProgramKind, Role, RuntimeChange, TrialStart, VolatileData,
    },
    syntax::{self, Node},
};

/// `qd manage` waits this long after each change.
const MAX_SETTLE_SECONDS: u64 = 120;

/// The author of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    BuiltIn,
    User,
}

/// One `program` node.
#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) program: Program,
    pub(crate) line: usize,
    /// Whether it discards what earlier files state about the program.
    pub(crate) replaces: bool,
}

/// One `marker` node.
#[derive(Debug)]
pub(crate) struct MarkerList {
    pub(crate) kind: Marker,
    pub(crate) texts: Vec<String>,
    pub(crate) example: Example,
}

/// The parts of files that belong to no program.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The messages of libraries, and the general patterns.
    pub(crate) messages: Vec<Message>,
    pub(crate) markers: Vec<MarkerList>,
}

pub(crate) fn parse(text: &str, path: &Path, origin: Origin) -> Result<(Vec<Definition>, Shared), ParseError> {
    let (mut definitions, mut shared) = (Vec::new(), Shared::default());
    let file = Arc::from(path);
    for mut node in syntax::parse(text)? {
        match (node.name.as_str(), origin) {
            ("program", _) => definitions.push(definition(&mut node, &file, origin)?),
            ("library", _) => shared.messages.extend(messages(&mut node, &file, Scope::Distinctive)?),
            ("general", Origin::BuiltIn) => shared.messages.extend(messages(&mut node, &file, Scope::General)?),
            ("marker", Origin::BuiltIn) => shared.markers.push(marker_list(&mut node, &file)?),
            (other, _) => return Err(node.error(format!("unknown node `{other}`: expected `program` or `library`"))),
        }
        node.expect_no_properties()?;
    }
    Ok((definitions, shared))
}

fn definition(node: &mut Node, file: &Arc<Path>, origin: Origin) -> Result<Definition, ParseError> {
    let is_name = |name: &str| {
        name.starts_with(char::is_alphanumeric) && name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c))
    };
    let name = match &node.arguments[..] {
        [name] if is_name(name) => name.to_lowercase(),
        _ => return Err(node.error("expected one name of letters, digits, `-`, `_` and `.`")),
    };
    let mut program = Program {
        name,
        is_user_defined: origin == Origin::User,
        ..Program::default()
    };
    for setting in &mut node.children {
        add_setting(&mut program, setting, file)?;
        setting.expect_no_properties()?;
        if origin == Origin::User && program.kind.is_contacted() {
            return Err(setting.error("unsupported kind: expected http, database or other"));
        }
    }
    Ok(Definition {
        program,
        line: node.line,
        replaces: node.take_flag("replace")?,
    })
}

/// Reads a block that has only messages.
fn messages(block: &mut Node, file: &Arc<Path>, scope: Scope) -> Result<Vec<Message>, ParseError> {
    let mut all = Vec::new();
    for node in &mut block.children {
        if node.name != "message" {
            return Err(node.error(format!("unknown setting `{}`: expected `message`", node.name)));
        }
        let phrases = node.take_values()?;
        let mut message = Message::new(node, &phrases, file)?.with_meaning(node)?;
        node.expect_no_properties()?;
        message.scope = scope;
        all.push(message);
    }
    Ok(all)
}

fn marker_list(node: &mut Node, file: &Arc<Path>) -> Result<MarkerList, ParseError> {
    let mut texts = node.take_values()?;
    Ok(MarkerList {
        kind: node.choose("marker", &texts.remove(0), Marker::NAMES)?,
        texts,
        example: Example::take_from(node, file)?,
    })
}

fn add_setting(program: &mut Program, node: &mut Node, file: &Arc<Path>) -> Result<(), ParseError> {
    let values = node.take_values()?;
    match node.name.as_str() {
        "alias" => program.aliases.extend(values.iter().map(|name| name.to_lowercase())),
        "related" => program.related_names.extend(values),
        "kind" => program.kind = node.choose("kind", &values.join(" "), ProgramKind::NAMES)?,
        "role" => {
            for value in &values {
                program.roles.push(node.choose("role", value, Role::NAMES)?);
            }
        }
        "process" => {
            let under = node.take_property("under");
            node.expect_absolute(under.as_slice())?;
            if let Some(path) = values.iter().find(|name| name.contains('/') || name.starts_with('*')) {
                return Err(node.error(format!(
                    "invalid process `{path}`: expected a name without its directory"
                )));
            }
            program.processes.extend(values.into_iter().map(|name| ProcessName {
                name,
                under: under.clone(),
            }));
        }
        "launcher" => program.launchers.extend(values),
        "script" => program.scripts.extend(values),
        "unit" => program.units.extend(values),
        "port" | "usual-port" => {
            let ports = if node.name == "port" {
                &mut program.ports
            } else {
                &mut program.usual_ports
            };
            for value in &values {
                let port = value.parse().ok().filter(|port| *port != 0);
                let invalid = || node.error(format!("invalid port `{value}`: expected 1-65535"));
                ports.push(port.ok_or_else(invalid)?);
            }
        }
        "socket" => program.sockets.extend(node.expect_absolute(&values)?),
        "configuration" => program.configuration.extend(values),
        "log" => program.logs.extend(node.expect_absolute(&values)?),
        "data" => program.data_directories.extend(node.expect_absolute(&values)?),
        "spool" => program.spools.extend(node.expect_absolute(&values)?),
        "worker-limit" | "client-limit" => {
            let commands = node.take_property("command").unwrap_or_else(|| program.name.clone());
            program.limits.push(LimitSetting {
                names: values,
                limits_clients: node.name == "client-limit",
                commands: commands.split_whitespace().map(str::to_owned).collect(),
            });
        }
        "like" => program.similar.extend(values),
        "message" => program
            .messages
            .push(Message::new(node, &values, file)?.with_meaning(node)?),
        "client" => program.client_marks.push(Message::new(node, &values, file)?),
        "test" => {
            let options = node.take_property("options").unwrap_or_default();
            program.test_options = options.split_whitespace().map(str::to_owned).collect();
            let file_options = node.take_property("file").unwrap_or_default();
            program.test_file_options = file_options.split_whitespace().map(str::to_owned).collect();
            let arguments = node.take_property("arguments").unwrap_or_else(|| "listed".to_owned());
            let choices = [("all", true), ("required", true), ("listed", false)];
            program.test_needs_arguments = arguments == "required";
            program.test_takes_all_arguments = node.choose("choice of arguments", &arguments, &choices)?;
            program.test_error_text = node.take_property("fails-with");
            program.test_success_text = node.take_property("passes-with");
            program.test_command = values;
        }
        "generator-test" => {
            program.generator_test = Some(GeneratorTest {
                command: values,
                unless: node.take_property("unless"),
            });
        }
        "trial-start" => {
            program.trial_start = Some(TrialStart {
                is_on: node.choose("switch", &values.join(" "), &[("on", true), ("off", false)])?,
                until_process: node.take_property("until-process"),
                ends_at_listener: node.take_flag("until-listening")?,
                needs_definition: node.take_flag("needs-definition")?,
                skips_taken_addresses: node.take_flag("skips-taken-addresses")?,
            });
        }
        "reload-signal" => {
            let signals = ["HUP", "USR1", "USR2"].map(|name| (name, name));
            program.reload_signal = Some(node.choose("signal", &values.join(" "), &signals)?);
        }
        "volatile" => {
            program.volatile = Some(VolatileData {
                description: values.join(" "),
                when: node.take_property("when"),
                unless: node.take_property("unless"),
            });
        }
        "runtime-change" => {
            let pattern = node.take_property("logged");
            program.runtime_change = Some(RuntimeChange {
                description: values.join(" "),
                pattern: pattern.ok_or_else(|| node.error("`runtime-change` needs `logged=`".to_owned()))?,
                mark: node.take_property("marked-by"),
                unless: node.take_property("unless"),
            });
        }
        "reload-replaces" => program.reload.add_replaced(node, &values.join(" "))?,
        "reload-skips" => program.reload.add_skipped(node, &values.join(" "))?,
        "restart-only" => program.reload.add_restart_settings(node, values)?,
        "settle-seconds" => {
            let text = values.join(" ");
            let seconds = text
                .parse()
                .ok()
                .filter(|seconds| (1..=MAX_SETTLE_SECONDS).contains(seconds));
            let invalid = || node.error(format!("invalid seconds `{text}`: expected 1-{MAX_SETTLE_SECONDS}"));
            program.settle_time = Some(Duration::from_secs(seconds.ok_or_else(invalid)?));
        }
        "apply" => {
            let ways = [("reload", true), ("restart", false)];
            program.can_reload = node.choose("way to apply a change", &values.join(" "), &ways)?;
        }
        other => return Err(node.error(format!("unknown setting `{other}`"))),
    }
    Ok(())
}

impl Node {
    fn take_values(&mut self) -> Result<Vec<String>, ParseError> {
        if self.arguments.is_empty() || self.arguments.iter().any(String::is_empty) {
            return Err(self.error(format!("`{}` needs a value", self.name)));
        }
        Ok(std::mem::take(&mut self.arguments))
    }

    pub(crate) fn take_property(&mut self, name: &str) -> Option<String> {
        let index = self.properties.iter().position(|(key, _)| key == name)?;
        Some(self.properties.remove(index).1)
    }

    pub(crate) fn take_flag(&mut self, name: &str) -> Result<bool, ParseError> {
        match self.take_property(name).as_deref() {
            Some("#true" | "true") => Ok(true),
            Some("#false" | "false") | None => Ok(false),
            Some(other) => Err(self.error(format!("invalid {name} `{other}`: expected #true or #false"))),
        }
    }

    /// Returns the choice with this name. `noun` describes it in an error.
    pub(crate) fn choose<T: Copy>(&self, noun: &str, name: &str, choices: &[(&str, T)]) -> Result<T, ParseError> {
        let found = choices.iter().find(|(choice, _)| *choice == name);
        found.map(|(_, value)| *value).ok_or_else(|| {
            let names = Vec::from_iter(choices.iter().map(|(choice, _)| *choice));
            self.error(format!("invalid {noun} `{name}`: expected one of {}", names.join(", ")))
        })
    }

    fn expect_no_properties(&self) -> Result<(), ParseError> {
        match self.properties.first() {
            Some((name, _)) => Err(self.error(format!("unknown or repeated property `{name}` of `{}`", self.name))),
            None => Ok(()),
        }
    }

    /// Checks paths. `**` is refused, because it could make qd walk a whole file system.
    fn expect_absolute(&self, paths: &[String]) -> Result<Vec<String>, ParseError> {
        match paths.iter().find(|path| !path.starts_with('/') || path.contains("**")) {
            Some(path) => Err(self.error(format!("invalid path `{path}`: expected an absolute path without `**`"))),
            None => Ok(paths.to_vec()),
        }
    }
}
