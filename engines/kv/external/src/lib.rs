//! The engines that attach to a running etcd, Redis or TiKV. Each shows it through `qd-kv-view`.

pub mod etcd;
pub mod redis;
#[cfg(test)]
mod tests;
pub mod tikv;
