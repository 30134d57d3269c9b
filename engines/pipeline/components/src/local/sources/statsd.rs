//! The source `statsd`: metrics over UDP, TCP or a unix stream socket.

use std::{num::NonZeroU64, path::PathBuf, time::Duration};

use qd_pipeline_codecs::{Deserializer, FramingConfig, decode::StatsdOptions};
use qd_pipeline_config::{common::TlsServerConfig, decode};
use qd_pipeline_model::{BoxFuture, BuildError, Context, Entry, EventKind, OutputPort, Resource, Source, SourceConfig};
use serde::Deserialize;

use super::{
    listen::{Keepalive, ListenAddress, Network},
    serve::{Datagrams, Fields, Listener, Service, Streams, TcpOptions, UdpOptions},
    socket::mode,
    stream::{Codec, SourceReporter},
};

/// The longest line or datagram.
const MAX_BYTES: usize = 65_535;

#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum TimerUnit {
    #[default]
    Seconds,
    Milliseconds,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TcpConfig {
    address: ListenAddress,
    keepalive: Option<Keepalive>,
    permit_origin: Option<Vec<Network>>,
    tls: Option<TlsServerConfig>,
    receive_buffer_bytes: Option<usize>,
    connection_limit: Option<u32>,
    tls_handshake_timeout_secs: Option<NonZeroU64>,
    #[serde(rename = "shutdown_timeout_secs")]
    _shutdown_timeout_secs: Option<u64>,
    sanitize: Option<bool>,
    #[serde(default)]
    convert_to: TimerUnit,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct UdpConfig {
    address: ListenAddress,
    receive_buffer_bytes: Option<usize>,
    sanitize: Option<bool>,
    #[serde(default)]
    convert_to: TimerUnit,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct UnixConfig {
    path: PathBuf,
    sanitize: Option<bool>,
    #[serde(default)]
    convert_to: TimerUnit,
}

#[derive(Debug)]
enum Config {
    Tcp(Box<TcpConfig>),
    Udp(UdpConfig),
    Unix(UnixConfig),
}

pub(super) fn entry() -> Entry<dyn SourceConfig> {
    Entry {
        name: "statsd",
        about: "Listens for StatsD metrics",
        parse: |node| {
            let (mode, node) = mode(node, &["tcp", "udp", "unix"])?;
            Ok(Box::new(match mode.as_str() {
                "tcp" => Config::Tcp(decode(&node)?),
                "udp" => Config::Udp(decode(&node)?),
                _ => Config::Unix(decode(&node)?),
            }))
        },
    }
}

impl Config {
    /// Binds the socket, and returns it with the name of its protocol.
    async fn listen(&self) -> Result<(Listener, &'static str), BuildError> {
        Ok(match self {
            Config::Tcp(config) => {
                let options = TcpOptions {
                    keepalive: config.keepalive,
                    permit_origin: config.permit_origin.clone(),
                    tls: config.tls.as_ref().map(TlsServerConfig::tls),
                    receive_buffer: config.receive_buffer_bytes,
                    max_lifetime: None,
                    handshake: config
                        .tls_handshake_timeout_secs
                        .map(|seconds| Duration::from_secs(seconds.get())),
                    limit: config.connection_limit,
                };
                (
                    Listener::Streams(Streams::tcp(config.address.socket()?, options).await?),
                    "tcp",
                )
            }
            Config::Udp(config) => {
                let options = UdpOptions {
                    groups: Vec::new(),
                    interface: None,
                    receive_buffer: config.receive_buffer_bytes,
                    max_length: MAX_BYTES,
                };
                (
                    Listener::Datagrams(Datagrams::udp(config.address.socket()?, &options).await?),
                    "udp",
                )
            }
            Config::Unix(config) => (Listener::Streams(Streams::unix(&config.path, None)?), "unix"),
        })
    }
}

impl SourceConfig for Config {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort::default_of(EventKind::Metric)]
    }

    fn resources(&self) -> Vec<Resource> {
        vec![match self {
            Config::Tcp(config) => config.address.tcp_resource(),
            Config::Udp(config) => config.address.udp_resource(),
            Config::Unix(config) => Resource::Path(config.path.clone()),
        }]
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move {
            let (sanitize, unit) = match self {
                Config::Tcp(config) => (config.sanitize, config.convert_to),
                Config::Udp(config) => (config.sanitize, config.convert_to),
                Config::Unix(config) => (config.sanitize, config.convert_to),
            };
            let deserializer = Deserializer::statsd(StatsdOptions {
                sanitize: sanitize.unwrap_or(true),
                timers_in_seconds: unit == TimerUnit::Seconds,
            });
            let (listening, protocol) = self.listen().await?;
            Ok(Box::new(Service {
                ty: "statsd",
                received: SourceReporter::new(&cx, protocol),
                cx,
                listening,
                codec: Codec::with(FramingConfig::lines(Some(MAX_BYTES)), deserializer),
                fields: Fields {
                    host: None,
                    port: None,
                    syslog: None,
                },
            }) as Box<dyn Source>)
        })
    }
}
