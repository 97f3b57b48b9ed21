//! The keys of a script that a workbook can set, with the words by which the template explains them.

use world::text::Language;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Value {
    Text,
    Whole,
    Minutes,
    Yuan,
    Percent,
}

pub(crate) struct Setting {
    pub table: &'static str,
    pub key: &'static str,
    pub(super) value: Value,
    pub chinese: &'static str,
    pub note: &'static str,
    pub chinese_note: &'static str,
}

impl Setting {
    pub fn name(&self, language: Language) -> &'static str {
        // Without its table, this key would be taken for the budget's column.
        let english = if self.table == "instant" { "instant_min_yuan" } else { self.key };
        language.pick(english, self.chinese)
    }

    pub fn is_required(&self) -> bool {
        ["name", "id", "timezone", "claims_per_user"].contains(&self.key)
    }
}

/// The settings, with those of one table together.
pub(crate) const CATALOGUE: &[Setting] = &[
    Setting {
        table: "event",
        key: "name",
        value: Value::Text,
        chinese: "活动名称",
        note: "Required. Users and statements show it",
        chinese_note: "必填。显示给用户，并写在对账单上",
    },
    Setting {
        table: "event",
        key: "id",
        value: Value::Text,
        chinese: "活动编号",
        note: "Required. Latin letters, digits, - _ and .; another one for each event",
        chinese_note: "必填。只能用英文字母、数字和 - _ .，每场活动不同",
    },
    Setting {
        table: "event",
        key: "timezone",
        value: Value::Text,
        chinese: "时区",
        note: "Required. The time zone of the timetable, like Asia/Shanghai",
        chinese_note: "必填。时间表所用的时区；北京时间是 Asia/Shanghai",
    },
    Setting {
        table: "event",
        key: "claims_per_user",
        value: Value::Whole,
        chinese: "每人最多红包数",
        note: "Required. Packets that one user may open; no limit can be raised after the launch",
        chinese_note: "必填，至少为 1。活动上线后，各项上限都不能再提高",
    },
    Setting {
        table: "event",
        key: "claims_per_user_per_slot",
        value: Value::Whole,
        chinese: "每人每场最多红包数",
        note: "Empty for no limit",
        chinese_note: "至少为 1；留空表示不限",
    },
    Setting {
        table: "event",
        key: "claims_per_user_per_day",
        value: Value::Whole,
        chinese: "每人每天最多红包数",
        note: "Empty for no limit",
        chinese_note: "至少为 1；留空表示不限",
    },
    Setting {
        table: "event",
        key: "claims_per_user_per_sponsor",
        value: Value::Whole,
        chinese: "每人每个赞助商最多红包数",
        note: "Empty for no limit",
        chinese_note: "至少为 1；留空表示不限",
    },
    Setting {
        table: "event",
        key: "default_allowance",
        value: Value::Whole,
        chinese: "默认可领个数",
        note: "Packets of a user whose login token names no allowance",
        chinese_note: "登录凭证未指定可领个数时使用，不能大于每人最多红包数",
    },
    Setting {
        table: "event",
        key: "open_grace_minutes",
        value: Value::Minutes,
        chinese: "拆红包时限",
        note: "Minutes after its slot in which a packet can be opened; empty for a day",
        chinese_note: "场次结束后多久之内还能拆开，如 30分钟，最长 90天；留空为 1天",
    },
    Setting {
        table: "instant",
        key: "min_yuan",
        value: Value::Yuan,
        chinese: "即时入账起点",
        note: "Packets of at least this many yuan are credited at once, the others after reconciliation",
        chinese_note: "达到这个金额（元）的红包立即入账，其余对账后入账",
    },
    Setting {
        table: "terms",
        key: "organiser",
        value: Value::Text,
        chinese: "主办方",
        note: "The company's full name, for the terms and the statements",
        chinese_note: "公司全称，用于活动条款和对账单；填了联系方式或参与条件时必填",
    },
    Setting {
        table: "terms",
        key: "contact",
        value: Value::Text,
        chinese: "联系方式",
        note: "A phone number or an address for users",
        chinese_note: "客服电话或邮箱，写在一行内",
    },
    Setting {
        table: "terms",
        key: "conditions",
        value: Value::Text,
        chinese: "参与条件",
        note: "Who may take part",
        chinese_note: "谁可以参加，最多 5000 字",
    },
    Setting {
        table: "terms",
        key: "max_prize_yuan",
        value: Value::Yuan,
        chinese: "最高奖金",
        note: "A budget with a larger packet is refused",
        chinese_note: "单个红包的上限（元），须大于 0；预算超过它时检查不通过",
    },
    Setting {
        table: "terms",
        key: "tax_percent",
        value: Value::Percent,
        chinese: "税率",
        note: "The tax that the organiser bears, like 20%",
        chinese_note: "由主办方承担的税率，如 20%，须小于 100%",
    },
    Setting {
        table: "brand",
        key: "title",
        value: Value::Text,
        chinese: "页面标题",
        note: "Empty for the event's name",
        chinese_note: "写在一行内；留空则用活动名称",
    },
    Setting {
        table: "brand",
        key: "logo",
        value: Value::Text,
        chinese: "标志图片",
        note: "A picture file beside this workbook, like logo.png",
        chinese_note: "与本工作簿放在一起的图片文件，如 logo.png",
    },
    Setting {
        table: "brand",
        key: "banner",
        value: Value::Text,
        chinese: "横幅图片",
        note: "A picture file beside this workbook, like banner.jpg",
        chinese_note: "与本工作簿放在一起的图片文件，如 banner.jpg",
    },
    Setting {
        table: "brand",
        key: "background",
        value: Value::Text,
        chinese: "背景颜色",
        note: "A colour like #8c1010",
        chinese_note: "写成 #8c1010 的形式",
    },
    Setting {
        table: "brand",
        key: "packet",
        value: Value::Text,
        chinese: "红包颜色",
        note: "A colour like #c8102e",
        chinese_note: "写成 #c8102e 的形式",
    },
    Setting {
        table: "brand",
        key: "accent",
        value: Value::Text,
        chinese: "强调颜色",
        note: "A colour like #f5c451",
        chinese_note: "写成 #f5c451 的形式",
    },
    Setting {
        table: "brand",
        key: "rules",
        value: Value::Text,
        chinese: "活动规则",
        note: "Text for the page; it may have several lines, and links like [Privacy](https://example.com/privacy)",
        chinese_note: "显示在活动页面上，可以换行，最多 5000 字；链接写成 [隐私政策](https://example.com/privacy)",
    },
    Setting {
        table: "brand",
        key: "game",
        value: Value::Text,
        chinese: "玩法",
        note: "shake or rain; empty for shake",
        chinese_note: "填“摇一摇”或“红包雨”；留空为摇一摇",
    },
    Setting {
        table: "brand",
        key: "description",
        value: Value::Text,
        chinese: "活动简介",
        note: "One line, for the first screen and a shared link",
        chinese_note: "写在一行内，最多 66 字；显示在首屏和分享卡片上",
    },
    Setting {
        table: "brand",
        key: "share_picture",
        value: Value::Text,
        chinese: "分享图片",
        note: "A square PNG or JPEG file for a shared link; empty for the banner",
        chinese_note: "分享卡片上的正方形 PNG 或 JPEG 图片；留空则用横幅",
    },
    Setting {
        table: "brand",
        key: "background_picture",
        value: Value::Text,
        chinese: "背景图片",
        note: "A picture file that covers the screen, like night.jpg",
        chinese_note: "铺满屏幕的图片文件，如 night.jpg",
    },
    Setting {
        table: "brand",
        key: "packet_picture",
        value: Value::Text,
        chinese: "红包图片",
        note: "A picture file of your own packet, 3 wide and 4 high",
        chinese_note: "自己设计的红包图片文件，宽高比 3:4",
    },
    Setting {
        table: "brand",
        key: "button_text",
        value: Value::Text,
        chinese: "按钮文案",
        note: "Your words on the packet, up to 12 characters",
        chinese_note: "红包上的文字，最多 12 字",
    },
    Setting {
        table: "brand",
        key: "win_text",
        value: Value::Text,
        chinese: "中奖文案",
        note: "Your words for a win",
        chinese_note: "中奖时显示的一句话，不能换行，最多 66 字",
    },
    Setting {
        table: "brand",
        key: "miss_text",
        value: Value::Text,
        chinese: "未中奖文案",
        note: "Your words for a try that wins nothing",
        chinese_note: "未中奖时显示的一句话，不能换行，最多 66 字",
    },
    Setting {
        table: "brand",
        key: "end_text",
        value: Value::Text,
        chinese: "结束文案",
        note: "Your words after the last round",
        chinese_note: "活动结束后显示的一句话，不能换行，最多 66 字",
    },
    Setting {
        table: "brand",
        key: "footer",
        value: Value::Text,
        chinese: "页脚",
        note: "Text at the foot of the page, such as your ICP number",
        chinese_note: "页面底部的文字，如 ICP 备案号，可以换行",
    },
];
