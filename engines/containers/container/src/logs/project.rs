//! The logs of a Compose project, whose containers come and go.

use std::{fmt, str::FromStr};

use futures::FutureExt;

use super::{LogLocation, SCHEME};
use crate::{ClientSet, Container, Endpoint, Error, client::is_valid_key};

/// No container's name has a colon.
const PREFIX: &str = "project:";

/// The location of a project's logs: `container://project:NAME[?endpoint=ENDPOINT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProjectLocation {
    name: String,
    endpoint: Option<Endpoint>,
}

/// Returns whether text is a project's name, or `NAMESPACE/POD`.
fn is_project_name(name: &str) -> bool {
    name.split('/').count() <= 2 && name.split('/').all(is_valid_key)
}

impl ProjectLocation {
    /// Returns the location of a container's project. A label can hold any text, so not every project has one.
    #[must_use]
    pub fn new(member: &Container) -> Option<Self> {
        Some(Self {
            name: member.project.clone().filter(|name| is_project_name(name))?,
            endpoint: Some(member.endpoint.clone()),
        })
    }

    /// Returns whether a location is meant as a project's.
    #[must_use]
    pub fn is_project(location: &str) -> bool {
        (location.strip_prefix(SCHEME)).is_some_and(|rest| rest.starts_with(PREFIX))
    }

    /// Returns the project's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Connects to its endpoint, or else to those that the settings select.
    pub async fn connect(&self) -> Result<ClientSet, Error> {
        let endpoint = self.endpoint.as_ref().map(ToString::to_string);
        ClientSet::connect(endpoint).boxed().await
    }

    /// Returns this location with the one endpoint that has the project.
    pub async fn resolve(&self, clients: &ClientSet) -> Result<Self, Error> {
        let members = self.members(clients).await?;
        let mut endpoints = Vec::from_iter(members.into_iter().filter_map(|member| member.endpoint));
        endpoints.dedup();
        match &endpoints[..] {
            [] => Err(Error::NotFound(format!("{PREFIX}{}", self.name))),
            [endpoint] => Ok(Self {
                name: self.name.clone(),
                endpoint: Some(endpoint.clone()),
            }),
            _ => {
                let list = Vec::from_iter(endpoints.iter().map(ToString::to_string)).join(", ");
                let message = format!("project `{}` is ambiguous: {list}; name the endpoint", self.name);
                Err(Error::Invalid(message))
            }
        }
    }

    /// Lists the logs of the containers that the project has now, with one request to each endpoint.
    pub async fn members(&self, clients: &ClientSet) -> Result<Vec<LogLocation>, Error> {
        let mut members = Vec::new();
        for client in &clients.clients {
            let mut containers = client.list_summaries().boxed().await?;
            containers.retain(|container| container.project.as_ref() == Some(&self.name));
            containers.sort_by(|a, b| a.name.cmp(&b.name));
            members.extend(containers.iter().map(|container| LogLocation::new(container)));
        }
        match clients.errors.first() {
            // The project may be at the endpoint that did not answer.
            Some(error) if members.is_empty() => Err(Error::Protocol(error.to_string())),
            _ => Ok(members),
        }
    }
}

impl FromStr for ProjectLocation {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let rest = text.strip_prefix(SCHEME).and_then(|rest| rest.strip_prefix(PREFIX));
        let rest = rest.unwrap_or_default();
        let parts = rest.split_once("?endpoint=");
        let name = parts.map_or(rest, |(name, _)| name);
        if !is_project_name(name) {
            let message = format!("invalid location `{text}`: expected {SCHEME}{PREFIX}NAME[?endpoint=ENDPOINT]");
            return Err(Error::Invalid(message));
        }
        Ok(Self {
            name: name.to_owned(),
            endpoint: parts.map(|(_, endpoint)| endpoint.parse()).transpose()?,
        })
    }
}

impl fmt::Display for ProjectLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{PREFIX}{}", self.name)?;
        (self.endpoint.iter()).try_for_each(|endpoint| write!(f, "?endpoint={endpoint}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_prints_as_it_was_written() {
        for text in [
            "container://project:shop",
            "container://project:default/web-0",
            "container://project:shop?endpoint=unix:///run/docker.sock",
        ] {
            assert!(ProjectLocation::is_project(text));
            assert_eq!(text.parse::<ProjectLocation>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_container_named_project_is_no_project() {
        assert!(!ProjectLocation::is_project("container://project"));
        for text in ["container://project:", "container://project:a b", "container://shop"] {
            assert!(text.parse::<ProjectLocation>().is_err(), "{text}");
        }
    }
}
