//! The `socket` sink: sends events over TCP, UDP and unix sockets.
//!
//! On streams, a batch is acknowledged when the kernel has accepted all its bytes. After a disconnect, the sink
//! reconnects with backoff (0.5 s, doubling up to 60 s) and resumes with the first event that was not fully accepted.
//! Bytes that the kernel accepted but the peer never read are lost, since these protocols have no acknowledgements. On
//! datagram sockets, each event is one datagram (up to 128 for GELF over UDP). An event that is too long or fails twice
//! is dropped and counted.

mod datagram;
mod stream;
mod tls;

use std::{path::PathBuf, time::Duration};

use qd_core::{Severity, retry::RetryPolicy};
use qd_pipeline_codecs::{EncodingConfig, FramingEncoderConfig, SinkType};
use qd_pipeline_config::{ConfigError, Node, carry, common::TlsConfig};
use qd_pipeline_model::{
    BoxFuture, BuildError, BuiltSink, ComponentError, Context, DeadLetter, Finalizers, InputKinds, Sink, SinkConfig,
    SinkInput,
};
use serde::{Deserialize, Deserializer};

use super::report::Reporter;

/// The reconnect backoff.
const RETRIES: RetryPolicy = RetryPolicy::new(Duration::from_millis(500), Duration::from_secs(60));

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
struct Keepalive {
    /// Idle seconds before TCP keepalive probes start.
    time_secs: Option<u64>,
}

#[derive(Debug, Clone, Deserialize)]
struct Tcp {
    address: String,
    keepalive: Option<Keepalive>,
    tls: Option<TlsConfig>,
    send_buffer_bytes: Option<usize>,
}

#[derive(Debug, Clone, Deserialize)]
struct Udp {
    address: String,
    send_buffer_bytes: Option<usize>,
}

#[derive(Debug, Clone, Deserialize)]
struct Unix {
    path: PathBuf,
}

#[derive(Debug, Clone)]
enum Mode {
    Tcp(Tcp),
    Udp(Udp),
    UnixStream(Unix),
    UnixDatagram(Unix),
}

/// The configuration, with Vector's keys. As in Vector, keys of other modes are accepted. They are logged at startup.
#[derive(Debug, Clone)]
pub(super) struct SocketConfig {
    mode: Mode,
    encoding: EncodingConfig,
    framing: Option<FramingEncoderConfig>,
    ignored: Vec<String>,
}

const MODES: [&str; 4] = ["tcp", "udp", "unix_stream", "unix_datagram"];

impl<'de> Deserialize<'de> for SocketConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Common {
            mode: String,
            encoding: EncodingConfig,
            framing: Option<FramingEncoderConfig>,
        }
        let node = Node::deserialize(deserializer)?;
        let read = || -> Result<SocketConfig, ConfigError> {
            let common: Common = qd_pipeline_config::decode(&node)?;
            let (mode, keys): (_, &[&str]) = match common.mode.as_str() {
                "tcp" => (
                    Mode::Tcp(qd_pipeline_config::decode(&node)?),
                    &["address", "keepalive", "tls", "send_buffer_bytes", "framing"],
                ),
                "udp" => (
                    Mode::Udp(qd_pipeline_config::decode(&node)?),
                    &["address", "send_buffer_bytes"],
                ),
                "unix" | "unix_stream" => (
                    Mode::UnixStream(qd_pipeline_config::decode(&node)?),
                    &["path", "framing"],
                ),
                "unix_datagram" => (
                    Mode::UnixDatagram(qd_pipeline_config::decode(&node)?),
                    &["path", "framing"],
                ),
                other => {
                    let list = MODES.map(|m| format!("`{m}`")).join(", ");
                    return Err(
                        ConfigError::new(format!("unknown value `{other}`, expected one of {list}"))
                            .suggest(qd_pipeline_config::nearest(other, MODES))
                            .at(node.get("mode").and_then(|n| n.span))
                            .within("mode"),
                    );
                }
            };
            let known = |k: &str| matches!(k, "mode" | "encoding") || keys.contains(&k);
            let names = node.entries().unwrap_or_default().iter().map(|(k, _)| k.name.clone());
            Ok(SocketConfig {
                mode,
                encoding: common.encoding,
                framing: common.framing,
                ignored: names.filter(|k| !known(k)).collect(),
            })
        };
        read().map_err(carry)
    }
}

/// Parses `host:port`, with an optional scheme.
fn host_port(address: &str) -> Option<(String, u16)> {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let rest = rest.split('/').next().unwrap_or_default();
    let (host, port) = rest.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let port = port.parse().ok()?;
    (!host.is_empty()).then(|| (host.to_owned(), port))
}

impl SinkConfig for SocketConfig {
    fn input(&self) -> InputKinds {
        self.encoding.input()
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move {
            self.encoding.warn_ignored(&cx.log);
            for key in &self.ignored {
                let text = format!("`{key}` does not apply to this mode and is ignored");
                cx.log.emit(Severity::Warn, text, Vec::new());
            }
            let schema = &cx.globals.log_schema;
            let framing = match self.mode {
                // Each datagram is a frame of its own.
                Mode::Udp(_) => Some(&FramingEncoderConfig::Bytes),
                _ => self.framing.as_ref(),
            };
            let encoder = self.encoding.build(framing, SinkType::Stream, schema)?;
            let report = Reporter::new(&cx);
            let address = |a: &str| {
                host_port(a)
                    .ok_or_else(|| BuildError::at("address", format!("invalid address `{a}`: expected host:port")))
            };
            let (sink, healthcheck) = match &self.mode {
                Mode::Tcp(tcp) => {
                    let (host, port) = address(&tcp.address)?;
                    let tls = match &tcp.tls {
                        Some(tls) if tls.is_enabled() => Some(tls::Client::new(tls, &host)?),
                        _ => None,
                    };
                    let connector = stream::Connector::Tcp {
                        host,
                        port,
                        tls,
                        keepalive: tcp.keepalive.and_then(|k| k.time_secs).map(Duration::from_secs),
                        send_buffer: tcp.send_buffer_bytes,
                    };
                    stream_sink(connector, encoder, report)
                }
                Mode::UnixStream(unix) => stream_sink(stream::Connector::Unix(unix.path.clone()), encoder, report),
                Mode::Udp(udp) => {
                    let (host, port) = address(&udp.address)?;
                    let connector = datagram::Connector::Udp {
                        host,
                        port,
                        send_buffer: udp.send_buffer_bytes,
                    };
                    datagram_sink(connector, encoder, report)
                }
                Mode::UnixDatagram(unix) => {
                    datagram_sink(datagram::Connector::Unix(unix.path.clone()), encoder, report)
                }
            };
            Ok(BuiltSink { sink, healthcheck })
        })
    }
}

type SinkParts = (Box<dyn Sink>, BoxFuture<'static, Result<(), String>>);

fn stream_sink(connector: stream::Connector, encoder: qd_pipeline_codecs::Encoder, report: Reporter) -> SinkParts {
    let probe = connector.clone();
    let healthcheck = Box::pin(async move { probe.connect().await.map(drop).map_err(|e| e.to_string()) });
    (
        Box::new(StreamSink(stream::Sender::new(connector, encoder, report))),
        healthcheck,
    )
}

fn datagram_sink(connector: datagram::Connector, encoder: qd_pipeline_codecs::Encoder, report: Reporter) -> SinkParts {
    let probe = connector.clone();
    let healthcheck = Box::pin(async move { probe.connect().await.map(drop).map_err(|e| e.to_string()) });
    (
        Box::new(DatagramSink(datagram::Sender::new(connector, encoder, report))),
        healthcheck,
    )
}

struct StreamSink(stream::Sender);

impl Sink for StreamSink {
    fn replay(
        mut self: Box<Self>,
        letters: Vec<DeadLetter>,
        finalizers: Finalizers,
    ) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let input = self.0.report.rejected.replay(&letters, finalizers)?;
            self.run(input).await
        })
    }

    fn run(mut self: Box<Self>, mut input: SinkInput) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            while let Some(batch) = input.recv().await {
                self.0.send(&batch).await;
                self.0.report.store().await;
            }
            self.0.end().await;
            Ok(())
        })
    }
}

struct DatagramSink(datagram::Sender);

impl Sink for DatagramSink {
    fn replay(
        mut self: Box<Self>,
        letters: Vec<DeadLetter>,
        finalizers: Finalizers,
    ) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let input = self.0.report.rejected.replay(&letters, finalizers)?;
            self.run(input).await
        })
    }

    fn run(mut self: Box<Self>, mut input: SinkInput) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            while let Some(batch) = input.recv().await {
                self.0.send(&batch).await;
                self.0.report.store().await;
            }
            Ok(())
        })
    }
}
