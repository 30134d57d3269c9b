//! Deprecated names of renamed items.
#![allow(missing_docs)]

#[deprecated(note = "renamed to `UpstreamProtocol`")]
pub type Speaks = crate::UpstreamProtocol;
#[deprecated(note = "renamed to `RouteMatch`")]
pub type Found = crate::RouteMatch;
#[deprecated(note = "renamed to `RouterRule`")]
pub type Served<'a> = crate::RouterRule<'a>;
#[deprecated(note = "renamed to `LoadError`")]
pub type Failed = crate::LoadError;
#[deprecated(note = "renamed to `LoadedConfig`")]
pub type Loaded = crate::LoadedConfig;
#[deprecated(note = "renamed to `ShortConfig`")]
pub type Short = crate::ShortConfig;
