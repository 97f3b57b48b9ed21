//! `cluster init` with the options for real money, and with questions. No machine is needed.

use std::fs;

use serde_json::{Value, json};

use super::operator::{Operator, link_of};

const NODES: &str = "--node a1=a1.example.org --node b1=b1.example.org --node c1=c1.example.org";
const SERVICES: &str = "--wallet-url https://wallet.example.org/payouts --login-issuer https://login.example.org \
                        --login-keys site.crt --site-cert site.crt --site-key site.key --backup \"$PWD/store\" \
                        --treasury vault --invite ada --invite 王芳 --invite cy";
const TREASURY_OFFICE: &str = "--treasury-office-url https://vault.example.org:7009 --treasury-office-cert vault.crt \
                               --treasury-office-key vault.key";

/// Writes `NAME.crt` and `NAME.key` for a host.
fn issue(operator: &Operator, name: &str, host: &str) {
    let line = format!(
        "openssl req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN={name} \
         -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:{host}' -keyout {name}.key -out {name}.crt"
    );
    operator.types(&line).expect(0);
}

/// Returns an operator who has the certificates for phones and for the treasury's office.
fn with_certificates() -> Operator {
    let mut operator = Operator::new();
    issue(&operator, "site", "gala.example.org,DNS:*.gala.example.org");
    operator.authority = Some(operator.file("site.crt"));
    issue(&operator, "vault", "vault.example.org");
    operator
}

fn settings(operator: &Operator) -> Value {
    let text = fs::read_to_string(operator.file("gala/cluster.toml")).expect("readable");
    json!(text.parse::<toml::Table>().expect("TOML"))
}

#[test]
fn a_cluster_for_real_money_is_described_by_one_command_with_its_keys_wrapped() {
    let operator = with_certificates();
    let without_office = operator.json(&format!("cluster init {NODES} {SERVICES} --dry-run"));
    assert_eq!(without_office["omissions"], json!(["backup_store", "treasury_office"]));
    let init = format!("cluster init {NODES} {SERVICES} {TREASURY_OFFICE}");
    assert_eq!(operator.json(&format!("{init} --dry-run"))["omissions"], json!(["backup_store"]));
    operator.types("test ! -e gala && test ! -e store && test ! -e identity").expect(0);

    let shown = operator.json(&init);
    assert_eq!(shown["omissions"], json!(["backup_store"]), "this store lies on the cluster's own disk");
    assert_eq!(shown["bundles"], json!([]));
    let link = shown["invitations"]["王芳"].as_str().expect("a text");
    let code = link.strip_prefix("https://a1.example.org:7007/#invite=").expect("a link to the office");
    assert_eq!(operator.types(&format!("grep -r {code} gala")).code, 1, "the code is stored");
    let settings = settings(&operator);
    assert_eq!(settings["site"], json!({}));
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
fn the_public_addresses_are_written_and_only_nodes_that_serve_phones_get_the_key() {
    let operator = with_certificates();
    let own = tests::NODES.map(|node| format!("--site-address {node}={node}.gala.example.org")).join(" ");
    let site = format!("--site-cert site.crt --site-key site.key --site-address gala.example.org {own}");
    operator.json(&format!("cluster init {NODES} --node a2=a2.example.org=settler {site}"));
    let site = &settings(&operator)["site"];
    assert_eq!(site["shared"], json!(["https://gala.example.org"]));
    assert_eq!(site["nodes"]["b1"], "https://b1.gala.example.org");
    operator.types("hongbao cluster bundle; tar -xOf gala/b1.tar tls/site.key | cmp - site.key").expect(0);
    assert!(!operator.types("tar -tf gala/a2.tar").expect(0).out.contains("site"));
}

#[test]
fn with_an_office_at_the_treasury_the_first_treasurers_get_stamped_links() {
    let operator = with_certificates();
    let shown = operator.json(&format!("cluster init {NODES} {SERVICES} {TREASURY_OFFICE}"));
    assert_eq!(shown["treasury_office"], "https://vault.example.org:7009/");
    let (_, code) = shown["invitations"]["ada"].as_str().expect("a text").split_once('#').expect("a code");
    let link = shown["treasury_invitations"]["ada"].as_str().expect("a text");
    assert!(link.starts_with(&format!("https://vault.example.org:7009/#{code}&stamp=")), "{link}");

    let other = with_certificates();
    let printed =
        other.types(&format!("hongbao cluster init {NODES} {SERVICES} {TREASURY_OFFICE}")).expect(0).out;
    assert!(link_of(&printed, "ada").contains("&stamp="), "{printed}");
}

#[test]
fn the_key_of_the_treasurys_office_is_wrapped_here_and_packed_for_the_treasury_alone() {
    let operator = with_certificates();
    operator.json(&format!("cluster init {NODES} {SERVICES} {TREASURY_OFFICE}"));
    operator.types("grep -q age-encryption gala/tls/treasury-office.key").expect(0);
    operator.types("hongbao cluster bundle").expect(0);
    operator.types("tar -xOf gala/treasury.tar tls/treasury-office.key | cmp - vault.key").expect(0);
    for node in tests::NODES {
        let names = operator.types(&format!("tar -tf gala/{node}.tar")).expect(0).out;
        assert!(!names.contains("treasury"), "{names}");
    }
}

#[test]
fn an_unfit_certificate_for_the_treasurys_office_leaves_no_directory() {
    let operator = with_certificates();
    issue(&operator, "all", "*.example.org");
    let at = |host: &str| format!("--treasury-office-url https://{host}.example.org:7009");
    let with_wildcard = "--treasury-office-cert all.crt --treasury-office-key all.key";
    for (wrong, cause) in [
        (at("vault"), "add --treasury-office-cert"),
        (TREASURY_OFFICE.replace("//vault", "//finance"), "not valid for finance.example.org"),
        (format!("{TREASURY_OFFICE} --office-cert vault.crt --office-key vault.key"), "is also the key"),
        (format!("{TREASURY_OFFICE} --office-cert all.crt --office-key all.key"), "is also valid for"),
        (format!("{} {with_wildcard}", at("b1")), "is a host of b1"),
    ] {
        operator.types(&format!("hongbao cluster init {NODES} {SERVICES} {wrong}")).says(2, &[cause]);
        assert!(!operator.file("gala").exists(), "{wrong}");
    }
    let later = format!("faketime -f +3650d hongbao cluster init {NODES} {SERVICES} {TREASURY_OFFICE}");
    operator.types(&later).says(2, &["vault.crt: it expired at"]);
}

#[test]
fn apply_asks_for_the_certificate_of_the_treasurys_office_before_it_calls_a_machine() {
    let operator = with_certificates();
    let nodes = "--node a1=127.0.0.1 --node b1=127.0.0.2 --node c1=127.0.0.3";
    operator
        .json(&format!("cluster init {nodes} {} {TREASURY_OFFICE}", SERVICES.replace("vault", "127.0.0.4")));
    operator.types("rm gala/tls/treasury-office.crt").expect(0);
    let refused = operator.types("hongbao cluster apply --dry-run");
    assert!(refused.err.contains("put its chain at"), "{}", refused.err);
    assert!(!refused.err.contains("checking the machines"), "{}", refused.err);
}

#[test]
fn the_released_options_pack_bundles_as_before_and_what_they_leave_out_is_named() {
    let operator = Operator::new();
    let shown = operator.json(&format!("cluster init {NODES}"));
    assert_eq!(shown["bundles"], json!(tests::NODES.map(|node| operator.file(&format!("gala/{node}.tar")))));
    let all = ["back_end", "login", "phones_certificate", "office", "backup_store", "treasury", "treasurers"];
    assert_eq!(shown["omissions"], json!(all));
    assert_eq!(settings(&operator).get("install"), None);
    assert_eq!(settings(&operator)["backup"]["url"], "file:backup");
    operator.types("test -s gala/recovery.key && test -s gala/treasury.tar && hongbao backup list").expect(0);
}

#[test]
fn a_treasury_elsewhere_needs_a_store_that_it_can_reach() {
    let operator = Operator::new();
    let kubernetes = "--image hongbao:trial --kubernetes-zones east,west,north";
    for (options, fix) in [
        (format!("{NODES} --treasury vault"), "add --backup with a bucket, or a folder"),
        (format!("{NODES} --treasury vault --backup gala/store"), "a folder outside --dir"),
        (kubernetes.to_owned(), "add --backup s3://"),
        (format!("{kubernetes} --backup store"), "add --backup s3://"),
    ] {
        operator.types(&format!("hongbao cluster init {options}")).says(2, &[fix]);
        assert!(!operator.file("gala").exists(), "{options}");
    }
}

#[test]
fn a_wrong_option_leaves_no_cluster_and_the_corrected_command_works() {
    let operator = with_certificates();
    operator.types("touch file").expect(0);
    for (wrong, cause) in [
        ("--site-cert site.crt --site-key vault.key", "not a certificate and its key"),
        ("--site-address gala.example.org", "--site-cert"),
        ("--site-proxied --site-address gala.example.org/rain", "no address for phones"),
        ("--site-proxied --site-address d1=d1.example.org", "no node with the role access"),
        ("--site-proxied --site-address a1=x.org --site-address a1=y.org", "a1 twice"),
        ("--site-proxied --site-address a1=x.org", "phones would call only a1"),
        ("--site-cert site.crt --site-key site.key --node a2=a2.example.org=access", "a2 does only one"),
        ("--wallet-url http://wallet.example.org", "https"),
        ("--invite ada --invite ada", "invited twice"),
        ("--invite a --invite b --invite c --invite d", "at most 3"),
        ("--invite Ada", "not a valid name"),
        ("--payout-file site.crt", "site.crt"),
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
