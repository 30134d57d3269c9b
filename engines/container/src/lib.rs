//! The engine that lists and controls Docker, Podman and local containers.
