//! Reads `.pgpass`, whose lines are `host:port:database:user:password`.

use super::{Password, environment::SettingsFile};

struct Field {
    text: String,
    /// Whether it is an unescaped `*`.
    is_wildcard: bool,
}

/// Returns the passwords for a server and user, in the order of the file.
pub(super) fn find(file: &SettingsFile, is_host: impl Fn(&str) -> bool, port: u16, user: &str) -> Vec<Password> {
    let port = port.to_string();
    let mut passwords = Vec::new();
    for line in file.lines().filter(|line| !line.starts_with('#')) {
        let [host_field, port_field, database, user_field, password, ..] = &split(line)[..] else {
            continue;
        };
        let is_for_host = host_field.is_wildcard || is_host(&host_field.text);
        let is_for_port = port_field.is_wildcard || port_field.text == port;
        let is_for_user = user_field.is_wildcard || user_field.text == user;
        if is_for_host && is_for_port && is_for_user {
            passwords.push(Password {
                database: (!database.is_wildcard).then(|| database.text.clone()),
                text: password.text.clone(),
            });
        }
    }
    passwords
}

/// Splits a line at its colons. A backslash makes the next character an ordinary one.
fn split(line: &str) -> Vec<Field> {
    let mut fields = Vec::new();
    let mut characters = line.chars();
    loop {
        let mut text = String::new();
        let mut has_escape = false;
        let is_last = loop {
            match characters.next() {
                None => break true,
                Some(':') => break false,
                Some('\\') => {
                    has_escape = true;
                    text.push(characters.next().unwrap_or('\\'));
                }
                Some(ordinary) => text.push(ordinary),
            }
        };
        let is_wildcard = text == "*" && !has_escape;
        fields.push(Field { text, is_wildcard });
        if is_last {
            return fields;
        }
    }
}
