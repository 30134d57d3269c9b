//! Deprecated aliases of renamed items.

use std::sync::Arc;

use crate::{Instance, InstanceEvent, LifecycleState};

#[doc(hidden)]
pub use crate::snapshots as shelf;

#[doc(hidden)]
pub use crate::snapshots::SnapshotStore as Shelf;

/// The former name of [`crate::ApiResponse`].
#[deprecated(note = "renamed to `ApiResponse`")]
pub type Answer = crate::ApiResponse;

/// The former name of [`crate::VmSpec`].
#[deprecated(note = "renamed to `VmSpec`")]
pub type Birth = crate::VmSpec;

/// The former name of [`crate::RequestRecord`].
#[deprecated(note = "renamed to `RequestRecord`")]
pub type Call = crate::RequestRecord;

/// The former name of [`crate::LifecycleState`].
#[deprecated(note = "renamed to `LifecycleState`")]
pub type Life = crate::LifecycleState;

/// The former name of [`crate::DemoError`].
#[deprecated(note = "renamed to `DemoError`")]
pub type NoDemo = crate::DemoError;

/// The former name of [`crate::DeviceInfo`].
#[deprecated(note = "renamed to `DeviceInfo`")]
pub type Part = crate::DeviceInfo;

/// The former name of [`crate::EngineStatus`].
#[deprecated(note = "renamed to `EngineStatus`")]
pub type Picture = crate::EngineStatus;

/// The former name of [`crate::VmStatus`].
#[deprecated(note = "renamed to `VmStatus`")]
pub type Seen = crate::VmStatus;

/// The former name of [`crate::QuickConfig`].
#[deprecated(note = "renamed to `QuickConfig`")]
pub type Short = crate::QuickConfig;

/// The former name of [`crate::VmAction`].
#[deprecated(note = "renamed to `VmAction`")]
pub type Verb = crate::VmAction;

/// The former name of [`InstanceEvent`].
#[deprecated(note = "renamed to `InstanceEvent`")]
pub type Told<'a> = InstanceEvent<'a>;

/// The former name of [`crate::snapshots::SnapshotInfo`].
#[deprecated(note = "renamed to `SnapshotInfo`")]
pub type Kept = crate::snapshots::SnapshotInfo;

impl Instance {
    /// The former name of [`Instance::monitor`].
    #[deprecated(note = "renamed to `monitor`")]
    pub async fn attend(self: Arc<Instance>, notify: impl Fn(InstanceEvent<'_>) + Send) {
        self.monitor(notify).await;
    }
}

impl LifecycleState {
    /// The former name of [`LifecycleState::as_str`].
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(&self) -> &'static str {
        self.as_str()
    }
}
