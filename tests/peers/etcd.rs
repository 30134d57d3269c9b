//! A real etcd beside a test: Debian's, on ports that the system chooses, with a directory of its own.

use std::{
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command as Program, Stdio},
};

/// Members with a directory of their own, which end with the test.
pub(crate) struct Etcd {
    dir: tempfile::TempDir,
    members: Vec<(u16, u16, Option<Child>)>,
    tls: Option<PathBuf>,
}

/// Whether there is an etcd to test against.
pub(crate) fn is_there() -> bool {
    qd_test_support::has_version("etcd", "--version", "3.4")
}

/// Ports that were free a moment ago; held together, so that they differ.
fn ports(n: usize) -> Vec<u16> {
    let held: Vec<TcpListener> = (0..n).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    held.iter().map(|l| l.local_addr().unwrap().port()).collect()
}

impl Etcd {
    /// Starts a cluster of `n` members, over TLS with the certificates of a directory.
    pub(crate) fn start(n: usize, tls: Option<PathBuf>) -> Self {
        let free = ports(n * 2);
        let members = free.chunks(2).map(|p| (p[0], p[1], None)).collect();
        let mut etcd = Self {
            dir: tempfile::tempdir().unwrap(),
            members,
            tls,
        };
        for i in 0..n {
            etcd.run(i);
        }
        etcd
    }

    /// Starts another cluster on the client port of a member that has ended.
    #[allow(dead_code, reason = "not every test needs one")]
    pub(crate) fn start_stranger(&self, i: usize) -> Self {
        let mut stranger = Self {
            dir: tempfile::tempdir().unwrap(),
            members: vec![(self.members[i].0, ports(1)[0], None)],
            tls: None,
        };
        stranger.run(0);
        stranger
    }

    /// Returns the data directory.
    #[allow(dead_code, reason = "not every test looks there")]
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a member's client URL.
    pub(crate) fn url(&self, i: usize) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.members[i].0)
    }

    /// Starts a member, anew or again.
    pub(crate) fn run(&mut self, i: usize) {
        let all: Vec<String> = (1..)
            .zip(&self.members)
            .map(|(n, m)| format!("n{n}=http://127.0.0.1:{}", m.1))
            .collect();
        let (url, peer) = (self.url(i), format!("http://127.0.0.1:{}", self.members[i].1));
        let mut program = Program::new("etcd");
        program
            .args(["--name", &format!("n{}", i + 1), "--initial-cluster", &all.join(",")])
            .arg("--data-dir")
            .arg(self.dir.path().join(i.to_string()))
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--heartbeat-interval", "50", "--election-timeout", "500"]);
        if let Some(certificates) = &self.tls {
            let file = |name: &str| certificates.join(name);
            program
                .arg("--cert-file")
                .arg(file("server.pem"))
                .arg("--key-file")
                .arg(file("server.key"));
            program
                .arg("--trusted-ca-file")
                .arg(file("ca.pem"))
                .arg("--client-cert-auth");
        }
        // Debian's version does not know every flag of newer ones.
        program
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default());
        let log = std::fs::File::create(self.dir.path().join(format!("{i}.log"))).unwrap();
        let child = program.stdout(Stdio::null()).stderr(log).spawn().unwrap();
        self.members[i].2 = Some(child);
    }

    /// Ends a member as a loss of power would.
    pub(crate) fn kill(&mut self, i: usize) {
        let mut child = self.members[i].2.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Returns the last five lines of each member's log.
    #[allow(dead_code, reason = "not every test asks")]
    pub(crate) fn logs(&self) -> String {
        let read = |i| std::fs::read_to_string(self.dir.path().join(format!("{i}.log"))).unwrap_or_default();
        (0..self.members.len())
            .map(read)
            .map(|l| l.lines().rev().take(5).collect::<Vec<_>>().join("\n"))
            .collect()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for i in 0..self.members.len() {
            if self.members[i].2.is_some() {
                self.kill(i);
            }
        }
    }
}

/// An authority, a server's certificate and a client's, in a directory.
pub(crate) fn certificates(dir: &Path) {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    std::fs::write(dir.join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    let issuer = Issuer::new(params, key);
    for (name, names) in [
        ("server", vec!["127.0.0.1".to_owned()]),
        ("client", vec!["client".to_owned()]),
    ] {
        let mut params = CertificateParams::new(names).unwrap();
        // A common name would be taken for the user's.
        params.distinguished_name = rcgen::DistinguishedName::new();
        let key = KeyPair::generate().unwrap();
        std::fs::write(
            dir.join(format!("{name}.pem")),
            params.signed_by(&key, &issuer).unwrap().pem(),
        )
        .unwrap();
        std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}
