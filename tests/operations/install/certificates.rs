//! `cluster init` meets the certificate for phones in the forms in which people get it. No machine is needed.

use super::operator::Operator;

const INIT: &str = "hongbao cluster init --node a1=127.0.0.1 --node b1=127.0.0.2 --node c1=127.0.0.3";
/// Writes a root, an intermediate, and functions that issue with the latter.
const AUTHORITY: &str = r#"
key() { name=$1; shift; openssl genpkey -out $name.key "$@"; }
curve() { key $1 -algorithm EC -pkeyopt ec_paramgen_curve:$2; }
sign() {
  name=$1 key=$2 by=$3 from=$4 until=$5; shift 5
  printf '[ca]\ndefault_ca=it\n[it]\ndatabase=%s\nrand_serial=yes\nnew_certs_dir=.\n' "$(mktemp -p .)" >ca.conf
  printf 'default_md=sha256\ncopy_extensions=copy\npolicy=names\n[names]\ncommonName=optional\n' >>ca.conf
  openssl req -new -key $key.key -subj /CN=$name "$@" -out request.csr
  openssl ca -batch -notext -config ca.conf -cert $by.crt -keyfile $by.key -in request.csr -out $name.crt \
    -startdate $(date -ud "$from days" +%y%m%d%H%M%SZ) -enddate $(date -ud "$until days" +%y%m%d%H%M%SZ)
}
chain() { sign "$@" -addext subjectAltName=DNS:gala.example.org; cat $3.crt >>$1.crt; }
for name in root middle site; do curve $name P-256; done
openssl req -x509 -key root.key -subj /CN=root -out root.crt
sign middle middle root -20 20 -addext basicConstraints=CA:TRUE
sign own site middle -1 10 -addext subjectAltName=DNS:gala.example.org
cat own.crt middle.crt >site.crt
"#;

fn with_files(lines: &str) -> Operator {
    let mut operator = Operator::new();
    operator.types(&format!("{AUTHORITY}{lines}")).expect(0);
    operator.authority = Some(operator.file("root.crt"));
    operator
}

#[test]
fn a_certificate_that_phones_would_reject_is_refused_with_its_cause() {
    let operator = with_files(
        "chain expired site middle -10 -1
         chain early site middle 1 10
         chain client site middle -1 10 -addext extendedKeyUsage=clientAuth
         sign stale middle root -20 -1 -addext basicConstraints=CA:TRUE
         cp middle.key stale.key; chain orphan site stale -5 10
         sign nameless site root -1 10 -addext basicConstraints=CA:FALSE
         openssl req -x509 -key site.key -subj /CN=gala -addext subjectAltName=DNS:gala.example.org -out self.crt
         curve large P-521; chain large large middle -1 10
         key short -algorithm RSA -pkeyopt rsa_keygen_bits:1024; chain short short middle -1 10
         openssl pkey -in site.key -aes128 -passout pass:lantern -out locked.key
         openssl ec -in site.key -aes128 -passout pass:lantern -out locked-old.key
         openssl pkcs12 -export -in site.crt -inkey site.key -passout pass: -out site.pfx
         head -c 300 site.crt >cut.crt",
    );
    for (chain, key, cause) in [
        ("expired.crt", "site.key", "it expired at"),
        ("early.crt", "site.key", "valid only from"),
        ("client.crt", "site.key", "not meant for servers"),
        ("orphan.crt", "site.key", "a CA's certificate in it expired"),
        ("own.crt", "site.key", "intermediate certificate is missing"),
        ("nameless.crt", "site.key", "no subject alternative name"),
        ("self.crt", "site.key", "self-signed"),
        ("large.crt", "large.key", "kind of key"),
        ("short.crt", "short.key", "at least 2048 bits"),
        ("site.crt", "locked.key", "has a password"),
        ("site.crt", "locked-old.key", "has a password"),
        ("site.crt", "root.key", "not a certificate and its key"),
        ("site.crt", "site.crt", "holds no private key"),
        ("site.pfx", "site.key", "openssl pkcs12 -nokeys"),
        ("site.crt", "site.pfx", "openssl pkey"),
        ("cut.crt", "site.key", "the whole file"),
        ("site.crt --site-address other.example.org", "site.key", "phones are to call other.example.org"),
    ] {
        operator.types(&format!("{INIT} --site-cert {chain} --site-key {key}")).says(2, &[cause]);
        assert!(!operator.file("gala").exists(), "{chain} and {key}");
    }
}

#[test]
fn nodes_get_a_tidy_chain_however_it_was_saved() {
    let operator = with_files(
        r#"printf %s "$(cat own.crt)" | cat - middle.crt >joined.crt
         cat middle.crt own.crt own.crt >reversed.crt
         cat site.key site.crt >both.crt
         sed 's/$/\r/' site.crt | iconv -t UTF-16 >windows.crt"#,
    );
    operator.types(&format!("{INIT} --site-cert joined.crt --site-key site.key")).expect(0);
    operator.types("cmp gala/tls/site.crt site.crt").expect(0);
    for form in ["joined", "reversed", "both", "windows"] {
        let renew = format!("cp {form}.crt gala/tls/site.crt; hongbao cluster bundle");
        operator.types(&format!("{renew}; tar -xOf gala/b1.tar tls/site.crt | cmp - site.crt")).expect(0);
    }
}

#[test]
fn a_binary_certificate_with_an_rsa_key_is_taken_and_its_key_is_wrapped_for_each_node() {
    let operator = with_files(
        "key rsa -algorithm RSA -pkeyopt rsa_keygen_bits:2048
         sign rsa rsa root -1 10 -addext subjectAltName=DNS:gala.example.org
         openssl x509 -in rsa.crt -outform DER -out rsa.cer
         openssl rsa -in rsa.key -traditional -out old.key",
    );
    let wrapping = "--wrap-command base64 --unwrap-command 'base64 -d'";
    operator.types(&format!("{INIT} --site-cert rsa.cer --site-key old.key {wrapping}")).expect(0);
    operator.types("hongbao cluster bundle; tar -xOf gala/c1.tar tls/site.crt | cmp - rsa.crt").expect(0);
    operator.types("tar -xOf gala/c1.tar tls/site.key | base64 -d | cmp - old.key").expect(0);
}

#[test]
fn a_private_authority_counts_only_where_it_is_named() {
    let mut operator = with_files("");
    operator.authority = None;
    let init = format!("{INIT} --site-cert site.crt --site-key site.key");
    operator.types(&init).says(2, &["CN=root", "SSL_CERT_FILE"]);
    operator.types(&format!("SSL_CERT_FILE=root.crt {init}")).expect(0);
}
