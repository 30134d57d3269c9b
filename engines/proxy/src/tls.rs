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
use tokio_rustls::rustls::{
    self, ClientConfig, RootCertStore, ServerConfig,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier},
    sign::CertifiedKey,
};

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
    /// Protocols in order of preference.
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

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

pub(crate) fn certificates(path: &Path, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let error = |reason: String| TlsError::Read {
        what,
        path: path.to_owned(),
        reason,
    };
    let bytes = std::fs::read(path).map_err(|e| error(e.to_string()))?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(error("no certificate found".to_owned())),
        Err(e) => Err(error(e.to_string())),
    }
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_file(path).map_err(|e| TlsError::Read {
        what: "the key",
        path: path.to_owned(),
        reason: e.to_string(),
    })
}

fn roots(path: Option<&Path>) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    match path {
        Some(path) => {
            for c in certificates(path, "the CA file")? {
                roots.add(c).map_err(|e| TlsError::Authorities(e.to_string()))?;
            }
        }
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    Ok(roots)
}

impl ServerTls {
    fn load(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let unusable = |path: &Path| {
            let path = path.to_owned();
            move |e: rustls::Error| TlsError::Unusable {
                path,
                reason: e.to_string(),
            }
        };
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable(&self.certificate))?;
        let builder = match &self.client_ca {
            Some(ca) => {
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(Some(ca))?), provider());
                let verifier = match self.client_auth {
                    ClientAuth::Require => verifier,
                    ClientAuth::Request => verifier.allow_unauthenticated(),
                };
                let verifier = verifier.build().map_err(|e| TlsError::Authorities(e.to_string()))?;
                builder.with_client_cert_verifier(verifier)
            }
            None => builder.with_no_client_auth(),
        };
        let own = (&self.certificate, &self.key);
        let mut keys = Vec::new();
        for (path, its_key) in std::iter::once(own).chain(self.others.iter().map(|(c, k)| (c, k))) {
            let chain = certificates(path, "the certificate")?;
            let made = CertifiedKey::from_der(chain, key(its_key)?, &provider());
            keys.push(Arc::new(made.map_err(unusable(path))?));
        }
        let mut config = builder.with_cert_resolver(Arc::new(ByName(keys)));
        config.alpn_protocols = self.alpn.clone();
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
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| TlsError::Authorities(e.to_string()))?;
        let builder = match self.check {
            Check::Full => {
                let roots = Arc::new(roots(self.ca.as_deref())?);
                let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider())
                    .build()
                    .map_err(|e| TlsError::Authorities(e.to_string()))?;
                builder.with_webpki_verifier(verifier)
            }
            Check::None => builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(NoCertVerifier(provider()))),
        };
        match &self.identity {
            Some((chain, own)) => {
                let certificates = certificates(chain, "the certificate")?;
                builder
                    .with_client_auth_cert(certificates, key(own)?)
                    .map_err(|e| TlsError::Unusable {
                        path: chain.clone(),
                        reason: e.to_string(),
                    })
                    .map(Arc::new)
            }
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

#[derive(Debug)]
struct NoCertVerifier(Arc<CryptoProvider>);

impl ServerCertVerifier for NoCertVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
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
        let mut seen = self.seen.lock();
        if seen.0 == now {
            return None;
        }
        seen.0 = now;
        let result = load();
        seen.1 = result.as_ref().err().cloned();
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
