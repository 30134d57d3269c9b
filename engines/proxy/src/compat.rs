//! Deprecated names of renamed items.
#![allow(missing_docs)]

#[doc(hidden)]
pub use crate::UnsupportedConfig as Unserved;
#[deprecated(note = "renamed to `ConnProtocol`")]
pub type Spoken = crate::ConnProtocol;
#[deprecated(note = "renamed to `FlowOutcome`")]
pub type Ended = crate::FlowOutcome;
#[deprecated(note = "renamed to `RecentStats`")]
pub type Figures = crate::RecentStats;
#[deprecated(note = "renamed to `RunningFlows`")]
pub type Going = crate::RunningFlows;
#[deprecated(note = "renamed to `HeldFlow`")]
pub type Held = crate::HeldFlow;
#[deprecated(note = "renamed to `ResponseEdit`")]
pub type AnswerEdit = crate::ResponseEdit;
#[deprecated(note = "renamed to `ControlRequest`")]
pub type Ask = crate::control::ControlRequest;
#[deprecated(note = "renamed to `StoredFlows`")]
pub type Kept = crate::control::StoredFlows;
#[deprecated(note = "renamed to `DiscoveredEndpoints`")]
pub type Discovered = crate::engine::DiscoveredEndpoints;
#[deprecated(note = "renamed to `LoadedPlan`")]
pub type Read = crate::source::LoadedPlan;
#[deprecated(note = "renamed to `POLL_INTERVAL`")]
pub const WATCH: std::time::Duration = crate::source::POLL_INTERVAL;

impl crate::Proxy {
    #[deprecated(note = "renamed to `reload_certificates`")]
    pub fn look_at_files(&self) -> Vec<(String, Result<(), crate::TlsError>)> {
        self.reload_certificates()
    }
    #[deprecated(note = "renamed to `shutdown_requested`")]
    pub async fn shutdown_asked(&self) {
        self.shutdown_requested().await;
    }
}

impl crate::Flow {
    #[deprecated(note = "renamed to `to_record`")]
    pub fn told(&self) -> crate::telemetry::Flow {
        self.to_record()
    }
}

impl crate::Changes {
    #[deprecated(note = "renamed to `summary`")]
    pub fn words(&self) -> String {
        self.summary()
    }
}
