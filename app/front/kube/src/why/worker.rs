//! The process that reads a cluster for `qd why`. [`qd_why_cluster`] has its messages.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, Read, Write},
    process::ExitCode,
    sync::{Mutex, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use qd_command::EarlyCommand;
use qd_kube::{
    Scope,
    path::{self, Observer, Step, StepStatus},
};
use qd_kube_client::{Client, ClientConfig, ClusterId, Error as ClientError};
use qd_why_cluster::{ClusterPath, Event, Measurement, Reading, Request, SUBCOMMAND, Selection, Subject};
use tokio::{
    sync::oneshot,
    time::{sleep, sleep_until},
};

const MAX_INPUT_BYTES: u64 = 1 << 20;
/// The time for an investigation, and for a lookup that the user has asked for. It includes a credential plugin's 20 s.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A server that has not responded by then is given up. Cloud plugins take up to 2 s.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The further time for a server that responds while the target fails. The cause may be there.
const HARMED_LOOKUP_TIME: Duration = Duration::from_secs(8);
/// The same while the target works, when the cluster can add little.
const SOUND_LOOKUP_TIME: Duration = Duration::from_secs(1);

/// The command. It reads no option and no configuration of qd.
pub(crate) const WORKER: EarlyCommand = EarlyCommand::new(|| {
    let is_called = std::env::args_os().skip(1).eq([SUBCOMMAND]);
    is_called.then(|| ExitCode::from(u8::from(serve().is_err())))
});

fn read_line() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().lock().take(MAX_INPUT_BYTES).read_line(&mut line)?;
    Ok(line)
}

fn write_event(event: &Event) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(event)?)
}

fn serve() -> io::Result<()> {
    let request: Request = serde_json::from_str(&read_line()?)?;
    let is_detached = !request.is_explicit();
    if is_detached {
        // Without a terminal, a credential plugin cannot prompt.
        rustix::process::setsid()?;
    }
    let (measurement_sender, measurement) = oneshot::channel();
    let (open_sender, closed) = oneshot::channel::<()>();
    std::thread::Builder::new().spawn(move || {
        if let Some(measured) = read_line().ok().and_then(|line| serde_json::from_str(&line).ok()) {
            let _not_awaited = measurement_sender.send(measured);
        }
        let _closed = io::copy(&mut io::stdin(), &mut io::sink());
        drop(open_sender);
    })?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let reader = Reader::default();
    let reading = runtime.block_on(async {
        tokio::select! {
            result = reader.read(&request, measurement) => Some(result.map_or_else(|failed| failed, Reading::Path)),
            _ = closed => None,
        }
    });
    // A read of the kubeconfig may be stuck in the kernel.
    runtime.shutdown_background();
    let mut events = reader.sent();
    events.extend(reading.map(|reading| Event::Finished(Box::new(reading))));
    let written = events.iter().try_for_each(write_event);
    if is_detached {
        // The group is this process's own, and has only what the credential plugin has started.
        rustix::process::kill_current_process_group(rustix::process::Signal::KILL)?;
    }
    written
}

/// The connection to the cluster, and the account of what was sent through it.
#[derive(Default)]
struct Reader {
    client: OnceLock<Client>,
    /// The number of GETs that the API server was to pass on to each peer.
    forwarded: Mutex<BTreeMap<String, u32>>,
}

impl Observer for Reader {
    fn permit(&self, peer: &str) -> bool {
        let mut forwarded = self.forwarded.lock().unwrap_or_else(PoisonError::into_inner);
        *forwarded.entry(peer.to_owned()).or_default() += 1;
        true
    }

    fn step(&self, step: &Step) {
        let text = step.text.clone();
        // If the output is closed, so is the input, which ends the investigation.
        let _closed = write_event(&match step.status {
            StepStatus::Passed => Event::Passed(text),
            StepStatus::Failed => Event::Failed(text),
            _ => Event::Noted(text),
        });
    }
}

/// An observer for the lookup, which sends nothing to a workload.
struct Silent;

impl Observer for Silent {
    fn permit(&self, _: &str) -> bool {
        false
    }

    fn step(&self, _: &Step) {}
}

impl Reader {
    async fn read(
        &self,
        request: &Request,
        measurement: oneshot::Receiver<Measurement>,
    ) -> Result<ClusterPath, Reading> {
        let mut question = path::Request::new(parse_subject(&request.subject)?, Instant::now() + TIMEOUT);
        question.is_passive = request.is_passive;
        question.requests = request.requests;
        let scope = Scope::parse(request.selection.namespace.as_deref().unwrap_or_default());
        if let Scope::Namespace(name) = scope.map_err(|error| Reading::NotFound(error.to_string()))? {
            question.namespace = Some(name);
        }
        if !matches!(request.subject, Subject::Object(_)) {
            let (has_proxy, measurement) = self.look_up(request, &question, measurement).await?;
            apply_measurement(&mut question, measurement, has_proxy);
            question.deadline = Instant::now() + TIMEOUT;
        }
        let client = self.connect(&request.selection).await?;
        let trace = path::investigate(client, &question, self).await.map_err(failure)?;
        let has_other_address = trace.doubt.as_ref().is_some_and(|doubt| doubt.has_other_address);
        Ok(ClusterPath {
            is_elsewhere: has_other_address && !request.is_explicit(),
            doubt: trace.doubt.map(|doubt| Box::new(doubt.reason)),
            has_proxy: has_proxy(&trace.entry) && !trace.has_stopped_controller,
            window: trace.window,
            gaps: trace.gaps,
        })
    }

    /// Finds an address, which the caller may still be checking. Returns whether a proxy serves it, and the caller's measurement.
    async fn look_up(
        &self,
        request: &Request,
        question: &path::Request,
        mut measured: oneshot::Receiver<Measurement>,
    ) -> Result<(bool, Measurement), Reading> {
        let start = tokio::time::Instant::now();
        let mut lookup = std::pin::pin!(async {
            let client = self.connect(&request.selection).await?;
            let entry = path::locate(client, question, &Silent).await.map_err(failure)?;
            Ok::<_, Reading>(has_proxy(&entry))
        });
        let measurement = tokio::select! {
            result = &mut lookup => {
                let measurement = measured.await.unwrap_or_default();
                return Ok((result?, measurement));
            }
            measurement = &mut measured => measurement.unwrap_or_default(),
        };
        let is_harmed = measurement.symptom.is_some();
        let timeout = async {
            if request.is_explicit() {
                return sleep_until(start + TIMEOUT).await;
            }
            sleep_until(start + FIRST_RESPONSE_TIMEOUT).await;
            if self.client.get().is_some_and(Client::has_responded) {
                sleep(if is_harmed {
                    HARMED_LOOKUP_TIME
                } else {
                    SOUND_LOOKUP_TIME
                })
                .await;
            }
        };
        tokio::select! {
            result = lookup => Ok((result?, measurement)),
            () = timeout => Err(Reading::Unreadable(match self.client.get() {
                Some(client) => format!("timed out; --context {} waits longer", client.context()),
                None => "reading the kubeconfig timed out".to_owned(),
            })),
        }
    }

    async fn connect(&self, selection: &Selection) -> Result<&Client, Reading> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let invalid = |error: ClientError| Reading::NotFound(error.to_string());
        let expected = selection.cluster_id.as_deref().map(str::parse::<ClusterId>);
        let config = ClientConfig {
            kubeconfig: selection.kubeconfig.clone(),
            context: selection.context.clone(),
            in_cluster: false,
        };
        let client = Client::connect_to(&config, expected.transpose().map_err(invalid)?).await;
        let client = client.map_err(invalid)?;
        Ok(self.client.get_or_init(|| client))
    }

    /// Returns an event for each peer.
    fn sent(&self) -> Vec<Event> {
        let Some(client) = self.client.get() else {
            return Vec::new();
        };
        let forwarded = self.forwarded.lock().unwrap_or_else(PoisonError::into_inner);
        let own = client.request_count().saturating_sub(forwarded.values().sum());
        let server = format!("the API server of context {}", client.context());
        let peers = forwarded
            .iter()
            .map(|(peer, count)| Event::Sent(format!("{peer} through it"), *count));
        let first = (own > 0).then_some(Event::Sent(server, own));
        first.into_iter().chain(peers).collect()
    }
}

fn parse_subject(subject: &Subject) -> Result<path::Subject, Reading> {
    let parsed = match subject {
        Subject::Object(text) => path::Subject::from_object(text),
        Subject::Address { host, port, path } => Some(match path {
            Some(path) => path::Subject::from_url(host, *port, path),
            None => path::Subject::from_address(host, *port),
        }),
    };
    let expected = "invalid target: expected the KIND/NAME of a workload, pod, Service, Ingress or HTTPRoute; \
                    a URL must start with http:// or https://";
    parsed.ok_or_else(|| Reading::NotFound(expected.to_owned()))
}

fn has_proxy(entry: &qd_kube::ObjectName) -> bool {
    matches!(&*entry.kind, "ingress" | "httproute")
}

/// Passes on the caller's measurement. The investigation sends GETs of its own only to a Service that the user has
/// named by an address, and that the caller could not reach.
fn apply_measurement(question: &mut path::Request, measurement: Measurement, has_proxy: bool) {
    let is_http = matches!(question.subject, path::Subject::Address { path: Some(_), .. });
    question.resolved_address = measurement.address;
    question.is_passive |= measurement.has_sent_request || has_proxy || !is_http;
    question.measurement = match measurement.symptom {
        Some(symptom) if question.is_passive => path::Measurement::Harmed(symptom),
        None if measurement.is_serving => path::Measurement::Served,
        _ => path::Measurement::Unknown,
    };
}

fn failure(error: path::Error) -> Reading {
    match error {
        path::Error::NotFound { .. } | path::Error::NotServed { .. } => Reading::NotFound(error.to_string()),
        _ => Reading::Unreadable(error.to_string()),
    }
}
