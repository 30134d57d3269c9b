//! Finds variables in a configuration that is loaded without interpolation. Their literal text would otherwise be used
//! as a password, an address or a path.

use crate::{
    ConfigError, Node, NodeValue, Role, Span,
    interpolate::{VariableUse, variable_uses},
};

/// The keys of transforms that hold VRL programs or conditions.
const VRL_KEYS: [&str; 7] = [
    "condition",
    "ends_when",
    "exclude",
    "route",
    "routes",
    "source",
    "starts_when",
];

const FIX: &str = "use `SECRET[backend.key]`, or pass --dangerously-allow-env-var-interpolation to `qd logs` and write a literal `$` as `$$`";

/// The variables found so far.
#[derive(Debug, Default)]
pub(crate) struct Unexpanded {
    pub(crate) errors: Vec<ConfigError>,
    /// Those in VRL, where the text may be meant literally.
    pub(crate) warnings: Vec<ConfigError>,
}

/// The language of a text, which decides what a `$` in it can mean.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Plain,
    Vrl,
    /// An argument of a program that is not a shell. It may have variables of its own, such as awk's `$NF`.
    Argument,
}

/// Returns whether a reference is meant as an environment variable.
///
/// Without braces, only a word in capitals counts. `$1` and `$name` are common in regular expressions and log formats,
/// and `pa$SWORD` may be a password.
fn is_environment_variable(reference: &VariableUse<'_>, language: Language) -> bool {
    if reference.has_braces {
        return !reference.name.starts_with(|first: char| first.is_ascii_digit());
    }
    let name = reference.name.split('.').next().unwrap_or_default();
    let is_capitals = name.starts_with(|first: char| first.is_ascii_uppercase())
        && !name.contains(|letter: char| letter.is_ascii_lowercase());
    let starts_word = !reference
        .before
        .ends_with(|last: char| last.is_alphanumeric() || last == '\\');
    language != Language::Argument && name.len() > 1 && is_capitals && starts_word
}

/// Returns whether a shell gets the arguments after this one: `sh`, `/bin/bash`, `ssh`, or the `-c` of `su`.
fn starts_shell(argument: &str) -> bool {
    let program = argument.rsplit('/').next().unwrap_or(argument);
    argument == "-c" || ["sh", "ash", "bash", "dash", "fish", "ksh", "ssh", "zsh"].contains(&program)
}

impl Unexpanded {
    /// Checks a component, or a secret backend if `role` is `None`.
    pub(crate) fn component(&mut self, role: Option<Role>, node: &Node) {
        for (key, value) in node.entries().unwrap_or_default() {
            let is_vrl = match role {
                Some(Role::Transform) => VRL_KEYS.contains(&key.name.as_str()),
                Some(Role::Source) => key.name == "decoding" && value.get("vrl").is_some(),
                _ => false,
            };
            match &value.value {
                NodeValue::Array(arguments) if key.name == "command" => self.command(arguments),
                _ if is_vrl => self.tree(value, Language::Vrl),
                _ => self.value(value),
            }
        }
    }

    /// Checks a value that holds no program.
    pub(crate) fn value(&mut self, node: &Node) {
        self.tree(node, Language::Plain);
    }

    fn command(&mut self, arguments: &[Node]) {
        for argument in arguments
            .iter()
            .take_while(|argument| !argument.as_str().is_some_and(starts_shell))
        {
            self.tree(argument, Language::Argument);
        }
    }

    fn tree(&mut self, node: &Node, language: Language) {
        match &node.value {
            NodeValue::String(text) => self.text(text, node.span, language),
            NodeValue::Array(items) => items.iter().for_each(|item| self.tree(item, language)),
            NodeValue::Table(entries) => {
                let is_search = node.get("type").and_then(Node::as_str) == Some("datadog_search");
                for (key, value) in entries {
                    self.text(&key.name, key.span, Language::Plain);
                    self.tree(value, if is_search { Language::Plain } else { language });
                }
            }
            _ => {}
        }
    }

    fn text(&mut self, text: &str, span: Option<Span>, language: Language) {
        let Some(reference) = variable_uses(text).find(|reference| is_environment_variable(reference, language)) else {
            return;
        };
        let problem = format!("the variable `{}` is not expanded", reference.name);
        if language == Language::Vrl {
            let message = format!("{problem}, so VRL gets its literal text: use `get_env_var` to read it");
            self.warnings.push(ConfigError::new(message).at(span));
        } else {
            self.errors.push(ConfigError::new(format!("{problem}: {FIX}")).at(span));
        }
    }
}
