//! A workbook that holds the timetable and the settings too, starting from the template.

use sheet::form::{Content, Form, workbook};
use world::disk::RealDisk;
use world::text::Language::{self, Chinese, English};

use super::TempInputs;
use crate::budget::Column;
use crate::budget::event::CATALOGUE;
use crate::error::PlanErrors;
use crate::inputs::{Plan, parse};
use crate::{Template, load_changed};

fn template(language: Language) -> Template {
    Template::new(jiff::civil::date(2027, 2, 4), "Asia/Shanghai", language)
}

/// Returns the sheets of the Chinese template after edits like `时间表!C2=20:00|活动!B5=1`.
fn edited(edits: &str) -> [Form; 5] {
    let mut forms = template(Chinese).forms();
    for edit in edits.split_terminator('|') {
        let (sheet, rest) = edit.split_once('!').unwrap();
        let (cell, value) = rest.split_once('=').unwrap();
        let form = forms.iter_mut().find(|form| form.name == sheet).unwrap();
        let column = usize::from(cell.as_bytes()[0] - b'A');
        form.rows[cell[1..].parse::<usize>().unwrap() - 2][column] = value.to_owned();
        // A spreadsheet stores whatever it can as a number.
        form.columns[column].1 = Content::Number;
    }
    forms
}

fn read(forms: &[Form]) -> Result<Plan, PlanErrors> {
    let bytes = workbook(forms).unwrap();
    parse(("b.xlsx", bytes.clone()), ("b.xlsx", bytes))
}

fn script(edits: &str) -> String {
    let plan = read(&edited(edits)).unwrap_or_else(|errors| panic!("{edits}: {errors}"));
    String::from_utf8(plan.script_bytes).unwrap()
}

const DEPOSIT: &str = "到账记录!A2=101|到账记录!B2=¥2,200.00|到账记录!C2=2027年1月20日|到账记录!D2=B-7|";

#[test]
fn a_row_of_deposits_needs_its_date_and_a_reference_of_its_own_unless_its_sum_is_zero() {
    let listed =
        read(&edited(&format!("{DEPOSIT}到账记录!A3=102|到账记录!B3=0"))).unwrap().script.listed_deposits();
    let shown = listed.iter().map(|it| format!("{} {} {} {}", it.sponsor_id, it.fen, it.date, it.reference));
    assert_eq!(Vec::from_iter(shown), ["101 2200.00 2027-01-20 B-7", "102 0.00  "]);
    for (second, cell) in [("到账记录!D3=B-8", "C3"), ("到账记录!C3=2027-01-21|到账记录!D3=B-7", "D3")]
    {
        let errors = read(&edited(&format!("{DEPOSIT}到账记录!A3=102|到账记录!B3=5|{second}"))).unwrap_err();
        assert!(errors.to_string().contains(cell), "{errors}");
    }
}

#[test]
fn a_script_cannot_hide_the_deposits_of_a_workbook() {
    let with_script = |edits| {
        parse(
            ("b.xlsx", workbook(&edited(edits)).unwrap()),
            ("s.toml", template(Chinese).script().into_bytes()),
        )
    };
    with_script("").unwrap();
    assert!(with_script(DEPOSIT).unwrap_err().to_string().contains("other deposits"));
}

#[test]
fn a_template_has_no_finding_and_warns_only_of_its_sample_rows() {
    for template in [English, Chinese].map(template) {
        let workbook = template.workbook().unwrap();
        let csv = template.budget_csv().into_bytes();
        let script = template.script().into_bytes();
        for (budget, script) in [(&workbook, &workbook), (&workbook, &script), (&csv, &script)] {
            let plan = parse(("b", budget.clone()), ("s", script.clone())).unwrap();
            assert_eq!(plan.warnings.len(), 1, "{:?}", plan.warnings);
            assert!(plan.warnings[0].message.contains("sample row"), "{:?}", plan.warnings);
            assert_eq!(plan.summary().total_fen.get(), 277_838);
        }
    }
}

#[test]
fn a_budget_with_real_sponsors_has_no_warning_although_the_notes_remain() {
    let names = "预算!C2=青禾茶饮|预算!C3=青禾茶饮|预算!C4=远山航空|预算!C5=白鹭银行";
    assert_eq!(read(&edited(names)).unwrap().warnings, []);
}

#[test]
fn the_unmarked_sample_rows_of_earlier_templates_are_recognised() {
    let names = "预算!C2=青禾茶饮|预算!C3=青禾茶饮|预算!C4=蓝鳍航空|预算!C5=白鹭银行";
    let warnings = read(&edited(names)).unwrap().warnings;
    let places: Vec<_> = warnings.iter().map(|warning| warning.cell.as_deref()).collect();
    assert_eq!(places, [Some("预算!4:4")]);
}

#[test]
fn a_companys_own_money_can_be_typed_beside_the_notes() {
    let mut forms = edited("预算!F7=100|预算!G7=500|预算!J7=拼手气");
    for row in &mut forms[0].rows[..4] {
        row[..Column::ALL.len()].fill(String::new());
    }
    let plan = read(&forms).unwrap();
    assert_eq!(plan.summary().total_fen.get(), 50_000);
    assert_eq!(plan.warnings, []);
}

#[test]
fn times_and_shares_are_the_same_however_a_spreadsheet_stores_them() {
    let plain = script("");
    assert!(plain.contains("start = \"2027-02-05T21:00:00+08:00\""), "{plain}");
    assert!(plain.contains(r#"share.video = { "第一场" = 40.00, "第二场" = 60.00 }"#), "{plain}");
    for edits in [
        "时间表!B3=46423|时间表!C3=0.875|时间表!D3=0.8819444444444444",
        "时间表!B3=|时间表!C3=46423.875",
        "时间表!B3=|时间表!C3=2027年2月5日 晚上9点|时间表!D3=2027/2/5 21:10",
        "时间表!E2=0.4|时间表!E3=0.6",
        "时间表!E2=４０％|时间表!E3=0.6",
        "活动!B4=北京时间|活动!B5=3个|活动!B6=不限|活动!A5=每人最多紅包數",
    ] {
        assert_eq!(script(edits), plain, "{edits}");
    }
    assert!(script("时间表!E2=1|时间表!E3=99").contains("\"第一场\" = 1.00"));
    assert!(script("时间表!E2=|时间表!E3=").contains("\"第一场\" = 50.00"));
    assert!(script("时间表!D3=24:00").contains("end = \"2027-02-06T00:00:00+08:00\""));
}

#[test]
fn every_setting_reaches_the_script_and_text_stays_text() {
    let rules = "a \"b\" \\n\n[seal]";
    let values = format!(
        "1|2|1|0|2小时|¥8|青禾|400-1|会员|500|0.2|摇一摇|l.png|b.png|#111111|#222222|#333333|{rules}|\
         红包雨|简介|s.png|g.png|p.png|抢|中了|没中|再见|备案"
    );
    let edits: Vec<String> =
        (6..).zip(values.split('|')).map(|(row, value)| format!("活动!B{row}={value}")).collect();
    let plan = read(&edited(&(edits.join("|") + "|页面!A3=101|页面!B3=https://example.com/a|页面!C3=card")))
        .unwrap();
    let text = String::from_utf8(plan.script_bytes).unwrap();
    for setting in CATALOGUE {
        assert!(text.contains(&format!("\n{} = ", setting.key)), "{} is not in {text}", setting.key);
    }
    assert_eq!(plan.script.event.open_grace_ms, 7_200_000);
    assert_eq!(plan.script.page_of(101), "card");
    let campaign = plan.script.campaign.unwrap();
    assert_eq!(campaign.brand.rules, rules);
    assert_eq!(campaign.brand.game.name(), "rain");
    assert!(campaign.brand.words.values().eq(["抢", "中了", "没中", "再见"]));
    assert_eq!(campaign.brand.links[&101], "https://example.com/a");
    assert_eq!(campaign.terms.tax_rate.unwrap().to_string(), "20%");
}

#[test]
fn a_mistake_is_one_finding_at_its_cell_in_both_languages() {
    for (edits, cell, english, chinese) in [
        ("时间表!C2=黄昏", "时间表!C2", "is not a time", "不是有效的时间"),
        ("时间表!D3=2027-02-06", "时间表!D3", "is not a time", "不是有效的时间"),
        ("时间表!B3=", "时间表!B3", "has no date", "没有日期"),
        ("时间表!B3=同上", "时间表!B3", "points to another cell", "同上"),
        ("时间表!C3=2027-02-06 21:00", "时间表!C3", "another day", "不是同一天"),
        ("时间表!D3=0:10", "时间表!D3", "does not end after", "不晚于"),
        ("时间表!C3=20:05", "时间表!C3", "starts before", "结束之前"),
        ("时间表!A3=第一场", "时间表!A3", "appears twice", "两次"),
        ("时间表!A3=a/b", "时间表!A3", "is not an id", "只能用"),
        ("时间表!E3=50", "时间表!E1", "90.00 percent", "90.00%"),
        ("时间表!E3=", "时间表!E3", "is empty", "是空的"),
        ("活动!B3=新春", "活动!B3", "is not an id", "英文字母"),
        ("活动!B4=Mars", "活动!B4", "is not known", "时区"),
        ("活动!B5=", "活动!B5", "claims_per_user is not set", "没有填写"),
        ("活动!B5=0", "活动!B5", "claims_per_user", "至少为 1"),
        ("活动!A6=每场上限|活动!B6=1", "活动!A6", "is not known", "无法识别"),
        ("活动!B13=400-1", "活动!B12", "has no organiser", "主办方"),
        ("活动!B16=０.５", "活动!B16", "like 20%", "税率"),
        ("活动!B15=50", "预算!5:5", "max_prize_yuan", "最高奖金"),
        ("页面!A3=KH9|页面!B3=https://example.com", "页面!A3", "has no batch", "预算中"),
        ("页面!A2=KH9", "页面!A2", "has no batch", "预算中"),
    ] {
        let errors = read(&edited(edits)).map(drop).expect_err(edits);
        assert_eq!(errors.0.len(), 1, "{errors}");
        assert_eq!(errors.0[0].cell.as_deref(), Some(cell), "{errors}");
        assert!(errors.text(English).contains(english), "{errors}");
        assert!(errors.text(Chinese).contains(chinese), "{}", errors.text(Chinese));
    }
}

#[test]
fn a_budget_alone_asks_for_a_timetable_or_a_script() {
    let errors = read(&edited("")[..1]).map(drop).unwrap_err();
    assert!(errors.to_string().contains("no timetable sheet"), "{errors}");
    assert!(errors.to_string().contains("--script"), "{errors}");
}

#[test]
fn an_amendment_takes_the_workbooks_timetable_unless_somebody_wrote_the_script() {
    let inputs = TempInputs::new();
    let amended = |own_script: &str, forms: &[Form]| {
        std::fs::write(inputs.path("script.toml"), own_script).unwrap();
        std::fs::write(inputs.path("b.xlsx"), workbook(forms).unwrap()).unwrap();
        load_changed(&RealDisk, inputs.dir.path(), Some(&inputs.path("b.xlsx")), None).unwrap()
    };
    let generated = script("");
    let later = edited("时间表!D3=22:00");
    assert_eq!(amended(&generated, &later).script_bytes, script("时间表!D3=22:00").as_bytes());
    assert_eq!(amended(&generated, &later[..1]).script_bytes, generated.as_bytes());

    let written = generated.replace("weight = 90", "weight = 9");
    let plan = amended(&written, &later);
    assert_eq!(plan.script_bytes, written.as_bytes());
    let mut messages = plan.warnings.iter().map(|warning| &warning.message);
    assert!(messages.any(|text| text.contains("timetable and settings are not used")), "{:?}", plan.warnings);
}

#[test]
fn the_manual_has_the_chinese_name_of_every_setting() {
    let manual = include_str!("../../../../docs/reference/budget-and-script.md");
    for setting in CATALOGUE {
        assert!(manual.contains(setting.chinese), "{}", setting.chinese);
    }
}
