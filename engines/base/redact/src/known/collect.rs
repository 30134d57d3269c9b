//! Collects the values of secrets from environments and settings, with the names that they may coincide with.

use std::{collections::HashSet, fmt};

use crate::{
    MARKER, Redactor, Span, encodings,
    names::is_secret_field,
    scan::{Text, is_one_of, is_quote, is_word, looks_generated, looks_like_password},
    values,
};

/// The rest of a longer value is not looked for.
const MAX_VALUE_BYTES: usize = 512;
/// The most values that one text adds, so that a list of users' hashes does not displace all others.
const MAX_VALUES_PER_TEXT: usize = 128;
const MAX_PORT_DIGITS: usize = 5;
/// The last words of settings whose value is the name of a user, host, database or service.
const NAME_SETTINGS: &str = "user username pguser logname login name db dbname database pgdatabase host hostname pghost \
    service";

/// The secrets in the settings of services, and the names of services, users and directories.
#[derive(Default)]
pub struct SecretValues {
    pub(super) values: HashSet<Vec<u8>>,
    /// In lower case.
    pub(super) names: HashSet<Vec<u8>>,
}

impl fmt::Debug for SecretValues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SecretValues({})", self.values.len())
    }
}

/// Returns whether a value is the path of a file with a secret, unlike base64 that starts with a slash.
fn is_path(value: &[u8]) -> bool {
    let is_path_byte = |byte: &u8| is_word(*byte) || *byte == b'/';
    value.starts_with(b"/") && value.iter().all(is_path_byte) && !looks_generated(value)
}

/// Returns the user and the password of the URL whose authority starts at `start`.
///
/// The password ends at the last `@`. Its author may not have escaped `#`, `/` or `@`, which is why parsers fail on it.
fn userinfo(text: Text<'_>, start: usize) -> Option<(Span, Span)> {
    let near = text.until(start + MAX_VALUE_BYTES);
    let end = near.skip(start, |byte| byte > b' ' && !is_quote(byte));
    let end = memchr::memmem::find(text.get(&(start..end)), b"://").map_or(end, |next_url| start + next_url);
    let colon = near.skip(start, |byte| byte > b' ' && byte != b':' && byte != b'/');
    let password = colon + 1..colon + 1 + memchr::memrchr(b'@', text.get(&(colon + 1..end)))?;
    let digits_end = text.skip(password.start, |byte| byte.is_ascii_digit());
    let is_port = (1..=MAX_PORT_DIGITS).contains(&(digits_end - password.start)) && text.at(digits_end) == b'/';
    (text.at(colon) == b':' && !is_port).then_some((start..colon, password))
}

impl SecretValues {
    /// Adds the name of a service or user, or each name in a path.
    pub fn add_name(&mut self, name: &str) {
        let parts = name
            .split('/')
            .flat_map(|part| [part, part.split(['.', '@']).next().unwrap_or(part)]);
        self.names
            .extend(parts.map(|part| part.as_bytes().to_ascii_lowercase()));
    }

    /// Adds the secrets of a variable in the form `NAME=value`. The value has no quoting.
    pub fn add_variable(&mut self, variable: &str) {
        match variable.split_once('=') {
            Some((name, value)) if is_secret_field(name, value.as_bytes()) => {
                value
                    .lines()
                    .take(MAX_VALUES_PER_TEXT)
                    .for_each(|line| self.add_value(line.as_bytes()));
            }
            _ => self.add_text(variable, &|_, _| true),
        }
    }

    /// Adds the secrets of a command line or a configuration file in any syntax.
    pub fn add_settings(&mut self, text: &str) {
        self.add_text(&without_comments(text), &|_, _| true);
    }

    /// Adds the secrets of source code, in which an unquoted word is the name of a variable.
    pub fn add_script(&mut self, text: &str) {
        let is_literal =
            |text: Text<'_>, span: &Span| is_quote(text.before(span.start)) || looks_like_password(text.get(span));
        self.add_text(&without_comments(text), &is_literal);
    }

    fn add_text(&mut self, source: &str, is_literal: &dyn Fn(Text<'_>, &Span) -> bool) {
        let text = Text(source.as_bytes());
        let mut secrets = Redactor::configured().find(text.0);
        secrets.retain(|span| is_literal(text, span));
        for start in memchr::memmem::find_iter(text.0, b"://").map(|at| at + "://".len()) {
            if let Some((user, password)) = userinfo(text, start) {
                let location =
                    password.end + 1..text.skip(password.end + 1, |byte| is_word(byte) || b":/".contains(&byte));
                self.add_name(&source[user]);
                source[location].split(':').for_each(|part| self.add_name(part));
                secrets.push(password);
            }
        }
        for span in secrets.iter().take(MAX_VALUES_PER_TEXT) {
            // A placeholder such as `${PASSWORD}` is no value.
            if !values::is_harmless(b"", text.until(span.end), span.start) {
                self.add_value(text.get(span));
            }
        }
        self.add_names(source, &crate::merge(secrets));
    }

    /// Adds the paths, and the values of settings such as `DB_USER`, that are outside the secrets.
    fn add_names(&mut self, source: &str, secrets: &[Span]) {
        let text = Text(source.as_bytes());
        let mut setting = 0..0;
        for word in text.runs(0..source.len(), |byte| is_word(byte) || byte == b'/') {
            let key = text.get(&setting).rsplit(|byte| b"_-.".contains(byte)).next();
            let is_assigned = text
                .get(&(setting.end..word.start))
                .iter()
                .all(|byte| b" \t\"':=".contains(byte));
            let is_name = is_assigned && key.is_some_and(|key| is_one_of(key, NAME_SETTINGS));
            let is_public = || crate::clip(secrets, word.clone()).next().is_none();
            if (is_name || is_path(text.get(&word))) && is_public() {
                self.add_name(&source[word.clone()]);
            }
            setting = word;
        }
    }

    fn add_value(&mut self, value: &[u8]) {
        let value = value.trim_ascii();
        if value.is_empty() || value == MARKER.as_bytes() || is_path(value) {
            return;
        }
        let value = &value[..value.len().min(MAX_VALUE_BYTES)];
        // The program logs the value that it has decoded from a URL or a quoted string.
        let spellings = [encodings::unescape(value), value.to_vec()];
        self.values
            .extend(spellings.into_iter().filter(|spelling| !spelling.is_empty()));
    }
}

/// Removes the lines that are comments, which often have examples. A `#` within a line may be part of a password.
fn without_comments(text: &str) -> String {
    let is_comment = |line: &&str| ["#", ";", "//"].iter().any(|mark| line.trim_start().starts_with(mark));
    text.split_inclusive('\n').filter(|line| !is_comment(line)).collect()
}
