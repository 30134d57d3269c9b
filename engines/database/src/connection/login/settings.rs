//! Named settings from a URL, variables or a file, which are removed as they are applied.

use std::{collections::BTreeMap, num::NonZeroU16, time::Duration};

use super::{Environment, LoginError};
use crate::connection::tls::TlsMode;

#[derive(Clone)]
pub(super) struct Setting {
    pub(super) value: String,
    /// The name and place for an error, such as `PGPORT` or `port in the URL`.
    pub(super) label: String,
}

impl Setting {
    pub(super) fn invalid(&self, expected: &'static str) -> LoginError {
        LoginError::Invalid {
            setting: self.label.clone(),
            expected,
        }
    }

    pub(super) fn unsupported(&self) -> LoginError {
        LoginError::Unsupported(self.label.clone())
    }
}

#[derive(Clone, Default)]
pub(super) struct Settings(BTreeMap<String, Setting>);

impl Settings {
    /// Reads the variables in `names`, which pairs each setting with its variable.
    pub(super) fn from_variables<'a>(
        names: impl IntoIterator<Item = (&'a str, &'a str)>,
        environment: &dyn Environment,
    ) -> Self {
        let mut settings = Self::default();
        for (name, variable) in names {
            if let Some(value) = environment.variable(variable) {
                settings.set(name, value, variable.to_owned());
            }
        }
        settings
    }

    /// Replaces a setting. An empty value removes it.
    pub(super) fn set(&mut self, name: &str, value: String, label: String) {
        if value.is_empty() {
            self.0.remove(name);
        } else {
            self.0.insert(name.to_owned(), Setting { value, label });
        }
    }

    /// Adds those of `defaults` that are not set.
    pub(super) fn complete(&mut self, defaults: Self) {
        for (name, setting) in defaults.0 {
            self.0.entry(name).or_insert(setting);
        }
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| is_kept(name));
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        Some(&self.0.get(name)?.value)
    }

    pub(super) fn take(&mut self, name: &str) -> Option<Setting> {
        self.0.remove(name)
    }

    pub(super) fn take_text(&mut self, name: &str) -> Option<String> {
        Some(self.take(name)?.value)
    }

    /// Removes a setting and parses its value. `expected` describes the valid values.
    pub(super) fn take_with<T>(
        &mut self,
        name: &str,
        expected: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, LoginError> {
        let parsed = self
            .take(name)
            .map(|setting| parse(&setting.value).ok_or_else(|| setting.invalid(expected)));
        parsed.transpose()
    }

    pub(super) fn take_host(&mut self) -> Result<Option<String>, LoginError> {
        self.take_with("host", "one host; lists are unsupported", |host| {
            (!host.contains(',')).then(|| host.to_owned())
        })
    }

    pub(super) fn take_port(&mut self) -> Result<Option<u16>, LoginError> {
        self.take_with("port", "1-65535", |port| port.parse().ok().map(NonZeroU16::get))
    }

    pub(super) fn take_flag(&mut self, name: &str) -> Result<Option<bool>, LoginError> {
        self.take_with(name, "true or false", |flag| match flag.to_ascii_lowercase().as_str() {
            "1" | "on" | "true" => Some(true),
            "0" | "off" | "false" => Some(false),
            _ => None,
        })
    }

    pub(super) fn take_tls_mode(&mut self, name: &str, expected: &'static str) -> Result<Option<TlsMode>, LoginError> {
        self.take_with(name, expected, TlsMode::parse)
    }

    /// Removes a number of seconds. To the clients 0 means no limit, and qd then keeps its own.
    pub(super) fn take_timeout(&mut self, name: &str) -> Result<Option<Duration>, LoginError> {
        let seconds = self.take_with(name, "a number of seconds", |seconds| seconds.parse::<u32>().ok())?;
        let seconds = seconds.filter(|seconds| *seconds > 0);
        Ok(seconds.map(|seconds| Duration::from_secs(seconds.into())))
    }

    /// Fails if a setting has not been applied.
    pub(super) fn finish(self) -> Result<(), LoginError> {
        self.0.values().next().map_or(Ok(()), |left| Err(left.unsupported()))
    }
}
