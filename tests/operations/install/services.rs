//! The services that a company has beside hongbao: a wallet, a login service, a bucket, and certificates.
//!
//! One nginx serves all three over TLS, under any name.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;
use tests::login::LoginService;
use tests::minio::Minio;
use tests::wallet::SampleWallet;
use tests::{Background, eventually, run};

pub use super::machines::SITE;
use super::machines::script;

pub const ISSUER: &str = "https://login.example.org";

const FRONT: &str = "
daemon off;
master_process off;
pid nginx.pid;
error_log error.log;
events {}
http {
    access_log off;
    client_max_body_size 0;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    server {
        listen @ADDRESS@ ssl;
        ssl_certificate front.crt;
        ssl_certificate_key front.key;
        proxy_http_version 1.1;
        proxy_set_header Host $http_host;
        location /payouts { proxy_pass http://127.0.0.1:@WALLET@; }
        location /jwks { proxy_pass @LOGIN@; }
        location / { proxy_pass http://@BUCKET@; }
    }
}
";

pub struct Services {
    _front: Background,
    _bucket: Minio,
    pub wallet: SampleWallet,
    pub login: LoginService,
    dir: TempDir,
}

fn openssl(dir: &Path, name: &str, options: &str) {
    let line = format!(
        "req -x509 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 90 -subj /CN={name} -keyout {name}.key \
         -out {name}.crt {options}"
    );
    run(Command::new("openssl").args(line.split_whitespace()).current_dir(dir)).expect(0);
}

fn issue(dir: &Path, name: &str, hosts: &str) {
    let options =
        format!("-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName={hosts}");
    openssl(dir, name, &options);
}

impl Services {
    /// Installs their programs, which needs the network.
    pub fn install() {
        run(&mut script("deploy/setup/minio.sh")).expect(0);
        tests::wallet::python();
    }

    pub fn start(ip: &str, port: u16) -> Services {
        let dir = tempfile::tempdir().expect("a temporary directory");
        openssl(dir.path(), "ca", "");
        issue(dir.path(), "front", &format!("DNS:*.example.org,IP:{ip}"));
        let wallet = SampleWallet::start();
        let login = LoginService::start();
        let bucket = Minio::start();
        let address = format!("{ip}:{port}");
        let settings = FRONT
            .replace("@ADDRESS@", &address)
            .replace("@WALLET@", &wallet.port.to_string())
            .replace("@LOGIN@", &login.issuer())
            .replace("@BUCKET@", &bucket.address);
        fs::write(dir.path().join("nginx.conf"), settings).expect("written");
        let front = Background::start(
            Command::new("/usr/sbin/nginx").args(["-c", "nginx.conf", "-p"]).arg(dir.path()),
        );
        eventually("the services' front listens", || TcpStream::connect(&address).ok());
        Services { _front: front, _bucket: bucket, wallet, login, dir }
    }

    pub fn authority(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// Writes a new `site.crt` and `site.key` into a folder, for the shared name and those of the nodes.
    pub fn issue_site(&self, folder: &Path) {
        self.issue_site_for(&format!("DNS:{SITE},DNS:*.{SITE}"), folder);
    }

    pub fn issue_site_for(&self, hosts: &str, folder: &Path) {
        issue(self.dir.path(), "site", hosts);
        for file in ["site.crt", "site.key"] {
            fs::copy(self.dir.path().join(file), folder.join(file)).expect("copied");
        }
    }

    /// Writes `vault.crt` and `vault.key`, for the treasury's office, into a folder.
    pub fn issue_vault(&self, folder: &Path) {
        issue(self.dir.path(), "vault", "DNS:vault.example.org");
        for file in ["vault.crt", "vault.key"] {
            fs::copy(self.dir.path().join(file), folder.join(file)).expect("copied");
        }
    }

    /// Gives the wallet the secret that `cluster init` has printed.
    pub fn share_secret(&mut self, printed: &str) {
        let secret = printed.split_whitespace().find(|word| word.starts_with("whsec_"));
        fs::write(self.wallet.secret_file(), secret.unwrap_or_else(|| panic!("no secret in {printed}")))
            .expect("written");
        self.wallet.restart();
    }
}

pub fn token(login: &LoginService, user: &str) -> String {
    login.token_with(&json!({ "iss": ISSUER, "aud": "gala", "sub": user }))
}
