//! npm's `oidc-provider` on loopback. The first run installs the versions of `package-lock.json` into the user's cache.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tests::{Background, free_base_port, here, run, within};
use ticket::digest::Digest;

use super::HANG;

pub struct OidcProvider {
    port: u16,
    _process: Background,
}

impl OidcProvider {
    pub fn start() -> OidcProvider {
        let installed = install();
        let script = std::fs::read_to_string(here().join("edge/issuers/provider.js")).expect("the script");
        let port = free_base_port();
        // A script that is given as text finds its packages in the working directory.
        let mut node = Command::new("node");
        node.args(["--input-type=module", "--eval", &script, "provider.js", &port.to_string()]);
        let provider = OidcProvider { port, _process: Background::start(node.current_dir(installed)) };
        let keys = format!("{}/jwks", provider.issuer());
        within(HANG, "the provider serves", || (run(curl().arg(&keys)).code == 0).then_some(()));
        provider
    }

    pub fn issuer(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Goes through the authorization code flow, as the client for an algorithm. Returns the token response.
    pub fn log_in(&self, user: &str, algorithm: &str) -> Value {
        let issuer = self.issuer();
        let client = format!("app-{algorithm}");
        let callback = format!("redirect_uri={issuer}/callback");
        let query =
            format!("client_id={client}&response_type=code&scope=openid+shake&login_hint={user}&{callback}");
        let code = run(curl().args(["--location", "--cookie", ""]).arg(format!("{issuer}/auth?{query}")));
        let form = format!("grant_type=authorization_code&code={}&{callback}", code.expect(0).out);
        let credentials = format!("{client}:secret");
        run(curl().args(["--user", &credentials, "--data", &form]).arg(format!("{issuer}/token")))
            .expect(0)
            .json()
    }
}

fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*"]);
    curl
}

/// Installs the packages, unless they are there. Returns their directory.
fn install() -> PathBuf {
    let source = here().join("edge/issuers");
    let lock = std::fs::read(source.join("package-lock.json")).expect("the lock file");
    let home_cache = || std::env::home_dir().expect("a home directory").join(".cache");
    let cache = std::env::var_os("XDG_CACHE_HOME").map_or_else(home_cache, PathBuf::from).join("hongbao");
    let installed = cache.join(format!("oidc-provider-{:.12}", Digest::of(&lock).to_string()));
    if installed.exists() {
        return installed;
    }
    std::fs::create_dir_all(&cache).expect("the cache");
    let partial = tempfile::tempdir_in(&cache).expect("a directory");
    for file in ["package.json", "package-lock.json"] {
        std::fs::copy(source.join(file), partial.path().join(file)).expect("copied");
    }
    let mut npm = Command::new("npm");
    npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(partial.path());
    run(&mut npm).expect(0);
    // Another run may have been faster.
    let renamed = std::fs::rename(partial.path(), &installed);
    assert!(installed.exists(), "cannot make {}: {renamed:?}", installed.display());
    installed
}
