//! Turns turbo.json and its workspaces into an action graph.
//!
//! [`Repository::open`] reads the configuration, and [`Repository::plan`] returns the actions for a [`Request`]. A root
//! turbo.json with `tasks` gets the rules of turbo 2, and one with `pipeline` those of turbo 1. Nothing here reads the
//! environment or the working directory of the process, or writes a file.

mod api;
mod config;
mod dry;
mod env;
mod files;
mod filter;
mod git;
mod lockfile;
mod plan;
mod remote;
mod repository;
mod semver;
mod source;
mod tasks;
mod workspace;

pub use api::{EnvMode, Environment, Error, LocalCacheSettings, Plan, RemoteCacheSettings, Request, RunnableTask};
pub use repository::{Repository, find_root};
