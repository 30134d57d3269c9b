//! TLS for both ends, from PEM files that may be replaced while the program runs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use qd_tls::{ClientAuth, read_certificates, read_key};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::dial::{SetupError, Stream};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// TLS files and options, as in etcdctl.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tls {
    /// The trusted CA certificates in PEM (default: the system's).
    pub ca: Option<PathBuf>,
    /// Our own certificate and its key, PEM.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The expected server name (default: the endpoint's host).
    pub name: Option<String>,
}

fn unusable<E: ToString>(path: &Path) -> impl Fn(E) -> SetupError {
    move |e| SetupError::File {
        path: path.to_owned(),
        reason: e.to_string(),
    }
}

fn roots(tls: &Tls) -> Result<RootCertStore, SetupError> {
    let ca = tls.ca.as_deref().map(read_certificates).transpose();
    ca.and_then(qd_tls::roots)
        .map_err(unusable(tls.ca.as_deref().unwrap_or(Path::new("TLS"))))
}

pub(crate) fn client_config(tls: &Tls) -> Result<ClientConfig, SetupError> {
    let builder = qd_tls::client_builder().map_err(unusable(Path::new("TLS")))?;
    let builder = builder.with_root_certificates(roots(tls)?);
    let Some((chain, key)) = &tls.identity else {
        return Ok(builder.with_no_client_auth());
    };
    let certificates = read_certificates(chain).map_err(unusable(chain))?;
    let key = read_key(key).map_err(unusable(key))?;
    builder
        .with_client_auth_cert(certificates, key)
        .map_err(unusable(chain))
}

fn server_config(tls: &Tls) -> Result<ServerConfig, SetupError> {
    let (chain, key) = tls.identity.as_ref().ok_or(SetupError::NoIdentity)?;
    let clients = match &tls.ca {
        Some(_) => ClientAuth::Required(roots(tls)?),
        None => ClientAuth::Off,
    };
    let builder = qd_tls::server_builder(clients).map_err(unusable(tls.ca.as_ref().unwrap_or(chain)))?;
    let certificates = read_certificates(chain).map_err(unusable(chain))?;
    let key = read_key(key).map_err(unusable(key))?;
    let mut config = builder.with_single_cert(certificates, key).map_err(unusable(chain))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

type ModifiedTimes = Vec<Option<SystemTime>>;

/// A configuration that is rebuilt when its files change.
#[derive(Debug)]
pub(crate) struct Reloading<T> {
    files: Tls,
    build: fn(&Tls) -> Result<T, SetupError>,
    last: Mutex<Option<(ModifiedTimes, Arc<T>)>>,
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

    /// Returns the latest valid configuration. During a rotation, the certificate and key may briefly not match.
    pub(crate) fn get(&self) -> Result<Arc<T>, SetupError> {
        let paths = self
            .files
            .identity
            .iter()
            .flat_map(|(chain, key)| [chain, key])
            .chain(&self.files.ca);
        let modified: ModifiedTimes = paths.map(|p| p.metadata().ok()?.modified().ok()).collect();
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

/// The server side of TLS. If a CA is configured, clients must present a certificate signed by it.
#[derive(Debug)]
pub struct Acceptor(Reloading<ServerConfig>);

impl Acceptor {
    /// Loads the files. A new connection reloads them if they have changed.
    /// Fails if a file is unusable or there is no certificate.
    pub fn new(tls: &Tls) -> Result<Self, SetupError> {
        let config = Reloading::new(tls.clone(), server_config);
        config.get()?;
        Ok(Self(config))
    }

    /// Runs the TLS handshake. Fails if the client is rejected or takes more than ten seconds.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        let acceptor = TlsAcceptor::from(self.0.get().map_err(io::Error::other)?);
        Ok(Box::new(
            tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await??,
        ))
    }
}
