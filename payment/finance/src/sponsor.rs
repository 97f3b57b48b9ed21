//! Writes each sponsor's own statement, as a workbook and as a page to print.
//!
//! Invariants: a statement names no user and no other sponsor. Its two files have the same lines. Sponsors'
//! text stays text in both.

mod changes;
mod document;
mod period;
pub mod register;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use payment::amended::SlotChange;
use payment::balance::{self, Accounts, Holder, Movement, MovementKind, Returns};
use payment::cash;
use payment::cash::by_hand::part_of;
use payment::refund::{self, Payouts, Shares, SponsorShares};
use serde::Serialize;
use ticket::amendment::{Packets, TermChange};
use ticket::control::EventRecord;
use ticket::id::BatchId;
use ticket::manifest::Manifest;
use ticket::money::{self, Fen, PacketTally, Tally};
use ticket::view_counts::ViewCounts;
use world::UnixMs;
use world::disk::{Disk, RealDisk};

use self::changes::{OwnChange, UsersLoss, operators_cuts};
use self::document::{Line, write_page, write_workbook};
use self::register::{Difference, Figures, Numbering, Register};
use crate::amended_terms;
use crate::error::{FinanceError, Result, damaged};
use crate::source::Source;

const STEM_BYTES_MAX: usize = 100;

#[derive(Serialize)]
struct PageViews {
    page: String,
    /// The number in the script, if it names one.
    promised: Option<u64>,
    shown: u64,
}

#[derive(Serialize)]
pub struct Statement {
    #[serde(flatten)]
    pub money: SponsorShares,
    /// Credited and pending packets.
    #[serde(with = "PacketTally")]
    pub opened: Tally,
    exposures: Vec<PageViews>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    amendments: Vec<OwnChange>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    taken_from_users: Vec<UsersLoss>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    cut_by_operators: Vec<String>,
    #[serde(flatten)]
    pub returns: Returns,
    #[serde(skip)]
    holder: Holder,
    /// True if all of the sponsor's money is paid or goes back, so that no figure will change.
    pub is_final: bool,
    #[serde(flatten)]
    pub numbering: Numbering,
    pub files: [PathBuf; 2],
}

/// Reads the statements of all sponsors, or of `only` one, and numbers them in the register. Their files are to lie in
/// the folder `out`.
pub async fn issue(
    source: &Source,
    views: &ViewCounts,
    register: &mut Register,
    out: &Path,
    only: Option<&str>,
) -> Result<Vec<Statement>> {
    let manifest = &source.manifest;
    let only = only.map(|label| find_sponsor(&source.accounts, label)).transpose()?;
    let event = payment::events::event_of(&*source.kv, manifest.build).await?;
    let mut statements = read(source, event.as_ref(), views, out, only).await?;
    for statement in &mut statements {
        statement.numbering =
            register.issue(statement.money.sponsor_id, statement.summed_up(source), source.now);
    }
    Ok(statements)
}

/// Writes the files of statements that were issued for the folder `out`.
pub async fn write(source: &Source, statements: &[Statement], out: &Path) -> Result<()> {
    let event = payment::events::event_of(&*source.kv, source.manifest.build).await?;
    RealDisk.create_dir_all(out).map_err(|source| FinanceError::Folder { path: out.to_owned(), source })?;
    let period = period(source, event.as_ref());
    for statement in statements {
        let head = statement.head(source, &period);
        let mut figures = statement.figures(source);
        figures.extend(statement.amendments.iter().flat_map(|change| change_lines(change, source)));
        figures.extend(statement.taken_from_users.iter().flat_map(|loss| loss_lines(loss, source)));
        let cuts = statement.cut_by_operators.iter().cloned();
        figures.extend(cuts.map(|cut| Line::text("Cut by operators", "不利于用户的运营调整", cut)));
        let [workbook, page] = &statement.files;
        write_workbook(workbook, head.iter().chain(&figures), source.language)?;
        write_page(page, &statement.money.sponsor, &head, &figures)?;
    }
    Ok(())
}

/// Returns the id of the sponsor that has this number or code in the budget.
pub fn find_sponsor(accounts: &Accounts, label: &str) -> Result<u32> {
    let id = ticket::code::sponsor_id(label);
    if !accounts.contains_key(&id) {
        return Err(FinanceError::UnknownSponsor(label.to_owned()));
    }
    Ok(id)
}

/// Returns the name of a sponsor's files. It has the sponsor's code, unless that is unfit for a path.
fn file_stem(label: &str, id: u32) -> String {
    let is_plain = label.chars().all(|letter| letter.is_alphanumeric() || "-_".contains(letter));
    if is_plain && label.len() <= STEM_BYTES_MAX {
        format!("sponsor-{label}")
    } else {
        format!("sponsor-{id}")
    }
}

fn shown_time(source: &Source, at: UnixMs) -> String {
    match source.local(at) {
        Some(time) => time.strftime("%Y-%m-%d %H:%M:%S %:z").to_string(),
        None => "out of range".to_owned(),
    }
}

/// Writes the time from the first slot's start to the last one's end.
fn period(source: &Source, event: Option<&EventRecord>) -> String {
    let times = period::slot_times(&source.manifest, event);
    let shown = |at: Option<&UnixMs>| at.map(|at| shown_time(source, *at)).unwrap_or_default();
    format!("{} – {}", shown(times.iter().min()), shown(times.iter().max()))
}

async fn read(
    source: &Source,
    event: Option<&EventRecord>,
    views: &ViewCounts,
    out: &Path,
    only: Option<u32>,
) -> Result<Vec<Statement>> {
    let manifest = &source.manifest;
    // It fails first, and best, for a build that was never activated.
    let mut winners = source.winners().await?;
    let mut all = refund::statement(&*source.kv, manifest).await?;
    balance::add_sponsors(&mut all, &source.accounts);
    // Read second, so that it includes all that is credited.
    let sponsor_of: BTreeMap<BatchId, u32> =
        manifest.batches.iter().map(|it| (it.batch, it.sponsor_id)).collect();
    let mut opened: BTreeMap<Option<u32>, Tally> = BTreeMap::new();
    while let Some(rows) = winners.next_page().await? {
        for row in rows {
            let part = opened.entry(sponsor_of.get(&row.packet.batch).copied()).or_default();
            part.fen =
                part.fen.checked_add(row.amount).ok_or_else(|| damaged("the books' amounts overflow"))?;
            part.count += 1;
        }
    }
    winners.finish().await?;

    let losses = UsersLoss::all(manifest, event, source.language);
    let statement = |money: SponsorShares| {
        let id = money.sponsor_id;
        let account = source.accounts.get(&id).cloned().unwrap_or_default();
        let amendments = OwnChange::all(manifest, id);
        let cuts = event.map(|event| operators_cuts(manifest, event, id, source.language));
        Statement {
            opened: opened.get(&Some(id)).copied().unwrap_or_default(),
            exposures: exposures(manifest, id, &amendments, views),
            amendments,
            taken_from_users: losses.clone(),
            cut_by_operators: cuts.unwrap_or_default(),
            returns: account.returns(),
            is_final: !source.is_running
                && is_settled(&money.shares, source.has_backend)
                && !is_held(source, id),
            numbering: Numbering::default(),
            files: ["xlsx", "html"]
                .map(|ending| out.join(file_stem(&account.holder.label, id)).with_extension(ending)),
            holder: account.holder,
            money,
        }
    };
    Ok(all
        .sponsors
        .into_iter()
        .filter(|it| only.is_none_or(|id| id == it.sponsor_id))
        .map(statement)
        .collect())
}

/// Returns the views of a sponsor's pages, including pages that an amendment has removed.
fn exposures(manifest: &Manifest, id: u32, changes: &[OwnChange], views: &ViewCounts) -> Vec<PageViews> {
    let planned = manifest.consolations.iter().filter(|page| page.sponsor_id == Some(id));
    let planned = planned.map(|it| (it.page.as_str(), it.exposures_max));
    let mut removed: BTreeSet<&str> = changes.iter().flat_map(OwnChange::removed_pages).collect();
    removed.retain(|page| manifest.consolations.iter().all(|it| it.page != *page));
    let pages = planned.chain(removed.into_iter().map(|page| (page, None)));
    pages
        .map(|(page, promised)| PageViews { page: page.to_owned(), promised, shown: views.of(page) })
        .collect()
}

fn change_lines(change: &OwnChange, source: &Source) -> Vec<Line> {
    let mut lines = vec![Line::text("Plan amended", "计划变更", shown_time(source, change.made_ms))];
    if !change.deposit_fen.is_zero() {
        lines.push(Line::part("funded with it", "追加出资", change.deposit_fen));
    }
    for SlotChange { slot, before, after } in &change.slots {
        let planned = |english, chinese, packets: &Packets| Line {
            count: Some(packets.count),
            detail: slot.clone(),
            ..Line::part(english, chinese, packets.amount_fen)
        };
        lines.push(planned("planned before", "变更前", before));
        lines.push(planned("planned after", "变更后", after));
    }
    for TermChange { what, after, .. } in &change.terms {
        let text = after.as_ref().map(|term| term.text.as_str());
        let detail = amended_terms::in_statement(what, text, source.language);
        let line = match after {
            Some(_) => Line::text("new terms", "新条款", detail),
            None => Line::text("removed", "已取消", detail),
        };
        lines.push(Line { is_part: true, ..line });
    }
    lines
}

fn movement_line(Movement { at_ms, kind, fen, reference }: &Movement, source: &Source) -> Line {
    let (english, chinese) = match kind {
        MovementKind::Surplus => ("Plus: paid in beyond the budget", "加：超出预算的到账款"),
        MovementKind::Shortfall => ("Less: budgeted, and not paid in", "减：列入预算但未到账"),
        MovementKind::TakenBack => ("Less: deposit that never arrived", "减：未到账的出资"),
        MovementKind::Transferred => ("Less: transferred to you", "减：已退还"),
        MovementKind::Reversed => ("Plus: transfer that was reversed", "加：已冲销的退款"),
        MovementKind::CarriedOver => ("Less: used for another event", "减：已用于其他活动"),
    };
    let detail = match reference.as_str() {
        "" => String::new(),
        reference => format!("{}, {reference}", shown_time(source, *at_ms)),
    };
    Line { amount: Some(*fen), ..Line::text(english, chinese, detail) }
}

fn loss_lines(loss: &UsersLoss, source: &Source) -> Vec<Line> {
    let part = |english, chinese, text: &str| Line {
        is_part: true,
        ..Line::text(english, chinese, text.to_owned())
    };
    let reason = if loss.reason.is_empty() { "none recorded 未记录" } else { &loss.reason };
    let mut lines =
        vec![Line::text("Taken from users", "不利于用户的变更", shown_time(source, loss.made_ms))];
    lines.extend(loss.changes.iter().map(|change| part("change", "内容", change)));
    lines.push(part("reason", "理由", reason));
    lines
}

/// Returns true if a sponsor is refunded, and hongbao has nothing left to pay for that sponsor.
fn is_settled(shares: &Shares, has_backend: bool) -> bool {
    let is_paid = match shares.payouts {
        Some(Payouts { paid, lapsed, .. }) => paid.checked_add(lapsed) == Some(shares.credited.fen),
        None => !has_backend || shares.credited.fen.is_zero(),
    };
    is_paid && shares.left.fen.is_zero()
}

/// Returns true if a list for paying by hand holds some of a sponsor's money, which may still lapse.
fn is_held(source: &Source, sponsor_id: u32) -> bool {
    let held = source.cash.holding_list().map(|list| part_of(&list.held_fen, &source.manifest, sponsor_id));
    held.is_some_and(|fen| !fen.is_zero())
}

/// Divides a sponsor's credited money, once finance has paid by hand.
fn paid_by_hand(source: &Source, money: &SponsorShares) -> Option<Payouts> {
    source.cash.paid_by_hand()?;
    let [left_out, lapsed] = [source.cash.left_out_by_hand(), source.cash.lapsed_by_hand()]
        .map(|sums| part_of(sums, &source.manifest, money.sponsor_id));
    Some(Payouts {
        paid: money.shares.credited.fen.checked_sub(left_out).unwrap_or_default(),
        owed: left_out.checked_sub(lapsed).unwrap_or_default(),
        lapsed,
        ..Payouts::default()
    })
}

/// Subtracts figures that were read at different moments.
fn rest(whole: Tally, parts: &[Tally]) -> Tally {
    let less = |rest: Tally, part: &Tally| Tally {
        fen: rest.fen.checked_sub(part.fen).unwrap_or_default(),
        count: rest.count.saturating_sub(part.count),
    };
    parts.iter().fold(whole, less)
}

impl Statement {
    fn head(&self, source: &Source, period: &str) -> Vec<Line> {
        let manifest = &source.manifest;
        let state = if self.is_final { "final 最终" } else { "provisional 暂定" };
        let accounts = self.holder.accounts.iter().map(String::as_str);
        let mut lines = vec![
            Line::text("Sponsor", "赞助商", self.money.sponsor.clone()),
            Line::text("Account", "账户", Vec::from_iter(accounts).join(", ")),
            Line::text("Sponsor's code", "赞助商编号", self.holder.label.clone()),
        ];
        lines.extend(manifest.organiser().map(|name| Line::text("Organiser", "主办方", name.to_owned())));
        lines.extend([
            Line::text("Event", "活动", source.name.clone()),
            Line::text("Period", "活动期间", period.to_owned()),
            Line::text("Build", "构建编号", manifest.build.to_string()),
            Line::text("As of", "截至", shown_time(source, source.now)),
            Line::text("State", "状态", state.to_owned()),
            Line::text("Number", "对账单编号", self.numbering.to_string()),
        ]);
        if let Some(replaced) = &self.numbering.replaces {
            let earlier = format!("{} ({})", replaced.number, shown_time(source, replaced.issued_ms));
            lines.push(Line::text("Replaces number", "取代对账单", earlier));
            for Difference { item, chinese, before, after } in &replaced.changes {
                lines.push(Line::text("Changed", "变动", format!("{item} {chinese}: {before} → {after}")));
            }
        }
        lines
    }

    /// Returns the figures by which two statements of a sponsor differ.
    fn summed_up(&self, source: &Source) -> Figures {
        let Shares { funded, credited, refunded, payouts, .. } = self.money.shares;
        let payouts = payouts.or_else(|| paid_by_hand(source, &self.money));
        let remarks = self.amendments.len() + self.taken_from_users.len() + self.cut_by_operators.len();
        Figures {
            funded_fen: funded.fen,
            opened_fen: self.opened.fen,
            credited_fen: credited.fen,
            paid_fen: payouts.map(|payouts| payouts.paid).unwrap_or_default(),
            lapsed_fen: payouts.map(|payouts| payouts.lapsed).unwrap_or_default(),
            refunded_fen: refunded.fen,
            transferred_fen: self.returns.transferred_fen,
            taken_back_fen: self.returns.taken_back_fen,
            due_fen: self.returns.due_fen,
            views: self.exposures.iter().map(|page| page.shown).sum(),
            remarks: remarks as u64,
            is_final: self.is_final,
        }
    }

    fn figures(&self, source: &Source) -> Vec<Line> {
        let Shares { funded, credited, refunded, payouts, .. } = self.money.shares;
        let mut lines = vec![
            Line::packets("Funded", "出资", funded),
            Line::packets("Opened by users", "用户已拆开", self.opened),
        ];
        match payouts.or_else(|| paid_by_hand(source, &self.money)) {
            Some(Payouts { paid, .. }) if payouts.is_none() && paid == credited.fen => {
                lines.push(Line::part("paid to users by the organiser", "已由主办方付给用户", paid));
            }
            Some(Payouts { unreleased, owed, sending, paid, lapsed }) => {
                let unpaid = money::sum([unreleased, owed, sending]).expect("parts of the credited money");
                lines.push(Line::part("paid to users", "已付给用户", paid));
                lines.push(Line::part("not yet paid", "尚未支付", unpaid));
                lines.push(Line::part("lapsed, and due to you", "逾期未领，应退还", lapsed));
            }
            None => lines.push(Line::part("credited to users", "已记入用户", credited.fen)),
        }
        lines.push(Line::part("not yet confirmed", "待核对", rest(self.opened, &[credited]).fen));
        lines.push(Line::packets("Not opened, and due to you", "未拆开，应退还", refunded));
        lines.push(Line::packets(
            "Not opened, refund not yet booked",
            "未拆开，尚未结算",
            rest(funded, &[self.opened, refunded]),
        ));
        lines.extend(
            source.movements(self.money.sponsor_id).iter().map(|movement| movement_line(movement, source)),
        );
        let due = Line::part("Due to you in all", "应退还合计", self.returns.due_fen);
        lines.push(Line { is_part: false, ..due });
        for PageViews { page, promised, shown } in &self.exposures {
            lines
                .push(Line { count: Some(*shown), ..Line::text("Page shown", "页面曝光", page.clone()) });
            if promised.is_some() {
                lines.push(Line {
                    count: *promised,
                    is_part: true,
                    ..Line::text("promised", "承诺曝光", page.clone())
                });
            }
        }
        lines
    }

    /// Returns all that was booked to go back to the sponsor: the refund and the lapsed money.
    pub fn returned(&self) -> Fen {
        cash::returned(&self.money.shares)
    }
}
