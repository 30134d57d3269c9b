//! The pane's link to its engine, which a login or new certificates replace.

use std::sync::Arc;

use qd_bus::Outlet;
use qd_core::{Supervisor, Wake, WakeGuard, WatchCell};
use qd_kit::{Context, Form};
use qd_kv_external::etcd::User;
use qd_kv_view::Cluster;
use qd_mux::PaneSpec;
use qd_pane::{OpenContext, Refused, base_dir};

use super::{KvView, SHUTDOWN_TIMEOUT, actions::Action, health::Assessment, options, overview::LoadHistory};
use crate::engine::StoreEngine;

/// Everything that starting the pane's engine again needs.
#[derive(Clone)]
pub(super) struct Connector {
    pub(super) supervisor: Supervisor,
    pub(super) runtime: tokio::runtime::Handle,
    outlet: Arc<Outlet>,
    /// The pane's options, with the certificates that the user has entered.
    pub(super) spec: PaneSpec,
    /// The login that the user has entered. It is never saved.
    pub(super) login: Option<User>,
}

/// An engine's verdict and load, which stay current while this exists.
pub(super) struct Observer {
    pub(super) health: WatchCell<Assessment>,
    pub(super) history: LoadHistory,
    pub(super) guard: WakeGuard,
}

impl Observer {
    pub(super) fn start(engine: &StoreEngine, wake: &Wake) -> Self {
        let (cluster, observations) = (Arc::clone(&engine.cluster), engine.observations.clone());
        let history = LoadHistory::default();
        let health = WatchCell::new(Assessment::new(&cluster.picture(), observations.load()));
        let (recorded, latest, wake) = (history.clone(), health.clone(), Arc::clone(wake));
        let reporter = parking_lot::Mutex::new(qd_facts::ConditionReporter::default());
        let assess: Wake = Arc::new(move || {
            // The lock keeps an older assessment from replacing a newer one.
            let reporter = reporter.lock();
            let status = cluster.picture();
            recorded.record(&status);
            let assessment = Assessment::new(&status, observations.load());
            assessment.report(&status, &reporter);
            latest.publish(assessment);
            drop(reporter);
            wake();
        });
        let guard = engine.cluster.on_change(Arc::clone(&assess));
        assess();
        Self { health, history, guard }
    }
}

impl Connector {
    pub(super) fn new(context: &OpenContext<'_>, spec: &PaneSpec) -> Self {
        Self {
            supervisor: context.supervisor.clone(),
            runtime: context.runtime.clone(),
            outlet: Arc::clone(context.outlet),
            spec: spec.clone(),
            login: None,
        }
    }

    /// Forwards an engine's records to the bus, and lets pipes write to it.
    pub(super) fn publish(&self, cluster: Arc<dyn Cluster>) {
        self.outlet.forward(&*cluster, &self.runtime);
        let (name, inlet) = (self.outlet.source().as_str(), qd_kv_view::StoreInlet(cluster));
        self.outlet.bus().register_inlet(name, Arc::new(inlet));
    }
}

impl KvView {
    pub(super) fn open_tls_form(&self, cx: &mut Context<Self>) {
        let form = Form::new("connect with TLS", options::TLS_FIELDS, base_dir(&self.connector.spec));
        cx.form(form, Action::ConfigureTls);
    }

    pub(super) fn log_in(&mut self, password: &str) -> Result<(), Refused> {
        let mut connector = self.connector.clone();
        connector.login = Some(User {
            name: self.typed_user.clone(),
            password: password.to_owned(),
        });
        self.reconnect(connector)
    }

    pub(super) fn use_certificates(&mut self, form: &Form) -> Result<(), Refused> {
        let mut connector = self.connector.clone();
        for (name, value) in form.values() {
            let path = qd_os::path::expand(value).display().to_string();
            connector.spec.args.insert(name.to_owned(), path);
        }
        self.reconnect(connector)
    }

    /// Attaches again, read-only. If that cannot start, the old engine stays.
    fn reconnect(&mut self, mut connector: Connector) -> Result<(), Refused> {
        connector.spec.args.remove("write");
        // The certificates are files, which may be on a hung mount.
        let starter = connector.clone();
        let start = move || Ok(options::attach(&starter));
        let engine = qd_os::blocking::run(base_dir(&connector.spec), start).map_err(qd_pane::view::refused)??;
        let Observer { health, history, guard } = Observer::start(&engine, &self.wake);
        drop(self.cluster.shutdown(SHUTDOWN_TIMEOUT));
        connector.publish(Arc::clone(&engine.cluster));
        (self.cluster, self.etcd, self.connector) = (engine.cluster, engine.etcd, connector);
        (self.health, self.history, self.observer_guard) = (health, history, guard);
        (self.usage, self.watch, self.undo) = (None, None, None);
        self.requests.clear();
        // The versions of the new verdicts start again.
        self.version_base += 1 << 32;
        self.browse(self.tree.root.clone());
        Ok(())
    }
}
