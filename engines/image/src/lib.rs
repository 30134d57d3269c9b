//! The store of OCI images: pulls, verifies and unpacks them.
