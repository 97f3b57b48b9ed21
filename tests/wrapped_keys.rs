//! An event whose keys lie on no disk as they are: wrapped by age, and by a PKCS#11 token.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::event::small_build;
use tests::{DevCluster, Ran, eventually, path, program, run};

/// Makes an identity of age for the planner and for two nodes, and a token for the third.
const SET_UP: &str = r#"
for owner in planner a1 b1; do age-keygen -o $owner.id && age-keygen -y $owner.id > $owner.pub; done
mkdir tokens && echo "directories.tokendir = $PWD/tokens" > softhsm.conf
export SOFTHSM2_CONF=softhsm.conf
softhsm2-util --init-token --free --label c1 --pin 1234 --so-pin 5678
token="pkcs11-tool --module /usr/lib/softhsm/libsofthsm2.so --id 01"
$token --pin 1234 --keypairgen --key-type rsa:3072 --usage-decrypt
$token --read-object --type pubkey --output-file c1.der
"#;

/// Returns the commands that wrap and unwrap somebody's keys, as `docs/operating/keys.md` has them.
/// SoftHSM 2.6.1 takes OAEP with SHA-1 only (`findings/softhsm-oaep-sha1-only.sh`).
fn commands(safe: &Path, owner: &str) -> [String; 2] {
    let at = format!("cd {} &&", path(safe));
    if owner != "c1" {
        return [format!("{at} age -R {owner}.pub"), format!("{at} age -d -i {owner}.id")];
    }
    let token = "SOFTHSM2_CONF=softhsm.conf PIN=1234 pkcs11-tool --module /usr/lib/softhsm/libsofthsm2.so";
    [
        format!(
            "{at} openssl pkeyutl -encrypt -pubin -keyform DER -inkey c1.der -pkeyopt rsa_padding_mode:oaep"
        ),
        format!(
            "{at} {token} --id 01 --pin env:PIN --decrypt -m RSA-PKCS-OAEP --hash-algorithm SHA-1 --mgf MGF1-SHA1"
        ),
    ]
}

/// Runs a command line on the planner's machine.
fn types([wrap, unwrap]: &[String; 2], line: &str) -> Ran {
    run(Command::new(program()).args(line.split(' ')).env("HONGBAO_WRAP", wrap).env("HONGBAO_UNWRAP", unwrap))
}

/// Returns the files below a directory that show a secret key, but for those of certificates.
fn plain_keys(dir: &Path) -> String {
    let shows = "^hongbao-key-1 (build|seal|proof|sign|node|zone) |PRIVATE KEY";
    run(Command::new("grep").args(["-rlE", "--exclude-dir=tls", shows]).arg(dir)).out
}

#[test]
fn keys_that_age_or_a_token_wraps_run_an_event_and_a_copy_of_the_disks_shows_none() {
    let (safe, home) = (tempfile::tempdir().expect("tempdir"), tempfile::tempdir().expect("tempdir"));
    let safe = safe.path();
    run(Command::new("sh").args(["-ec", SET_UP]).current_dir(safe)).expect(0);
    let planner = commands(safe, "planner");

    assert_eq!(
        plain_keys(&small_build(home.path(), "gala", &[])).lines().count(),
        4,
        "the search finds them"
    );
    let (inputs, build) = (home.path().join("gala"), home.path().join("build"));
    let (inputs, out) = (path(&inputs), path(&build));
    let plan = format!("plan build --scheme A --budget {inputs}.csv --script {inputs}.toml --out {out}");
    for (wrong, said) in
        [("cat", "gives no wrapped key"), ("false", "wraps keys failed"), ("base64", "set both")]
    {
        types(&[wrong.to_owned(), String::new()], &plan).says(1, &[said]);
        assert!(!build.exists());
    }
    types(&planner, &plan).expect(0);
    assert_eq!(plain_keys(&build), "");

    let (dir, port) = (tempfile::tempdir().expect("tempdir"), tests::free_base_port());
    types(&planner, &format!("dev up --base-port {port} --dir {}", path(dir.path()))).expect(0);
    let mut cluster = DevCluster::up_in(dir, &[]);
    for node in tests::NODES {
        let ([wrap, unwrap], own) = (commands(safe, node), format!("data_dir = \"{node}\""));
        cluster.reconfigure(&own, &format!("{own}\nwrap_command = '{wrap}'\nunwrap_command = '{unwrap}'"));
    }
    let plans =
        |line: &str| types(&planner, &format!("{line} --dir {}", cluster.dir()).replace("BUILD", out));
    cluster.types("deploy keys --build BUILD", &build).says(5, &["build.key", "HONGBAO_UNWRAP"]);
    cluster.run("tls issue eve --role viewer").says(2, &["ca.key", "HONGBAO_UNWRAP"]);
    let rotate = format!("tls rotate --dir {}", cluster.dir());
    types(&[String::new(), planner[1].clone()], &rotate).says(7, &["HONGBAO_WRAP"]);
    plans("tls issue eve --role viewer").expect(0);
    fs::remove_dir_all(Path::new(cluster.dir()).join("people")).expect("she takes it along");
    plans("deploy keys --build BUILD").expect(0);

    fs::rename(safe.join("b1.id"), safe.join("away")).expect("moved");
    let pushed = plans("deploy push --build BUILD").expect(0).err;
    assert!(pushed.contains("unwraps keys failed") && pushed.contains("b1 may lack"), "{pushed}");
    fs::rename(safe.join("away"), safe.join("b1.id")).expect("moved");
    assert_eq!(plans("deploy push --build BUILD").expect(0).err, "");
    // Nodes have their keys in memory now.
    fs::remove_file(safe.join("b1.id")).expect("removed");
    plans("deploy activate --start-in 0 --slot 600 --yes --build BUILD").expect(0);
    for (user, [wins, opens]) in [(1, ["a1", "b1"]), (2, ["b1", "c1"]), (3, ["c1", "a1"])] {
        let token = plans(&format!("token issue --user {user}")).expect(0).out.trim().to_owned();
        let ticket = cluster.ticket(wins, &token);
        eventually("it is opened", || (cluster.open(opens, &token, &ticket).0 == 200).then_some(()));
    }
    eventually("they are credited", || {
        (plans("reconcile run --credit --build BUILD").code == 0).then_some(())
    });
    assert_eq!(plain_keys(Path::new(cluster.dir())), "");
    assert!(cluster.run("doctor").out.contains("no node has a key of a build as it is"));
}
