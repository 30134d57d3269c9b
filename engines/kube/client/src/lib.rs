//! The Kubernetes API client: kubeconfig, errors, watches and log streams.
