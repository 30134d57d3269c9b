//! The time from which patterns and errors count as new.

use qd_core::Timestamp;
use qd_logs_patterns::{Deployment, ErrorCounter};

pub(crate) const NO_DEPLOYMENT: &str = "no entry announces a deployment";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NewSince {
    /// The last quarter of the entries' time span, at most an hour.
    #[default]
    Recent,
    Time(Timestamp),
    /// The last deployment that the log announces.
    Deployment,
}

impl NewSince {
    pub(crate) fn is_deployment_word(text: &str) -> bool {
        matches!(text.trim(), "deploy" | "deployment")
    }

    /// Returns the deployment, if one is wanted and the log has one.
    pub(crate) fn deployment(self, errors: &ErrorCounter) -> Option<Deployment> {
        errors.last_deployment().filter(|_| self == Self::Deployment)
    }

    /// Returns the time. `None` stands for the default.
    pub(crate) fn resolve(self, errors: &ErrorCounter) -> Option<Timestamp> {
        match self {
            Self::Time(time) => Some(time),
            _ => self.deployment(errors).map(|deployment| deployment.time),
        }
    }
}
