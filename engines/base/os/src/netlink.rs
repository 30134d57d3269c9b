//! The one client for requests over netlink, as described in netlink(7).

use std::{ops::ControlFlow, os::fd::OwnedFd, time::Duration};

use rustix::{
    io::Errno,
    net::{self, AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt},
};

const HEADER_SIZE: usize = 16;
/// The kernel puts at most this much of a dump into one packet.
const BUFFER_SIZE: usize = 32 * 1024;
/// The kernel responds before `send` returns, so this only bounds a fault.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Removes `NLA_F_NESTED` and `NLA_F_NET_BYTEORDER` from an attribute's type.
const ATTRIBUTE_TYPE_MASK: u16 = 0x3fff;

/// The failure of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestError {
    /// The socket failed, or the response was invalid.
    Transport(Errno),
    /// The kernel responded with an error.
    Refused(Errno),
}

impl From<Errno> for RequestError {
    fn from(error: Errno) -> Self {
        Self::Transport(error)
    }
}

impl From<RequestError> for Errno {
    fn from(error: RequestError) -> Self {
        let (RequestError::Transport(errno) | RequestError::Refused(errno)) = error;
        errno
    }
}

/// A socket in the network namespace of the thread that opened it. Drop it after an error or an unfinished response.
#[derive(Debug)]
pub struct NetlinkSocket {
    socket: OwnedFd,
    buffer: Vec<u8>,
}

impl NetlinkSocket {
    /// Opens a socket of a netlink family (default: `NETLINK_ROUTE`).
    pub fn open(family: Option<Protocol>) -> Result<Self, Errno> {
        let socket = net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, family)?;
        sockopt::set_socket_timeout(&socket, sockopt::Timeout::Recv, Some(RECEIVE_TIMEOUT))?;
        Ok(Self {
            socket,
            buffer: vec![0; BUFFER_SIZE],
        })
    }

    /// Sends a request, and visits each payload of the response. Only `NLM_F_DUMP` or `NLM_F_ACK` gives that an end.
    #[inline]
    pub fn request(
        &mut self,
        kind: u16,
        flags: i32,
        payload: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), RequestError> {
        let length = (HEADER_SIZE + payload.len()) as u32;
        let flags = (flags | libc::NLM_F_REQUEST) as u16;
        let packet = [
            &length.to_ne_bytes()[..],
            &kind.to_ne_bytes(),
            &flags.to_ne_bytes(),
            &[0; 8],
            payload,
        ]
        .concat();
        net::send(&self.socket, &packet, SendFlags::empty())?;
        loop {
            let received = match net::recv(&self.socket, &mut self.buffer[..], RecvFlags::empty()) {
                Err(Errno::INTR) => continue,
                result => result?.0,
            };
            let mut rest = &self.buffer[..received];
            while let (Some(length), Some(kind)) = (u32_at(rest, 0), u16_at(rest, 4)) {
                let body = rest.get(HEADER_SIZE..length as usize).ok_or(Errno::PROTO)?;
                if matches!(i32::from(kind), libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                    return match u32_at(body, 0).unwrap_or(0).cast_signed() {
                        code @ -4095..0 => Err(RequestError::Refused(Errno::from_raw_os_error(-code))),
                        _ => Ok(()),
                    };
                }
                if visit(body).is_break() {
                    return Ok(());
                }
                rest = rest.get((length as usize).next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }

    /// Sends a request, and returns the first payload of the response, or `None` for a bare acknowledgement.
    pub fn request_one(mut self, kind: u16, flags: i32, payload: &[u8]) -> Result<Option<Vec<u8>>, RequestError> {
        let mut first = None;
        self.request(kind, flags, payload, &mut |body| {
            first = Some(body.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(first)
    }
}

/// Reads a field of a payload.
#[inline]
pub fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// Reads a field in host byte order.
#[inline]
pub fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes_at(bytes, offset).map(u16::from_ne_bytes)
}

/// Reads a field in host byte order.
#[inline]
pub fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes_at(bytes, offset).map(u32::from_ne_bytes)
}

/// Finds an attribute among those that start at `offset`.
#[inline]
pub fn attribute(bytes: &[u8], mut offset: usize, wanted: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16_at(bytes, offset)?);
        let value = bytes.get(offset + 4..offset + length)?;
        if u16_at(bytes, offset + 2)? & ATTRIBUTE_TYPE_MASK == wanted {
            return Some(value);
        }
        offset += length.next_multiple_of(4);
    }
}
