//! A company's login service: it publishes its keys on loopback and signs RS256 tokens.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use serde_json::{Value, json};

use crate::{DevCluster, run};

/// Value of `aud` in its tokens: the id of an app, as login services have it.
pub const AUDIENCE: &str = "red-packet-app";
const TOKEN_LIFE_SECONDS: u64 = 3_600;
const REQUEST_WITHIN: Duration = Duration::from_secs(60);

#[derive(Default)]
struct State {
    /// Published keys with their ids. The last one signs.
    keys: Vec<(String, EncodingKey)>,
    keys_made: u32,
    is_down: bool,
    is_stopping: bool,
}

pub struct LoginService {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    server: Option<JoinHandle<()>>,
}

impl LoginService {
    /// Starts a service with one key.
    pub fn start() -> LoginService {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let state = Arc::default();
        let served = Arc::clone(&state);
        let server = std::thread::spawn(move || serve(&listener, &served));
        let service = LoginService { address, state, server: Some(server) };
        service.rotate();
        service
    }

    /// Starts a service whose tokens all nodes of a cluster accept when this returns. Its name there is `login`.
    pub fn trusted_by(cluster: &DevCluster) -> LoginService {
        let service = LoginService::start();
        cluster.run(&service.add_command()).expect(0);
        service
    }

    /// Returns the command line of `hongbao` that has a cluster trust it.
    pub fn add_command(&self) -> String {
        let issuer = self.issuer();
        format!("session keys add login {issuer}/jwks --issuer {issuer} --audience {AUDIENCE} --yes")
    }

    pub fn issuer(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Signs a token for an hour.
    pub fn token(&self, sub: &str) -> String {
        self.token_with(&json!({ "sub": sub }))
    }

    /// Signs a token with these claims beside, or in place of, the usual ones.
    pub fn token_with(&self, changes: &Value) -> String {
        let now = get_current_timestamp();
        let mut claims =
            json!({ "iss": self.issuer(), "aud": [AUDIENCE], "iat": now, "exp": now + TOKEN_LIFE_SECONDS });
        for (name, value) in changes.as_object().expect("claims") {
            claims[name] = value.clone();
        }
        let state = self.state();
        let (id, key) = state.keys.last().expect("a key");
        let mut header = Header::new(Algorithm::RS256);
        header.kid = Some(id.clone());
        jsonwebtoken::encode(&header, &claims, key).expect("signed")
    }

    /// Publishes a new key beside the others, and signs with it.
    pub fn rotate(&self) {
        let pem = run(Command::new("openssl").args(["genrsa", "2048"])).expect(0).out;
        let key = EncodingKey::from_rsa_pem(pem.as_bytes()).expect("a key");
        let mut state = self.state();
        state.keys_made += 1;
        let id = format!("key-{}", state.keys_made);
        state.keys.push((id, key));
    }

    /// Stops publishing all keys but the one that signs.
    pub fn withdraw_old_keys(&self) {
        let mut state = self.state();
        let old = state.keys.len() - 1;
        state.keys.drain(..old);
    }

    /// Has requests for the keys answered with status 503, or with the keys again.
    pub fn set_down(&self, is_down: bool) {
        self.state().is_down = is_down;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the server has not panicked")
    }
}

impl Drop for LoginService {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state.lock() {
            state.is_stopping = true;
        }
        // The server looks at the flag after each connection.
        if let (Ok(_), Some(server)) = (TcpStream::connect(self.address).map(drop), self.server.take()) {
            let _ = server.join();
        }
    }
}

fn serve(listener: &TcpListener, state: &Mutex<State>) {
    for mut connection in listener.incoming().flatten() {
        connection.set_read_timeout(Some(REQUEST_WITHIN)).expect("a timeout");
        let head = BufReader::new(&connection).lines().map_while(Result::ok);
        head.take_while(|line| !line.is_empty()).for_each(drop);
        let Ok(state) = state.lock() else { return };
        if state.is_stopping {
            return;
        }
        let (status, body) = match state.is_down {
            true => ("503 Service Unavailable", String::new()),
            false => ("200 OK", key_set(&state).to_string()),
        };
        // The caller may have been killed.
        let _ = write!(connection, "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    }
}

fn key_set(state: &State) -> Value {
    let public = state.keys.iter().map(|(id, key)| {
        let mut jwk = Jwk::from_encoding_key(key, Algorithm::RS256).expect("an RSA key");
        jwk.common.key_id = Some(id.clone());
        jwk
    });
    json!({ "keys": public.collect::<Vec<_>>() })
}
