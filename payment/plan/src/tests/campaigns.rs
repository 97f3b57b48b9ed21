//! Brand, terms and prizes, from the script through builds and amendments.

use std::fs;

use ticket::campaign::PICTURE_BYTES_MAX;
use ticket::id::SlotNo;
use ticket::manifest::{MANIFEST_FORMAT, MANIFEST_FORMAT_CAMPAIGN, publish_signed};
use ticket::money::Fen;
use ticket::notice::Notice;
use ticket::reduction::Reduction;
use ticket::sign::SigningKey;
use world::disk::RealDisk;
use world::text::Language;

use super::amending::Evening;
use super::{BUDGET, Built, SCRIPT, TempInputs, build, verify};
use crate::verify::load_manifest;

const TERMS: &str =
    "[terms]\norganiser = '青禾茶饮'\ncontact = '400-000'\nconditions = 'Adults'\ntax_percent = 20\n";

fn built(script: &str) -> Built {
    Built::new(script, 1, 2_000)
}

#[test]
fn empty_tables_keep_the_first_format() {
    let manifest = built(&format!("{SCRIPT}[brand]\n[terms]\n")).manifest;
    assert_eq!(manifest.format, MANIFEST_FORMAT);
    assert_eq!(manifest.campaign, None);
}

#[test]
fn a_script_needs_no_seal_and_may_name_its_slots_in_chinese() {
    let script = SCRIPT.replace("[seal]\nkey_budget_yuan = \"500.00\"", "");
    let built = built(&script.replace("\"one\"", "'第一轮'").replace("{ one", "{ '第一轮'"));
    built.verify();
    assert_eq!(built.manifest.slots[0].id, "第一轮");
    assert_eq!(built.manifest.key_budget_fen.to_string(), "250000.00");
}

fn with_logo(content: &[u8]) -> TempInputs {
    let inputs = TempInputs::new();
    fs::write(inputs.path("script.toml"), format!("brand.logo = 'logo.svg'\n{SCRIPT}")).unwrap();
    fs::write(inputs.path("logo.svg"), content).unwrap();
    inputs
}

#[test]
fn a_build_holds_its_pictures_and_needs_their_files_no_more() {
    const LOGO: &[u8] = br#"<svg xmlns="http://www.w3.org/2000/svg"/>"#;
    let inputs = with_logo(LOGO);
    build(&inputs.options("out")).unwrap();
    fs::remove_file(inputs.path("logo.svg")).unwrap();
    verify(&inputs.path("out"), false).unwrap();
    let roster = load_manifest(&RealDisk, &inputs.path("out")).unwrap().roster();
    assert_eq!(roster.format, MANIFEST_FORMAT_CAMPAIGN);
    let again = crate::load(&RealDisk, &inputs.path("budget.csv"), &inputs.path("out/script.toml")).unwrap();
    assert_eq!(again.script.campaign, roster.campaign);
    assert_eq!(roster.campaign.unwrap().brand.logo.unwrap().bytes, LOGO);
}

#[test]
fn a_picture_that_is_none_or_too_large_is_found_at_its_line() {
    let large = format!("<svg/>{}", " ".repeat(PICTURE_BYTES_MAX));
    for (content, words) in [("%PDF", "save it as PNG"), (large.as_str(), "at most 512 KiB")] {
        let inputs = with_logo(content.as_bytes());
        let error = build(&inputs.options("out")).unwrap_err().to_string();
        assert!(error.starts_with("script.toml:1: "), "{error}");
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn the_terms_state_the_budgets_figures_in_both_languages() {
    let roster = built(&format!("{SCRIPT}{TERMS}")).manifest.roster();
    let slots = roster.planned_windows();
    let notice = Notice::of(&roster, &slots).unwrap();
    for (language, expected) in [
        (Language::English, "Cash packets: 2,481, worth 10,367.95 yuan in all."),
        (Language::English, "Packets of 1.00 to 100.00 yuan: 80, worth 7,600.00 yuan."),
        (Language::English, "Packets of 0.01 to 7.77 yuan: 1, worth 7.77 yuan."),
        (Language::English, "Round 1: 1454842800000 to 1454844600000"),
        (Language::English, "Packets per user from one sponsor: at most 1."),
        (Language::Chinese, "1.88 元红包：30 个，合计 56.40 元。"),
        (Language::Chinese, "红包须在本轮结束后 24 小时内拆开，逾期失效。"),
        (Language::Chinese, "青禾茶饮"),
    ] {
        let sections = notice.sections(language, &|start, end| [start.0.to_string(), end.0.to_string()]);
        assert!(
            sections.iter().flat_map(|section| &section.lines).any(|line| line == expected),
            "{expected}"
        );
    }
}

#[test]
fn signed_prizes_that_the_budget_lacks_fail_verification() {
    let mut built = built(&format!("{SCRIPT}{TERMS}"));
    built.manifest.campaign.as_mut().unwrap().prizes[0].count += 1;
    let key = SigningKey::load(&RealDisk, &built.dir.join("keys/sign.key")).unwrap();
    publish_signed(&RealDisk, &built.dir.join("manifest.json"), &built.manifest, &key).unwrap();
    let error = verify(&built.dir, false).unwrap_err().to_string();
    assert!(error.contains("prizes do not match"), "{error}");
}

/// Returns the warnings, or the errors, for one batch of `count,total,min,max,split,tiers`.
fn judged(batch: &str, limits: &str) -> Result<String, String> {
    let header = BUDGET.lines().next().unwrap();
    let budget = format!("{header}\n1,10,Aurora,ESC-1,logo,{batch},2016-01-25\n");
    let script = SCRIPT
        .replace("500.00", "250000.00")
        .replace("claims_per_user = 3\nclaims_per_user_per_merchant = 1", limits);
    let plan = crate::parse(("budget.csv", budget.into()), ("script.toml", script.into()));
    Ok(plan.map_err(|errors| errors.to_string())?.warnings.iter().map(ToString::to_string).collect())
}

#[test]
fn a_prize_above_the_legal_maximum_is_a_warning_and_above_the_scripts_an_error() {
    let capped = "claims_per_user = 1\n[terms]\nmax_prize_yuan = '50000'";
    assert_eq!(judged("1,50000.00,,,fixed,", capped).unwrap(), "");
    assert_eq!(judged("2,50001.00,1.00,90000.00,lucky,", capped).unwrap(), "", "its money allows no more");
    assert!(judged("2,50001.01,1.00,90000.00,lucky,", capped).unwrap_err().contains("50,000.01 yuan"));
    assert!(judged("1,50000.01,,,fixed,", "claims_per_user = 1").unwrap().contains("Chinese law"));
}

#[test]
fn one_users_sum_follows_the_limits() {
    let batch = "6,80002.00,,,tiers,20000x4;1x2";
    assert_eq!(judged(batch, "claims_per_user = 2").unwrap(), "");
    assert_eq!(judged(batch, "claims_per_user = 9\nclaims_per_user_per_day = 2").unwrap(), "");
    for (limits, expected) in [
        ("claims_per_user = 5", "5 packets can add up to 80,001.00"),
        ("claims_per_user = 9\nclaims_per_user_per_slot = 1", "3 packets can add up to 60,000.00"),
        ("claims_per_user = 9\nclaims_per_user_per_sponsor = 4", "4 packets can add up to 80,000.00"),
    ] {
        assert!(judged(batch, limits).unwrap().contains(expected), "{limits}");
    }
}

/// Replaces a text in the budget or the script of an event with terms, and returns what that takes from users.
fn reductions(old: &str, new: &str) -> Vec<Reduction> {
    let script = format!("{SCRIPT}{TERMS}");
    let summary = Evening::new(&script).amend(&BUDGET.replace(old, new), &script.replace(old, new), "A");
    summary.unwrap().changes.reductions()
}

#[test]
fn fewer_or_smaller_packets_take_from_users() {
    let fewer = |amount: &str| Reduction::FewerPrizes { amount: Fen::parse_yuan(amount).unwrap() };
    let less = [Reduction::FewerPackets(100), Reduction::LessMoney(Fen::new(20_000)), fewer("2.00")];
    assert_eq!(reductions("300,600.00", "200,400.00"), less);
    let smaller = Reduction::SmallerPackets { batch: "12".to_owned() };
    assert_eq!(reductions("1.00,100.00", "1.00,99.00"), [smaller, fewer("100.00")]);
}

#[test]
fn a_shorter_slot_and_other_conditions_take_from_users() {
    assert_eq!(reductions("22:00:00", "21:50:00"), [Reduction::SlotCut { slot: "three".to_owned() }]);
    assert_eq!(reductions("Adults", "Members"), [Reduction::Conditions]);
}

#[test]
fn larger_packets_and_a_longer_slot_take_nothing() {
    assert_eq!(reductions("300,600.00,2.00,2.00", "300,900.00,3.00,3.00"), []);
    assert_eq!(reductions("22:00:00", "22:10:00"), []);
}

#[test]
fn moving_packets_to_other_slots_takes_nothing() {
    let script = format!("{SCRIPT}{TERMS}");
    let mut evening = Evening::new(&script);
    evening.begun.insert(SlotNo(0));
    evening.carry_from = Some(1);
    let changes = evening.amend(BUDGET, &script, "A").unwrap().changes;
    assert!(!changes.packets.is_empty());
    assert_eq!(changes.reductions(), []);
}

#[test]
fn an_amendment_can_add_a_brand_but_no_default_allowance() {
    let mut evening = Evening::new(SCRIPT);
    let refusal = evening.amend(BUDGET, &SCRIPT.replace("[event]", "[event]\ndefault_allowance = 1"), "A");
    assert!(refusal.unwrap_err().to_string().contains("default_allowance, which is fixed"));
    let summary = evening.amend(BUDGET, &format!("brand.title = 'Rain'\n{SCRIPT}"), "A").unwrap();
    assert_eq!(summary.files_minted, 0);
    assert_eq!(evening.manifest.roster().campaign.unwrap().brand.title, "Rain");
}
