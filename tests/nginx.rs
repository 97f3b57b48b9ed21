//! Debian's nginx in front of a dev cluster, with the files of `deploy/nginx`. Only the address to listen at is changed.
//!
//! Invariant: nginx and its workers end with the test.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::{
    Answer, Background, DevCluster, Endpoint, PATIENCE, Ran, bearer, free_base_port, here, path, run, within,
};

const PROGRAM: &str = "/usr/sbin/nginx";
const LISTEN: &str = "listen 443 ";

/// Stands for Debian's `nginx.conf`. Every answer tells the nodes that nginx has tried.
const MAIN: &str = "
daemon off;
user root;
worker_processes 1;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    add_header x-tried $upstream_addr always;
    include hongbao.conf;
}
";

pub struct Nginx {
    /// The port that users call. It shows the certificate of the cluster's first node.
    pub endpoint: Endpoint,
    master: Background,
    dir: TempDir,
}

impl Nginx {
    /// Starts nginx in front of all nodes of a cluster with TLS. It probes them once, and again at [`Nginx::probe`].
    pub fn start(cluster: &DevCluster) -> Nginx {
        let tls = cluster.tls_dir().expect("a cluster with TLS");
        Nginx::trusting(cluster, &tls.join("ca.crt"))
    }

    /// Does the same, and checks the nodes' certificates against the authority in this file.
    pub fn trusting(cluster: &DevCluster, authority: &Path) -> Nginx {
        let tls = cluster.tls_dir().expect("a cluster with TLS");
        let dir = tempfile::tempdir().expect("a temporary directory");
        let folder = dir.path().join("hongbao");
        fs::create_dir(&folder).expect("a folder");
        fs::copy(authority, folder.join("ca.crt")).expect("copied");
        fs::copy(tls.join("a1.crt"), folder.join("site.crt")).expect("copied");
        fs::copy(tls.join("a1.key"), folder.join("site.key")).expect("copied");
        let nodes = cluster.status["nodes"].as_array().expect("nodes");
        let edges: Vec<&str> = nodes.iter().map(|node| node["edge"].as_str().expect("an address")).collect();
        fs::write(folder.join("nodes"), edges.join("\n")).expect("written");
        run(Command::new(shipped("probe.sh")).arg(&folder)).expect(0);

        let address = format!("127.0.0.1:{}", free_base_port());
        let config = fs::read_to_string(shipped("hongbao.conf")).expect("readable");
        assert!(config.contains(LISTEN), "hongbao.conf lacks {LISTEN:?}");
        let config = config.replace(LISTEN, &format!("listen {address} "));
        fs::write(dir.path().join("hongbao.conf"), config).expect("written");
        fs::write(dir.path().join("nginx.conf"), MAIN).expect("written");

        run(Command::new(PROGRAM).args(options(&dir)).arg("-t")).expect(0);
        let master = Background::start(Command::new(PROGRAM).args(options(&dir)));
        let nginx = Nginx { endpoint: Endpoint { address, tls: Some(tls) }, master, dir };
        within(PATIENCE, "nginx listens", || TcpStream::connect(nginx.address()).ok());
        nginx
    }

    /// Returns the `host:port` that users call.
    pub fn address(&self) -> &str {
        &self.endpoint.address
    }

    /// Sends a request like `GET /v1/packets` as the user with this token.
    pub fn ask(&self, request: &str, token: &str, body: &str) -> Answer {
        self.endpoint.ask(request, &[&bearer(token)], body)
    }

    /// Posts JSON as the user with this token; returns status and body of the answer.
    pub fn post(&self, path: &str, token: &str, body: &str) -> (u16, Value) {
        self.ask(&format!("POST {path}"), token, body).json()
    }

    /// Runs the probe once. If it prints anything, the list of servers has changed and nginx was told to reload.
    pub fn probe(&self) -> Ran {
        let mut probe = Command::new(shipped("probe.sh"));
        probe.arg(self.dir.path().join("hongbao"));
        probe.arg(PROGRAM).args(options(&self.dir)).args(["-s", "reload"]);
        run(&mut probe).expect(0)
    }

    /// Returns nginx's error log.
    pub fn errors(&self) -> String {
        fs::read_to_string(self.dir.path().join("error.log")).unwrap_or_default()
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("nginx's errors:\n{}", self.errors());
        }
        // A master that is killed outright leaves its workers behind.
        let Background(master) = &mut self.master;
        run(Command::new("kill").args(["-TERM", &master.id().to_string()]));
        let _ = master.wait();
    }
}

fn shipped(name: &str) -> PathBuf {
    here().join("../deploy/nginx").join(name)
}

/// Returns the options that keep nginx inside this directory.
fn options(dir: &TempDir) -> [&str; 6] {
    ["-p", path(dir.path()), "-c", "nginx.conf", "-e", "error.log"]
}
