//! npm's `oidc-provider` on loopback.

use std::process::Command;

use serde_json::Value;
use tests::{Background, free_base_port, here, npm, run, within};

use super::HANG;

pub struct OidcProvider {
    port: u16,
    _process: Background,
}

impl OidcProvider {
    pub fn start() -> OidcProvider {
        let mut node = npm::node(&here().join("edge/issuers/provider.js"));
        let port = free_base_port();
        let provider = OidcProvider { port, _process: Background::start(node.arg(port.to_string())) };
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
