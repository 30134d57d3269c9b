//! TLS interception with a local CA.
//!
//! The CA's certificate and key are generated if neither file exists, and clients must trust it. Leaf certificates are
//! issued on first use, share one in-memory key, and are cached up to a limit. Upstream certificates are still
//! verified.

use std::{
    collections::{HashMap, VecDeque},
    fs::OpenOptions,
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use tokio_rustls::rustls::{
    ClientConfig, ServerConfig,
    client::danger::ServerCertVerifier,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime},
};

use crate::net::tls::{ClientTls, TlsError, certificates, host_fits};

/// TLS interception settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Intercept {
    /// The CA certificate, PEM. Generated with the key if neither exists.
    pub certificate: PathBuf,
    /// Its key, PEM; only its owner may read it.
    pub key: PathBuf,
    /// Hosts not to intercept, in lower case. `*.` matches one or more labels.
    pub except: Vec<String>,
    /// CA certificates for upstreams, PEM; default: the system's.
    pub upstream_ca: Option<PathBuf>,
}

const MAX_CACHED_LEAVES: usize = 1024;
/// Certificates are backdated to allow for clock skew.
const BACKDATE: Duration = Duration::from_secs(24 * 3600);
const LEAF_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);
const LEAF_RENEWAL: Duration = Duration::from_secs(30 * 24 * 3600);
const CA_VALIDITY: Duration = Duration::from_secs(5 * 365 * 24 * 3600);

#[derive(Default)]
struct Leaves {
    by_name: HashMap<String, (Arc<ServerConfig>, SystemTime)>,
    order: VecDeque<String>,
}

pub(crate) struct Authority {
    pub(crate) plan: Intercept,
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    key: KeyPair,
    leaves: Mutex<Leaves>,
    pub(crate) upstream: Arc<ClientConfig>,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority")
            .field("plan", &self.plan)
            .finish_non_exhaustive()
    }
}

fn failed(e: impl std::fmt::Display) -> TlsError {
    TlsError::Authorities(e.to_string())
}

/// Generates a CA. The key is written first, with mode 0600.
fn make(plan: &Intercept) -> Result<(), TlsError> {
    let key = KeyPair::generate().map_err(failed)?;
    let mut params = CertificateParams::new(Vec::new()).map_err(failed)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let own = format!("Quarterdeck proxy {:08x}", rand::random::<u32>());
    params.distinguished_name.push(DnType::CommonName, own);
    set_validity(&mut params, SystemTime::now(), CA_VALIDITY);
    let certificate = params.self_signed(&key).map_err(failed)?;
    let write = |path: &Path, text: String, mode: u32| {
        let open = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
        open.and_then(|mut f| f.write_all(text.as_bytes()))
            .map_err(|e| failed(format!("{}: {e}", path.display())))
    };
    write(&plan.key, key.serialize_pem(), 0o600)?;
    write(&plan.certificate, certificate.pem(), 0o644)
}

fn set_validity(params: &mut CertificateParams, now: SystemTime, after: Duration) {
    let at = |t: SystemTime| rcgen::date_time_ymd(1970, 1, 1) + t.duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = at(now - BACKDATE);
    params.not_after = at(now + after);
}

impl Authority {
    /// Loads the CA, generating it if it is missing.
    pub(crate) fn new(plan: &Intercept) -> Result<Authority, TlsError> {
        if !plan.certificate.exists() && !plan.key.exists() {
            make(plan)?;
        }
        let read = |path: &Path, what: &'static str| {
            std::fs::read_to_string(path).map_err(|e| TlsError::Read {
                what,
                path: path.to_owned(),
                reason: e.to_string(),
            })
        };
        let unusable = |e: rcgen::Error| TlsError::Unusable {
            path: plan.certificate.clone(),
            reason: e.to_string(),
        };
        let key = KeyPair::from_pem(&read(&plan.key, "the CA key")?).map_err(unusable)?;
        let issuer = Issuer::from_ca_cert_pem(&read(&plan.certificate, "the CA certificate")?, key);
        let certificate = certificates(&plan.certificate, "the CA certificate")?;
        let certificate = certificate
            .into_iter()
            .next()
            .ok_or_else(|| failed("no certificate found"))?;
        let upstream = ClientTls {
            ca: plan.upstream_ca.clone(),
            ..ClientTls::default()
        };
        let authority = Authority {
            plan: plan.clone(),
            issuer: issuer.map_err(unusable)?,
            certificate,
            key: KeyPair::generate().map_err(failed)?,
            leaves: Mutex::default(),
            upstream: upstream.load()?,
        };
        // Detect a mismatched key now rather than at the first client.
        authority.try_one()?;
        Ok(authority)
    }

    fn try_one(&self) -> Result<(), TlsError> {
        let roots = qd_tls::roots(Some(vec![self.certificate.clone()]));
        let verifier = roots.and_then(qd_tls::webpki_verifier).map_err(failed)?;
        let name = ServerName::try_from("try.invalid").map_err(failed)?;
        let leaf = self.sign("try.invalid", SystemTime::now())?;
        let checked = verifier.verify_server_cert(&leaf, &[], &name, &[], UnixTime::now());
        checked.map(|_| ()).map_err(|e| TlsError::Unusable {
            path: self.plan.certificate.clone(),
            reason: format!("certificates issued by this CA fail verification: {e}"),
        })
    }

    /// Whether this host is exempt from interception.
    pub(crate) fn is_exempt(&self, host: &str) -> bool {
        self.plan.except.iter().any(|p| host_fits(p, host.as_bytes()))
    }

    fn sign(&self, name: &str, now: SystemTime) -> Result<CertificateDer<'static>, TlsError> {
        let mut params = CertificateParams::new(vec![name.to_owned()]).map_err(|_| TlsError::Name(name.to_owned()))?;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        // A common name is limited to 64 characters, and clients ignore it.
        if name.len() <= 64 {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        set_validity(&mut params, now, LEAF_VALIDITY);
        let leaf = params.signed_by(&self.key, &self.issuer).map_err(failed)?;
        Ok(leaf.der().clone())
    }

    /// Returns the server configuration for an SNI name.
    pub(crate) fn present(&self, name: &str) -> Result<Arc<ServerConfig>, TlsError> {
        let now = SystemTime::now();
        {
            let leaves = self.leaves.lock();
            if let Some((config, until)) = leaves.by_name.get(name)
                && now < *until
            {
                return Ok(Arc::clone(config));
            }
        }
        let leaf = self.sign(name, now)?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key.serialize_der()));
        let mut config = qd_tls::server_builder(qd_tls::ClientAuth::Off)
            .map_err(failed)?
            .with_single_cert(vec![leaf, self.certificate.clone()], key)
            .map_err(failed)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let config = Arc::new(config);
        let mut leaves = self.leaves.lock();
        if leaves
            .by_name
            .insert(name.to_owned(), (Arc::clone(&config), now + LEAF_RENEWAL))
            .is_none()
        {
            leaves.order.push_back(name.to_owned());
        }
        if leaves.order.len() > MAX_CACHED_LEAVES
            && let Some(oldest) = leaves.order.pop_front()
        {
            leaves.by_name.remove(&oldest);
        }
        Ok(config)
    }
}
