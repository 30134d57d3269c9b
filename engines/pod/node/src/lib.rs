//! A Kubernetes node that runs WASI pods.
