//! The variables of a command that starts a program in a session.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// The environment of the process that sends an action.
///
/// It is the trailer of the action's frame (see [`crate::FrameBuf::take_msg_with_trailer`]), which older servers skip.
/// Values may be secrets, so its `Debug` form omits them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerEnvironment {
    /// The values by name. `None` stands for one that is not UTF-8.
    pub variables: BTreeMap<String, Option<String>>,
}

impl CallerEnvironment {
    /// Returns the environment of this process, without the names that are not UTF-8.
    #[must_use]
    pub fn current() -> Self {
        let variables =
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok())));
        Self {
            variables: variables.collect(),
        }
    }

    /// Returns the value of a variable, if it is set and UTF-8.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name)?.as_deref()
    }
}

impl fmt::Debug for CallerEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CallerEnvironment({} variables)", self.variables.len())
    }
}
