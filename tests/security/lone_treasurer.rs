//! The treasurer ada has the build's keys and bob's approval of a launch, and then acts alone.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use admin::clients;
use admin::config::Cluster;
use admin::text::rfc3339;
use kvsvr::api::KvError;
use payment::payout::command::PurseCommand;
use payment::payout::purse::{Credit, Release};
use payment::payout::store;
use tests::event::{ORDER, Opened};
use tests::people::{People, approval_id};
use tests::{Background, DevCluster, eventually, path, program, within};
use ticket::id::{SlotNo, UserId};
use ticket::money::Fen;
use ticket::sign::SigningKey;
use ticket::user::Login;
use treasurer::build::BuildDir;
use world::Clock;
use world::clock::SystemClock;
use world::disk::RealDisk;

const MONTH: Duration = Duration::from_hours(30 * 24);
/// Time between a request for an early start and that start. The approval has to fit into it.
const NOTICE: Duration = Duration::from_secs(12);

fn in_utc(after: Duration) -> String {
    let time = rfc3339(SystemClock::new().now().plus(after));
    time.split('.').next().expect("whole seconds").to_owned()
}

struct Company {
    people: People,
    build: PathBuf,
    launch: String,
}

impl Company {
    /// Starts a cluster, and writes the inputs of an event in a month.
    fn new() -> Company {
        let mut people = People { cluster: DevCluster::up() };
        people.cluster.reconfigure("treasurers = 1", "treasurers = 2");
        // So ada's own command follows, and the grant is hers.
        people.cluster.stop_treasury();
        people.add(None, "ada", "treasurer", None);
        people.add(None, "bob", "treasurer", Some("ada"));
        people.add(Some("ada"), "eve", "operator", None);
        let folder = Path::new(people.cluster.dir()).join("finance");
        let [budget, script, build] = ["budget.csv", "script.toml", "build"].map(|name| folder.join(name));
        let header = "batch_id,sponsor_id,sponsor_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on";
        let [start, end] = [MONTH, MONTH + Duration::from_mins(10)].map(in_utc);
        let event = "[event]\nid = \"gala\"\nname = \"Gala\"\ntimezone = \"UTC\"\nclaims_per_user = 3\n";
        let slot = format!("[[slot]]\nid = \"rain\"\nstart = \"{start}\"\nend = \"{end}\"\n");
        fs::create_dir(&folder).expect("made");
        fs::write(&budget, format!("{header}\n{ORDER}")).expect("written");
        fs::write(&script, format!("{event}{slot}[[scheme]]\nid = \"A\"\nshare.logo = {{ rain = 100 }}\n"))
            .expect("written");
        let files = format!("--budget {} --script {} --build {}", path(&budget), path(&script), path(&build));
        Company { people, build, launch: format!("event launch {files} --follow --delay 30m --yes") }
    }

    fn start(&self, line: &str) -> Background {
        let dir = self.people.cluster.dir();
        let mut command = Command::new(program());
        command
            .args(line.split(' '))
            .args(["--dir", dir])
            .env("HONGBAO_TOKEN_FILE", format!("{dir}/ada.token"));
        Background::start(&mut command)
    }

    /// Returns the words with which the nodes refuse a direct release. The client repeats it until its deadline,
    /// and the outcome is unknown if that cuts an attempt short.
    fn refusal_of_release(&self, user: u64, opened: &Opened) -> String {
        let answer = || match self.release_directly(user, opened) {
            KvError::Unknown(_) => None,
            refusal => Some(refusal.to_string()),
        };
        within(Duration::from_mins(3), "the nodes answer", answer)
    }

    /// Signs a purse with one packet, and sends it to the books, as a program that keeps to no delay would.
    #[tokio::main(flavor = "current_thread")]
    async fn release_directly(&self, user: u64, opened: &Opened) -> KvError {
        let described =
            Cluster::load(&Path::new(self.people.cluster.dir()).join("cluster.toml")).expect("a cluster");
        let kv = clients::kv(&described, &described.net().expect("certificates"), None);
        let build = BuildDir::load(Arc::new(RealDisk), &self.build).expect("a build").manifest.build;
        let key = SigningKey::load(&RealDisk, &self.build.join("keys/sign.key")).expect("a key");
        let credit = Credit {
            packet: opened.packet.parse().expect("an id"),
            slot: SlotNo(0),
            amount: Fen::new(opened.fen),
        };
        let release = Release::sign(build, Login::Number(UserId(user)), vec![credit], &key);
        store::execute(&kv, &[PurseCommand::Release(release)])
            .await
            .remove(0)
            .expect_err("the nodes refuse it")
    }
}

#[test]
fn a_treasurer_who_acts_alone_neither_begins_early_nor_pays_before_the_review() {
    let company = Company::new();
    let Company { people, build, launch } = &company;
    let cluster = &people.cluster;
    let asked = people.types("ada", launch).expect(7);
    let figures = ["largest packet: 5.00 yuan", "one user can win: 15.00 yuan, 3 packets", "review: 30m"];
    let card = people.types("bob", &format!("approve {} --yes", approval_id(&asked))).expect(0).err;
    assert!(figures.iter().all(|figure| card.contains(figure)), "{card}");

    let at_once = format!("--build {} --start-in 0 --slot 600 --yes", path(build));
    let rushed = people.types("ada", &format!("{launch} --start-in 0 --slot 600")).expect(7);
    assert_ne!(approval_id(&rushed), approval_id(&asked));
    people.types("ada", &format!("deploy activate {at_once}")).expect(7);
    let follower = company.start(launch);
    eventually("her other requests are overtaken", || {
        (people.states().iter().filter(|state| *state == "obsolete").count() == 2).then_some(())
    });
    let listed = people.types("bob", "approvals").expect(0).out;
    assert_eq!(listed.matches("overtaken").count(), 2, "{listed}");

    let early = format!("slot move rain --start {} --yes", in_utc(NOTICE));
    people.types("eve", &early).says(5, &["before its approved start", "takes two treasurers"]);
    people.approve("bob", &people.types("ada", &early).says(7, &["before its approved start"]));
    people.types("ada", &early).expect(0);
    let opened = cluster.win_and_open("a1", "a1", &cluster.user(1));
    eventually("the follower has its grant", || {
        (cluster.json("payout status")["builds"][0]["grants"][0].is_object()).then_some(())
    });
    eventually("the packet is settled", || {
        cluster.json("user show 1")["packets"][0].is_object().then_some(())
    });
    drop(follower);

    // Each waits for its client's deadline, so they run at the same time.
    let [too_soon, for_a_friend] = std::thread::scope(|scope| {
        let (company, opened) = (&company, &opened);
        let attempts = [1, 2].map(|user| scope.spawn(move || company.refusal_of_release(user, opened)));
        attempts.map(|attempt| attempt.join().expect("the nodes refuse it"))
    });
    assert!(too_soon.contains("waits 30m for a review"), "{too_soon}");
    assert!(for_a_friend.contains("do not show that this user has opened"), "{for_a_friend}");
    let hurry = |mode: &str| format!("reconcile run {mode} --delay 0 --build {}", path(build));
    let shorten = ["shorten the time for reviews"];
    eventually("the report is complete", || {
        Some(people.types("ada", &hurry("--release"))).filter(|ran| ran.code == 7)
    })
    .says(7, &shorten);
    let asked = people.types("ada", &hurry("--follow")).says(7, &shorten);
    assert_eq!(cluster.balances().len(), 0);

    people.approve("bob", &asked);
    let _follower = company.start(&hurry("--follow"));
    eventually("the winner is paid", || (cluster.balance("1") == opened.fen).then_some(()));
}
