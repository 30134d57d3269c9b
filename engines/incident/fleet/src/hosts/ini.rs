//! Ansible's INI format.

use std::path::Path;

use super::{
    Result, invalid,
    inventory::{Inventory, Variables},
};

/// Splits a line into words as a shell does. Returns `None` if a quote is not closed.
pub(super) fn words(line: &str) -> Option<Vec<String>> {
    let (mut all, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut characters = line.chars().peekable();
    while let Some(c) = characters.next() {
        let literal = match (quote, c) {
            (None, '#') => break,
            (None, _) if c.is_whitespace() => {
                all.extend(word.take());
                continue;
            }
            (None, '\'' | '"') => {
                quote = Some(c);
                None
            }
            (Some(open), _) if open == c => {
                quote = None;
                None
            }
            (None, '\\') => characters.next(),
            (Some('"'), '\\') => characters.next_if(|next| "\"\\".contains(*next)).or(Some(c)),
            _ => Some(c),
        };
        word.get_or_insert_default().extend(literal);
    }
    all.extend(word);
    quote.is_none().then_some(all)
}

/// Returns a value without its quotes and a comment after them or after a number, as Python reads a literal.
fn literal(value: &str) -> String {
    match words(value).as_deref() {
        Some([only]) if value.starts_with(['\'', '"']) || only.parse::<u64>().is_ok() => only.clone(),
        _ if value == "None" => String::new(),
        _ => value.to_owned(),
    }
}

pub(super) fn read(inventory: &mut Inventory, path: &Path, text: &str) -> Result<()> {
    let earlier = Vec::from_iter(inventory.groups.keys().cloned());
    let (mut group, mut kind) = ("ungrouped", "hosts");
    // The groups that a section or a parent refers to, which must be defined too.
    let (mut defined, mut referred) = (Vec::from(["all", "ungrouped"]), Vec::new());
    // Ansible adds a child to its parents only once it is defined, which decides the order of their hosts.
    let mut pending = Vec::<(&str, &str)>::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        let fail = |reason: String| invalid(path, Some(index + 1), reason);
        let bare = line.split('#').next().unwrap_or_default().trim_end();
        if bare.is_empty() || line.starts_with(';') {
            continue;
        }
        let header = bare.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Some(header) = header.filter(|header| !header.contains(['[', ']']) && !header.contains("::")) {
            (group, kind) = header.split_once(':').unwrap_or((header, "hosts"));
            if group.is_empty() || group.contains(char::is_whitespace) || !["hosts", "vars", "children"].contains(&kind)
            {
                return Err(fail(format!(
                    "invalid section `{bare}`: expected [GROUP], [GROUP:vars] or [GROUP:children]"
                )));
            }
            inventory.group(group);
            for (parent, child) in pending.extract_if(.., |(_, child)| *child == group) {
                inventory.add_child(parent, child);
            }
            if kind == "vars" {
                referred.push((group, index + 1))
            } else {
                defined.push(group)
            }
        } else if kind == "children" {
            if inventory.has_group(bare) {
                inventory.add_child(group, bare);
            } else {
                pending.push((group, bare));
            }
            referred.push((bare, index + 1));
        } else if kind == "vars" {
            let (key, value) = line
                .split_once('=')
                .ok_or_else(|| fail("expected KEY=VALUE".to_owned()))?;
            let variables = &mut inventory.group(group).variables;
            variables.insert(key.trim().to_owned(), literal(value.trim()));
        } else {
            let words = words(line).ok_or_else(|| fail("a quote is not closed".to_owned()))?;
            let (pattern, settings) = words.split_first().ok_or_else(|| fail("expected a host".to_owned()))?;
            let setting = |word: &String| {
                let pair = word
                    .split_once('=')
                    .map(|(key, value)| (key.to_owned(), literal(value)));
                pair.ok_or_else(|| fail(format!("expected KEY=VALUE after the host `{pattern}`")))
            };
            let mut variables = settings.iter().map(setting).collect::<Result<Variables>>()?;
            variables.retain(|key, _| key.starts_with("ansible_"));
            inventory.add_hosts(pattern, group, variables).map_err(fail)?;
        }
    }
    let is_known = |name: &str| defined.contains(&name) || earlier.iter().any(|group| group == name);
    match referred.into_iter().find(|(name, _)| !is_known(name)) {
        Some((name, line)) => Err(invalid(path, Some(line), format!("the group `{name}` is not defined"))),
        None => Ok(()),
    }
}
