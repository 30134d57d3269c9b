//! Runs a proxy: in a pane inside a session, otherwise in the foreground until a signal arrives.

use std::{
    io::IsTerminal,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use clap::ValueEnum;
use qd_command::{
    Cli, Failure, ResultExt, control,
    output::{print, print_stderr},
    pane,
};
use qd_core::{
    EngineHandle, Handle, RealClock, SourceId, Supervisor, Timestamp,
    supervise::{EngineState, Policy, Restart},
};
use qd_os::text::escape_line;
use qd_proxy::{
    Options, Proxy, ProxyEngine, SessionOptions, Tap, TapRequest,
    config::{Mode, ShortConfig},
    control::{Control, ControlError},
    engine::EngineConfig,
    source::{self, Source},
    workers::{self, LogReader},
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::args::{CheckArgs, ModeArg, ProxyArgs};
use crate::settings;

/// Maximum number of flows waiting to be printed.
const TAP_QUEUE_LEN: usize = 8192;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ProxyArgs {
    /// Returns a warning about the given flags that a pane does not support.
    fn pane_warning(&self) -> Option<String> {
        let flags = match (self.workers, self.deadline) {
            (None, None) => return None,
            (Some(_), None) => "--workers is",
            (None, Some(_)) => "--deadline is",
            (Some(_), Some(_)) => "--workers and --deadline are",
        };
        Some(format!(
            "warning: {flags} ignored in a pane; add --headless to run in the foreground"
        ))
    }

    /// Returns the flags that adjust the plan, as the options of a pane.
    fn plan_options(&self) -> [(&'static str, Option<String>); 11] {
        let switch = |is_on: bool| is_on.then(|| "true".to_owned());
        let time = |time: Option<Duration>| time.map(|time| format!("{}ms", time.as_millis()));
        let mode = self.mode.to_possible_value().filter(|_| self.config.is_none());
        [
            ("mode", mode.map(|mode| mode.get_name().to_owned())),
            ("cache", switch(self.cache)),
            ("cache-ttl", time(self.cache_ttl)),
            ("stale-if-error", time(self.stale_if_error)),
            ("compress", switch(self.compress)),
            ("capture-size", self.capture_size.clone()),
            ("idle-timeout", self.idle_timeout.clone()),
            ("insecure", switch(self.insecure)),
            ("ignore-hosts", pane::list_setting(&self.ignore_hosts, ",")),
            ("request-header", pane::list_setting(&self.request_header, "\n")),
            ("response-header", pane::list_setting(&self.response_header, "\n")),
        ]
    }

    fn source(&self) -> Result<Source, Failure> {
        if let Some(file) = &self.config {
            return Ok(Source::File(std::path::absolute(file).context(file.display())?));
        }
        let parts = |list: &[String]| -> Vec<String> {
            let split = list.iter().flat_map(|l| l.split(','));
            split.map(|p| p.trim().to_owned()).filter(|p| !p.is_empty()).collect()
        };
        Ok(Source::Short(ShortConfig {
            listen: parts(&self.listen),
            to: parts(&self.to),
            mode: match self.mode {
                ModeArg::Reverse => Mode::Reverse,
                ModeArg::Forward | ModeArg::Intercept => Mode::Forward,
                ModeArg::Opaque => Mode::Opaque,
            },
            balance: self.balance.clone(),
            admin: self.admin.clone(),
            admin_shutdown: self.admin_shutdown,
            filters: Vec::new(),
        }))
    }
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        print_stderr(&format!("warning: {warning}"));
    }
}

pub(super) fn check(a: &CheckArgs) -> Result<(), Failure> {
    let mut read = Source::File(a.file.clone()).read().map_err(Failure::failed)?;
    read.warnings
        .extend(workers::check(&read.plan).map_err(Failure::failed)?);
    print_warnings(&read.warnings);
    if a.deny_warnings && !read.warnings.is_empty() {
        let text = format!("{} warnings treated as errors (--deny-warnings)", read.warnings.len());
        return Err(Failure::failed(text));
    }
    let endpoints: usize = read.plan.clusters.iter().map(|c| c.endpoints.len()).sum();
    let counts = [
        (read.plan.listeners.len(), "listener"),
        (read.plan.clusters.len(), "cluster"),
        (endpoints, "endpoint"),
    ];
    let counts = counts.map(|(count, noun)| qd_kit::format::plural(count as u64, noun));
    print(&format!("{}: {}\n", a.file.display(), counts.join(", ")));
    Ok(())
}

pub(super) fn run(cli: &Cli, a: &ProxyArgs) -> Result<(), Failure> {
    let options = a
        .plan_options()
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?)))
        .collect();
    let source = a.source()?.with_options(&options).map_err(Failure::usage)?;
    // Validate before opening a pane, so that errors are printed here.
    let mut read = source.read().map_err(|e| match source {
        Source::Short(_) => Failure::usage(e),
        Source::File(_) => Failure::failed(e),
    })?;
    print_warnings(&read.warnings);
    let session = SessionOptions::default();
    settings::apply(&options, Some(&source), &mut read.plan, &session).map_err(|error| Failure::usage(error.0))?;
    if let (ModeArg::Intercept, Some(path)) = (a.mode, settings::ca_certificate(&read.plan)) {
        print_stderr(&format!("clients must trust {}", path.display()));
    }
    if pane::should_open(a.headless) {
        settings::check_no_secret(&options).map_err(|error| Failure::usage(error.0))?;
        workers::check(&read.plan).map_err(Failure::failed)?;
        if let Some(warning) = a.pane_warning() {
            print_stderr(&warning);
        }
        return open_pane(cli, a, &source);
    }
    qd_command::set_server_name(c"qd-proxy");
    qd_command::raise_descriptor_limit();
    // Without any subscriber, `tracing` prepares a `log` record for each of the HTTP/2 library's spans.
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::default());
    let deadline = a.deadline.unwrap_or(read.deadline);
    let runtime = qd_command::runtime("qd-proxy", 1)?;
    let config = EngineConfig {
        plan: read.plan,
        options: a.workers.map_or_else(Options::default, |workers| Options { workers }),
        deadline,
    };
    let name = a.name.clone().unwrap_or_else(|| std::process::id().to_string());
    let supervisor = Supervisor::new(runtime.handle().clone(), Arc::new(RealClock::new()));
    let policy = Policy {
        restart: Restart::Never,
        stop_deadline: deadline + Duration::from_secs(2),
        ..Policy::default()
    };
    let (log, engine_session) = (session.workers().log(), session.clone());
    let prints_requests = std::io::stdout().is_terminal() && !a.quiet;
    let open_tap = move |proxy: &Proxy| {
        if prints_requests {
            tokio::spawn(print_requests(proxy.tap(TapRequest {
                queue: TAP_QUEUE_LEN,
                body: 0,
            })));
        }
    };
    let run = move |config, cx| ProxyEngine::run_in_session(config, engine_session.clone(), open_tap, cx);
    let handle = supervisor.start_with(SourceId::new(name.as_str()), config, policy, run)?;
    let signal = Arc::new(AtomicUsize::new(0));
    for s in [SIGHUP, SIGINT, SIGTERM] {
        let number = usize::try_from(s).unwrap_or(0);
        signal_hook::flag::register_usize(s, Arc::clone(&signal), number).context("cannot install signal handlers")?;
    }
    let result = runtime.block_on(serve(&source, &handle, &name, &signal, &session, log));
    supervisor.shutdown_blocking(deadline + Duration::from_secs(3));
    runtime.shutdown_background();
    result
}

fn open_pane(cli: &Cli, a: &ProxyArgs, source: &Source) -> Result<(), Failure> {
    let mut settings = match source {
        Source::File(path) => vec![("config", Some(path.display().to_string()))],
        Source::Short(short) => {
            vec![
                ("listen", Some(short.listen.join(","))),
                ("to", pane::list_setting(&short.to, ",")),
                ("admin", short.admin.clone()),
                ("admin-shutdown", short.admin_shutdown.then(|| "true".to_owned())),
                ("balance", short.balance.clone()),
            ]
        }
    };
    settings.extend(a.plan_options());
    pane::open(cli, "proxy", &settings, a.name.as_deref(), a.direction.as_deref())
}

/// Serves until SIGINT, SIGTERM or `/shutdown`, or until the engine fails.
async fn serve(
    source: &Source,
    handle: &EngineHandle<ProxyEngine>,
    name: &str,
    signal: &Arc<AtomicUsize>,
    session: &SessionOptions,
    log: LogReader,
) -> Result<(), Failure> {
    let check_failure = || {
        handle
            .state()
            .failure()
            .map_or(Ok(()), |f| Err(Failure::failed(&f.message)))
    };
    let has_stopped = || matches!(*handle.state(), EngineState::Stopped(_));
    while !handle.state().is_running() {
        if has_stopped() {
            return check_failure();
        }
        check_failure()?;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let dir = control::socket_dir("proxy")?;
    let runtime = tokio::runtime::Handle::current();
    let _control = Control::listen(&runtime, &dir, name, handle.clone(), None).map_err(|e| match e {
        ControlError::Taken(n) => Failure::usage(format!(
            "a proxy named {n} is already running; choose another name with --name"
        )),
        ControlError::Name(_) => Failure::usage(e),
        e => Failure::from_error(&e),
    })?;
    for l in &handle.snapshot().listeners {
        print_stderr(&format!("listening on {}", l.address));
    }
    tokio::spawn(print_worker_log(log));
    let mut tls_problems: Vec<String> = Vec::new();
    let mut stamp = source.stamp();
    let mut last_check = tokio::time::Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if has_stopped() {
            check_failure()?;
            print_stderr("stopped by a request to /shutdown");
            return Ok(());
        }
        check_failure()?;
        let got = i32::try_from(signal.swap(0, Ordering::AcqRel)).unwrap_or(0);
        if matches!(got, SIGINT | SIGTERM) {
            print_stderr("shutting down: draining open connections");
            return Ok(());
        }
        let mut again = got == SIGHUP;
        if last_check.elapsed() >= source::POLL_INTERVAL {
            last_check = tokio::time::Instant::now();
            let reported = std::mem::take(&mut tls_problems);
            for listener in &handle.snapshot().listeners {
                if let Some(why) = &listener.tls_problem {
                    let text = format!("listener `{}` keeps its old certificate: {why}", listener.name);
                    if !reported.contains(&text) {
                        print_stderr(&text);
                    }
                    tls_problems.push(text);
                }
            }
            let new = source.stamp();
            again |= new.is_some() && new != stamp;
            stamp = new.or(stamp);
        }
        if again && source.path().is_none() {
            print_stderr("cannot reload: the proxy has no configuration file");
        } else if again {
            match settings::reload(source, handle, session).await {
                Ok((changes, warnings)) => {
                    print_warnings(&warnings);
                    print_stderr(&format!("reloaded: {}", changes.summary()));
                }
                Err(e) => print_stderr(&format!("reload failed; the current configuration stays active:\n{e}")),
            }
        }
    }
}

async fn print_requests(mut tap: Tap) {
    let mut lost = 0;
    while let Some(flow) = tap.next().await {
        let skipped = tap.dropped() - lost;
        if skipped > 0 {
            print(&format!(
                "{skipped} requests were skipped: the output could not keep up\n"
            ));
            lost += skipped;
        }
        print(&line(&flow.to_record()));
    }
}

/// Prints the Workers' messages. A full pipe blocks only a spare thread, and the log counts what is then dropped.
async fn print_worker_log(mut log: LogReader) {
    loop {
        log.changed().await;
        let events = log.take();
        let print = move || events.iter().for_each(|event| print_stderr(&event.to_string()));
        let _ = tokio::task::spawn_blocking(print).await;
    }
}

pub(super) fn line(flow: &qd_proxy::telemetry::Flow) -> String {
    let zone = qd_core::TimeContext::local(Timestamp(0)).zone;
    let status = flow.status.map_or_else(|| "-".to_owned(), |s| s.to_string());
    let took = flow
        .duration
        .map_or_else(String::new, |d| format!("{:.1}ms", d.as_secs_f64() * 1e3));
    let error = match flow.error.as_str() {
        "" => String::new(),
        word => format!("  {word}"),
    };
    let grpc = super::tap::grpc_suffix(flow.grpc, flow.grpc_message().as_deref());
    let text = format!(
        "{} {status} {} {}{}  {took} {}  {}{error}{grpc}",
        flow.started.time_of_day(&zone),
        flow.method,
        flow.host,
        flow.path,
        qd_core::Bytes(flow.response.size),
        flow.cache().map_or_else(String::new, |result| format!("{result}  ")) + &flow.endpoint,
    );
    format!("{}\n", escape_line(&text))
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn flags_that_a_pane_ignores_are_reported() {
        let warning = |line: &str| {
            let command = ProxyArgs::augment_args(clap::Command::new("proxy"));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            ProxyArgs::from_arg_matches(&matches).unwrap().pane_warning()
        };
        assert_eq!(warning("proxy --quiet"), None);
        assert_eq!(
            warning("proxy --workers 2 --deadline 5").unwrap(),
            "warning: --workers and --deadline are ignored in a pane; add --headless to run in the foreground"
        );
    }
}
