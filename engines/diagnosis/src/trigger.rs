//! Changes, actions and surges of traffic that may have started a past incident.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::Link;

/// The type of a [`Trigger`]. Of two that are tied to one fault, the later type is the likelier origin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TriggerKind {
    /// A changed file. Some action has changed it.
    File,
    /// A reload, which only applies what a command or a deployment has changed.
    Reload,
    /// A command, a deployment or a job.
    #[default]
    Action,
    /// A changed package, whose installation runs commands of its own.
    Package,
    /// More requests than usual, or those of a new client.
    Surge,
}

/// An observation that ties a [`Trigger`] to an incident.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tie {
    /// It took effect when the harm began.
    AtOnset,
    /// It deploys something, and a service then logged a fault.
    Deploys,
    /// It changes or reloads the service that failed.
    OwnService,
    /// Its text names that service.
    NamesService,
    /// It names the same directory, table or port as the error.
    SharesObject,
    /// It was finished or undone when the harm ended.
    EndsWithHarm,
    /// The error names the changed file.
    NamedByError,
    /// One client or user agent has most of the requests, and has few at other times.
    MainClient,
    /// That client or agent has none at other times.
    NewClient,
    /// A tie of a later version.
    #[serde(other)]
    Unknown,
}

/// Something that happened near the start of the harm. Without ties it is only related.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Trigger {
    /// The type.
    pub kind: TriggerKind,
    /// The condition with which it was compared. Without one, it was compared with the symptom.
    pub effect: Option<Link>,
    /// The observations that tie it to that.
    pub ties: BTreeSet<Tie>,
    /// The requests of a surge, as a percentage of the usual number.
    pub load_percent: u64,
}
