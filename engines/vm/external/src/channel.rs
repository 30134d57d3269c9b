//! The addresses of a guest's monitors and serial port.

use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Socket {
    /// The path, as the process has bound it.
    Unix(String),
    Tcp(u16),
}

impl fmt::Display for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => f.write_str(path),
            Self::Tcp(port) => write!(f, "TCP port {port}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Monitor {
    pub(crate) socket: Socket,
    /// Whether it speaks QMP rather than the human monitor's commands.
    pub(crate) is_qmp: bool,
}

/// The host's end of a serial port.
#[derive(Debug, Clone)]
pub(crate) enum Serial {
    /// A pseudo-terminal that libvirt gives to one client at a time.
    Libvirt {
        path: Option<String>,
        alias: Option<String>,
    },
    /// A pseudo-terminal, by the label of QEMU's character device.
    Pty(String),
    Socket {
        socket: Socket,
        is_telnet: bool,
    },
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Libvirt { path: Some(path), .. } => f.write_str(path),
            Self::Libvirt { .. } | Self::Pty(_) => f.write_str("pty"),
            Self::Socket { socket, .. } => write!(f, "{socket}"),
        }
    }
}
