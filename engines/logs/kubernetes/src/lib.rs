//! The `kubernetes_logs` source.
