//! A missing listener, joined with the service whose settings have its address.

use std::sync::Arc;

use qd_diagnosis::Endpoint;
use qd_host_model::{
    Unit,
    evidence::{ConfiguredAddresses, ErrorClass},
};

use crate::outages::{WEB, log, machine};

#[test]
fn a_failed_unit_explains_only_its_own_port() {
    for (address, rules) in [
        ("[::]:8080", &["unit-failed"][..]),
        ("[::]:8081", &["no-listener", "unit-failed"]),
    ] {
        let mut machine = machine();
        machine.sample.units = Arc::new(vec![Unit {
            name: "api.service".to_owned(),
            active_state: Some("failed".to_owned()),
            ..Unit::default()
        }]);
        Arc::make_mut(&mut machine.evidence.inventory).configured = vec![Arc::new(ConfiguredAddresses {
            unit: Some("api.service".to_owned()),
            listeners: vec![(
                Endpoint::Tcp(address.parse().unwrap(), None),
                "/etc/api.json".to_owned(),
            )],
            ..ConfiguredAddresses::default()
        })];
        log(&mut machine, WEB, ErrorClass::Refused, "127.0.0.1:8080");
        machine.wait(1);
        assert_eq!(Vec::from_iter(machine.active().iter().map(|it| &it.rule)), rules);
    }
}

#[test]
fn two_dead_backends_are_two_causes_and_both_loopback_addresses_are_one() {
    let mut machine = machine();
    for address in ["127.0.0.1:8080", "[::1]:8080", "127.0.0.1:8081"] {
        log(&mut machine, WEB, ErrorClass::Refused, address);
    }
    machine.wait(1);
    assert_eq!(
        Vec::from_iter(machine.active().iter().map(|it| &it.subject)),
        ["127.0.0.1:8080", "127.0.0.1:8081"]
    );
}
