//! Completes a catalogue of services with the system's logs, and finds the service that a user names in it.

pub(crate) mod lookup;
pub(crate) mod system;
