//! Safe defaults at the boundary to the operating system, shared by the engines and the application.

pub mod private;
pub mod socket;
pub mod text;
