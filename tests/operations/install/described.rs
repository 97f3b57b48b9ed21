//! `cluster init` with the options for real money, and with questions. No machine is needed.

use std::fs;

use serde_json::{Value, json};

use super::operator::{Operator, link_of};

const NODES: &str = "--node a1=a1.example.org --node b1=b1.example.org --node c1=c1.example.org";
const CERTIFICATE: &str = "openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=site \
                           -keyout site.key -out site.crt 2>/dev/null";
const SERVICES: &str = "--wallet-url https://wallet.example.org/payouts --login-issuer https://login.example.org \
                        --login-keys site.crt --site-cert site.crt --site-key site.key --backup \"$PWD/store\" \
                        --treasury vault --invite ada --invite 王芳 --invite cy";

fn settings(operator: &Operator) -> Value {
    let text = fs::read_to_string(operator.file("gala/cluster.toml")).expect("readable");
    json!(text.parse::<toml::Table>().expect("TOML"))
}

#[test]
fn a_cluster_for_real_money_is_described_by_one_command_with_its_keys_wrapped() {
    let operator = Operator::new();
    operator.types(CERTIFICATE).expect(0);
    assert_eq!(operator.json(&format!("cluster init {NODES} {SERVICES} --dry-run"))["omissions"], json!([]));
    operator.types("test ! -e gala && test ! -e store && test ! -e identity").expect(0);

    let shown = operator.json(&format!("cluster init {NODES} {SERVICES}"));
    assert_eq!(shown["omissions"], json!([]));
    assert_eq!(shown["bundles"], json!([]));
    let link = shown["invitations"]["王芳"].as_str().expect("a text");
    let code = link.strip_prefix("https://a1.example.org:7007/#invite=").expect("a link to the office");
    assert_eq!(operator.types(&format!("grep -r {code} gala")).code, 1, "the code is stored");
    let settings = settings(&operator);
    assert_eq!(settings["install"]["balancers"], json!(["a1", "b1", "c1"]));
    assert!(
        settings["node"]
            .as_array()
            .expect("a list")
            .iter()
            .all(|node| node["roles"].to_string().contains("payer"))
    );

    operator.types("hongbao token issue --user 7").expect(0);
    operator.types("mv identity elsewhere; hongbao cluster apply").says(5, &["HONGBAO_IDENTITY"]);
}

#[test]
fn the_released_options_pack_bundles_as_before_and_what_they_leave_out_is_named() {
    let operator = Operator::new();
    let shown = operator.json(&format!("cluster init {NODES}"));
    assert_eq!(shown["bundles"], json!(tests::NODES.map(|node| operator.file(&format!("gala/{node}.tar")))));
    let all = ["back_end", "login", "phones_certificate", "office", "backup_store", "treasury", "treasurers"];
    assert_eq!(shown["omissions"], json!(all));
    assert_eq!(settings(&operator).get("install"), None);
}

#[test]
fn a_wrong_option_leaves_no_cluster_and_the_corrected_command_works() {
    let operator = Operator::new();
    operator.types(&format!("{CERTIFICATE}; mv site.key other.key; {CERTIFICATE}; touch file")).expect(0);
    for (wrong, cause) in [
        ("--site-cert site.crt --site-key other.key", "not a certificate and its key"),
        ("--wallet-url http://wallet.example.org", "https"),
        ("--invite ada --invite ada", "invited twice"),
        ("--invite a --invite b --invite c --invite d", "at most 3"),
        ("--invite Ada", "not a valid name"),
        ("--payout-file site.crt", "site.crt"),
        ("--treasury vault", "--backup"),
        ("--backup file/store", "file/store"),
    ] {
        let refused = operator.types(&format!("hongbao cluster init {NODES} {wrong}"));
        assert!(refused.code != 0 && refused.err.contains(cause), "{wrong}: {}", refused.err);
        assert!(!operator.file("gala/cluster.toml").exists(), "{wrong}");
    }
    operator.types("hongbao cluster init").says(2, &["which machines?"]);
    operator.types(&format!("hongbao cluster init {NODES} {SERVICES}")).expect(0);
    operator.types("hongbao backup list").expect(0);
}

#[test]
fn on_a_terminal_it_asks_and_prints_the_command_that_the_answers_make() {
    let operator = Operator::new();
    let answers = "ha\nhb\nhc\nadmin\nhttps://wallet.example.org/payouts\n\n\n\nada, bo\n\n";
    let screen = operator.start("hongbao cluster init", answers).wait(None, || {});
    for text in ["--ssh-user admin --wallet-url", "no login service", "fewer than three treasurers", "whsec_"]
    {
        assert!(screen.contains(text), "{text} is not in {screen}");
    }
    assert!(link_of(&screen, "bo").starts_with("https://ha:7007/#invite="));
    assert_eq!(settings(&operator)["install"]["ssh_user"], "admin");
}
