//! Compares the addresses in logs, settings and sockets.

use qd_diagnosis::Endpoint;

/// Compares addresses without their namespaces, which a log does not give.
pub(crate) fn is_same_address(a: &Endpoint, b: &Endpoint) -> bool {
    match (a, b) {
        (Endpoint::Tcp(a, _), Endpoint::Tcp(b, _)) => {
            (a.ip().to_canonical(), a.port()) == (b.ip().to_canonical(), b.port())
        }
        _ => a == b,
    }
}
