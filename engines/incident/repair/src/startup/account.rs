//! Looks up users and groups. The system's own programs do it, because a static build cannot ask LDAP or systemd.

use serde::{Deserialize, Serialize};

use super::StartupError;
use crate::CommandLine;

/// The status of `getent` for a name that does not exist.
const NOT_FOUND: i32 = 2;
/// The kernel's overflow ID, which is `nobody` on Linux distributions.
const NOBODY: u32 = 65534;

/// The identity with which a process starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) home: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) groups: Vec<u32>,
    /// The mask of its ambient capabilities.
    pub(crate) capabilities: u64,
}

/// Returns the fields of a user or group, or nothing if it does not exist. `setting` is the one that names it.
fn entry(database: &str, key: &str, setting: &str) -> Result<Option<Vec<String>>, StartupError> {
    match CommandLine::new("getent", &[database, "--", key]).capture() {
        Ok((0, text)) => Ok(Some(text.trim_end().split(':').map(str::to_owned).collect())),
        Ok((NOT_FOUND, _)) => Ok(None),
        _ => Err(StartupError::Unsupported(setting.to_owned())),
    }
}

fn missing(setting: &str, value: &str) -> StartupError {
    StartupError::Missing {
        setting: setting.to_owned(),
        value: value.to_owned(),
    }
}

/// Returns the ID of a group, which is given by name or number.
pub(super) fn group_id(group: &str) -> Result<u32, StartupError> {
    if let Ok(gid) = group.parse() {
        return Ok(gid);
    }
    let gid = entry("group", group, "Group")?.and_then(|fields| fields.get(2)?.parse().ok());
    gid.ok_or_else(|| missing("Group", group))
}

impl Account {
    /// Returns an account that has only an ID.
    pub(crate) fn unnamed(uid: u32) -> Self {
        Self {
            name: uid.to_string(),
            home: "/".to_owned(),
            uid,
            gid: if uid == 0 { 0 } else { NOBODY },
            groups: Vec::new(),
            capabilities: 0,
        }
    }

    /// Returns the account with a user ID, or that of `nobody` without one.
    pub(crate) fn from_uid(uid: Option<u32>) -> Self {
        let uid = uid.unwrap_or(NOBODY);
        Self::find(&uid.to_string()).unwrap_or_else(|_| Self::unnamed(uid))
    }

    /// Looks up a user, who is given by name or number.
    pub(super) fn find(user: &str) -> Result<Self, StartupError> {
        let fields = entry("passwd", user, "User")?.unwrap_or_default();
        let [name, _, uid, gid, _, home, ..] = &fields[..] else {
            return user.parse().map(Self::unnamed).map_err(|_| missing("User", user));
        };
        let number = |text: &str| text.parse().map_err(|_| StartupError::Unsupported("User".to_owned()));
        let groups = CommandLine::new("id", &["-G", "--", name]).query().unwrap_or_default();
        Ok(Self {
            name: name.clone(),
            home: home.clone(),
            uid: number(uid)?,
            gid: number(gid)?,
            groups: groups.split_whitespace().flat_map(str::parse).collect(),
            capabilities: 0,
        })
    }
}
