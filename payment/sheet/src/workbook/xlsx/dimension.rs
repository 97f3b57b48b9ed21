//! Takes the element `dimension` out of calamine's sight.
//!
//! It only hints at a sheet's size, and spreadsheets accept any, such as `1:3`. calamine refuses the sheet.

use std::io::{self, Cursor, Read, Write};

use zip::write::SimpleFileOptions;
use zip::{ZipArchive, ZipWriter};

use crate::workbook::archive::PACKED_BYTES_MAX;

const NAME: &[u8] = b"dimension";
const FIRST_ROWS: &[u8] = b"sheetData";
/// Bytes at the beginning of a part in which the element is looked for.
const HEAD_BYTES: u64 = 16 << 10;
/// Factor by which an archive may grow, because it is packed again in haste.
const GROWTH: usize = 8;
const FASTEST: i64 = 1;

/// Returns a measured archive in which the element has another name.
pub(super) fn renamed(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut old = ZipArchive::new(Cursor::new(bytes))?;
    let mut room = vec![0; (GROWTH * bytes.len()).min(2 * PACKED_BYTES_MAX)];
    let mut new = ZipWriter::new(Cursor::new(room.as_mut_slice()));
    for index in 0..old.len() {
        let mut part = old.by_index(index)?;
        let name = part.name()?.into_owned();
        let mut head = Vec::new();
        part.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
        let rows_at = head.windows(FIRST_ROWS.len()).position(|some| some == FIRST_ROWS).unwrap_or(0);
        for at in 0..rows_at {
            if head[at..].starts_with(NAME) {
                head[at].make_ascii_uppercase();
            }
        }
        new.start_file(&name, SimpleFileOptions::default().compression_level(Some(FASTEST)))?;
        new.write_all(&head)?;
        io::copy(&mut part, &mut new)?;
    }
    let length = new.finish()?.position() as usize;
    room.truncate(length);
    room.shrink_to_fit();
    Ok(room)
}
