//! Every mistake in a budget or a script is reported at its line, with a fix. Every key and every column has
//! an effect, or is rejected.

use std::collections::BTreeSet;

use proptest::prelude::*;
use ticket::money::Fen;
use world::disk::RealDisk;

use super::{BUDGET, SCRIPT, TempInputs, build, halves, sample};
use crate::budget::Column;
use crate::error::PlanErrors;
use crate::inputs::parse;
use crate::verify::load_manifest;
use crate::{Placement, check};

/// Behind the small script, whose bytes are frozen with the builds that they make.
const WINDOW: &str = r#"[[window]]
slot = "two"
from = "2016-02-07T20:40:00"
until = "2016-02-07T20:50:00"
rules = { nothing_percent = 30, page_weight = { greeting = 5 }, shows = { logo = "video" } }
"#;

const DEPOSIT: &str =
    "[[deposit]]\nsponsor_id = 13\nyuan = \"7.00\"\ndate = \"2016-01-02\"\nreference = \"B-1\"\n";

/// A change of the small budget, and the finding: old text => new text | line: message; hint.
const OF_THE_BUDGET: &str = r#"
700.33,0.10 => 69.99,0.10 | 2: 700 packets of at least 0.10 need 70.00, but total_yuan is 69.99; lower count
700.33,0.10,5.00 => 700.33,0.10,1.00 | 2: 700 packets of at most 1.00 hold 700.00; raise count
0.01,6.00 => 6.01,6.00 | 3: min_yuan 6.01 is more than max_yuan 6.00; swap
0.01,6.00 => 0,6.00 | 3: min_yuan is 0.00; use 0.01
0.01,6.00 => 0.01,167772.16 | 3: max_yuan 167772.16 is more than a packet can hold; 167772.15
0.01,6.00 => 0.01,500.01 | 3: max_yuan 500.01 is more than seal.key_budget_yuan 500.00; lower max_yuan
1080.07 => -1080.07 | 3: has a sign; without + or -
1080.07 => 1080.075 | 3: finer than a fen; two digits
1080.07 => 1080万 | 3: is not an amount; write digits
1080.07 => 99999999999999999999999 | 3: too large; largest amount
1080.07 =>  | 3: total_yuan is empty; fill in
900,1080.07,0.01,6.00 => 281474976710656,90071992547409.92,0.01,6.00 | 3: packets; at most
video,700 => video,0 | 2: count "0"; digits only
video,700 => video,-1 | 2: count "-1"; digits only
video,700 => video,7e2 | 2: count "7e2"; digits only
video,700 => video,99999999999999999999999 | 2: count; digits only
\n9,12 => \n1.2E+15,12 | 6: batch_id "1.2E+15" was rounded; as text
\n9,12 => \n5,12 | 6: batch_id 5 is already used on line 5; its own id
\n9,12 => \n9,-12 | 6: "Cedar Bank" counts as two sponsors, 12 and -12; one sponsor_id
\n9,12 => \n9,- | 6: sponsor_id "-" is not a number or a code; KH001
\n9,12,Cedar Bank => \n9,12,Cedar | 6: called "Cedar" here and "Cedar Bank" on line 5; one name
Dahlia =>  | 7: sponsor_name is empty; fill in
ESC-4-P =>  | 7: account is empty; fill in
logo,300 => banner,300 | 5: kind "banner"; logo, picture or video
fixed => random | 5: split "random"; double-mean, lucky, fixed or tiers
2016-01-20 => 20.01.2016 | 3: funded_on; YYYY-MM-DD
2016-01-20 => 2016-02-30 | 3: funded_on; YYYY-MM-DD
0.50x469 => 0.50x468 | 4: the tiers have 499 packets, but count is 500; add up to count
379.78 => 379.79 | 4: the tiers hold 379.78, but total_yuan is 379.79; add up to total_yuan
0.50,88.88,tiers => 0.51,88.88,tiers | 4: the tier 0.50 is not between; change the tier
1.88x30 => 1.88/30 | 4: tier "1.88/30"; 88.88x10
1.88x30 => 0.50x30 | 4: the tier 0.50 is listed twice; add the counts
88.88x1;1.88x30;0.50x469 =>  | 4: no tiers are given; 88.88x10
fixed, => fixed,2.00x300 | 5: tiers are given, but split is "fixed"; empty the column
600.00,2.00 => 600.01,2.00 | 5: does not divide into 300 equal packets, as 600.00 would; multiple of count
2.00,2.00,fixed => 1.00,1.99,fixed | 5: would hold 2.00; change total_yuan
,count, => , | 1: the column "count" is missing; add what is missing
,count, => ,count,count, | 1: the column "count" appears twice; remove one
2016-01-25 => 2016-01-25,extra | 2: this line has 13 fields, the header has 12; every column
,2016-01-25 =>  | 2: this line has 11 fields, the header has 12; every column
"#;

const OF_THE_SCRIPT: &str = r#"
Asia/Shanghai => Asia/Atlantis | 4: timezone "Asia/Atlantis"; IANA
2016-02-07T19:00:00 => 2016-02-30T19:00:00 | 16: start "2016-02-30T19:00:00" is not a time; like 2016
2016-02-07T19:30:00 => 2016-02-07T18:30:00 | 14: ends before it starts; swap
2016-02-07T20:30:00 => 2016-02-07T19:29:59 | 19: slot "two" starts before slot "one" ends; in order
id = "two" => id = "one" | 19: slot "one" is already defined on line 14; its own id
id = "two" => id = "t/w/o" | 20: id "t/w/o" is not an id; letters
[[slot]]\nid = "one" => [[slot]] | 14: [[slot]] 1 has no id; add id
start = "2016-02-07T19:00:00" => start = 7 | 16: start is the whole number 7, not a text; quotes
[event] => slot = 3\n[event] | 1: slot is the whole number 3, not a list of tables; [[slot]]
three = 60 => three = 59.99 | 31: share.logo of scheme "A" adds up to 99.99 percent; make it 100
three = 60 => three = 61 | 31: adds up to 101.00 percent; make it 100
three = 60 => four = 60 | 31: share.logo: no slot is named "four"; one of one, three, two
three = 60 => three = -60 | 31: not a percentage; 0 to 100
three = 60 => three = 60.001 | 31: not a percentage; two decimals
three = 60 => three = "60" | 31: three is a text, not a percentage; 0 to 100
share.video = { three = 100 }\n =>  | 29: scheme "A" has no share.video; add share.video
share.logo => share.banner | 31: the key "banner" is not known; logo, picture, video
share.video = { three = 100 } => share.video = 100 | 33: video is the whole number 100, not a table; script.toml
id = "B" => id = "A" | 35: scheme "A" is already defined on line 29; its own id
claims_per_user = 3 => claims_per_user = 0 | 5: claims_per_user is the whole number 0, not a whole number from 1; correct
claims_per_user = 3 => claims_per_user = 4294967296 | 5: claims_per_user is the whole number 4294967296, not; correct
claims_per_user = 3 => claims = 3 | 5: the key "claims" is not known; claims_per_user
claims_per_user = 3\n =>  | 1: [event] has no claims_per_user; add claims_per_user
claims_per_user = 3 => claims_per_user = 3\nexposure = "fair" | 6: exposure "fair"; random or even
[seal] => [sael] | 8: the key "sael" is not known; seal
one = 10, => 第一轮 = 10, | 31: not valid TOML; put a Chinese key in quotes
[event] => [event]\ndefault_allowance = 4 | 2: is above claims_per_user, which is 3; lower it
[event] => brand.accent = "gold"\n[event] | 1: accent "gold" is not a colour; six hex digits
[event] => brand.rules = "\u001b"\n[event] | 1: rules holds control characters; plain text
[event] => brand.game = "snow"\n[event] | 1: game "snow" is not known; shake or rain
[event] => brand.button_text = "Shake your phone"\n[event] | 1: button_text has more than 12 characters; shorten
[event] => brand.links.10 = "example.com"\n[event] | 1: sponsor 10 is not an https address; https://
[event] => brand.links.99 = "https://example.com"\n[event] | 1: sponsor 99 has a link, but no batch; sponsor_id
[event] => [terms]\ncontact = "x"\n[event] | 1: [terms] has no organiser; add organiser
[event] => [terms]\norganiser = "x"\n[event] | 1: the published terms name no contact; add contact
[event] => terms.tax_percent = 100\n[event] | 1: not a percentage below 100; like 20
[event] => terms.max_prize_yuan = "0"\n[event] | 1: max_prize_yuan is zero; leave it out
"500.00" => 500.00 | 9: key_budget_yuan is the number 500.00, not a text; in quotes
"500.00" => "0" | 9: key_budget_yuan 0.00 is out of bounds; 250000.00
weight = 90 => weight = 0 | 43: weight is the whole number 0, not a whole number from 1; correct
merchant_id = 10 => merchant_id = 99 | 45: sponsor 99, which has no batch; correct sponsor_id
id = "aurora-card" => id = "greeting" | 45: page "greeting" is already defined on line 41; its own id
name = "A small event" => name = "A small event | 3: not valid TOML; compare
name = "A small event" => name = “年会” | 3: not valid TOML; replace the curly quotes
name = "A small event" => name = 1\nname = 2 | 4: not valid TOML; compare
claims_per_user = 3 => claims_per_user = 5 | 6: is 5, but 1 from each of 4 sponsors allows only 4 packets; lower claims_per_user to 4
per_merchant = 1 => per_merchant = 4 | 6: is 4, but a user gets 3 packets in all; lower it to 3 or less
slot = "two" => slot = "tow" | 51: slot "tow" is not known; use one of one, two, three
20:40:00 => 20:20:00 | 50: the window is not within slot "two"; slot on line 19
20:50:00 => 20:40:00 | 50: the window is not within slot "two"; slot on line 19
20:50:00 => 21:00:01 | 50: the window is not within slot "two"; slot on line 19
nothing_percent = 30 => nothing = 30 | 54: there is no rule "nothing"; nothing_percent, pace_percent, page_weight.PAGE
nothing_percent = 30 => nothing_percent = 101 | 54: nothing_percent cannot be "101"; 0 to 100
logo = "video" => banner = "video" | 54: there is no rule "shows.banner"; shows.logo, shows.page
greeting = 5 => aurora = 5 | 54: there is no page "aurora"; use one of greeting, aurora-card
shows = { logo = "video" } => exposures = { aurora = 5 } | 54: there is no page "aurora"; use one of greeting
[[window]] => [[window]]\nslot = "two"\nrules.nothing_percent = 1\n[[window]] | 53: nothing_percent is also set by the overlapping window on line 50; other times
exposures = 2000 => exposures = 2000\n[[page]]\nid = "p"\nweight = 30\nexposures = 6061 | 50: promised 6061 exposures, but its weight gives it only 6000 by the time page "aurora-card" reaches 2000; in proportion
"#;

fn findings(budget: &[u8], script: &[u8]) -> Option<PlanErrors> {
    parse(("budget.csv", budget.to_vec()), ("script.toml", script.to_vec())).err()
}

/// Makes each change of `table` alone and expects its finding in `file`, or this warning alone.
fn check_each(file: &str, table: &str) {
    let script = &*format!("{SCRIPT}{WINDOW}");
    for case in table.trim().lines() {
        let (change, finding) = case.split_once(" | ").expect(case);
        let (old, new) = change.split_once(" => ").expect(case);
        let old = old.replace("\\n", "\n");
        let new = new.replace("\\n", "\n");
        let (line, rest) = finding.split_once(": ").expect(case);
        let (message, hint) = rest.rsplit_once("; ").expect(case);
        let line: usize = line.parse().expect(case);
        let text = if file == "budget.csv" { BUDGET } else { script };
        assert!(text.contains(&old), "{old:?} is not in {file}");
        let changed = text.replacen(&old, &new, 1);
        let (budget, script) = if file == "budget.csv" { (&*changed, script) } else { (BUDGET, &*changed) };
        let found = match parse(("budget.csv", budget.into()), ("script.toml", script.into())) {
            Err(errors) => errors.0,
            Ok(plan) => {
                assert_eq!(plan.warnings.len(), 1, "{case}: {:?}", plan.warnings);
                plan.warnings
            }
        };
        let is_translated = found.iter().all(|error| error.file != "budget.csv" || error.chinese.is_some());
        assert!(is_translated, "{case}: {found:?}");
        let hit = found.iter().any(|error| {
            (&*error.file, error.line) == (file, line)
                && error.message.contains(message)
                && error.hint.contains(hint)
        });
        assert!(hit, "{case}: not in {file}\ngot:\n{found:?}");
    }
}

#[test]
fn the_sample_event_has_no_findings() {
    let dir = sample();
    let summary = check(&RealDisk, &dir.join("budget.csv"), &dir.join("script.toml"));
    let summary = summary.expect("the sample is sound");
    let missing = check(&RealDisk, &dir.join("b.csv"), &dir.join("s.toml")).expect_err("missing");
    assert!(missing.to_string().contains("b.csv"), "{missing}");
    assert_eq!((summary.batches, summary.sponsors, summary.packets), (51, 30, 1_508_000));
    assert_eq!(summary.total_fen, Fen::new(188_468_958));
    assert_eq!(summary.schemes, vec!["A", "B"]);
    assert!(findings(BUDGET.as_bytes(), SCRIPT.as_bytes()).is_none());
    let unquoted = SCRIPT.replace("\"2016-02-07T19:00:00\"", "2016-02-07T19:00:00");
    assert_ne!(unquoted, SCRIPT);
    assert_eq!(findings(BUDGET.as_bytes(), unquoted.as_bytes()), None, "a time may stand without quotes");
    // As spreadsheets write them.
    let budget = BUDGET.replace('\n', "\r\n");
    let script = SCRIPT.replace('\n', "\r\n");
    assert_eq!(findings(format!("\u{feff}{budget}").as_bytes(), script.as_bytes()), None);
}

#[test]
fn everything_wrong_with_a_budget_or_a_script_is_found_at_its_line_with_a_hint() {
    check_each("budget.csv", OF_THE_BUDGET);
    check_each("script.toml", OF_THE_SCRIPT);
    let header = BUDGET.lines().next().expect("a header");
    let errors = findings(header.as_bytes(), SCRIPT.as_bytes()).expect("no batch");
    assert!(errors.to_string().contains("there is no batch below the header"), "{errors}");
    let cut = SCRIPT.find("[[scheme]]").expect("schemes");
    let errors = findings(BUDGET.as_bytes(), &SCRIPT.as_bytes()[..cut]).expect("no scheme");
    assert!(errors.to_string().contains("the script has no scheme"), "{errors}");
}

#[test]
fn limits_and_promises_that_agree_are_not_warned_of() {
    let page = "exposures = 2000\n[[page]]\nid = \"p\"\nweight = 30\nexposures";
    for (old, new) in [
        ("claims_per_user = 3", "claims_per_user = 4".to_owned()),
        ("exposures = 2000", format!("{page} = 6000")),
        ("exposures = 2000", format!("{page} = 6060")),
    ] {
        assert!(SCRIPT.contains(old), "{old:?} is not in the script");
        let plan = parse(("b", BUDGET.into()), ("s", SCRIPT.replacen(old, &new, 1).into())).expect(&new);
        assert!(plan.warnings.is_empty(), "{new}: {:?}", plan.warnings);
    }
}

#[test]
fn a_check_says_what_a_promise_of_exposures_takes() {
    let plan = parse(("b", BUDGET.into()), ("s", SCRIPT.into())).expect("sound");
    let pages = plan.summary().pages;
    let shakes: Vec<_> = pages.iter().map(|page| (&*page.page, page.exposures, page.shakes)).collect();
    assert_eq!(shakes, [("greeting", None, None), ("aurora-card", Some(2000), Some(20_000))]);
}

#[test]
fn a_script_that_is_empty_or_not_text_is_one_finding() {
    for (script, wanted) in [
        (&b" \n"[..], "script.toml:1: the file is empty"),
        (b"[event]\nname = \"Caf\xe9\"", "script.toml:2: this is not text in UTF-8"),
    ] {
        let errors = findings(BUDGET.as_bytes(), script).expect("no script");
        assert_eq!(errors.0.len(), 1, "{errors}");
        assert!(errors.to_string().contains(wanted), "{errors}");
    }
}

#[test]
fn a_script_is_the_same_in_every_encoding() {
    let script = SCRIPT.replace("A small event", "新春摇一摇");
    for saved in super::spreadsheets::encodings(&script.replace('\n', "\r\n")) {
        let plan = parse(("b", BUDGET.into()), ("s", saved)).expect("sound");
        assert_eq!(plan.script_bytes, script.as_bytes());
    }
}

#[test]
fn every_finding_of_both_files_comes_in_one_run() {
    let budget = BUDGET.replace("video,700", "video,0").replace("logo,300", "banner,300");
    let script = SCRIPT
        .replace("weight = 90", "weight = 0")
        .replace("Asia/Shanghai", "Mars")
        .replace("three = 60", "three = 6");
    let errors = findings(budget.as_bytes(), script.as_bytes()).expect("broken");
    let places: Vec<(String, usize)> =
        errors.0.iter().map(|error| (error.file.clone(), error.line)).collect();
    let expected =
        [("budget.csv", 2), ("budget.csv", 5), ("script.toml", 4), ("script.toml", 31), ("script.toml", 43)];
    assert_eq!(places, expected.map(|(file, line)| (file.to_owned(), line)), "{errors}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn arbitrary_bytes_never_panic(
        budget in proptest::collection::vec(any::<u8>(), 0..300),
        script in proptest::collection::vec(any::<u8>(), 0..300),
    ) {
        let _ = findings(&budget, &script);
    }

    #[test]
    fn damaged_inputs_never_panic(
        cuts in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>(), 0usize..3), 1..8),
        in_budget: bool,
    ) {
        let mut bytes = if in_budget { BUDGET } else { SCRIPT }.as_bytes().to_vec();
        for (at, byte, how) in cuts {
            let at = at.index(bytes.len());
            match how {
                0 => bytes[at] = byte,
                1 => bytes.insert(at, byte),
                _ => { bytes.remove(at); }
            }
        }
        let (budget, script) = if in_budget { (&*bytes, SCRIPT.as_bytes()) } else { (BUDGET.as_bytes(), &*bytes) };
        let _ = findings(budget, script);
    }

    #[test]
    fn numbers_of_any_size_never_panic(count: u64, total: u64, min: u64, max: u64, tier: u64) {
        for split in ["lucky,", "double-mean,", "fixed,", &format!("tiers,1.00x{tier};0.50x{count}")] {
            let line = format!("1,1,S,A,logo,{count},{}.{:02},{},{},{split},2016-01-01", total / 100, total % 100, Fen::new(min), Fen::new(max));
            let header = BUDGET.lines().next().expect("a header");
            let _ = findings(format!("{header}\n{line}\n{line}\n").as_bytes(), SCRIPT.as_bytes());
        }
    }
}

const SECTIONS: [&str; 10] = [
    "[brand]",
    "[[deposit]]",
    "[event]",
    "[instant]",
    "[[page]]",
    "[[scheme]]",
    "[seal]",
    "[[slot]]",
    "[terms]",
    "[[window]]",
];

/// Section, key, and a change of the small script that sets the key to an extreme.
const KEYS: &[(&str, &str, (&str, &str))] = &[
    ("[event]", "id", ("\"small\"", "\"x\"")),
    ("[event]", "name", ("\"A small event\"", "\"x\"")),
    ("[event]", "timezone", ("Asia/Shanghai", "Pacific/Kiritimati")),
    ("[event]", "claims_per_user", ("claims_per_user = 3", "claims_per_user = 4294967295")),
    ("[event]", "claims_per_user_per_sponsor", ("merchant = 1\n", "merchant = 4294967295\n")),
    ("[event]", "open_grace_minutes", ("[event]", "[event]\nopen_grace_minutes = 1")),
    ("[event]", "claims_per_user_per_slot", ("[event]", "[event]\nclaims_per_user_per_slot = 1")),
    ("[event]", "claims_per_user_per_day", ("[event]", "[event]\nclaims_per_user_per_day = 1")),
    ("[event]", "exposure", ("[event]", "[event]\nexposure = \"even\"")),
    ("[event]", "default_allowance", ("[event]", "[event]\ndefault_allowance = 0")),
    ("[brand]", "title", ("[brand]", "[brand]\ntitle = 'x'")),
    ("[brand]", "logo", ("[brand]", "[brand]\nlogo = 'x'")),
    ("[brand]", "banner", ("[brand]", "[brand]\nbanner = 'x'")),
    ("[brand]", "rules", ("[brand]", "[brand]\nrules = 'x'")),
    ("[brand]", "game", ("[brand]", "[brand]\ngame = 'rain'")),
    ("[brand]", "description", ("[brand]", "[brand]\ndescription = 'x'")),
    ("[brand]", "share_picture", ("[brand]", "[brand]\nshare_picture = 'x'")),
    ("[brand]", "background_picture", ("[brand]", "[brand]\nbackground_picture = 'x'")),
    ("[brand]", "packet_picture", ("[brand]", "[brand]\npacket_picture = 'x'")),
    ("[brand]", "button_text", ("[brand]", "[brand]\nbutton_text = 'x'")),
    ("[brand]", "win_text", ("[brand]", "[brand]\nwin_text = 'x'")),
    ("[brand]", "miss_text", ("[brand]", "[brand]\nmiss_text = 'x'")),
    ("[brand]", "end_text", ("[brand]", "[brand]\nend_text = 'x'")),
    ("[brand]", "footer", ("[brand]", "[brand]\nfooter = 'x'")),
    ("[brand]", "background", ("[brand]", "[brand]\nbackground = '#000000'")),
    ("[brand]", "packet", ("[brand]", "[brand]\npacket = '#000000'")),
    ("[brand]", "accent", ("[brand]", "[brand]\naccent = '#000000'")),
    ("[brand]", "links", ("[brand]", "[brand]\nlinks = { 10 = 'https://example.com' }")),
    ("[terms]", "organiser", ("[terms]", "[terms]\norganiser = 'x'")),
    ("[terms]", "contact", ("[terms]", "[terms]\ncontact = 'x'")),
    ("[terms]", "conditions", ("[terms]", "[terms]\nconditions = 'x'")),
    ("[terms]", "max_prize_yuan", ("[terms]", "[terms]\nmax_prize_yuan = '1'")),
    ("[terms]", "tax_percent", ("[terms]", "[terms]\ntax_percent = 99.99")),
    ("[seal]", "key_budget_yuan", ("500.00", "90000000.00")),
    ("[instant]", "min_yuan", ("5.00\"", "100000.00\"")),
    ("[[slot]] 1", "id", ("id = \"one\"", "id = \"x\"")),
    ("[[slot]] 1", "start", ("2016-02-07T19:00:00", "1970-02-07T19:00:00")),
    ("[[slot]] 3", "end", ("2016-02-07T22:00:00", "2099-02-07T22:00:00")),
    ("[[scheme]] 1", "id", ("id = \"A\"", "id = \"x\"")),
    ("[[scheme]] 1", "share", ("{ one = 10, two = 30, three = 60 }", "{ one = 100 }")),
    ("[[page]] 2", "id", ("aurora-card", "x")),
    ("[[page]] 2", "sponsor_id", ("merchant_id = 10", "merchant_id = 4294967295")),
    ("[[page]] 2", "weight", ("weight = 10", "weight = 1000000")),
    ("[[page]] 2", "exposures", ("exposures = 2000", "exposures = 9007199254740991")),
    (
        "[[window]] 1",
        "slot",
        ("two\"\nfrom = \"2016-02-07T20:40:00\"\nuntil = \"2016-02-07T20:50:00\"", "one\""),
    ),
    ("[[window]] 1", "from", ("20:40:00", "20:30:00")),
    ("[[window]] 1", "until", ("20:50:00", "21:00:00")),
    ("[[window]] 1", "rules", ("nothing_percent = 30", "nothing_percent = 100")),
    ("[[deposit]] 1", "sponsor_id", ("13\nyuan", "4294967295\nyuan")),
    ("[[deposit]] 1", "yuan", ("\"7.00\"\ndate", "\"0.01\"\ndate")),
    ("[[deposit]] 1", "date", ("2016-01-02", "1999-12-31")),
    ("[[deposit]] 1", "reference", ("\"B-1\"", "\"x\"")),
];

const CELLS: &[(&str, (&str, &str))] = &[
    ("batch_id", ("\n12,13", "\n65535,13")),
    ("sponsor_id", (",13,Dahlia", ",4294967295,Dahlia")),
    ("sponsor_name", ("Dahlia", "x")),
    ("account", ("ESC-4-P", "x")),
    ("kind", ("picture,80", "logo,80")),
    ("count", ("picture,80,", "picture,7600,")),
    ("total_yuan", ("7600.00", "80.00")),
    ("min_yuan", ("7600.00,1.00", "7600.00,95.00")),
    ("max_yuan", ("100.00,double", "95.00,double")),
    ("split", ("100.00,double-mean", "100.00,lucky")),
    ("tiers", ("88.88x1;1.88x30;0.50x469", "88.88x500")),
    ("funded_on", ("2016-01-25", "1999-12-31")),
];

/// Returns what a person would notice of a build, or why there is none. What chance decides is left out.
fn outcome(budget: &str, script: &str) -> String {
    let inputs = TempInputs::new();
    std::fs::write(inputs.path("budget.csv"), budget).expect("write");
    std::fs::write(inputs.path("script.toml"), script).expect("write");
    let mut options = inputs.options("out");
    options.placement = Placement { nodes_per_zone: 1, file_records_max: 2000 };
    let built = match build(&options) {
        Ok(built) => built,
        Err(error) => return format!("refused: {error}"),
    };
    let manifest = load_manifest(&RealDisk, &options.out).expect("a manifest");
    // By chance not every batch has half of its packets in the first half of each file.
    let even = halves(&options.out, &manifest).iter().all(|(early, all)| (2 * early - all).abs() <= 8);
    let limits = (manifest.user_limits(), manifest.open_grace_ms);
    let mut slots = manifest.slots;
    slots.iter_mut().for_each(|slot| slot.count /= 100);
    let many = (manifest.key_count > 10, built.instant > 0);
    let rest = (
        manifest.batches,
        manifest.consolations,
        manifest.windows,
        manifest.campaign,
        manifest.deposits,
        even,
    );
    format!("{:?}", (built.event, built.name, built.scheme, slots, limits, many, rest))
}

#[test]
fn every_key_and_column_does_something_or_is_refused() {
    let script = format!("{SCRIPT}{WINDOW}{DEPOSIT}[brand]\n[terms]\n");
    let plain = outcome(BUDGET, &script);
    assert_eq!(outcome(BUDGET, &format!("# a comment\n{script}")), plain, "chance is left out");
    for (section, key, (old, new)) in KEYS {
        assert!(script.contains(old), "{old:?} is not in the script");
        assert_ne!(outcome(BUDGET, &script.replacen(old, new, 1)), plain, "{section} {key} does nothing");
    }
    for (column, (old, new)) in CELLS {
        assert!(BUDGET.contains(old), "{old:?} is not in the budget");
        assert_ne!(outcome(&BUDGET.replacen(old, new, 1), &script), plain, "{column} does nothing");
    }
}

#[test]
fn no_key_or_column_is_forgotten_above() {
    let tried: BTreeSet<&str> = CELLS.iter().map(|(column, _)| *column).collect();
    assert_eq!(tried, Column::ALL.into_iter().map(Column::name).collect());
    // A section that holds an unknown key names those it knows.
    let keys_of = |script: String| -> Vec<String> {
        let errors = parse(("b", BUDGET.into()), ("s", script.into())).expect_err("an unknown key");
        let error = errors.0.iter().find(|error| error.message.contains("unheard_of")).expect("a finding");
        let keys = error.hint.rsplit_once("use one of ").expect("a list").1;
        keys.split(", ").map(str::to_owned).collect()
    };
    let names = SECTIONS.map(|header| header.trim_matches(['[', ']']));
    let script = format!("{SCRIPT}{WINDOW}{DEPOSIT}[brand]\n[terms]\n");
    assert_eq!(keys_of(format!("unheard_of = 1\n{script}")), names);
    let mut known = BTreeSet::new();
    for header in SECTIONS {
        let keys = keys_of(script.replacen(header, &format!("{header}\nunheard_of = 1"), 1));
        known.extend(keys.into_iter().map(|key| (header.to_owned(), key)));
    }
    let tried = KEYS.iter().map(|(section, key, _)| {
        (section.split(' ').next().expect("a header").to_owned(), (*key).to_owned())
    });
    assert_eq!(tried.collect::<BTreeSet<_>>(), known);
}
