//! Networks as operators write them, and headers as proxies and clients do.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;

const SEED: u64 = 20_160_207;

fn proxies() -> Proxies {
    let networks = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("a network")).collect();
    Proxies {
        http: networks(&["10.0.0.0/24", "2001:db8:1::1"]),
        tcp: networks(&["10.0.0.200", "10.0.1.0/24"]),
    }
}

#[test]
fn the_client_is_the_last_address_that_is_no_proxys() {
    let check = |lines: &[&str], expected: &str| {
        let client = proxies().client(lines.iter().map(|line| line.as_bytes()));
        assert_eq!(client.to_string(), expected, "{lines:?}");
    };
    check(&["203.0.113.7"], "203.0.113.7");
    check(&["6.6.6.6, 203.0.113.7,\t10.0.0.8 "], "203.0.113.7");
    check(&["6.6.6.6", "203.0.113.7", "2001:db8:1::2"], "203.0.113.7");
    check(&["203.0.113.7:4711, ::ffff:10.0.0.8"], "203.0.113.7");
    check(&["::ffff:203.0.113.7"], "203.0.113.7");
    for spelling in ["2001:db8:2::7", "[2001:db8:2::7]", "[2001:db8:2::7]:4711"] {
        check(&[spelling], "2001:db8:2::/64");
    }
    check(&[], "a proxy");
    check(&["10.0.0.8"], "a proxy");
    for unreadable in ["", "unknown", "203.0.113.07", "[203.0.113.7]", "203.0.113.7 1"] {
        check(&["6.6.6.6", unreadable], "a proxy");
    }
    for passes_bytes in ["10.0.0.200", "10.0.1.8"] {
        check(&["6.6.6.6", passes_bytes], "a proxy");
    }
}

#[test]
fn a_network_that_cannot_be_meant_is_refused_with_its_fix() {
    for (text, fix) in [
        ("10.0.0.9/24", "write 10.0.0.0/24 for the network, or 10.0.0.9 for one machine"),
        ("0.0.0.0/0", "name the proxies' own network"),
        ("::/0", "name the proxies' own network"),
        ("::ffff:10.0.0.0/120", "write it like 10.0.0.0/24"),
        ("10.0.0.0/33", "a network like 10.0.0.0/24"),
        ("10.0.0.9:443", "a network like 10.0.0.0/24"),
    ] {
        let error = text.parse::<Network>().expect_err(text).to_string();
        assert!(error.ends_with(fix), "{error}");
    }
}

/// Generates bytes that look more or less like entries of the header.
fn made_up() -> impl Strategy<Value = Vec<u8>> {
    let entry = prop_oneof![
        vec(any::<u8>(), 0..20),
        any::<IpAddr>().prop_map(|address| address.to_string().into_bytes()),
        any::<u8>().prop_map(|host| format!("10.0.0.{host}").into_bytes()),
    ];
    vec(entry, 0..4).prop_map(|entries| entries.join(&b','))
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(SEED), failure_persistence: None, ..Config::default() })]

    #[test]
    fn nothing_that_a_client_writes_changes_its_source(
        written in vec(made_up(), 0..3),
        client in any::<IpAddr>(),
        port in any::<Option<u16>>(),
        hops in vec(0..200_u8, 0..3),
        is_one_line in any::<bool>(),
    ) {
        prop_assume!(!proxies().source(client).is_proxy());
        let seen = port.map_or(client.to_string(), |port| SocketAddr::new(client, port).to_string());
        let mut lines = written;
        lines.push(seen.into_bytes());
        lines.extend(hops.iter().map(|host| format!("10.0.0.{host}").into_bytes()));
        if is_one_line {
            lines = vec![lines.join(&b", "[..])];
        }
        prop_assert_eq!(proxies().client(lines.iter().map(Vec::as_slice)), Source::from(client));
    }

    #[test]
    fn several_lines_mean_the_same_as_one_with_commas(lines in vec(made_up(), 0..4)) {
        let joined = lines.join(&b',');
        let of_one = proxies().client([joined.as_slice()].into_iter());
        prop_assert_eq!(proxies().client(lines.iter().map(Vec::as_slice)), of_one);
    }

    #[test]
    fn a_network_holds_the_addresses_that_share_its_prefix(address in any::<u32>(), prefix in 1..=32_u32, bit in 0..32_u32) {
        let first = address & (u32::MAX << (32 - prefix));
        let text = format!("{}/{prefix}", std::net::Ipv4Addr::from(first));
        let network: Network = text.parse().expect("a network");
        prop_assert_eq!(network.to_string(), text);
        let flipped = address ^ (1 << (31 - bit));
        prop_assert_eq!(network.contains(IpAddr::V4(flipped.into())), prefix <= bit);
    }
}
