//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[doc(hidden)]
pub use crate::RemoteNodes as Others;
#[deprecated(note = "renamed to `AdminCommand`")]
pub type Order = crate::AdminCommand;
#[deprecated(note = "renamed to `ListenConfig`")]
pub type Listen = crate::ListenConfig;
#[deprecated(note = "renamed to `PeerReport`")]
pub type PeerSays = crate::PeerReport;

impl crate::Server {
    #[deprecated(note = "renamed to `execute`")]
    pub async fn order(&self, command: crate::AdminCommand) -> Result<String, String> {
        self.execute(command).await
    }
}
