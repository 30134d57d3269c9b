//! Resolves `user[:group]` with an image's own account files.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use crate::{Context, Error, Result};

const MAX_FILE_SIZE: u64 = 16 << 20;

/// The identity of a container's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// The user ID.
    pub uid: u32,
    /// The primary group: the requested one, else the user's, else 0.
    pub gid: u32,
    /// The groups that list the user. Empty if a group was requested.
    pub additional_gids: Vec<u32>,
    /// The home directory, or `/` for an ID without an account.
    pub home: String,
}

/// Reads an account file. A missing one is empty.
fn read(path: &str, open: &dyn Fn(&Path) -> io::Result<Option<File>>) -> Result<String> {
    let (path, mut data) = (Path::new(path), Vec::new());
    if let Some(file) = open(path).context("open the image's", path)? {
        file.take(MAX_FILE_SIZE)
            .read_to_end(&mut data)
            .context("read the image's", path)?;
    }
    Ok(String::from_utf8_lossy(&data).into_owned())
}

/// Returns the ID and the fields of each valid line.
fn accounts(text: &str) -> impl Iterator<Item = (u32, Vec<&str>)> {
    let rows = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let rows = rows.map(|line| line.split(':').collect::<Vec<_>>());
    rows.filter_map(|fields| Some((fields.get(2)?.parse().ok()?, fields)))
}

pub(crate) fn resolve(spec: &str, open: &dyn Fn(&Path) -> io::Result<Option<File>>) -> Result<User> {
    let (user, group) = spec.split_once(':').unwrap_or((spec, ""));
    let user = if user.is_empty() { "0" } else { user };
    let number = |text: &str| text.parse::<u32>().ok().filter(|&id| id != u32::MAX);
    let not_found = |kind, name, file| Error::Invalid(format!("{kind} `{name}` not found in the image's {file}"));
    let (users, groups) = (read("/etc/passwd", open)?, read("/etc/group", open)?);
    // A number is always an ID, even if an account has it as its name.
    let account = accounts(&users).find(|(id, fields)| number(user).map_or(fields[0] == user, |uid| uid == *id));
    let uid = number(user).or(account.as_ref().map(|&(id, _)| id).filter(|&id| id != u32::MAX));
    let field = |index: usize| account.as_ref().and_then(|(_, fields)| fields.get(index).copied());
    let gid = match group {
        "" => Some(field(3).and_then(number).unwrap_or(0)),
        _ => number(group).or_else(|| {
            accounts(&groups)
                .find(|(_, fields)| fields[0] == group)
                .map(|(id, _)| id)
        }),
    };
    let lists_user = |members: &&str| group.is_empty() && members.split(',').any(|name| Some(name) == field(0));
    let additional = accounts(&groups).filter(|(_, fields)| fields.get(3).is_some_and(lists_user));
    Ok(User {
        uid: uid.ok_or_else(|| not_found("user", user, "/etc/passwd"))?,
        gid: gid.ok_or_else(|| not_found("group", group, "/etc/group"))?,
        additional_gids: additional.map(|(id, _)| id).collect(),
        home: field(5).filter(|home| !home.is_empty()).unwrap_or("/").to_owned(),
    })
}
