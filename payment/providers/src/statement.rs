//! Reads the statements of WeChat Pay and Alipay, as they are downloaded.
//!
//! Invariant: a file is read only if its lines add up to its own totals, so a file that was cut short or edited
//! is not taken for the truth.
//!
//! Not here: comparing the lines with the books (`payment::reconcile::statement`).

mod alipay;
mod download;
mod table;
mod wechat;

use std::sync::Arc;

use payment::reconcile::statement::{Line, Period};

pub use self::download::downloaded;
use self::table::Rows;
pub use self::table::StatementError;

/// Returns true if a text is meant as a statement of either provider.
pub fn recognises(text: &str) -> bool {
    wechat::recognises(text) || alipay::recognises(text)
}

/// Reads WeChat Pay's fund-flow bill or Alipay's account details, and shows every movement to `see`, with the
/// provider's own number of its transfer, if any. Returns the time that the file covers.
/// After an error the lines that were shown must be discarded.
pub fn read(
    file: &Arc<str>,
    text: &str,
    see: &mut dyn FnMut(Line, &str),
) -> Result<Option<Period>, StatementError> {
    if alipay::recognises(text) {
        return alipay::read(Rows::new(file, &alipay::without_stray_quotes(text)), see);
    }
    wechat::read(Rows::new(file, text), see)
}

#[cfg(test)]
mod tests;
