//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::sync::Arc;

#[doc(hidden)]
pub use crate::snapshots as shelf;
#[doc(hidden)]
pub use crate::snapshots::SnapshotStore as Shelf;
use crate::{Instance, InstanceEvent, LifecycleState};
#[deprecated(note = "renamed to `ApiResponse`")]
pub type Answer = crate::ApiResponse;
#[deprecated(note = "renamed to `VmSpec`")]
pub type Birth = crate::VmSpec;
#[deprecated(note = "renamed to `RequestRecord`")]
pub type Call = crate::RequestRecord;
#[deprecated(note = "renamed to `LifecycleState`")]
pub type Life = crate::LifecycleState;
#[deprecated(note = "renamed to `DemoError`")]
pub type NoDemo = crate::DemoError;
#[deprecated(note = "renamed to `DeviceInfo`")]
pub type Part = crate::DeviceInfo;
#[deprecated(note = "renamed to `EngineStatus`")]
pub type Picture = crate::EngineStatus;
#[deprecated(note = "renamed to `VmStatus`")]
pub type Seen = crate::VmStatus;
#[deprecated(note = "renamed to `QuickConfig`")]
pub type Short = crate::QuickConfig;
#[deprecated(note = "renamed to `VmAction`")]
pub type Verb = crate::VmAction;
#[deprecated(note = "renamed to `InstanceEvent`")]
pub type Told<'a> = InstanceEvent<'a>;
#[deprecated(note = "renamed to `SnapshotInfo`")]
pub type Kept = crate::snapshots::SnapshotInfo;

impl Instance {
    #[deprecated(note = "renamed to `monitor`")]
    pub async fn attend(self: Arc<Instance>, notify: impl Fn(InstanceEvent<'_>) + Send) {
        self.monitor(notify).await;
    }
}

impl LifecycleState {
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(&self) -> &'static str {
        self.as_str()
    }
}
