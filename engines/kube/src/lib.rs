//! The engine that shows the resources and events of a Kubernetes cluster.
