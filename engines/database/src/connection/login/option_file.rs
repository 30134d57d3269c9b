//! Reads a MySQL option file, such as `.my.cnf`.

use std::path::Path;

use super::{Environment, LoginError, mysql::option_name, settings::Settings};

/// The groups that the command-line clients read.
const GROUPS: [&str; 5] = ["client", "mysql", "client-server", "client-mariadb", "mariadb-client"];
/// The clients have the same limit.
const MAX_INCLUDE_DEPTH: usize = 10;

/// Returns the clients' options. A later one replaces an earlier one, whatever their groups.
pub(super) fn read(path: &Path, environment: &dyn Environment) -> Result<Settings, LoginError> {
    let mut settings = Settings::default();
    include(&mut settings, path, 0, environment)?;
    Ok(settings)
}

fn include(
    settings: &mut Settings,
    path: &Path,
    depth: usize,
    environment: &dyn Environment,
) -> Result<(), LoginError> {
    let unusable = |reason: &str| LoginError::File {
        path: path.to_owned(),
        reason: reason.to_owned(),
    };
    let Some(file) = environment.file(path)? else {
        return Ok(());
    };
    if file.mode & 0o002 != 0 {
        return Err(unusable("it is world-writable; run chmod 600 on it"));
    }
    if depth > MAX_INCLUDE_DEPTH {
        return Err(unusable("its !include directives are nested too deeply"));
    }
    let mut is_for_clients = false;
    for line in file.lines().map(str::trim) {
        if let Some(directive) = line.strip_prefix('!') {
            let Some(("include", included)) = directive.split_once(char::is_whitespace) else {
                return Err(unusable("directives other than !include are unsupported"));
            };
            include(settings, &environment.expand(included.trim()), depth + 1, environment)?;
        } else if let Some(header) = line.strip_prefix('[') {
            let (group, _) = header
                .split_once(']')
                .ok_or_else(|| unusable("a group's name lacks its `]`"))?;
            is_for_clients = GROUPS.contains(&group.trim().to_ascii_lowercase().as_str());
        } else if is_for_clients && let Some((name, value)) = parse_option(line) {
            settings.set(&name, value, format!("{name} in {}", path.display()));
        }
    }
    Ok(())
}

fn parse_option(line: &str) -> Option<(String, String)> {
    let line = without_comment(line).trim_end();
    if line.is_empty() || line.starts_with(';') {
        return None;
    }
    let (name, value) = match line.split_once('=') {
        Some((name, value)) => (name.trim_end(), Some(unquote(value.trim_start()))),
        None => (line, None),
    };
    let name = option_name(name);
    let name = name.strip_prefix("loose-").unwrap_or(&name);
    if let Some(flag) = name.strip_prefix("skip-").or(name.strip_prefix("disable-")) {
        let off = if flag == "password" { "" } else { "false" };
        return Some((flag.to_owned(), off.to_owned()));
    }
    // `password` alone makes the client prompt for one.
    let bare = if name == "password" { "" } else { "true" };
    Some((name.to_owned(), value.unwrap_or_else(|| bare.to_owned())))
}

/// Cuts a line at the first `#` outside of quotes.
fn without_comment(line: &str) -> &str {
    let mut quote = None;
    let mut is_escaped = false;
    for (index, character) in line.char_indices() {
        match (character, quote) {
            ('#', None) => return &line[..index],
            ('\'' | '"', None) => quote = Some(character),
            (_, Some(open)) if character == open && !is_escaped => quote = None,
            _ => {}
        }
        is_escaped = quote.is_some() && character == '\\' && !is_escaped;
    }
    line
}

/// Removes a pair of quotes, and resolves escapes. A backslash before any other character stays.
fn unquote(value: &str) -> String {
    let inner = ['"', '\'']
        .into_iter()
        .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    let mut characters = inner.unwrap_or(value).chars();
    let mut text = String::new();
    while let Some(character) = characters.next() {
        if character != '\\' {
            text.push(character);
            continue;
        }
        match characters.next() {
            Some('b') => text.push('\u{8}'),
            Some('n') => text.push('\n'),
            Some('r') => text.push('\r'),
            Some('s') => text.push(' '),
            Some('t') => text.push('\t'),
            Some(escaped @ ('\\' | '"' | '\'')) => text.push(escaped),
            other => text.extend(std::iter::once('\\').chain(other)),
        }
    }
    text
}
