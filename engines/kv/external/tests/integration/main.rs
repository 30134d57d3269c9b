//! The integration tests of `qd-kv-external`.

mod etcd;
