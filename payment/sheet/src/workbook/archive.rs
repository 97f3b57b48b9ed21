//! Checks a workbook's archive before calamine opens it.
//!
//! Invariant: the limits hold whatever sizes the archive declares.

use std::error::Error;
use std::io::{self, Cursor, Read};

use zip::ZipArchive;

use super::meter::{Meter, damaged, too_large};
use crate::error::{ReadError, quoted};

pub(super) const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
/// First bytes of `.xls`, of WPS's `.et`, and of any workbook with a password.
pub(super) const COMPOUND_FILE_MAGIC: &[u8] = b"\xd0\xcf\x11\xe0";
const DIRECTORY_ENTRY_MAGIC: &[u8] = b"PK\x01\x02";
pub(super) const PACKED_BYTES_MAX: usize = 96 << 20;
const PARTS_MAX: usize = 16_384;
const NAME_BYTES_MAX: usize = 1_024;
/// Bytes of a workbook's styles, unpacked.
const STYLES_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub unpacked_bytes_max: u64,
    /// Memory for all that is kept while cells are streamed.
    pub memory_bytes_max: u64,
    /// Memory that the caller keeps for each row.
    pub row_bytes: u64,
    /// Rows of all sheets together.
    pub rows_max: u64,
}

pub(super) fn unreadable(cause: impl Into<Box<dyn Error + Send + Sync>>) -> ReadError {
    let cause = cause.into();
    damaged(&quoted(&cause.to_string())).caused_by(cause)
}

/// Measures all parts. Refuses an archive beyond a limit.
pub(super) fn measure(bytes: &[u8], limits: Limits) -> Result<Meter, ReadError> {
    if bytes.len() > PACKED_BYTES_MAX {
        return Err(too_large(format!("the workbook is larger than {} MiB", PACKED_BYTES_MAX >> 20)));
    }
    // The library reads the whole directory into memory before it can be asked for its length.
    let entries = bytes.windows(DIRECTORY_ENTRY_MAGIC.len()).filter(|some| *some == DIRECTORY_ENTRY_MAGIC);
    if entries.count() > PARTS_MAX {
        return Err(too_large(format!("the workbook has more than {PARTS_MAX} parts")));
    }
    let mut archive = ZipArchive::new(Cursor::new(bytes)).map_err(unreadable)?;
    let mut meter = Meter::new(limits.memory_bytes_max, limits.row_bytes, limits.rows_max);
    let mut unpacked: u64 = 0;
    for index in 0..archive.len() {
        let part = archive.by_index(index).map_err(unreadable)?;
        let declared = part.size();
        let name = part.name().map(|name| name.to_ascii_lowercase()).unwrap_or_default();
        unpacked = unpacked.saturating_add(declared);
        if unpacked > limits.unpacked_bytes_max {
            return Err(too_large(format!(
                "the workbook unpacks to more than {} MiB",
                limits.unpacked_bytes_max >> 20
            )));
        }
        if name.ends_with("styles.xml") && declared > STYLES_BYTES_MAX {
            return Err(too_large(format!(
                "the workbook's styles unpack to more than {} MiB",
                STYLES_BYTES_MAX >> 20
            )));
        }
        if name.len() > NAME_BYTES_MAX {
            return Err(unreadable("the name of a part is too long"));
        }
        let mut content = part.take(declared + 1);
        meter.add_part(&name, declared, &mut content)?;
        io::copy(&mut content, &mut io::sink()).map_err(unreadable)?;
        if content.limit() != 1 {
            return Err(unreadable("a part has another size than it declares"));
        }
    }
    Ok(meter)
}
