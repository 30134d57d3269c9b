//! Server and client TLS settings, with certificate reloading.
//!
//! Files are read when a plan is applied and checked every second. Invalid files are reported and the old ones kept.
//! Established connections are not affected.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use qd_tls::ServerVerifier;
use tokio_rustls::rustls::{
    self, ClientConfig, RootCertStore, ServerConfig,
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::{ClientHello, ParsedCertificate, ResolvesServerCert},
    sign::CertifiedKey,
};

/// The name of HTTP/3 in ALPN.
pub(crate) const H3_ALPN: &[u8] = b"h3";

/// A listener's TLS settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerTls {
    /// The chain, PEM.
    pub certificate: PathBuf,
    /// Its key, PEM.
    pub key: PathBuf,
    /// More chains and keys. The first that matches the SNI is used, else `certificate`.
    pub others: Vec<(PathBuf, PathBuf)>,
    /// CA certificates for clients. If set, clients are asked for a certificate.
    pub client_ca: Option<PathBuf>,
    /// Whether clients must have one, if they are asked.
    pub client_auth: ClientAuth,
    /// Protocols in order of preference. With `h3`, the listener also serves HTTP/3 on the UDP port of the same number.
    pub alpn: Vec<Vec<u8>>,
}

impl ServerTls {
    /// A chain and its key, for HTTP/2 and HTTP/1.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> ServerTls {
        ServerTls {
            certificate: certificate.into(),
            key: key.into(),
            others: Vec::new(),
            client_ca: None,
            client_auth: ClientAuth::Require,
            alpn: vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        }
    }
}

/// Upstream TLS settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientTls {
    /// CA certificates; default: the system's.
    pub ca: Option<PathBuf>,
    /// The name to verify; default: the endpoint's host.
    pub name: Option<String>,
    /// The client certificate chain and key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Whether the certificate is checked.
    pub check: Check,
}

/// Whether clients must have a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAuth {
    /// Reject clients without one.
    #[default]
    Require,
    /// Verify one if presented.
    Request,
}

/// Whether a server's certificate is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Check {
    /// Verify the chain and the name.
    #[default]
    Full,
    /// Accept any certificate.
    None,
}

/// A TLS set-up error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TlsError {
    /// A file can't be read.
    #[error("cannot read {what} `{}`: {reason}", path.display())]
    Read {
        /// The file's role.
        what: &'static str,
        /// Its path.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The certificate or key is invalid.
    #[error("invalid certificate `{}` or key: {reason}", path.display())]
    Unusable {
        /// The certificate's path.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
    /// The CA certificates are invalid.
    #[error("invalid CA certificates: {0}")]
    Authorities(String),
    /// The server name is invalid.
    #[error("invalid server name `{0}`")]
    Name(String),
}

fn unreadable(path: &Path, what: &'static str) -> impl FnOnce(qd_tls::SetupError) -> TlsError {
    move |e| TlsError::Read {
        what,
        path: path.to_owned(),
        reason: e.to_string(),
    }
}

fn unusable(path: &Path) -> impl FnOnce(rustls::Error) -> TlsError {
    move |e| TlsError::Unusable {
        path: path.to_owned(),
        reason: e.to_string(),
    }
}

fn invalid_ca(error: qd_tls::SetupError) -> TlsError {
    TlsError::Authorities(error.to_string())
}

pub(crate) fn certificates(path: &Path, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    qd_tls::read_certificates(path).map_err(unreadable(path, what))
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    qd_tls::read_key(path).map_err(unreadable(path, "the key"))
}

fn roots(path: Option<&Path>) -> Result<RootCertStore, TlsError> {
    let read = |path: &Path| match qd_proxy_config::inline_pem(path) {
        Some(pem) => qd_tls::parse_certificates(pem.as_bytes()).map_err(invalid_ca),
        None => certificates(path, "the CA file"),
    };
    let ca = path.map(read).transpose()?;
    qd_tls::roots(ca).map_err(invalid_ca)
}

impl ServerTls {
    fn load(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let clients = match (&self.client_ca, self.client_auth) {
            (None, _) => qd_tls::ClientAuth::Off,
            (Some(ca), ClientAuth::Require) => qd_tls::ClientAuth::Required(roots(Some(ca))?),
            (Some(ca), ClientAuth::Request) => qd_tls::ClientAuth::Optional(roots(Some(ca))?),
        };
        let builder = qd_tls::server_builder(clients).map_err(invalid_ca)?;
        let own = (&self.certificate, &self.key);
        let mut keys = Vec::new();
        for (path, its_key) in std::iter::once(own).chain(self.others.iter().map(|(c, k)| (c, k))) {
            let chain = certificates(path, "the certificate")?;
            let made = CertifiedKey::from_der(chain, key(its_key)?, &qd_tls::provider());
            keys.push(Arc::new(made.map_err(unusable(path))?));
        }
        let mut config = builder.with_cert_resolver(Arc::new(ByName(keys)));
        config.alpn_protocols = self.alpn.clone();
        config.alpn_protocols.retain(|name| name != H3_ALPN);
        Ok(Arc::new(config))
    }

    fn files(&self) -> Vec<PathBuf> {
        let mut files = vec![self.certificate.clone(), self.key.clone()];
        files.extend(self.others.iter().flat_map(|(c, k)| [c.clone(), k.clone()]));
        files.extend(self.client_ca.clone());
        files
    }
}

/// Selects the first certificate that matches the SNI and signature schemes, else the first.
#[derive(Debug)]
struct ByName(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().and_then(|n| ServerName::try_from(n).ok());
        let fits = |key: &&Arc<CertifiedKey>| {
            let leaf = key.end_entity_cert().ok();
            let leaf = leaf.and_then(|der| ParsedCertificate::try_from(der).ok());
            let named = name
                .as_ref()
                .zip(leaf)
                .is_some_and(|(n, c)| verify_server_name(&c, n).is_ok());
            named && key.key.choose_scheme(hello.signature_schemes()).is_some()
        };
        let found = match &self.0[..] {
            [only] => Some(only),
            all => all.iter().find(fits).or(all.first()),
        };
        found.cloned()
    }
}

impl ClientTls {
    pub(crate) fn load(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let strict = match self.check {
            Check::Full => Some(qd_tls::webpki_verifier(roots(self.ca.as_deref())?).map_err(invalid_ca)?),
            Check::None => None,
        };
        let verifier = ServerVerifier {
            strict,
            any_name: false,
            name: None,
        };
        let builder = qd_tls::client_builder().map_err(invalid_ca)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        match &self.identity {
            Some((chain, own)) => builder
                .with_client_auth_cert(certificates(chain, "the certificate")?, key(own)?)
                .map_err(unusable(chain))
                .map(Arc::new),
            None => Ok(Arc::new(builder.with_no_client_auth())),
        }
    }

    fn files(&self) -> Vec<PathBuf> {
        let mut files: Vec<PathBuf> = self.ca.iter().cloned().collect();
        if let Some((chain, key)) = &self.identity {
            files.extend([chain.clone(), key.clone()]);
        }
        files
    }

    pub(crate) fn server_name(&self, host: &str) -> Result<ServerName<'static>, TlsError> {
        let name = self.name.as_deref().unwrap_or(host);
        ServerName::try_from(name.to_owned()).map_err(|_| TlsError::Name(name.to_owned()))
    }
}

type Stamps = Vec<Option<(SystemTime, u64)>>;

fn stamps(files: &[PathBuf]) -> Stamps {
    let stamp = |p: &PathBuf| {
        let meta = std::fs::metadata(p).ok()?;
        Some((meta.modified().ok()?, meta.len()))
    };
    files.iter().map(stamp).collect()
}

/// A rustls configuration that is reloaded when its files change.
#[derive(Debug)]
pub(crate) struct Live<C> {
    current: ArcSwap<C>,
    files: Vec<PathBuf>,
    seen: Mutex<(Stamps, Option<TlsError>)>,
}

impl<C> Live<C> {
    fn new(config: Arc<C>, files: Vec<PathBuf>) -> Arc<Live<C>> {
        Arc::new(Live {
            current: ArcSwap::new(config),
            seen: Mutex::new((stamps(&files), None)),
            files,
        })
    }

    pub(crate) fn get(&self) -> Arc<C> {
        self.current.load_full()
    }

    /// Returns the last reload error.
    pub(crate) fn problem(&self) -> Option<TlsError> {
        self.seen.lock().1.clone()
    }

    fn look(&self, load: impl FnOnce() -> Result<Arc<C>, TlsError>) -> Option<Result<(), TlsError>> {
        let now = stamps(&self.files);
        if self.seen.lock().0 == now {
            return None;
        }
        // Snapshots take the lock too, so it is not held while the files are read.
        let result = load();
        *self.seen.lock() = (now, result.as_ref().err().cloned());
        Some(result.map(|c| self.current.store(c)))
    }
}

#[derive(Debug)]
pub(crate) struct Acceptor {
    plan: ServerTls,
    pub(crate) live: Arc<Live<ServerConfig>>,
}

impl Acceptor {
    pub(crate) fn new(plan: &ServerTls) -> Result<Acceptor, TlsError> {
        Ok(Acceptor {
            live: Live::new(plan.load()?, plan.files()),
            plan: plan.clone(),
        })
    }

    /// Reloads changed files. Returns `None` if nothing changed.
    pub(crate) fn look(&self) -> Option<Result<(), TlsError>> {
        self.live.look(|| self.plan.load())
    }
}

#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) plan: ClientTls,
    pub(crate) live: Arc<Live<ClientConfig>>,
}

impl Connector {
    /// Creates a connector for `name` from an existing configuration.
    pub(crate) fn of(name: &str, config: Arc<ClientConfig>) -> Connector {
        Connector {
            plan: ClientTls {
                name: Some(name.to_owned()),
                ..ClientTls::default()
            },
            live: Live::new(config, Vec::new()),
        }
    }

    pub(crate) fn new(plan: &ClientTls) -> Result<Connector, TlsError> {
        Ok(Connector {
            live: Live::new(plan.load()?, plan.files()),
            plan: plan.clone(),
        })
    }

    pub(crate) fn look(&self) -> Option<Result<(), TlsError>> {
        self.live.look(|| self.plan.load())
    }
}

/// Whether a host pattern matches, ignoring case.
pub(crate) fn host_fits(pattern: &str, host: &[u8]) -> bool {
    match pattern.strip_prefix('*') {
        Some("") => true,
        Some(suffix) => {
            host.len() > suffix.len()
                && host
                    .get(host.len() - suffix.len()..)
                    .is_some_and(|h| h.eq_ignore_ascii_case(suffix.as_bytes()))
        }
        None => host.eq_ignore_ascii_case(pattern.as_bytes()),
    }
}
