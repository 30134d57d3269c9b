//! The `host_metrics` source: metrics from procfs and sysfs, with Vector's names.

mod cgroups;
mod config;
mod processes;
mod readings;
mod storage;
mod system;

use std::{collections::HashSet, num::NonZeroU64, path::PathBuf, time::Duration};

use qd_pipeline_model::{
    Batch, BoxFuture, BuildError, ComponentError, Context, Entry, EventKind, MetricBatch, OutputPort, Shutdown, Source,
    SourceConfig, SourceOut, batch::MAX_BATCH_EVENTS,
};
use tokio::time::MissedTickBehavior;

use self::{
    config::{Collector, Config},
    readings::Readings,
};
use super::stream::SourceReporter;

/// Returns the catalog entry of `host_metrics`.
pub fn entry() -> Entry<dyn SourceConfig> {
    Entry::source::<Config>(
        "host_metrics",
        "CPU, memory, disks, network, processes and cgroups of this machine",
    )
}

impl SourceConfig for Config {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort::default_of(EventKind::Metric)]
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        let root = |variable, default: &str| std::env::var_os(variable).map_or_else(|| default.into(), PathBuf::from);
        let host = Host {
            config: self.clone(),
            name: cx.globals.hostname.to_string(),
            procfs: root("PROCFS_ROOT", "/proc"),
            sysfs: root("SYSFS_ROOT", "/sys"),
            usage: processes::CpuUsage::default(),
        };
        let received = SourceReporter::new(&cx, "none");
        Box::pin(async move { Ok(Box::new(HostMetrics { host, received }) as Box<dyn Source>) })
    }
}

struct Host {
    config: Config,
    name: String,
    procfs: PathBuf,
    sysfs: PathBuf,
    usage: processes::CpuUsage,
}

impl Host {
    fn read(&mut self) -> Readings {
        let (config, procfs, sysfs) = (&self.config, &self.procfs, &self.sysfs);
        let mut out = Readings::new(config.namespace.as_deref().unwrap_or("host"), &self.name);
        for collector in config.collectors() {
            out.collector = collector.name();
            let result = match collector {
                Collector::Cgroups => cgroups::read(sysfs, &config.cgroups, &mut out),
                Collector::Cpu => system::cpu(procfs, sysfs, &mut out),
                Collector::Disk => storage::disks(procfs, &config.disk.devices, &mut out),
                Collector::Filesystem => storage::filesystems(procfs, &config.filesystem, &mut out),
                Collector::Host => system::uptime(procfs, &mut out),
                Collector::Load => system::load(procfs, &mut out),
                Collector::Memory => system::memory(procfs, &mut out),
                Collector::Network => system::network(procfs, &config.network.devices, &mut out),
                Collector::Process => processes::read(procfs, &config.process.processes, &mut self.usage, &mut out),
                Collector::Tcp => system::tcp(procfs, &mut out),
            };
            out.problems.extend(result.err());
        }
        out
    }
}

struct HostMetrics {
    host: Host,
    received: SourceReporter,
}

impl Source for HostMetrics {
    fn run(self: Box<Self>, out: SourceOut, mut shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let HostMetrics { mut host, received } = *self;
            let seconds = host.config.scrape_interval_secs.map_or(15, NonZeroU64::get);
            let mut timer = tokio::time::interval(Duration::from_secs(seconds));
            timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
            let mut reported = HashSet::new();
            loop {
                // An unreachable network file system can block a read for good, so shutdown must not wait for the thread.
                let reading = async {
                    timer.tick().await;
                    let (sender, receiver) = tokio::sync::oneshot::channel();
                    let thread = std::thread::Builder::new().name("host-metrics".to_owned());
                    thread.spawn(move || drop(sender.send((host.read(), host)))).ok()?;
                    receiver.await.ok()
                };
                let readings;
                (readings, host) = tokio::select! {
                    read = reading => read.ok_or_else(|| ComponentError::new("cannot run the thread that reads the metrics"))?,
                    () = shutdown.wait() => return Ok(()),
                };
                // A lasting problem is reported once.
                for problem in readings.problems.iter().filter(|problem| !reported.contains(*problem)) {
                    received.error("reader_failed", problem.clone());
                }
                reported = readings.problems.into_iter().collect();
                for metrics in readings.metrics.chunks(MAX_BATCH_EVENTS) {
                    let batch = Batch::Metrics(MetricBatch {
                        metrics: metrics.to_vec(),
                        ..MetricBatch::default()
                    });
                    received.events(batch.len(), batch.size());
                    if out.send(batch).await.is_err() {
                        return Ok(());
                    }
                }
            }
        })
    }
}

#[cfg(test)]
mod tests;
