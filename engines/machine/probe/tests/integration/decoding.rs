//! The decoding of packets, which needs no privileges.

use etherparse::{PacketBuilder, VlanId};
use proptest::prelude::*;
use qd_core::Timestamp;
use qd_probe::xdp;
use serde_json::{Value, json};

use crate::support::one;

fn decode(packet: &[u8], is_ethernet: bool) -> [Value; 1] {
    let captured = &packet[..packet.len().min(160)];
    [qd_probe::to_json(&xdp::decode(
        Timestamp(0),
        packet.len() as u64,
        captured,
        is_ethernet,
    ))]
}

#[test]
fn the_start_of_a_long_frame_is_enough() {
    let link = PacketBuilder::ethernet2([1; 6], [2; 6]).single_vlan(VlanId::try_new(7).unwrap());
    let mut packet = Vec::new();
    link.ipv4([10, 0, 0, 1], [10, 0, 0, 2], 9)
        .tcp(1234, 80, 5, 512)
        .syn()
        .write(&mut packet, &[0; 1000])
        .unwrap();
    let expected = json!({
        "protocol": "tcp", "from": "10.0.0.1:1234", "to": "10.0.0.2:80", "length": 1058, "vlan": 7, "ttl": 9,
        "info": "SYN seq 5 win 512", "from_mac": "01:01:01:01:01:01",
    });
    one(&decode(&packet, true), expected);
}

#[test]
fn a_packet_without_an_ethernet_header_starts_at_ip() {
    let (mut packet, loopback) = (Vec::new(), std::net::Ipv6Addr::LOCALHOST.octets());
    PacketBuilder::ipv6(loopback, loopback, 64)
        .udp(53, 54)
        .write(&mut packet, &[0; 500])
        .unwrap();
    one(
        &decode(&packet, false),
        json!({"protocol": "udp", "from": "[::1]:53", "to_port": 54, "from_mac": null, "info": null}),
    );
}

proptest! {
    #[test]
    fn any_bytes_give_a_record(
        start in prop::sample::select(vec![&b""[..], b"\x08\x00\x45", b"\x86\xdd\x60", b"\x08\x06", b"\x81\x00"]),
        rest in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        let frame = [&[0; 12], start, &rest].concat();
        prop_assert!(decode(&frame, true)[0]["protocol"].is_string());
        prop_assert!(decode(&rest, false)[0]["protocol"].is_string());
    }
}
