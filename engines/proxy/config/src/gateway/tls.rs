//! Translates mutual TLS: a Gateway's `tls`, and each BackendTLSPolicy.

use qd_tree::{ConfigError, Node, Spanned};
use serde::Deserialize;

use super::certificates::{Certificates, ObjectRef};
use super::mesh::Mesh;
use super::services::ServiceName;
use super::{Manifest, set, table, text};
use crate::CertificateFiles;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct GatewayTls {
    frontend: Frontend,
    backend: Backend,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Backend {
    client_certificate_ref: Option<ObjectRef>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Frontend {
    default: FrontendTls,
    per_port: Vec<PortTls>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PortTls {
    port: Spanned<u16>,
    tls: FrontendTls,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct FrontendTls {
    validation: Option<Spanned<ClientValidation>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ClientValidation {
    ca_certificate_refs: Vec<ObjectRef>,
    #[serde(default)]
    mode: Spanned<ValidationMode>,
}

#[derive(Default, Deserialize)]
enum ValidationMode {
    #[default]
    AllowValidOnly,
    AllowInsecureFallback,
}

/// The values of a listener's `tls.clientCa` and `tls.clientAuth`.
#[derive(PartialEq)]
pub(super) struct ClientCheck {
    pub(super) ca: String,
    pub(super) auth: &'static str,
}

impl GatewayTls {
    /// Fails unless each entry of `perPort` has its own port among `https_ports`. Otherwise a mistyped port would leave
    /// a listener open.
    pub(super) fn check_ports(&self, https_ports: &[u16]) -> Result<(), ConfigError> {
        let mut seen = Vec::new();
        for PortTls { port, .. } in &self.frontend.per_port {
            if seen.contains(&port.value) {
                return Err(ConfigError::new(format!("duplicate port {port} in `perPort`")).at(port.span));
            }
            if !https_ports.contains(&port.value) {
                return Err(
                    ConfigError::new(format!("the Gateway has no HTTPS listener on port {port}")).at(port.span),
                );
            }
            seen.push(port.value);
        }
        Ok(())
    }

    /// Returns the verification of clients on a port whose TLS the proxy terminates.
    pub(super) fn client_check(
        &self,
        port: u16,
        gateway: &Manifest,
        certificates: &Certificates,
        warnings: &mut Vec<ConfigError>,
    ) -> Result<Option<ClientCheck>, ConfigError> {
        let own = self.frontend.per_port.iter().find(|entry| entry.port.value == port);
        let Some(validation) = &own.map_or(&self.frontend.default, |entry| &entry.tls).validation else {
            return Ok(None);
        };
        let ca = certificates.ca(&validation.ca_certificate_refs, gateway.namespace(), validation.span)?;
        let auth = match validation.mode.value {
            ValidationMode::AllowValidOnly => "require",
            ValidationMode::AllowInsecureFallback => {
                let message = "`AllowInsecureFallback` admits clients without a certificate, but admitting those with \
                               an invalid one is unsupported";
                warnings.push(ConfigError::new(message).at(validation.mode.span));
                "request"
            }
        };
        Ok(Some(ClientCheck { ca, auth }))
    }

    pub(super) fn verifies_by_default(&self) -> bool {
        self.frontend.default.validation.is_some()
    }

    /// Returns the key pair that the Gateway presents to backends.
    pub(super) fn identity(
        &self,
        gateway: &Manifest,
        certificates: &Certificates,
    ) -> Result<Option<CertificateFiles>, ConfigError> {
        let Some(secret) = &self.backend.client_certificate_ref else {
            return Ok(None);
        };
        secret.expect_kind(&["Secret"])?;
        qd_tree::decode(certificates.key_pair(secret, gateway.namespace())?).map(Some)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct PolicySpec {
    target_refs: Vec<TargetRef>,
    validation: Spanned<ServerValidation>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TargetRef {
    #[serde(default, rename = "group")]
    _group: Option<String>,
    #[serde(default, rename = "kind")]
    _kind: Option<String>,
    name: Spanned<String>,
    #[serde(default)]
    section_name: Option<Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ServerValidation {
    #[serde(default)]
    ca_certificate_refs: Vec<ObjectRef>,
    #[serde(default, rename = "wellKnownCACertificates")]
    well_known: String,
    hostname: Spanned<crate::Hostname>,
    #[serde(default)]
    subject_alt_names: Spanned<Vec<Node>>,
}

/// A BackendTLSPolicy for one of its targets.
pub(super) struct BackendTls {
    pub(super) service: ServiceName,
    /// The only port that the policy covers, if it has a `sectionName`.
    pub(super) port: Option<i64>,
    /// The target's name in the manifest.
    pub(super) target: Spanned<String>,
    ca: Option<String>,
    hostname: String,
}

impl BackendTls {
    /// Adds a policy's targets to `all`, unless an earlier policy has them.
    pub(super) fn add(
        all: &mut Vec<BackendTls>,
        policy: &Manifest,
        certificates: &Certificates,
        mesh: &Mesh,
        warnings: &mut Vec<ConfigError>,
    ) -> Result<(), ConfigError> {
        let PolicySpec {
            target_refs,
            validation,
        } = qd_tree::decode(&policy.spec)?;
        let ca = match (
            validation.well_known.is_empty(),
            validation.ca_certificate_refs.is_empty(),
        ) {
            (true, false) => {
                Some(certificates.ca(&validation.ca_certificate_refs, policy.namespace(), validation.span)?)
            }
            (false, true) => None,
            _ => {
                let message = "invalid `validation`: expected either `caCertificateRefs` or `wellKnownCACertificates`";
                return Err(ConfigError::new(message).at(validation.span));
            }
        };
        let hostname = validation.verified_name(warnings)?;
        if target_refs.is_empty() {
            return Err(policy.finding("has no target"));
        }
        for TargetRef { name, section_name, .. } in target_refs {
            let service = ServiceName::new(&name, policy.namespace());
            let port = section_name.map(|section| {
                mesh.port(&service, &section).ok_or_else(|| {
                    let message =
                        format!("port `{section}` not found; add the manifest of Service `{name}` that has it");
                    ConfigError::new(message).at(section.span)
                })
            });
            let port = port.transpose()?;
            if let Some(first) = all.iter().find(|other| other.service == service && other.port == port) {
                let message = format!("{policy} is ignored for Service `{name}`, which already has a policy");
                let warning = ConfigError::new(message).at(name.span);
                warnings.push(warning.related("this one applies", first.target.span));
                continue;
            }
            all.push(BackendTls {
                service,
                port,
                target: name,
                ca: ca.clone(),
                hostname: hostname.clone(),
            });
        }
        Ok(())
    }

    /// Returns the `tls` of a cluster. It has no spans, so that equal settings compare equal.
    pub(super) fn cluster_tls(&self, identity: Option<&CertificateFiles>) -> Node {
        let mut tls = table([("serverName", text(&self.hostname, None))]);
        if let Some(ca) = &self.ca {
            set(&mut tls, "ca", text(ca, None));
        }
        if let Some(CertificateFiles { certificate, key }) = identity {
            set(&mut tls, "certificate", text(certificate.to_string_lossy(), None));
            set(&mut tls, "key", text(key.to_string_lossy(), None));
        }
        tls
    }
}

impl ServerValidation {
    /// Returns the name for SNI and verification. The proxy cannot verify another name than it sends, so it accepts
    /// `subjectAltNames` only where that admits no certificate that the list would reject.
    fn verified_name(&self, warnings: &mut Vec<ConfigError>) -> Result<String, ConfigError> {
        let hostname = self.hostname.to_string();
        if hostname.starts_with('*') {
            return Err(ConfigError::new("invalid `hostname`: expected no wildcard").at(self.hostname.span));
        }
        let is_hostname = |entry: &Node| {
            let value = |key| entry.get(key).and_then(Node::as_str);
            value("type") == Some("Hostname") && value("hostname") == Some(hostname.as_str())
        };
        let names = &self.subject_alt_names;
        if !names.iter().all(is_hostname) {
            let message = format!(
                "`subjectAltNames` other than the `hostname` are unsupported; only `{hostname}` can be verified"
            );
            let finding = ConfigError::new(message).at(names.span);
            if !names.iter().any(is_hostname) {
                return Err(finding);
            }
            warnings.push(finding);
        }
        Ok(hostname)
    }
}
