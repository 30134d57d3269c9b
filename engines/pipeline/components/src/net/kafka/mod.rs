//! The connection to a Kafka cluster, shared by the source and the sink.

mod options;

use std::time::Duration;

use krafka::{Kafka, auth::AuthConfig};
use qd_pipeline_config::common::TlsConfig;
use qd_pipeline_model::BuildError;
use serde::Deserialize;

use crate::tls::ClientPem;

pub(crate) use options::Options;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_PORT: u16 = 9092;
const DEFAULT_SOCKET_TIMEOUT_MS: u32 = 60_000;

/// The `sasl` table.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SaslConfig {
    enabled: Option<bool>,
    username: Option<String>,
    password: Option<String>,
    mechanism: Option<String>,
}

/// The keys that source and sink have in common.
pub(crate) struct ConnectionConfig<'a> {
    pub bootstrap_servers: &'a str,
    pub sasl: Option<&'a SaslConfig>,
    pub tls: Option<&'a TlsConfig>,
    pub socket_timeout_ms: Option<u32>,
}

/// Validated settings from which connections are opened.
pub(crate) struct Connector {
    pub servers: String,
    pub request_timeout: Duration,
    pub creates_topics: bool,
    client_id: String,
    security: AuthConfig,
    metadata_max_age: Duration,
}

impl Connector {
    /// Reads the configuration, and takes the options that concern the connection.
    pub(crate) fn new(
        config: &ConnectionConfig<'_>,
        creates_topics: bool,
        options: &mut Options,
    ) -> Result<Connector, BuildError> {
        let socket_timeout = millis(config.socket_timeout_ms.unwrap_or(DEFAULT_SOCKET_TIMEOUT_MS));
        Ok(Connector {
            servers: servers(config.bootstrap_servers)?,
            request_timeout: options
                .millis(&["socket.timeout.ms", "request.timeout.ms"])?
                .unwrap_or(socket_timeout),
            creates_topics: options.flag("allow.auto.create.topics")?.unwrap_or(creates_topics),
            client_id: options.text(&["client.id"]).unwrap_or_else(|| "quarterdeck".to_owned()),
            security: security(config, options)?,
            metadata_max_age: options
                .millis(&["topic.metadata.refresh.interval.ms", "metadata.max.age.ms"])?
                .unwrap_or(Duration::from_secs(300)),
        })
    }

    pub(crate) async fn connect(&self) -> Result<Kafka, String> {
        crate::tls::install_default_provider();
        let builder = Kafka::builder(&self.servers)
            .client_id(&self.client_id)
            .security(self.security.clone())
            .request_timeout(self.request_timeout)
            .connect_timeout(CONNECT_TIMEOUT.min(self.request_timeout))
            .metadata_max_age(self.metadata_max_age)
            .allow_auto_create_topics(self.creates_topics);
        builder
            .connect()
            .await
            .map_err(|error| format!("cannot connect to {}: {error}", self.servers))
    }
}

pub(crate) fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

/// Checks a topic name against Kafka's rules.
pub(crate) fn check_topic(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=249).contains(&name.len()) && name.bytes().all(is_allowed) && !matches!(name, "." | "..") {
        return Ok(());
    }
    Err(format!(
        "invalid topic `{}`: expected 1-249 letters, digits, `.`, `_` or `-`",
        name.escape_debug()
    ))
}

/// Returns the list as `host:port,…`. As in librdkafka, an entry may have a protocol and may lack the port.
fn servers(list: &str) -> Result<String, BuildError> {
    let entries = list.split([',', ' ']).filter(|entry| !entry.is_empty());
    let addresses: Vec<String> = entries
        .map(|entry| entry.split_once("://").map_or(entry, |(_, address)| address))
        .map(|address| match address.rsplit_once(':') {
            Some((_, port)) if !port.ends_with(']') => address.to_owned(),
            _ => format!("{address}:{DEFAULT_PORT}"),
        })
        .collect();
    let has_port = |address: &String| {
        address
            .rsplit(':')
            .next()
            .is_some_and(|port| port.parse::<u16>().is_ok())
    };
    if addresses.is_empty() || !addresses.iter().all(has_port) {
        return Err(BuildError::at(
            "bootstrap_servers",
            format!("invalid server list `{list}`: expected host:port,…"),
        ));
    }
    Ok(addresses.join(","))
}

fn security(config: &ConnectionConfig<'_>, options: &mut Options) -> Result<AuthConfig, BuildError> {
    let (sasl, tls) = (
        config.sasl.cloned().unwrap_or_default(),
        config.tls.cloned().unwrap_or_default(),
    );
    let protocol = options.take_with(
        &["security.protocol"],
        "plaintext, ssl, sasl_plaintext or sasl_ssl",
        |value| {
            let value = value.to_ascii_lowercase();
            let is_known = ["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"].contains(&value.as_str());
            is_known.then(|| (value.starts_with("sasl"), value.ends_with("ssl")))
        },
    )?;
    let (has_sasl, has_tls) = protocol.unwrap_or((sasl.enabled == Some(true), tls.is_enabled()));
    let sasl = SaslConfig {
        enabled: Some(has_sasl),
        username: options.text(&["sasl.username"]).or(sasl.username),
        password: options.text(&["sasl.password"]).or(sasl.password),
        mechanism: options.text(&["sasl.mechanism", "sasl.mechanisms"]).or(sasl.mechanism),
    };
    let algorithm = options.text(&["ssl.endpoint.identification.algorithm"]);
    let mut file = |name: &str| {
        options
            .text(&[&format!("ssl.{name}.location"), &format!("ssl.{name}.pem")])
            .map(Into::into)
    };
    let tls = TlsConfig {
        ca_file: file("ca").or(tls.ca_file),
        crt_file: file("certificate").or(tls.crt_file),
        key_file: file("key").or(tls.key_file),
        key_pass: options.text(&["ssl.key.password"]).or(tls.key_pass),
        verify_certificate: options
            .flag("enable.ssl.certificate.verification")?
            .or(tls.verify_certificate),
        verify_hostname: algorithm.map(|name| name != "none").or(tls.verify_hostname),
        ..tls
    };
    let auth = if has_sasl {
        credentials(sasl)?
    } else {
        AuthConfig::plaintext()
    };
    Ok(if has_tls {
        auth.with_tls(encryption(&tls)?)
    } else {
        auth
    })
}

fn credentials(sasl: SaslConfig) -> Result<AuthConfig, BuildError> {
    let create = match sasl.mechanism.unwrap_or_default().to_ascii_uppercase().as_str() {
        "PLAIN" => AuthConfig::sasl_plain,
        "SCRAM-SHA-256" => AuthConfig::sasl_scram_sha256,
        "SCRAM-SHA-512" => AuthConfig::sasl_scram_sha512,
        other => {
            let message =
                format!("unsupported SASL mechanism `{other}`: expected PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512");
            return Err(BuildError::at("sasl.mechanism", message));
        }
    };
    match (sasl.username, sasl.password) {
        (Some(username), Some(password)) if !username.is_empty() && !password.is_empty() => {
            Ok(create(username, password))
        }
        _ => Err(BuildError::at("sasl", "SASL needs `sasl.username` and `sasl.password`")),
    }
}

fn encryption(options: &TlsConfig) -> Result<krafka::auth::TlsConfig, BuildError> {
    let pem = ClientPem::load(options)?;
    let mut tls = match (options.verify_certificate, options.verify_hostname, pem.roots) {
        (Some(false), ..) => krafka::auth::TlsConfig::insecure(),
        (_, Some(false), _) => {
            let message = "Kafka's client cannot skip only the check of the host name: set `tls.server_name` to the certificate's";
            return Err(BuildError::at("tls.verify_hostname", message));
        }
        (.., Some(roots)) => krafka::auth::TlsConfig::new().with_ca_cert_pem(roots),
        (.., None) => krafka::auth::TlsConfig::new().with_native_roots(),
    };
    if let Some((chain, key)) = pem.identity {
        tls = tls.with_client_cert_pem(chain, key.into_bytes());
    }
    if let Some(name) = &options.server_name {
        tls = tls.with_sni_hostname(name);
    }
    let protocols = options.alpn_protocols.iter().flatten();
    Ok(tls.with_alpn_protocols(protocols.map(|name| name.clone().into_bytes()).collect()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn server_lists_are_read_as_librdkafka_reads_them() {
        let list = super::servers("a, PLAINTEXT://b:1,[::1],[::1]:2").ok();
        assert_eq!(list.as_deref(), Some("a:9092,b:1,[::1]:9092,[::1]:2"));
        assert!(super::servers(" ").is_err() && super::servers("a:x").is_err());
    }
}
