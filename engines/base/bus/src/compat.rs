//! The released interface that names engines. No other module uses the optional `kv` and `proxy` dependencies.

use std::any::Any;
use std::sync::Arc;

use qd_core::Schema;
use qd_core::inlet::ChannelInlet;
#[cfg(feature = "kv")]
use qd_kv_view::StoreInlet;
#[cfg(feature = "proxy")]
use qd_proxy::ProxyInlet;

use crate::Bus;

/// Returns the typed fields of the records of all engines in this build. It is open, since log lines add their own.
#[must_use]
pub fn schema() -> Schema {
    crate::merge_fields(&[
        #[cfg(feature = "proxy")]
        <ProxyInlet as qd_core::inlet::Inlet>::fields(),
        crate::session_fields(),
        #[cfg(feature = "kv")]
        <StoreInlet as qd_core::inlet::Inlet>::fields(),
    ])
}

/// One of the built-in pipe targets. New code uses the trait [`inlet::Inlet`].
#[derive(Debug, Clone)]
pub enum Inlet {
    /// A log pipeline, which reads the channel `NAME.in`.
    Pipeline,
    /// A store, whose keys can also be the source of a pipe.
    #[cfg(feature = "kv")]
    Store(Arc<dyn qd_kv_view::Cluster>),
    /// A proxy, which takes endpoints.
    #[cfg(feature = "proxy")]
    Proxy(qd_core::EngineHandle<qd_proxy::ProxyEngine>),
}

impl Bus {
    /// Calls [`Bus::register_inlet`], or [`Bus::remove_inlet`] for `None`.
    pub fn set_inlet(&self, name: &str, inlet: Option<Inlet>) {
        match inlet {
            None => self.remove_inlet(name),
            Some(Inlet::Pipeline) => self.register_inlet(name, Arc::new(ChannelInlet)),
            #[cfg(feature = "kv")]
            Some(Inlet::Store(store)) => self.register_inlet(name, Arc::new(StoreInlet(store))),
            #[cfg(feature = "proxy")]
            Some(Inlet::Proxy(proxy)) => self.register_inlet(name, Arc::new(ProxyInlet(proxy))),
        }
    }

    /// Returns the result of [`Bus::find_inlet`] if it is a built-in target.
    #[must_use]
    pub fn inlet(&self, name: &str) -> Option<Inlet> {
        let inlet: Arc<dyn Any> = self.find_inlet(name)?;
        #[cfg(feature = "kv")]
        if let Some(StoreInlet(store)) = inlet.downcast_ref() {
            return Some(Inlet::Store(Arc::clone(store)));
        }
        #[cfg(feature = "proxy")]
        if let Some(ProxyInlet(proxy)) = inlet.downcast_ref() {
            return Some(Inlet::Proxy(proxy.clone()));
        }
        inlet.is::<ChannelInlet>().then_some(Inlet::Pipeline)
    }
}
