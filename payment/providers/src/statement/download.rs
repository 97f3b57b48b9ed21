//! Unpacks and decodes a provider's download: Alipay's `.zip`, WeChat Pay's `.gz`, or the file inside.
//!
//! A damaged character is no error here. Somebody else's text may be cut in the middle of one, and the file's
//! totals vouch for the amounts.
//!
//! Invariant: no more than [`UNPACKED_BYTES_MAX`] of a statement are unpacked, whatever its archive declares.

use std::fmt::Display;
use std::io::{Cursor, Read};

use flate2::read::MultiGzDecoder;
use sheet::encoding::decode;
use world::text::with_unix_lines;
use zip::ZipArchive;

use super::{alipay, recognises};

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const ZIP_MAGIC: &[u8] = b"PK";
const UNPACKED_BYTES_MAX: usize = 128 << 20;
/// Bytes at the beginning of a file by which it is recognised.
const HEAD_BYTES: usize = 1_024;
/// Files in an archive of Alipay. It usually has two.
const ENTRIES_MAX: usize = 64;

/// Returns the text of a provider's statement; `None` if the bytes are some other file.
pub fn downloaded(bytes: &[u8]) -> Result<Option<String>, String> {
    if bytes.starts_with(GZIP_MAGIC) {
        let text = text_of(&unpack(MultiGzDecoder::new(bytes), UNPACKED_BYTES_MAX)?);
        return text.map(Some).ok_or_else(|| "it holds no statement of a provider: unpack it".to_owned());
    }
    if bytes.starts_with(ZIP_MAGIC) {
        return from_archive(bytes);
    }
    Ok(text_of(bytes))
}

fn text_of(bytes: &[u8]) -> Option<String> {
    let head = &bytes[..bytes.len().min(HEAD_BYTES)];
    if recognises(&String::from_utf8_lossy(head)) {
        return Some(with_unix_lines(&String::from_utf8_lossy(bytes)));
    }
    recognises(&decode(head).text).then(|| decode(bytes).text)
}

fn from_archive(bytes: &[u8]) -> Result<Option<String>, String> {
    // A workbook is such an archive too, and its reader explains any damage.
    let archive = ZipArchive::new(Cursor::new(bytes)).ok();
    let Some(mut archive) = archive.filter(|archive| archive.len() <= ENTRIES_MAX) else { return Ok(None) };
    let mut statements = Vec::new();
    let mut has_others = false;
    for index in 0..archive.len() {
        let entry = archive.by_index(index).map_err(damaged)?;
        match text_of(&unpack(entry.take(HEAD_BYTES as u64), HEAD_BYTES)?) {
            Some(head) if alipay::recognises(&head) && !head.contains(alipay::TITLE) => has_others = true,
            Some(_) => statements.push(index),
            None => {}
        }
    }
    match statements[..] {
        [] if has_others => Err("it lacks the file 账务明细: download the account statement".to_owned()),
        [] => Ok(None),
        [index] => {
            let entry = archive.by_index(index).map_err(damaged)?;
            Ok(text_of(&unpack(entry, UNPACKED_BYTES_MAX)?))
        }
        _ => Err("it holds several statements: unpack it, and name each".to_owned()),
    }
}

fn unpack(packed: impl Read, bytes_max: usize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    packed.take(bytes_max as u64 + 1).read_to_end(&mut bytes).map_err(damaged)?;
    if bytes.len() > bytes_max {
        return Err(format!("it unpacks to more than {} MiB: unpack it yourself", bytes_max >> 20));
    }
    Ok(bytes)
}

fn damaged(error: impl Display) -> String {
    format!("it cannot be unpacked ({error}): download it again")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use zip::ZipWriter;
    use zip::write::SimpleFileOptions;

    use super::*;

    const BILL: &str = "记账时间,微信支付业务单号\n";
    /// The title of account details in GBK, and a line with half a character.
    const DETAILS: &[u8] = b"#\xd6\xa7\xb8\xb6\xb1\xa6\xd5\xcb\xce\xf1\xc3\xf7\xcf\xb8\na\xd6,b\n";
    const SUMMARY: &[u8] = "#支付宝账务汇总查询\n".as_bytes();

    fn zipped(files: &[&[u8]]) -> Vec<u8> {
        let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
        for (number, file) in files.iter().enumerate() {
            archive.start_file(format!("{number}.csv"), SimpleFileOptions::default()).unwrap();
            archive.write_all(file).unwrap();
        }
        archive.finish().unwrap().into_inner()
    }

    #[test]
    fn a_packed_bill_is_read_only_if_it_is_whole() {
        let mut packer = GzEncoder::new(Vec::new(), Compression::default());
        packer.write_all(BILL.as_bytes()).unwrap();
        let packed = packer.finish().unwrap();
        assert_eq!(downloaded(&packed), Ok(Some(BILL.to_owned())));
        assert!(downloaded(&packed[..packed.len() - 1]).unwrap_err().contains("download it again"));
    }

    #[test]
    fn the_details_are_found_in_alipays_archive_and_half_a_character_shifts_no_column() {
        let text = downloaded(&zipped(&[SUMMARY, DETAILS])).unwrap();
        assert_eq!(text.as_deref(), Some("#支付宝账务明细\na\u{fffd},b\n"));
    }

    #[test]
    fn an_archive_needs_exactly_one_statement() {
        assert!(downloaded(&zipped(&[SUMMARY])).unwrap_err().contains("lacks the file"));
        assert!(downloaded(&zipped(&[DETAILS, DETAILS])).unwrap_err().contains("several"));
        assert_eq!(downloaded(&zipped(&["<workbook/>".as_bytes()])), Ok(None));
    }

    #[test]
    fn unpacking_stops_at_its_limit() {
        assert!(unpack(std::io::repeat(0), 1 << 20).unwrap_err().contains("more than 1 MiB"));
    }
}
