//! TLS for both ends, from PEM files that may be replaced while the program runs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::dial::{SetupError, Stream};

/// How long a client may take for the handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);

/// Files by which both ends know each other, as etcdctl takes them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tls {
    /// Authorities that are trusted, PEM; the system's if absent.
    pub ca: Option<PathBuf>,
    /// Our own certificate and its key, PEM.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The name that servers must have; the endpoint's host if absent.
    pub name: Option<String>,
}

fn unusable<E: ToString>(path: &Path) -> impl Fn(E) -> SetupError {
    move |e| SetupError::File {
        path: path.to_owned(),
        reason: e.to_string(),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SetupError> {
    let found = CertificateDer::pem_file_iter(path).map_err(unusable(path))?;
    let all: Vec<_> = found.collect::<Result<_, _>>().map_err(unusable(path))?;
    if all.is_empty() {
        return Err(unusable(path)("there is no certificate in it"));
    }
    Ok(all)
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, SetupError> {
    PrivateKeyDer::from_pem_file(path).map_err(unusable(path))
}

fn roots(tls: &Tls) -> Result<RootCertStore, SetupError> {
    let mut roots = RootCertStore::empty();
    match &tls.ca {
        Some(path) => {
            for certificate in certificates(path)? {
                roots.add(certificate).map_err(unusable(path))?;
            }
        }
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    Ok(roots)
}

pub(crate) fn client_config(tls: &Tls) -> Result<ClientConfig, SetupError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(unusable(Path::new("TLS")))?
        .with_root_certificates(roots(tls)?);
    match &tls.identity {
        Some((chain, key)) => builder
            .with_client_auth_cert(certificates(chain)?, private_key(key)?)
            .map_err(unusable(chain)),
        None => Ok(builder.with_no_client_auth()),
    }
}

fn server_config(tls: &Tls) -> Result<ServerConfig, SetupError> {
    let (chain, key) = tls.identity.as_ref().ok_or(SetupError::NoIdentity)?;
    let provider = Arc::new(ring::default_provider());
    let clients = match &tls.ca {
        Some(ca) => WebPkiClientVerifier::builder_with_provider(Arc::new(roots(tls)?), Arc::clone(&provider))
            .build()
            .map_err(unusable(ca))?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable(chain))?
        .with_client_cert_verifier(clients)
        .with_single_cert(certificates(chain)?, private_key(key)?)
        .map_err(unusable(chain))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

type Modified = Vec<Option<SystemTime>>;

/// A configuration that follows its files.
#[derive(Debug)]
pub(crate) struct Reloading<T> {
    files: Tls,
    build: fn(&Tls) -> Result<T, SetupError>,
    last: Mutex<Option<(Modified, Arc<T>)>>,
}

impl<T> Reloading<T> {
    pub(crate) fn new(files: Tls, build: fn(&Tls) -> Result<T, SetupError>) -> Self {
        Self {
            files,
            build,
            last: Mutex::default(),
        }
    }

    pub(crate) const fn files(&self) -> &Tls {
        &self.files
    }

    /// The newest that could be built: in the middle of a rotation, certificate and key do not match.
    pub(crate) fn get(&self) -> Result<Arc<T>, SetupError> {
        let paths = self
            .files
            .identity
            .iter()
            .flat_map(|(chain, key)| [chain, key])
            .chain(&self.files.ca);
        let modified: Modified = paths.map(|p| p.metadata().ok()?.modified().ok()).collect();
        let mut last = self.last.lock();
        if let Some((_, config)) = last.as_ref().filter(|(was, _)| *was == modified) {
            return Ok(Arc::clone(config));
        }
        match (self.build)(&self.files) {
            Ok(config) => Ok(Arc::clone(&last.insert((modified, Arc::new(config))).1)),
            Err(e) => last.as_ref().map(|(_, config)| Arc::clone(config)).ok_or(e),
        }
    }
}

/// A server's end. With an authority configured, only clients with a certificate of it are let in.
#[derive(Debug)]
pub struct Acceptor(Reloading<ServerConfig>);

impl Acceptor {
    /// Reads the files; they are read again for a new connection whenever they have changed.
    ///
    /// # Errors
    /// When one cannot be used, or there is no identity.
    pub fn new(tls: &Tls) -> Result<Self, SetupError> {
        let config = Reloading::new(tls.clone(), server_config);
        config.get()?;
        Ok(Self(config))
    }

    /// Shakes hands.
    ///
    /// # Errors
    /// When the client is refused, or takes more than ten seconds.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let acceptor = TlsAcceptor::from(self.0.get().map_err(io::Error::other)?);
        Ok(Box::new(
            tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)).await??,
        ))
    }
}
