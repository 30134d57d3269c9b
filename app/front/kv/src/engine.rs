//! Starts the engine for an external cluster. The pane and the commands use the same one, and so agree.

use std::sync::Arc;

use qd_core::{SourceId, Supervisor, WatchCell, supervise::Policy};
use qd_kv_external::etcd::{Attachment, EtcdEngine};
use qd_kv_external::tikv::TikvEngine;
use qd_kv_view::{Cluster, Observations};
use qd_pane::{Refused, view::refused};

/// A running engine.
pub(crate) struct StoreEngine {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) observations: WatchCell<Observations>,
    pub(crate) etcd: Option<Attachment>,
}

impl StoreEngine {
    pub(crate) fn embedded(cluster: Arc<dyn Cluster>, observations: WatchCell<Observations>) -> Self {
        Self {
            cluster,
            observations,
            etcd: None,
        }
    }

    pub(crate) fn etcd(
        supervisor: &Supervisor,
        source: SourceId,
        config: qd_kv_external::etcd::Config,
        attachment: Attachment,
    ) -> Result<Self, Refused> {
        let (observations, etcd) = (attachment.observations.clone(), Some(attachment.clone()));
        let run = move |config, cx| EtcdEngine::run_attached(config, attachment.clone(), cx);
        let cluster = Arc::new(
            supervisor
                .start_with(source, config, Policy::default(), run)
                .map_err(refused)?,
        );
        Ok(Self {
            cluster,
            observations,
            etcd,
        })
    }

    pub(crate) fn tikv(
        supervisor: &Supervisor,
        source: SourceId,
        config: qd_kv_external::tikv::Config,
    ) -> Result<Self, Refused> {
        let observations = WatchCell::new(Observations::default());
        let shared = observations.clone();
        let run = move |config, cx| TikvEngine::run_observed(config, shared.clone(), cx);
        let cluster = Arc::new(
            supervisor
                .start_with(source, config, Policy::default(), run)
                .map_err(refused)?,
        );
        Ok(Self {
            cluster,
            observations,
            etcd: None,
        })
    }
}
