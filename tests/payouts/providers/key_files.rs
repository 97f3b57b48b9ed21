//! Keys and certificates in the forms in which merchants have them, and the mistakes that they make.

use std::path::PathBuf;

use tests::providers::alipay_server::AlipayServer;
use tests::providers::identity::{Identity, openssl};
use tests::providers::server::Delivery;
use tests::providers::wechat_server::{KEY_ID, PLATFORM_SERIAL, WechatServer};

use super::client::Client;

/// Returns the digits of a key in one line, as Alipay's key tool writes them.
fn bare(pem: &str) -> String {
    pem.lines().filter(|line| !line.starts_with("-----")).collect()
}

fn as_windows_saves(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

fn without_key_id(table: &str) -> String {
    table.replace(&format!("platform_key_id = \"{KEY_ID}\"\n"), "")
}

#[test]
fn a_private_key_works_in_every_form() {
    let server = AlipayServer::start();
    let dir: PathBuf = server.with(|api| api.dir.path().to_owned());
    let pkcs8 = openssl(&dir, "pkcs8 -topk8 -nocrypt -in app.key");
    let pkcs1 = openssl(&dir, "rsa -traditional -in app.key");
    let from_pkcs12 = format!("Bag Attributes\n{}{pkcs8}", openssl(&dir, "x509 -in app.crt"));
    let one_line = pkcs8.replace('\n', "");
    let forms = [bare(&pkcs8), bare(&pkcs1), from_pkcs12, one_line, pkcs1, pkcs8];
    for form in forms.iter().flat_map(|form| [form.clone(), as_windows_saves(form)]) {
        std::fs::write(dir.join("app.key"), &form).expect("written");
        assert_eq!(Client::open(&server.table()).check(), Ok(()));
    }
}

#[test]
fn wechat_pay_is_verified_by_its_platform_certificate_too() {
    let server = WechatServer::start();
    server.with(|api| api.platform_serial = PLATFORM_SERIAL);
    let table = without_key_id(&server.table()).replace("platform.pub", "platform.crt");
    assert_eq!(Client::open(&table).check(), Ok(()));
}

#[test]
fn a_new_certificate_of_the_provider_is_named_until_it_joins_the_file() {
    let server = AlipayServer::start();
    let dir: PathBuf = server.with(|api| api.dir.path().to_owned());
    let renewed = Identity::generate(&dir, "renewed", "2");
    let table = server.table();
    server.with(|api| {
        api.alipay = renewed;
        api.alipay_serial = "0123abcd".to_owned();
    });
    let check_with = |appended: &str| {
        let old = openssl(&dir, "x509 -in alipay.crt");
        std::fs::write(dir.join("alipay.crt"), old + appended).expect("written");
        Client::open(&table).check()
    };
    let issue = |is_ca: bool| {
        let constraint = format!("-addext basicConstraints=CA:{is_ca}");
        openssl(&dir, &format!("req -x509 -config /dev/null -key renewed.key -subj /CN=renewed {constraint}"))
    };
    let reason = check_with("").unwrap_err();
    assert!(reason.contains("unknown key 0123abcd: download that key into payout.alipay.alipay_cert_file"));
    assert!(check_with(&issue(true)).is_err(), "a CA of the chain must not sign answers");
    assert_eq!(check_with(&issue(false)), Ok(()));
}

#[test]
fn a_wrong_file_is_named_with_its_fix() {
    let server = WechatServer::start();
    let dir: PathBuf = server.with(|api| api.dir.path().to_owned());
    openssl(&dir, "genrsa -out short.key 1024");
    openssl(&dir, "pkcs8 -topk8 -in merchant.key -passout pass:test -out locked.key");
    openssl(&dir, "pkcs12 -export -inkey merchant.key -in merchant.crt -passout pass:test -out merchant.p12");
    std::fs::write(dir.join("empty.key"), "").expect("written");
    let mistakes = [
        ("merchant.key", "missing.key", "key_file", "correct the path"),
        ("merchant.key", "empty.key", "key_file", "not PEM or base64"),
        ("merchant.key", "merchant.p12", "key_file", "openssl pkcs12"),
        ("merchant.key", "locked.key", "key_file", "has a password"),
        ("merchant.key", "short.key", "key_file", "2,048 to 8,192 bits"),
        ("merchant.key", "merchant.crt", "key_file", "holds no private key"),
        ("merchant.crt", "platform.crt", "cert_file", "not the certificate of key_file"),
        ("merchant.crt", "merchant.key", "cert_file", "holds no certificate"),
        ("platform.pub", "merchant.pub", "platform_key_file", "your own public key"),
        ("platform.pub", "merchant.key", "platform_key_file", "holds no public RSA key"),
        ("platform.pub", "platform.crt", "platform_key_file", "delete platform_key_id"),
    ];
    for (right, wrong, setting, words) in mistakes {
        let error = Client::try_open(&server.table().replace(right, wrong)).err().expect("an error");
        let place = format!("payout.wechat.{setting} = \"{}\": ", dir.join(wrong).display());
        assert!(error.starts_with(&place), "{error}");
        assert!(error.contains(words), "{error}");
    }
    let error = Client::try_open(&without_key_id(&server.table())).err().expect("an error");
    assert!(error.contains("add platform_key_id"), "{error}");
}

#[test]
fn the_check_accepts_no_probe_and_tries_again_twice() {
    let server = WechatServer::start();
    let probe = [("Wechatpay-Signature".to_owned(), "WECHATPAY/SIGNTEST/%".to_owned())];
    let check_after = |probes: usize| {
        (0..probes).for_each(|_| server.deliver(Delivery::SignedBy(probe.clone().into())));
        Client::open(&server.table()).check()
    };
    assert_eq!(check_after(2), Ok(()));
    assert!(check_after(3).unwrap_err().contains("wrong signature"));
}

#[test]
fn a_public_key_and_a_certificate_of_wechat_pay_are_trusted_together() {
    let server = WechatServer::start();
    let dir: PathBuf = server.with(|api| api.dir.path().to_owned());
    let other = Identity::generate(&dir, "other", "2");
    let both = openssl(&dir, "pkey -in platform.key -pubout") + &openssl(&dir, "x509 -in other.crt");
    std::fs::write(dir.join("platform.pub"), both).expect("written");
    let client = Client::open(&server.table());
    assert_eq!(client.check(), Ok(()));
    server.with(|api| api.platform = other);
    assert_eq!(client.check(), Ok(()));
}

#[test]
fn wechat_pay_is_asked_to_sign_with_its_renewed_certificate() {
    let server = WechatServer::start();
    let dir: PathBuf = server.with(|api| api.dir.path().to_owned());
    let renewed = openssl(&dir, "x509 -new -key platform.key -subj /CN=renewed -set_serial 0x77");
    std::fs::write(dir.join("platform.pub"), openssl(&dir, "x509 -in platform.crt") + &renewed)
        .expect("written");
    server.with(|api| api.platform_serial = "77");
    assert_eq!(Client::open(&without_key_id(&server.table())).check(), Ok(()));
}
