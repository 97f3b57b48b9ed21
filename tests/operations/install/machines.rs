//! Bare Debian machines with systemd and sshd, in the test's own namespaces. Their names end in `.example.org`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tests::zones::{host, inside, ip, plug, wire};
use tests::{NODES, Ran, eventually, here, path, program, run};

/// The name that phones call. It leads to all three nodes, and `a1.` before it to one.
pub const SITE: &str = "gala.example.org";
/// The nodes' machines, finance's, and a spare one.
const NAMES: [&str; 5] = ["a1", "b1", "c1", "vault", "a2"];
/// The address of the test's own process.
pub const HERE: &str = "10.87.0.254";
pub const SSH_CONFIG: &str = "/run/ssh_config";
const KEY: &str = "/run/ssh_key";
/// Files that each machine has beside Debian's.
const ADDED: &str = "/run/added";

pub struct Machines {
    debian: PathBuf,
    running: BTreeMap<String, Child>,
}

pub fn script(name: &str) -> Command {
    Command::new(here().join("..").join(name))
}

fn number_of(name: &str) -> usize {
    NAMES.iter().position(|known| *known == name).expect("a known machine")
}

pub fn address_of(name: &str) -> String {
    host(number_of(name))
}

fn write(file: &str, content: &str) {
    fs::create_dir_all(Path::new(file).parent().expect("a folder")).expect("made");
    fs::write(file, content).expect("written");
}

impl Machines {
    /// Returns `None` once the test has run in namespaces of its own. In them, returns machines that are still off.
    pub fn for_test(test: &str) -> Option<Machines> {
        assert_eq!(
            run(Command::new("id").arg("-u")).out.trim(),
            "0",
            "this test boots machines: run it as root"
        );
        let debian = PathBuf::from(run(&mut script("deploy/setup/machine.sh")).expect(0).out.trim());
        if !inside(test) {
            return None;
        }
        wire();
        NAMES.iter().enumerate().skip(NODES.len()).for_each(|(number, name)| plug(number, name));
        let machines: String =
            NAMES.map(|name| format!("{} {name}.example.org\n", address_of(name))).concat();
        let public = NODES.map(|name| format!("{0} {name}.{SITE}\n{0} {SITE}\n", address_of(name))).concat();
        let hosts = format!(
            "127.0.0.1 localhost\n{HERE} wallet.example.org login.example.org s3.example.org\n{machines}{public}"
        );
        write(&format!("{ADDED}/etc/hosts"), &hosts);

        run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f", KEY])).expect(0);
        write(&format!("{ADDED}/etc/ssh/keys"), &fs::read_to_string(format!("{KEY}.pub")).expect("readable"));
        write(&format!("{ADDED}/etc/ssh/sshd_config.d/keys.conf"), "AuthorizedKeysFile /etc/ssh/keys\n");
        let options = "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\nBatchMode yes";
        write(SSH_CONFIG, &format!("User admin\nIdentityFile {KEY}\n{options}\n"));
        for (own, systems) in
            [(format!("{ADDED}/etc/hosts").as_str(), "/etc/hosts"), (SSH_CONFIG, "/etc/ssh/ssh_config")]
        {
            run(Command::new("mount").args(["--bind", own, systems])).expect(0);
        }
        Some(Machines { debian, running: BTreeMap::new() })
    }

    /// Has the machines that boot from now on trust this authority.
    pub fn trust(certificate: &Path) {
        write(
            &format!("{ADDED}/etc/ssl/certs/ca-certificates.crt"),
            &fs::read_to_string(certificate).expect("readable"),
        );
    }

    /// Starts empty machines, and waits until they take logins.
    pub fn boot(&mut self, names: &[&str]) {
        for name in names {
            ip(&format!("link set dev port{} up", number_of(name)));
            let mut boot = script("tests/operations/install/boot.sh");
            boot.arg(name).arg(format!("{ADDED}:{}", path(&self.debian))).stdin(Stdio::piped());
            assert!(
                self.running.insert((*name).to_owned(), boot.spawn().expect("started")).is_none(),
                "{name} runs"
            );
        }
        for name in names {
            eventually(&format!("{name} has booted"), || (on(name, "true").code == 0).then_some(()));
            // As Debian's installer has it: a machine's own name leads to its loopback interface.
            on(
                name,
                &format!("sed -i 's/^[^ ]* {name}[.]example/127.0.1.1 {name} {name}.example/' /etc/hosts"),
            )
            .expect(0);
            run(script("deploy/setup/libraries.sh").arg(program()).arg(format!("/run/machines/{name}/root")))
                .expect(0);
        }
    }

    /// Pulls a machine's cable and its plug. Its disk is lost.
    pub fn destroy(&mut self, name: &str) {
        cut_off(name);
        self.running.remove(name).expect("a machine that runs").wait().expect("ended");
    }
}

pub fn cut_off(name: &str) {
    ip(&format!("link set dev port{} down", number_of(name)));
}

pub fn reconnect(name: &str) {
    ip(&format!("link set dev port{} up", number_of(name)));
}

/// Runs a line of the shell on a machine, as root.
pub fn on(name: &str, line: &str) -> Ran {
    let mut ssh = Command::new("ssh");
    run(ssh.args(["-o", "ConnectTimeout=2", &format!("root@{name}.example.org"), line]))
}

/// Returns the ids of the processes that run the three nodes.
pub fn node_processes() -> [String; 3] {
    NODES.map(|node| {
        on(node, &format!("systemctl show --value --property MainPID hongbao@{node}")).expect(0).out
    })
}

impl Drop for Machines {
    fn drop(&mut self) {
        for (name, machine) in &mut self.running {
            if std::thread::panicking() {
                let log = on(name, "journalctl --no-pager --lines 12 --output cat --unit 'hongbao*'");
                println!("{name}:\n{}{}", log.out, log.err);
            }
            // This closes its input first.
            machine.wait().expect("ended");
        }
    }
}
