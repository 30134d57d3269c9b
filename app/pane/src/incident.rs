//! The incidents that panes report to their session, which shows and announces them on every tab.

use qd_core::{Severity, Timestamp};
use qd_kit::service::ServiceRef;
use qd_mux::PaneSpec;

use crate::{Refused, option};

/// The option with which a layout stops a pane from reporting incidents.
pub const OPTION: &str = "incidents";

/// Returns whether a pane is to report its incidents, which is the default.
pub fn are_reported(spec: &PaneSpec) -> Result<bool, Refused> {
    match option(spec, OPTION) {
        None | Some("true") => Ok(true),
        Some("false") => Ok(false),
        Some(other) => Err(Refused(format!(
            "invalid `{OPTION}` value `{other}`: expected true or false"
        ))),
    }
}

/// Harm to a service, as one pane sees it. Its texts are not redacted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Incident {
    /// The ID that the pane's engine gave it. Another engine, or the same one after a restart, gives another.
    pub id: String,
    /// Names for its causes and victims that any engine would give them, each with its machine or cluster. The session
    /// takes incidents of two engines for one if they share a key.
    pub keys: Vec<String>,
    /// Whether something fails now. The session does not announce a mere warning, such as a disk that fills.
    pub is_outage: bool,
    /// The severity of its worst finding.
    pub severity: Severity,
    /// The headline of that finding.
    pub summary: String,
    /// The rule of that finding. [`crate::capability::RowList::reveal`] gets it in a record, with `subject` and
    /// `incident`.
    pub rule: String,
    /// The subject of that finding.
    pub subject: String,
    /// The harmed service, if it is known.
    pub service: Option<HarmedService>,
    /// When it began.
    pub since: Timestamp,
    /// Whether it may have begun before `since`.
    pub began_earlier: bool,
    /// When its harm ended. An incident that merely leaves the list is not known to be over.
    pub ended: Option<Timestamp>,
}

/// The service that an [`Incident`] harms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HarmedService {
    /// The name that panes show.
    pub name: String,
    /// The reference by which its tab is opened.
    pub reference: ServiceRef,
}

impl HarmedService {
    /// Creates a service.
    pub fn new(name: impl Into<String>, reference: ServiceRef) -> Self {
        Self {
            name: name.into(),
            reference,
        }
    }

    /// Describes the pane that leads the service's tab. The build may lack its kind.
    #[must_use]
    pub fn tab_spec(&self) -> PaneSpec {
        PaneSpec {
            kind: "service".to_owned(),
            args: self.reference.to_options(),
            ..PaneSpec::default()
        }
    }
}
