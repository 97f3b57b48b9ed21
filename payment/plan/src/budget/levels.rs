//! Joins a header of two rows into one.
//!
//! ```text
//!   | 批次号 |   赞助商    | 单个红包（元） |
//!   |        | 编号 | 名称 |  最小 |  最大  |   -->   批次号, 赞助商编号, 赞助商名称, 最小金额, 最大金额
//! ```
//! Invariant: rows are joined only if that names more columns than either does alone. No unit is lost.

use std::collections::BTreeSet;

use sheet::check;
use sheet::row::{Cell, Row};

use super::header::{self, Title};
use super::worksheet::Sheet;

pub(super) fn joined(mut sheet: Sheet) -> Sheet {
    let Some(found) = header::find(&sheet) else { return sheet };
    let alone = columns_in(&sheet.rows[found.index].cells);
    for upper in [Some(found.index), found.index.checked_sub(1)].into_iter().flatten() {
        let Some([groups, members]) = sheet.rows.get_mut(upper..=upper + 1) else { continue };
        if members.number != groups.number + 1 || has_numbers(groups) || has_numbers(members) {
            continue;
        }
        let cells = join(groups, members);
        if columns_in(&cells) > alone {
            members.cells = cells;
            // These remain as a title, whose units are checked.
            groups.cells.retain(|cell| check::unit(&cell.text).is_some());
            break;
        }
    }
    sheet
}

fn has_numbers(row: &Row) -> bool {
    row.cells.iter().any(|cell| cell.text.starts_with(char::is_numeric))
}

fn columns_in(cells: &[Cell]) -> usize {
    cells.iter().filter_map(|cell| Title::of(cell).column()).collect::<BTreeSet<_>>().len()
}

fn join(groups: &Row, members: &Row) -> Vec<Cell> {
    let single = groups.cells.iter().filter(|cell| members.cell(cell.column).is_none());
    let mut cells: Vec<Cell> = single.cloned().collect();
    for member in &members.cells {
        let group = groups.cells.iter().rfind(|group| group.column <= member.column);
        cells.push(group.and_then(|group| full_name(group, member)).unwrap_or_else(|| member.clone()));
    }
    cells.sort_by_key(|cell| cell.column);
    cells
}

/// Returns the known name that a title has within its group.
fn full_name(group: &Cell, member: &Cell) -> Option<Cell> {
    let group = Title::of(group).name;
    let Title { name, remark } = Title::of(member);
    let remark = if remark.is_empty() { remark } else { format!("({remark})") };
    let names = [format!("{group}{name}"), format!("{name}{group}"), format!("{name}金额")];
    let mut cells = names.into_iter().map(|name| Cell { text: name + &remark, ..member.clone() });
    cells.find(|cell| Title::of(cell).column().is_some())
}
