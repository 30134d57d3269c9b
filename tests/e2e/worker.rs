//! `qd worker`, and Workers behind the proxy.
