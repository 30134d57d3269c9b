//! Chains that need no server. tests/real/kube/kubeconfigs.py compares many more with kubectl.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyPair, NameConstraints, date_time_ymd,
};

use super::{exceptions::RegularCopy, *};

const HOST: &str = "api.corp.test";
const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

type Change = fn(&mut CertificateParams);

fn params(subject: &str, is_ca: IsCa, change: Change) -> CertificateParams {
    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, subject);
    params.is_ca = is_ca;
    change(&mut params);
    params
}

fn root(change: Change) -> CertifiedIssuer<'static, KeyPair> {
    CertifiedIssuer::self_signed(params("root", CA, change), KeyPair::generate().unwrap()).unwrap()
}

fn verdict(leaf: &[u8], others: &[CertificateDer<'_>], root: &[u8]) -> String {
    let (trust, name) = (Trust::Roots(vec![root.to_vec()]), HOST.try_into().unwrap());
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1_700_000_000));
    match trust.verify_server_cert(&leaf.into(), others, &name, &[], now) {
        Ok(_) => "accepted".to_owned(),
        Err(rustls::Error::InvalidCertificate(CertificateError::Other(cause))) => cause.to_string(),
        Err(other) => other.to_string(),
    }
}

fn add_critical(params: &mut CertificateParams, id: &[u64], value: &[u8]) {
    let mut extension = CustomExtension::from_oid_content(id, value.to_vec());
    extension.set_criticality(true);
    params.custom_extensions.push(extension);
}

#[test]
fn every_position_and_exception_has_the_same_checks() {
    let cases: [(Change, &str); 8] = [
        (|_| (), "accepted"),
        (|it| it.not_before = date_time_ymd(1, 1, 1), "accepted"),
        (|it| add_critical(it, &[2, 5, 29, 54], &[INTEGER, 1, 0]), "accepted"),
        (|it| it.not_after = date_time_ymd(2001, 1, 1), "expired"),
        (|it| it.not_before = date_time_ymd(2099, 1, 1), "not valid before"),
        (
            |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
            "not for server",
        ),
        (|it| add_critical(it, &[1, 2, 3], &[]), "unsupported extension 1.2.3"),
        (|it| add_critical(it, &[2, 5, 29, 30], &[SEQUENCE, 0]), "malformed"),
    ];
    let (key, good) = (KeyPair::generate().unwrap(), root(|_| ()));
    for (change, expected) in cases {
        for is_ca in [IsCa::NoCa, CA] {
            let (changed, plain) = (root(change), params("api", is_ca, |_| ()));
            let middle = CertifiedIssuer::signed_by(params("middle", CA, change), &key, &good).unwrap();
            let leaf = params("api", is_ca, change).signed_by(&key, &good).unwrap();
            let below = plain.signed_by(&key, &middle).unwrap();
            let verdicts = [
                verdict(leaf.der(), &[], good.der()),
                verdict(leaf.der(), &[], leaf.der()),
                verdict(below.der(), std::slice::from_ref(middle.der()), good.der()),
                verdict(plain.signed_by(&key, &changed).unwrap().der(), &[], changed.der()),
            ];
            assert!(
                verdicts.iter().all(|it| it.contains(expected)),
                "{expected}: {verdicts:?}"
            );
        }
    }
}

#[test]
fn exclusions_apply_to_wildcards_and_to_a_server_that_is_a_ca() {
    let root = root(|it| {
        it.name_constraints = Some(NameConstraints {
            permitted_subtrees: Vec::new(),
            excluded_subtrees: vec![GeneralSubtree::DnsName("hr.corp.test".to_owned())],
        });
    });
    for (name, expected) in [
        ("x.corp.test", "accepted"),
        ("a.HR.corp.test", "vouch"),
        ("*.corp.test", "vouch"),
    ] {
        for is_ca in [IsCa::NoCa, CA] {
            let mut leaf = CertificateParams::new([HOST, name].map(String::from)).unwrap();
            leaf.is_ca = is_ca;
            let leaf = leaf.signed_by(root.key(), &root).unwrap();
            assert!(verdict(leaf.der(), &[], root.der()).contains(expected), "{name}");
        }
    }
}

#[test]
fn a_reissued_pinned_certificate_is_refused() {
    let pinned = root(|_| ());
    let reissued = params("root", CA, |it| it.serial_number = Some(7.into()));
    let reissued = reissued.self_signed(pinned.key()).unwrap();
    assert!(verdict(reissued.der(), &[], pinned.der()).contains("was reissued"));
}

#[test]
fn the_signature_covers_the_parts_that_a_copy_omits() {
    let root = root(|_| ());
    let leaf = params("api", IsCa::Ca(BasicConstraints::Constrained(2)), |_| ());
    let leaf = [leaf.signed_by(root.key(), &root).unwrap().der().clone()];
    assert_eq!(verdict(&leaf[0], &leaf, root.der()), "accepted");
    for index in 0..leaf[0].len() {
        let mut damaged = leaf[0].to_vec();
        damaged[index] ^= 1;
        assert_ne!(verdict(&damaged, &leaf, root.der()), "accepted", "byte {index}");
    }
}

#[test]
fn webpki_receives_ordinary_certificates_unchanged() {
    let root = root(|_| ());
    let leaf = params("api", IsCa::ExplicitNoCa, |_| ())
        .signed_by(root.key(), &root)
        .unwrap();
    for (der, is_leaf) in [(leaf.der(), true), (root.der(), false)] {
        assert_eq!(RegularCopy::new(&chain::parse(der).unwrap(), is_leaf).der, *der);
    }
}
