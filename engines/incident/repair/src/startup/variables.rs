//! A service's variables: reads them as systemd does, expands them in its command line, and hides their values.

use std::{collections::BTreeMap, path::Path};

use qd_inspect::ProcessDir;

use super::Account;

/// The `PATH` that systemd gives a service.
const STANDARD_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// A shorter value, such as `on` or `80`, occurs in any message.
const MIN_HIDDEN_BYTES: usize = 4;
/// A value of this length is hidden even inside a longer word.
const MIN_EMBEDDED_BYTES: usize = 8;

/// The users who can see a variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Every service gets it, so its value is not the service's own.
    Standard,
    /// Every user can read where it is set.
    Public,
    Private,
}

/// A word of a command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Argument {
    pub(crate) value: String,
    /// The word as the definition has it, if it is expanded from a variable.
    pub(crate) written: Option<String>,
}

impl Argument {
    pub(crate) fn literal(value: impl Into<String>) -> Self {
        Self {
            value: value.into(),
            written: None,
        }
    }
}

/// The variables of a service.
#[derive(Debug, Clone, Default)]
pub(crate) struct Environment(BTreeMap<String, (String, Origin)>);

fn is_name(text: &str) -> bool {
    let is_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    !text.is_empty() && text.chars().all(is_word)
}

/// Reads a value of an environment file up to the end of its last line, by the rules of systemd.exec(5).
fn take_value(letters: &mut impl Iterator<Item = char>) -> String {
    let mut value = String::new();
    // The length without unquoted whitespace at the end.
    let mut length = 0;
    // A quote counts only at the start of the value, or right after a quoted part.
    let mut may_quote = true;
    let mut quote = None;
    while let Some(letter) = letters.next() {
        match (quote, letter) {
            (None, '\n') => break,
            (None, ' ' | '\t' | '\r') => {
                value.extend((!may_quote).then_some(letter));
                continue;
            }
            (None, '"' | '\'') if may_quote => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            (None | Some('"'), '\\') => match letters.next() {
                None | Some('\n') => {}
                Some(next) if quote.is_some() && !"\"\\`$".contains(next) => value.extend([letter, next]),
                Some(next) => value.push(next),
            },
            _ => {
                may_quote &= quote.is_some();
                value.push(letter);
            }
        }
        length = value.len();
    }
    value.truncate(length);
    value
}

/// Returns whether the text at an offset belongs to the path of an existing file.
fn is_in_path(text: &str, offset: usize) -> bool {
    let is_separator = |letter: char| letter.is_ascii_whitespace() || "'\"`[]():,;=<>".contains(letter);
    let start = text[..offset].rfind(is_separator).map_or(0, |index| index + 1);
    let word = text[start..].split(is_separator).next().unwrap_or_default();
    word.starts_with('/') && Path::new(word.trim_end_matches('.')).exists()
}

/// Replaces a value in a text, unless it is part of a file's path there, or is short and only a part of a word.
fn replace_value(text: &str, value: &str, replacement: &str) -> String {
    let mut replaced = String::new();
    let mut end = 0;
    for (start, _) in text.match_indices(value) {
        let after = start + value.len();
        let is_in_word =
            text[..start].ends_with(char::is_alphanumeric) || text[after..].starts_with(char::is_alphanumeric);
        let is_revealing = value.len() >= MIN_EMBEDDED_BYTES || !is_in_word;
        if is_revealing && !is_in_path(text, start) {
            replaced.extend([&text[end..start], replacement]);
            end = after;
        }
    }
    replaced + &text[end..]
}

impl Environment {
    /// Returns the variables that any service of an account gets.
    pub(crate) fn standard(account: &Account) -> Self {
        let mut environment = Self::default();
        environment.set("PATH", STANDARD_PATH, Origin::Standard);
        environment.set("HOME", &account.home, Origin::Standard);
        environment.set("USER", &account.name, Origin::Standard);
        environment.set("LOGNAME", &account.name, Origin::Standard);
        environment
    }

    pub(crate) fn set(&mut self, name: &str, value: &str, origin: Origin) {
        if is_name(name) {
            self.0.insert(name.to_owned(), (value.to_owned(), origin));
        }
    }

    /// Sets a variable from `NAME=value`. Anything else is ignored, as systemd does.
    pub(super) fn assign(&mut self, assignment: &str, origin: Origin) {
        if let Some((name, value)) = assignment.split_once('=') {
            self.set(name, value, origin);
        }
    }

    /// Adds the variables with which a process has started.
    pub(crate) fn read_process(&mut self, process: &ProcessDir) {
        for assignment in process.environment() {
            let pair = assignment.split_once('=');
            if pair.is_some_and(|(name, value)| self.get(name) != Some(value)) {
                self.assign(&assignment, Origin::Private);
            }
        }
    }

    pub(super) fn unset(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|(value, _)| value.as_str())
    }

    pub(crate) fn remove_private(&mut self) {
        self.0.retain(|_, (_, origin)| *origin != Origin::Private);
    }

    pub(crate) fn pairs(&self) -> Vec<(String, String)> {
        Vec::from_iter(self.0.iter().map(|(name, (value, _))| (name.clone(), value.clone())))
    }

    pub(super) fn to_lines(&self) -> String {
        String::from_iter(self.0.iter().map(|(name, (value, _))| format!("{name}={value}\n")))
    }

    /// Adds the variables in the text of an `EnvironmentFile=`.
    pub(super) fn read_file(&mut self, text: &str, origin: Origin) {
        let mut rest = text;
        while !rest.is_empty() {
            let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
            let is_comment = line.trim_start().starts_with(['#', ';']);
            rest = match line.split_once('=').filter(|_| !is_comment) {
                Some((name, _)) => {
                    let mut letters = rest[name.len() + 1..].chars();
                    self.set(name.trim(), &take_value(&mut letters), origin);
                    letters.as_str()
                }
                None => after,
            };
        }
    }

    /// Expands a word of a unit's command. `$NAME` alone gives any number of arguments, and `${NAME}` a part of one.
    pub(super) fn expand(&self, word: &str) -> Vec<Argument> {
        let expanded = |value| Argument {
            value,
            written: Some(word.to_owned()),
        };
        if let Some(name) = word.strip_prefix('$').filter(|name| is_name(name)) {
            let value = self.get(name).unwrap_or_default();
            let unquoted = |_| value.split_whitespace().map(str::to_owned).collect();
            let words = shell_words::split(value).unwrap_or_else(unquoted);
            return words.into_iter().map(expanded).collect();
        }
        let mut value = String::new();
        let mut rest = word;
        while let Some((before, after)) = rest.split_once('$') {
            let braced = after.strip_prefix('{').and_then(|after| after.split_once('}'));
            let (part, remainder) = match braced {
                Some((name, remainder)) => (self.get(name).unwrap_or_default(), remainder),
                None => ("$", after.strip_prefix('$').unwrap_or(after)),
            };
            value.extend([before, part]);
            rest = remainder;
        }
        value.push_str(rest);
        vec![if value == word {
            Argument::literal(value)
        } else {
            expanded(value)
        }]
    }

    /// Replaces the values of variables in a program's output, and their parts, by the variables' names.
    ///
    /// The path of an existing file stays, since the user needs it to find the line of an error.
    pub(crate) fn hide_values(&self, text: &str) -> String {
        let own = self.0.iter().filter(|(_, (_, origin))| *origin != Origin::Standard);
        let mut parts = Vec::from_iter(own.flat_map(|(name, (value, _))| {
            // A parser quotes the part of an address or URL at which it has failed.
            let addresses = value.split_whitespace().filter(|word| !word.starts_with(['/', '-']));
            let parts = addresses.flat_map(|word| word.split([':', '@', '/', '=', ',']));
            let all = parts.chain(value.split_whitespace()).chain([value.as_str()]);
            all.map(move |part| (part, name))
        }));
        parts.retain(|(part, _)| part.len() >= MIN_HIDDEN_BYTES);
        parts.sort_by_key(|(part, _)| std::cmp::Reverse(part.len()));
        let hide = |text: String, (part, name): (&str, &String)| replace_value(&text, part, &format!("${{{name}}}"));
        parts.into_iter().fold(text.to_owned(), hide)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Environment {
        let mut environment = Environment::default();
        environment.read_file(text, Origin::Private);
        environment
    }

    #[test]
    fn an_environment_file_is_read_as_systemd_reads_it() {
        let environment = read(
            "# A=0\r\nA = one  two \r\n;B=0\nB=\"x \\\"y\\\" \\n\nz\"\nC='a\\b' \"c\"\nD=it's\\\n here\nexport E=1\nF=\nG=a#b",
        );
        let expected = [
            ("A", "one  two"),
            ("B", "x \"y\" \\n\nz"),
            ("C", "a\\bc"),
            ("D", "it's here"),
            ("F", ""),
            ("G", "a#b"),
        ];
        assert_eq!(
            environment.pairs(),
            expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
        );
    }

    #[test]
    fn only_a_variable_without_braces_is_split() {
        let environment = read("OPTIONS=-f 'a b'");
        let values = |word| Vec::from_iter(environment.expand(word).into_iter().map(|argument| argument.value));
        assert_eq!(values("$OPTIONS"), ["-f", "a b"]);
        assert_eq!(values("${OPTIONS}"), ["-f 'a b'"]);
        assert_eq!(values("x${UNSET}$$y$z"), ["x$y$z"]);
        assert!(values("$UNSET").is_empty());
    }

    #[test]
    fn values_are_hidden_in_output_but_existing_paths_are_not() {
        let environment = read("PEER=correct horse\nSTAGE=prod\nROOT=/usr\nDB=db:99999/share\n");
        assert_eq!(
            environment.hide_values("/usr/share:3 port '99999'"),
            "/usr/share:3 port '${DB}'"
        );
        assert_eq!(
            environment.hide_values("/usr: unknown keyword 'horse' in production, stage prod"),
            "/usr: unknown keyword '${PEER}' in production, stage ${STAGE}"
        );
    }
}
