//! Finds the certificates that a server has open, or names in its arguments, environment or configuration.

use qd_catalog::Program;
use qd_core::Timestamp;
use qd_host_model::{Process, Sample, evidence::Certificate};
use qd_inspect::{
    ProcessDir,
    config::{command_words, words},
    files::join,
};
use qd_services::settings::{ConfigReader, has_extension, is_config, is_script, known_server, setting_lines};
use x509_parser::{extensions::GeneralName, pem::Pem, time::ASN1Time};

use crate::files::descriptors;

/// A file with more certificates is a list of trusted CAs.
const MAX_CHAIN: usize = 5;
const CERTIFICATE_EXTENSIONS: [&str; 4] = ["pem", "crt", "cer", "cert"];
const MAX_CANDIDATES: usize = 400;

/// Returns whether a process is the first of a well-known server. Without root, its listeners have no known owner.
pub(super) fn is_known_master(process: &Process, sample: &Sample) -> bool {
    let parent = sample.process_by_pid(process.ppid);
    server_of(process).is_some_and(|own| {
        parent
            .and_then(|parent| server_of(parent))
            .is_none_or(|other| other.name != own.name)
    })
}

fn server_of(process: &Process) -> Option<&'static Program> {
    // Postfix's master is known only by its path.
    let path = process
        .info
        .command
        .iter()
        .flatten()
        .next()
        .filter(|_| process.info.name == "master");
    known_server(path.unwrap_or(&process.info.name))
}

/// Returns whether a setting names trusted CAs or a private key, and not the server's certificate.
fn is_other_setting(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_key = ["key", "keyfile", "key_file", "key-file"]
        .iter()
        .any(|end| name.trim_end_matches(':').ends_with(end));
    let is_ca = ["trusted", "cafile", "cacert", "ca_", "ca-", "client_certificate"]
        .iter()
        .any(|part| name.contains(part));
    is_ca || is_key && !name.contains("certificatekeyfile") && !name.contains('.')
}

/// The paths of certificates, each with the place that names it.
#[derive(Default)]
struct Candidates(Vec<(String, String)>);

impl Candidates {
    fn add<'a>(&mut self, words: impl Iterator<Item = &'a str>, named_in: &str) {
        let mut previous = "";
        for word in words {
            let path = match std::mem::replace(&mut previous, word) {
                setting if has_extension(word, &CERTIFICATE_EXTENSIONS) && !is_other_setting(setting) => {
                    word.to_owned()
                }
                "crt" => join(word, "*"),
                _ => continue,
            };
            if self.0.len() < MAX_CANDIDATES && self.0.iter().all(|(known, _)| *known != path) {
                self.0.push((path, named_in.to_owned()));
            }
        }
    }
}

/// Returns a server's certificates, and whether a file was unreadable.
pub(super) fn find(process: &Process, sample: &Sample) -> (Vec<Certificate>, bool) {
    let (pid, name) = (process.id.pid, process.info.name.as_str());
    let directory = ProcessDir::new(pid).cwd();
    if directory.is_none() && process.info.container_id().is_some() {
        return (Vec::new(), true);
    }
    let directory = directory.unwrap_or_else(|| "/".to_owned());
    let named = command_words(process).filter(|word| is_config(word));
    let mut configs: Vec<_> = named.map(|word| join(&directory, word)).take(4).collect();
    if configs.is_empty() {
        let known = server_of(process)
            .into_iter()
            .flat_map(|program| &program.configuration);
        configs.extend(known.map(|path| join(&directory, path)));
    }
    if configs.is_empty() {
        configs.push(format!("/etc/{name}/{name}.conf"));
    }
    configs.extend(
        command_words(process)
            .find(|word| is_script(word))
            .map(|word| join(&directory, word)),
    );
    let mut candidates = Candidates::default();
    candidates.add(command_words(process), "its arguments");
    // OpenSSL's variable names the trusted CAs.
    for variable in ProcessDir::new(pid)
        .text("environ")
        .split('\0')
        .filter(|it| !it.starts_with("SSL_CERT_FILE="))
    {
        candidates.add(variable.splitn(2, '='), "its environment");
    }
    for (_, target) in descriptors(pid).unwrap_or_default() {
        candidates.add([target.as_str()].into_iter(), "its open files");
    }
    let (mut reader, mut found) = (ConfigReader::new(sample, pid, &directory), Vec::new());
    reader.read_with_includes(&configs, &mut |path, text| {
        setting_lines(text).for_each(|line| candidates.add(words(line), path));
    });
    reader.reset_limit();
    for (word, named_in) in candidates.0 {
        reader.read(&word, &mut |path, text| {
            found.extend(parse(text.as_bytes()).map(|mut certificate| {
                (certificate.pid, certificate.path, certificate.named_in) = (pid, path.to_owned(), named_in.clone());
                certificate
            }));
        });
    }
    (found, reader.is_denied())
}

/// Returns the first certificate of a PEM file, or its issuer's if that ends sooner. Clients may ignore the later ones.
fn parse(bytes: &[u8]) -> Option<Certificate> {
    let blocks = Pem::iter_from_buffer(bytes)
        .map_while(Result::ok)
        .filter(|pem| pem.label == "CERTIFICATE");
    let chain: Vec<_> = blocks.take(MAX_CHAIN + 1).collect();
    let used = chain.iter().take(2).filter(|_| chain.len() <= MAX_CHAIN);
    let certificate = used
        .filter_map(|pem| pem.parse_x509().ok())
        .min_by_key(|it| it.validity().not_after.timestamp())?;
    let common_name = certificate
        .subject()
        .iter_common_name()
        .find_map(|name| name.as_str().ok());
    let name = common_name.or_else(|| {
        let names = &certificate.subject_alternative_name().ok()??.value.general_names;
        names.iter().find_map(|name| {
            if let GeneralName::DNSName(name) = name {
                Some(*name)
            } else {
                None
            }
        })
    });
    let time = |time: ASN1Time| Timestamp(time.timestamp().saturating_mul(1_000_000_000));
    Some(Certificate {
        name: name.unwrap_or("an unnamed subject").to_owned(),
        not_before: time(certificate.validity().not_before),
        not_after: time(certificate.validity().not_after),
        ..Certificate::default()
    })
}
