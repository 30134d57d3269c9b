//! Discovered services.

use crate::Column;

#[rustfmt::skip]
pub(crate) const SERVICES: &[Column] = &[
    column!("name", "name", Name, "the program's name", |Service(s), _| s.name.as_deref()).width(15),
    column!("kind", "kind", Name, "http, database, etcd, containers and so on", |Service(s), _| s.kind.as_str())
        .width(11),
    column!("pid", "pid", Id, "the process ID", |Service(s), _| s.process.map(|id| id.pid)),
    column!("endpoint", "endpoint", Text, "where a client connects", |Service(s), _| s.endpoint.as_deref()).wide(),
    column!("listens", "", Text, "the addresses that it listens on",
        |Service(s), _| Some(s.addresses().join(" ")).filter(|text| !text.is_empty())),
];
