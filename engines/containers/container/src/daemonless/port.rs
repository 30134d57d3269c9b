//! Published ports: the values of `-p`.

use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::RangeInclusive,
};

use serde::{Deserialize, Serialize};

use crate::daemonless::{Config, Error};

/// Each port takes two of pasta's arguments.
const MAX_PORTS: usize = 4096;

/// The transport protocol of a [`PortMapping`]. Displays as `tcp` or `udp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// A port of the host that leads to a port of the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortMapping {
    /// The address on the host. Port 0 stands for a free one, which is chosen when the container is created.
    pub host: SocketAddr,
    /// The port in the container.
    pub container_port: u16,
    /// The protocol.
    pub protocol: Protocol,
}

impl PortMapping {
    /// Binds the host's address briefly, and returns it with the chosen port.
    pub(crate) fn probe(&self) -> Result<SocketAddr, Error> {
        let bound = match self.protocol {
            Protocol::Tcp => TcpListener::bind(self.host).and_then(|socket| socket.local_addr()),
            Protocol::Udp => UdpSocket::bind(self.host).and_then(|socket| socket.local_addr()),
        };
        bound.map_err(|error| {
            let advice = match error.kind() {
                io::ErrorKind::PermissionDenied => {
                    "; choose a higher port, or lower the sysctl net.ipv4.ip_unprivileged_port_start"
                }
                _ => "",
            };
            Error::run(format!(
                "cannot publish {}/{}: {error}{advice}",
                self.host, self.protocol
            ))
        })
    }

    /// Returns whether both need the same port of the host. pasta cannot forward one port for two addresses.
    fn conflicts_with(&self, other: &Self) -> bool {
        self.host.port() != 0 && (self.host.port(), self.protocol) == (other.host.port(), other.protocol)
    }
}

impl Config {
    /// Adds the value of Docker's `-p`: `[[ADDRESS:][HOST_PORT]:]PORT[/tcp|/udp]`, where ports may be ranges.
    ///
    /// The default address is 127.0.0.1.
    ///
    /// # Errors
    /// When the text is invalid, or its port of the host is already published.
    pub fn publish(&mut self, text: &str) -> Result<(), Error> {
        let invalid = |reason: &str| Error::Invalid(format!("invalid published port `{text}`: {reason}"));
        let mappings = parse(text).map_err(invalid)?;
        if self.ports.len() + mappings.len() > MAX_PORTS {
            return Err(invalid(&format!("a container can publish {MAX_PORTS} ports")));
        }
        for mapping in mappings {
            if self.ports.iter().any(|earlier| earlier.conflicts_with(&mapping)) {
                return Err(invalid("a port of the host can be published only once"));
            }
            self.ports.push(mapping);
        }
        Ok(())
    }
}

fn parse(text: &str) -> Result<Vec<PortMapping>, &'static str> {
    let (addresses, protocol) = match text.rsplit_once('/') {
        None => (text, Protocol::Tcp),
        Some((addresses, "tcp")) => (addresses, Protocol::Tcp),
        Some((addresses, "udp")) => (addresses, Protocol::Udp),
        Some(_) => return Err("expected the protocol tcp or udp"),
    };
    let mut parts = addresses.rsplitn(3, ':');
    let container_ports = parse_range(parts.next().unwrap_or_default())?;
    let host_ports = match parts.next() {
        None | Some("" | "0") => vec![0; container_ports.len()],
        Some(range) => parse_range(range)?.collect(),
    };
    let address = match parts.next() {
        None => IpAddr::from(Ipv4Addr::LOCALHOST),
        Some(address) => {
            let parsed = address.trim_start_matches('[').trim_end_matches(']').parse();
            parsed.map_err(|_| "expected an IP address before the host's port")?
        }
    };
    if host_ports.len() != container_ports.len() {
        return Err("both ranges must have the same length");
    }
    let pairs = host_ports.into_iter().zip(container_ports);
    Ok(Vec::from_iter(pairs.map(|(host_port, container_port)| PortMapping {
        host: SocketAddr::new(address, host_port),
        container_port,
        protocol,
    })))
}

fn parse_range(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("expected [[ADDRESS:]HOST_PORT:]PORT[/udp], with ports of 1-65535"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn publish(texts: &str) -> Result<String, Error> {
        let mut config = Config::default();
        texts.split(' ').try_for_each(|text| config.publish(text))?;
        let describe = |port: &PortMapping| format!("{}>{}/{}", port.host, port.container_port, port.protocol);
        Ok(Vec::from_iter(config.ports.iter().map(describe)).join(" "))
    }

    #[test]
    fn ports_bind_loopback_unless_an_address_is_named() {
        for (texts, expected) in [
            ("8080:80", "127.0.0.1:8080>80/tcp"),
            ("80 81", "127.0.0.1:0>80/tcp 127.0.0.1:0>81/tcp"),
            ("0.0.0.0::80", "0.0.0.0:0>80/tcp"),
            ("[::1]:53:54/udp 53:54", "[::1]:53>54/udp 127.0.0.1:53>54/tcp"),
            ("10.0.0.1:7-8:1-2/tcp", "10.0.0.1:7>1/tcp 10.0.0.1:8>2/tcp"),
        ] {
            assert_eq!(publish(texts).unwrap(), expected);
        }
    }

    #[test]
    fn invalid_and_repeated_ports_are_refused() {
        for texts in "|0|80:|1:65536|1:2/sctp|web:1:2|:1:2|1-2:3|2-1|1:2 0.0.0.0:1:3|1-9999:1-9999".split('|') {
            assert!(matches!(publish(texts), Err(Error::Invalid(_))), "{texts}");
        }
    }
}
