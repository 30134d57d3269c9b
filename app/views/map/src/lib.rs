//! The map of who calls whom. It lays out, draws and selects nodes, and knows neither machines nor clusters.
//!
//! A front describes its services as a [`Graph`](qd_services::map::Graph), and shows it with a [`ServiceMap`] in a custom tab.

mod draw;
mod health;
mod label;
mod layout;
#[cfg(test)]
mod tests;
mod tree;
mod widget;

pub use label::percent;
pub use widget::{Direction, ServiceMap};
