//! Sending datagrams.

use std::{io, path::PathBuf};

use qd_core::Severity;
use qd_pipeline_codecs::{Encoder, framing::gelf_chunks};
use qd_pipeline_model::{Batch, Delivery};
use rustix::net::sockopt;
use tokio::net::{UdpSocket, UnixDatagram, lookup_host};

use super::RETRIES;
use crate::local::sinks::report::Reporter;

/// The destination of datagrams.
#[derive(Clone)]
pub(super) enum Connector {
    Udp {
        host: String,
        port: u16,
        send_buffer: Option<usize>,
    },
    Unix(PathBuf),
}

impl std::fmt::Display for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Connector::Udp { host, port, .. } => write!(f, "{host}:{port}"),
            Connector::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

pub(super) enum Socket {
    Udp(UdpSocket),
    Unix(UnixDatagram),
}

impl Connector {
    pub(super) async fn connect(&self) -> io::Result<Socket> {
        match self {
            Connector::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.connect(path)?;
                Ok(Socket::Unix(socket))
            }
            Connector::Udp {
                host,
                port,
                send_buffer,
            } => {
                let address = lookup_host((host.as_str(), *port))
                    .await?
                    .next()
                    .ok_or_else(|| io::Error::other("host name resolved to no addresses"))?;
                let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                let socket = UdpSocket::bind(any).await?;
                if let Some(bytes) = send_buffer {
                    sockopt::set_socket_send_buffer_size(&socket, *bytes)?;
                }
                socket.connect(address).await?;
                Ok(Socket::Udp(socket))
            }
        }
    }
}

impl Socket {
    async fn send(&self, datagram: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Udp(s) => s.send(datagram).await,
            Socket::Unix(s) => s.send(datagram).await,
        }
    }
}

/// Sends batches, each event as a datagram.
pub(super) struct Sender {
    connector: Connector,
    encoder: Encoder,
    pub(super) report: Reporter,
    socket: Option<Socket>,
    buffer: Vec<u8>,
    ends: Vec<(usize, usize)>,
}

impl Sender {
    pub(super) fn new(connector: Connector, encoder: Encoder, report: Reporter) -> Sender {
        Sender {
            connector,
            encoder,
            report,
            socket: None,
            buffer: Vec::new(),
            ends: Vec::new(),
        }
    }

    pub(super) async fn send(&mut self, batch: &Batch) {
        self.buffer.clear();
        self.ends.clear();
        let ends = &mut self.ends;
        let encoded = self
            .encoder
            .encode_batch(batch, &mut self.buffer, |i, at| ends.push((i, at)));
        self.report.encoded(batch, &encoded);
        let buffer = std::mem::take(&mut self.buffer);
        let ends = std::mem::take(&mut self.ends);
        let mut start = 0;
        for (i, end) in &ends {
            let event = buffer.get(start..*end).unwrap_or_default();
            start = *end;
            match self.event(event).await {
                Ok(()) => self.report.sent(1, event.len()),
                Err(SendError::Invalid(reason)) => self.report.reject(batch, *i, "datagram_failed", reason),
                Err(SendError::Network(why)) if batch.finalizers().is_only_copy() => {
                    let reason = format!("cannot send to {}: {why}", self.connector);
                    self.report.reject(batch, *i, "datagram_failed", reason);
                }
                Err(SendError::Network(why)) => {
                    let peer = self.connector.to_string();
                    self.report
                        .drop_events(batch, 1, Delivery::Errored, "datagram_failed", || {
                            format!("cannot send an event of {} bytes to {peer}: {why}", event.len())
                        });
                }
            }
        }
        self.buffer = buffer;
        self.ends = ends;
    }

    async fn event(&mut self, event: &[u8]) -> Result<(), SendError> {
        let chunks = match (self.encoder.gelf_chunk_size(), &self.connector) {
            (Some(max), Connector::Udp { .. }) if event.len() > max => {
                gelf_chunks(event, max, rand::random()).map_err(|e| SendError::Invalid(e.to_string()))?
            }
            _ => return self.datagram(event).await,
        };
        for chunk in chunks {
            self.datagram(&chunk).await?;
        }
        Ok(())
    }

    /// Sends one datagram. Retries until a unix peer is available. A UDP error may stem from an earlier datagram, so it
    /// is retried only once.
    async fn datagram(&mut self, datagram: &[u8]) -> Result<(), SendError> {
        let mut backoff = RETRIES.backoff();
        let mut tries = 0;
        loop {
            let socket = match &self.socket {
                Some(s) => Ok(s),
                None => self.connector.connect().await.map(|s| &*self.socket.insert(s)),
            };
            let connected = socket.is_ok();
            let error = match socket {
                Ok(s) => match s.send(datagram).await {
                    Ok(_) => return Ok(()),
                    Err(e) => e,
                },
                Err(e) => e,
            };
            tries += 1;
            if error.raw_os_error() == Some(rustix::io::Errno::MSGSIZE.raw_os_error()) {
                return Err(SendError::Invalid(format!(
                    "datagram too long: {} bytes",
                    datagram.len()
                )));
            }
            let udp = matches!(self.connector, Connector::Udp { .. });
            if udp && connected {
                if tries >= 2 {
                    return Err(SendError::Network(error));
                }
                continue;
            }
            self.socket = None;
            let peer = self.connector.to_string();
            self.report.telemetry.error("connection_failed", "sending");
            self.report.log_limited("connect", Severity::Error, || {
                format!("cannot connect to {peer}: {error}; retrying, nothing is dropped")
            });
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

enum SendError {
    /// The event can never be sent.
    Invalid(String),
    Network(std::io::Error),
}
