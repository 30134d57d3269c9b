//! Safe defaults at the boundary to the operating system, shared by the engines and the application.

pub mod access;
pub mod handover;
mod peer;
pub mod input;
pub mod private;
pub mod socket;
pub mod text;
