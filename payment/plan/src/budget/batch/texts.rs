//! The cells of a batch whose text goes into the manifest: codes, names and accounts.

use sheet::check::{self, Meaning};
use sheet::error::Fault;
use sheet::number::{self, NumberError, is_digits};
use sheet::remarks::is_stopgap;
use sheet::row::Cell;
use sheet::words::{self, Sum};
use ticket::code;

use super::{Id, RowReader, ambiguous, of_value};
use crate::budget::column::Column;
use crate::budget::own_money;
use crate::input_file::Origin;
use crate::limits::NAME_BYTES_MAX;

impl<'a> RowReader<'a> {
    /// Reads the id of a batch. One with a code gets its number when all rows are read.
    pub(super) fn batch_id(&mut self, position: usize) -> Option<Id<u16>> {
        if !self.layout.header.has_batch_ids {
            // The last possible row gets the one number that is left.
            return Some(Id { number: u16::try_from(position).unwrap_or(0), code: None });
        }
        self.id(Column::BatchId, |_| 0)
    }

    /// Returns the sponsor's id and name. Without ids, the name is the code.
    pub(super) fn sponsor(&mut self) -> (Option<Id<u32>>, Option<String>) {
        if self.takes_default(Column::SponsorName) {
            if self.layout.header.has_sponsor_names {
                let fault = Fault::new(
                    "this batch names no sponsor, so it counts as the company's own money",
                    "name its sponsor",
                )
                .zh("这个批次没有赞助商，按公司自有资金处理", "请填写赞助商名称");
                self.warn(Column::SponsorName, fault);
            }
            return (Some(Id { number: own_money::SPONSOR_ID, code: None }), Some(String::new()));
        }
        let name = self.name(Column::SponsorName).map(|cell| cell.text.clone());
        let id = match self.layout.header.is_own_money {
            true => name.as_ref().and_then(|_| self.id(Column::SponsorName, code::sponsor_id)),
            false => self.id(Column::SponsorId, code::sponsor_id),
        };
        (id, name)
    }

    /// Reads a number that fits `T`, or any other text as a code.
    fn id<T: TryFrom<u64>>(&mut self, column: Column, number_of: fn(&str) -> T) -> Option<Id<T>> {
        let cell = self.value(column)?;
        let text = without_apostrophe(&cell.text);
        match number::whole(text, self.layout.notation(cell)).map(T::try_from) {
            Ok(Ok(number)) => return Some(Id { number, code: None }),
            Err(NumberError::Ambiguous) => return self.wrong(column, cell, ambiguous()),
            _ => {}
        }
        if is_stopgap(text) || words::sum(text) == Some(Sum::Total) {
            let fault = Fault::new("is not a number or a code", "write one like 101 or KH001")
                .zh("不是编号", "请填写编号，如 101 或 KH001");
            return self.wrong(column, cell, fault);
        }
        self.name(column)?;
        self.checked(column, cell, Meaning::Name)?;
        Some(Id { number: number_of(text), code: Some(text.to_owned()) })
    }

    fn name(&mut self, column: Column) -> Option<&'a Cell> {
        let cell = self.value(column)?;
        let fault = if cell.text.len() > NAME_BYTES_MAX {
            Fault::new(format!("is longer than {NAME_BYTES_MAX} bytes"), "shorten it").zh("太长", "请缩短")
        } else if cell.text.contains(char::is_control) {
            Fault::new("holds a line break or another control character", "remove it")
                .zh("含有换行或其他控制字符", "请删去")
        } else {
            return Some(cell);
        };
        self.wrong(column, cell, fault)
    }

    pub(super) fn account(&mut self) -> Option<String> {
        if self.takes_default(Column::Account) {
            if self.is_given(Column::SponsorName) {
                let fault = Fault::new(
                    "this batch has no account, so its rest stays with the company",
                    "if a sponsor has paid for it, give the account for the refund",
                )
                .zh("这个批次没有账户，未发出的金额留在公司", "如由赞助商出资，请填写退款账户");
                self.warn(Column::Account, fault);
            }
            return Some(own_money::ACCOUNT.to_owned());
        }
        let cell = self.name(Column::Account)?;
        if self.layout.origin == Origin::Build {
            return Some(cell.text.clone());
        }
        let narrow_digit =
            |character: char| if character.is_numeric() { words::narrow(character) } else { character };
        let text: String = cell.text.chars().map(narrow_digit).collect();
        let account = without_apostrophe(&text);
        if let Some(doubt) = doubt_about(account) {
            self.warn(Column::Account, of_value(Column::Account, account, doubt));
        }
        Some(account.to_owned())
    }
}

/// Removes the apostrophe that keeps digits text in a spreadsheet. Some programs write it into their CSV.
fn without_apostrophe(text: &str) -> &str {
    text.strip_prefix('\'').filter(|digits| is_digits(digits)).unwrap_or(text)
}

fn doubt_about(account: &str) -> Option<Fault> {
    if check::ends_in_zeros(account) {
        return Some(check::rounded_to_zeros());
    }
    (is_stopgap(account) || account.contains("**")).then(|| {
        Fault::new("looks incomplete, but the refund will name it", "write the whole account")
            .zh("像是没有填全，但退款会用到它", "请填写完整的账户")
    })
}
