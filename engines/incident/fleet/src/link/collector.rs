//! The client of a collector.

use std::time::{Duration, Instant};

use qd_fleet_collector::{
    COMMAND,
    protocol::{MAX_MESSAGE_BYTES, Message, Request},
};
use qd_os::text::shell_quote;
use tokio::io::AsyncWriteExt;

use super::{Channel, ClockEstimate, HostError, Result, SETUP_TIMEOUT, within};
use crate::printable;

/// The time after which a collector that has not responded counts as lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The prefixes of the versions whose collectors are not used. They would misread some log queries.
pub(super) const UNSUPPORTED_SERIES: [&str; 2] = ["0.1.", "0.2."];

pub(crate) struct Collector {
    channel: Channel,
    pub(crate) version: String,
    pub(crate) clock: ClockEstimate,
}

fn encode(request: &Request) -> Result<Vec<u8>> {
    let line = serde_json::to_vec(request).map_err(|error| HostError::Request(error.to_string()))?;
    Ok([line, vec![b'\n']].concat())
}

impl Collector {
    /// Replaces the channel's shell by the collector, and measures the host's clock.
    pub(crate) async fn start(mut channel: Channel, program: &str) -> Result<Self> {
        channel
            .send(format!("exec {} {COMMAND} serve\n", shell_quote(program)).as_bytes())
            .await?;
        let mut collector = Self {
            channel,
            version: String::new(),
            clock: ClockEstimate::default(),
        };
        let Message::Hello { version } = within("the collector's start", SETUP_TIMEOUT, collector.read()).await? else {
            return Err(unexpected());
        };
        collector.version = printable(version.as_bytes());
        if UNSUPPORTED_SERIES.iter().any(|series| version.starts_with(series)) {
            return Err(HostError::Request(format!("unsupported version {}", collector.version)));
        }
        for _ in 0..3 {
            collector.call(&Request::Clock).await?;
        }
        Ok(collector)
    }

    /// Returns the next message that this version knows.
    async fn read(&mut self) -> Result<Message> {
        loop {
            let Some(line) = self.channel.read_line(MAX_MESSAGE_BYTES).await? else {
                return Err(self.channel.failure().await);
            };
            match serde_json::from_slice(&line) {
                Ok(Message::Unknown) => {}
                Ok(Message::Error { text }) => return Err(HostError::Request(printable(text.as_bytes()))),
                Ok(message) => return Ok(message),
                // A lost connection cuts the last line.
                Err(error) if error.is_eof() && !line.is_empty() => return Err(self.channel.failure().await),
                Err(_) => return Err(HostError::Request(format!("invalid message: {:.60}", printable(&line)))),
            }
        }
    }

    pub(crate) async fn receive(&mut self) -> Result<Message> {
        within("the collector", RESPONSE_TIMEOUT, self.read()).await
    }

    /// Sends a request that has one response. A time in it improves the estimate of the clock.
    pub(crate) async fn call(&mut self, request: &Request) -> Result<Message> {
        let (sent, started) = (crate::now(), Instant::now());
        self.channel.send(&encode(request)?).await?;
        let message = self.receive().await?;
        match &message {
            Message::Clock { time } => self.clock.add(sent, started.elapsed(), *time, Duration::ZERO),
            Message::Status(status) => self.clock.add(sent, started.elapsed(), status.time, Duration::ZERO),
            _ => {}
        }
        Ok(message)
    }

    /// Sends the last request. The collector is kept alive even while nobody receives its results.
    pub(crate) async fn stream(&mut self, request: &Request) -> Result<()> {
        self.channel.send(&encode(request)?).await?;
        let (stdin, keep_alive) = (self.channel.stdin.take(), encode(&Request::Clock)?);
        let Some(mut stdin) = stdin else { return Ok(()) };
        self.channel.tasks.spawn(async move {
            while stdin.write_all(&keep_alive).await.is_ok() {
                tokio::time::sleep(KEEP_ALIVE_INTERVAL).await;
            }
        });
        Ok(())
    }
}

pub(crate) fn unexpected() -> HostError {
    HostError::Request("the collector sent an unexpected message".to_owned())
}
