//! `X-Forwarded-For` as clients and proxies write it, and the networks of `listeners.proxies`.

#![no_main]

use std::net::{IpAddr, Ipv4Addr};
use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use world::net::{Network, Proxies, Source};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7));

static PROXIES: LazyLock<Proxies> = LazyLock::new(|| {
    let network = |text: &str| text.parse().expect("a network");
    Proxies { http: vec![network("10.0.0.0/24"), network("2001:db8::1")], tcp: vec![network("10.0.1.0/24")] }
});

fn client(header: &[u8]) -> Source {
    PROXIES.client(header.split(|byte| *byte == b'\n'))
}

fuzz_target!(|written: &[u8]| {
    let one_line: Vec<u8> = written.iter().map(|byte| if *byte == b'\n' { b',' } else { *byte }).collect();
    assert_eq!(client(written), client(&one_line), "lines mean the same as commas");

    let through_proxies = [written, format!(", {CLIENT}, 10.0.0.8").as_bytes()].concat();
    assert_eq!(client(&through_proxies), Source::from(CLIENT), "the client has chosen its address");

    if let Ok(network) = String::from_utf8_lossy(written).parse::<Network>() {
        assert_eq!(network.to_string().parse(), Ok(network));
    }
});
