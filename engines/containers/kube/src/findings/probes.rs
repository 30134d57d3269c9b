//! Explains a failing probe by its container's log. It does no I/O.

use std::{net::SocketAddr, time::Duration};

use qd_core::HumanDuration;
use qd_diagnosis::text;

use super::{
    causes::Cause,
    reasons::{LogTail, Reason},
    text::list,
};

/// The way in which a probe fails.
#[derive(Clone, Default)]
pub(super) struct ProbeFailure {
    /// The requested path, without its query.
    pub(super) path: String,
    pub(super) status: Option<u16>,
    /// The port, if it refuses connections.
    pub(super) refusing_port: Option<u32>,
    /// Whether the container declares only other ports.
    pub(super) is_misdirected: bool,
    /// The time after its start at which the kubelet kills a container that has not passed the probe.
    pub(super) start_limit: Option<Duration>,
}

impl ProbeFailure {
    /// Returns the addresses of a program that listens, but not where the probe connects.
    fn other_addresses(&self, tail: &LogTail) -> Option<String> {
        let port = self.refusing_port?;
        let is_probed = |address: &SocketAddr| u32::from(address.port()) == port && !address.ip().is_loopback();
        if tail.addresses.is_empty() || tail.addresses.iter().any(is_probed) {
            return None;
        }
        let mut addresses = Vec::from_iter(tail.addresses.iter().map(SocketAddr::to_string));
        addresses.dedup();
        Some(format!(
            "it listens on {}, but the probe connects to port {port} of the pod's address",
            list(&addresses)
        ))
    }

    fn reason(&self, tail: &LogTail) -> Option<Reason> {
        if self.is_misdirected {
            return None;
        }
        // A program that refuses the request runs well, whatever it has logged once.
        let is_refusal = matches!(self.status, Some(400..=499));
        let once = || tail.last_error().filter(|_| !is_refusal);
        tail.recurring_reason(&self.path).or_else(once)
    }

    /// Adds the line or the setting that explains the failure to its cause.
    pub(super) fn explain(&self, tail: &LogTail, cause: &mut Cause<'_>) {
        if let Some(remark) = self.other_addresses(tail) {
            // A program may open its port for metrics, and then wait for a dependency before it opens the probed one.
            let is_probed_port = |address: &SocketAddr| Some(u32::from(address.port())) == self.refusing_port;
            if !tail.addresses.iter().any(is_probed_port) {
                cause.reason = self.reason(tail).filter(|reason| !reason.is_guess);
            }
            cause.remark = Some(remark);
            cause.hint = Some(text!(
                "Give the probe the program's port, or let the program listen on that port of 0.0.0.0."
            ));
            return;
        }
        cause.reason = self.reason(tail);
        let is_starting = self.refusing_port.is_some() && !self.is_misdirected && !tail.has_served;
        if let Some(limit) = self.start_limit.filter(|_| is_starting && cause.reason.is_none()) {
            cause.remark = Some(format!(
                "it probably needs more than the {} that the probe allows for its start",
                HumanDuration(limit)
            ));
            cause.hint = Some(text!("Add a `startupProbe`, or raise its `failureThreshold`."));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_probe_is_compared_with_the_announced_addresses() {
        let failure = ProbeFailure {
            refusing_port: Some(80),
            start_limit: Some(Duration::from_secs(9)),
            ..ProbeFailure::default()
        };
        for (log, expected) in [
            ("listening on 127.0.0.1:80\n", "it listens on 127.0.0.1:80"),
            ("listening on 0.0.0.0:81\n", "it listens on 0.0.0.0:81"),
            ("listening on 0.0.0.0:80\n", ""),
            ("loading the index\n", "it probably needs more than the 9"),
        ] {
            let mut cause = Cause::default();
            failure.explain(&LogTail::parse(log, None), &mut cause);
            let remark = cause.remark.unwrap_or_default();
            assert!(remark.starts_with(expected), "{remark}");
            assert_eq!(remark.is_empty(), expected.is_empty());
        }
    }

    #[test]
    fn another_open_port_does_not_hide_a_recurring_error() {
        let failure = ProbeFailure {
            refusing_port: Some(80),
            ..ProbeFailure::default()
        };
        let error = "cannot reach the store: connection refused\n";
        let log = format!("listening on 0.0.0.0:81\n{}", error.repeat(3));
        let mut cause = Cause::default();
        failure.explain(&LogTail::parse(&log, None), &mut cause);
        assert!(cause.reason.unwrap().message.text.contains("cannot reach the store"));
    }
}
