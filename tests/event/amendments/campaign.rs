//! A campaign's brand and terms on their way to users, the second treasurer and the sponsors.

use std::fs;

use tests::NODES;
use ticket::campaign::PICTURE_BYTES_MAX;

use super::*;

const LOGO: &str = r#"<svg xmlns="http://www.w3.org/2000/svg"/>"#;
const CAMPAIGN: &str =
    "[brand]\nlogo = 'logo.svg'\nbanner = 'logo.svg'\n[terms]\norganiser = '青禾茶饮'\ncontact = '400-000'\n";
const SMALLER_ORDER: &str = "1,1,Aurora Soda,ESC-1,logo,2000,4000.00,0.50,5.00,lucky,,2016-01-25\n";

/// Activates a campaign with the largest pictures, and deletes their file.
fn activated(cluster: &DevCluster) -> PathBuf {
    let dir = Path::new(cluster.dir());
    build(dir, "gala", ORDER, 3, &["第一轮", "第二轮"], &[]);
    let [budget, script, logo, out] =
        ["gala.csv", "gala.toml", "logo.svg", "branded"].map(|name| dir.join(name));
    fs::write(&script, fs::read_to_string(&script).expect("a script") + CAMPAIGN).expect("written");
    fs::write(&logo, LOGO.to_owned() + &" ".repeat(PICTURE_BYTES_MAX - LOGO.len())).expect("written");
    hongbao(&[
        "plan",
        "build",
        "--scheme",
        "A",
        "--budget",
        path(&budget),
        "--script",
        path(&script),
        "--out",
        path(&out),
    ])
    .expect(0);
    fs::remove_file(logo).expect("removed");
    for step in ["keys", "push", "activate --start-in 3600 --yes"] {
        cluster.types(&format!("deploy {step} --build BUILD"), &out).expect(0);
    }
    out
}

fn await_terms(cluster: &DevCluster, line: &str) {
    for node in NODES {
        let event = eventually("the node publishes the terms", || {
            let event = cluster.ask((node, "edge"), "GET /v1/event", &[], "").json().1;
            event["terms"].to_string().contains(line).then_some(event)
        });
        assert_eq!(event["name"], "A trial");
        assert!(event["brand"]["logo_url"].is_string(), "{event}");
    }
}

#[test]
fn a_cut_in_published_prizes_needs_a_reason_that_the_approval_and_the_statements_show() {
    let mut people = People { cluster: DevCluster::up() };
    let original = activated(&people.cluster);
    await_terms(&people.cluster, "3,000, worth 6,000.00 yuan");
    people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
    people.add(None, "ada", "treasurer", None);
    people.add(None, "bob", "treasurer", Some("ada"));

    fs::write(original.with_file_name("logo.svg"), LOGO).expect("written");
    let (options, amended) = with_less(&original, "amended", SMALLER_ORDER, [600_000, 0]);
    let cut = "the money falls by 2,000.00 yuan";
    people.types("ada", &format!("deploy amend {options} --yes")).says(7, &["--reason"]);
    hongbao(&["plan", "diff", path(&amended)]).says(0, &[&format!("takes from users: {cut}")]);
    let amend = format!("deploy amend {options} --yes --reason 赞助商撤资");
    let asked = people.types("ada", &amend).expect(7);
    people.types("bob", "approvals -o json").says(0, &[cut, "赞助商撤资"]);
    people.approve("bob", &asked);
    people.types("ada", &amend.replace("赞助商撤资", "another -o json")).fails(7, "awaits_approval");
    people.types("ada", &amend).expect(0);
    await_terms(&people.cluster, "2,000, worth 4,000.00 yuan");
    let undo =
        people.types("ada", &format!("deploy amend --build {} --undo --dry-run", path(&amended))).expect(0);
    assert!(!undo.out.contains("takes from users"), "it gives the money back: {}", undo.out);

    let digest = hongbao(&["plan", "diff", path(&amended), "-o", "json"]).json()["manifest"].take();
    fs::remove_dir_all(&amended).unwrap();
    people.types("ada", "reconcile run --event gala").expect(0);
    let fetched = people.cluster.records(&original).join("editions").join(digest.as_str().unwrap());
    hongbao(&["plan", "verify", path(&fetched)]).expect(0);
    hongbao(&["plan", "terms", path(&fetched)]).says(0, &["青禾茶饮", "现金红包共 2,000 个"]);
    for step in ["slot skip 第二轮", "sponsor stop 1", "rules set claims_per_user_max=1"] {
        people.types("ada", &format!("{step} --yes")).says(0, &["takes from users"]);
    }
    let papers = amended.with_file_name("papers");
    people
        .types("ada", &format!("export statement --build {} --out {}", path(&original), path(&papers)))
        .expect(0);
    let statement = fs::read_to_string(papers.join("sponsor-1.html")).unwrap();
    let by_operators = ["slot 第二轮 is cancelled", "your packets are withheld", "per event falls to 1"];
    for text in ["A trial", "青禾茶饮", cut, "赞助商撤资"].into_iter().chain(by_operators) {
        assert!(statement.contains(text), "{text} is not in {statement}");
    }
}

#[test]
fn the_brand_changes_in_the_last_round_and_its_packets_stay_valid() {
    let cluster = DevCluster::up();
    let dir = Path::new(cluster.dir());
    let original = build(dir, "gala", ORDER, 3, &["only"], &[]);
    cluster.begin(&original, 600);
    let user = cluster.user(1);
    cluster.win_and_open("a1", "a1", &user);

    let script = dir.join("gala.toml");
    fs::write(&script, fs::read_to_string(&script).unwrap() + "[brand]\ngame = 'rain'\n").unwrap();
    cluster
        .types(&format!("event amend --build BUILD --script {} --yes", path(&script)), &original)
        .expect(0);
    for node in NODES {
        eventually("the node tells of the rain", || {
            let event = cluster.ask((node, "edge"), "GET /v1/event", &[], "").json().1;
            (event["brand"]["game"] == "rain").then_some(())
        });
    }
    cluster.win_and_open("b1", "c1", &user);
    assert_eq!(cluster.json("user show 1")["packets"].as_array().map(Vec::len), Some(2));
    tests::payouts::close_and_release(&cluster, &original);
}
