//! The encoding of a text file: UTF-8, UTF-16 or GB18030.
//!
//! A byte order mark decides. Without one, zero bytes show UTF-16, and what is not UTF-8 is tried as GB18030.
//! Nearly any bytes are valid GB18030, so that reading is trusted only if it gives characters in common use.
//!
//! Invariant: text that may differ from what its author wrote is returned with a [`Doubt`].

use encoding_rs::{Encoding, GB18030, GBK, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use world::text::with_unix_lines;

use crate::error::Fault;

/// Advice for every doubt about an encoding.
pub const SAVE_AS_UTF8: &str =
    "save the file as UTF-8 with a byte order mark (spreadsheets call it \"CSV UTF-8\")";

/// Bytes at the beginning of a file in which zeros are counted.
const SNIFFED_BYTES: usize = 4096;
/// UTF-16 is assumed if more than one byte in so many is zero. Digits and commas have one in two.
const BYTES_PER_ZERO: usize = 10;
/// GB18030 is trusted unless more than one character in so many is rare. Big5 read as GB18030 has about one in two.
const CHARACTERS_PER_RARE: usize = 4;
/// Lowest second byte of a character of GB2312, the part of GB18030 that is in common use.
const GB2312_TRAIL_MIN: u8 = 0xa1;

pub struct Decoded {
    /// The content without a byte order mark, with LF at the ends of lines.
    pub text: String,
    /// True if no mark named the encoding and GB18030 was inferred.
    pub is_gb18030: bool,
    pub doubt: Option<Doubt>,
}

/// Reason not to trust a decoded text, at the first line that shows it.
pub struct Doubt {
    pub line: usize,
    pub message: String,
    chinese: String,
    /// True if the text is valid, and only its characters are unusual, as traditional ones are.
    pub has_rare_characters: bool,
}

impl Doubt {
    fn new(line: usize, message: impl Into<String>, chinese: impl Into<String>) -> Doubt {
        Doubt { line, message: message.into(), chinese: chinese.into(), has_rare_characters: false }
    }

    pub fn into_fault(self) -> Fault {
        Fault::new(self.message, SAVE_AS_UTF8).zh(self.chinese, "请另存为 .xlsx 或“CSV UTF-8”")
    }
}

pub fn decode(bytes: &[u8]) -> Decoded {
    let marked = Encoding::for_bom(bytes).map(|(encoding, _)| encoding);
    let known = marked.or_else(|| unmarked_utf16(bytes));
    let encoding = known.unwrap_or(if str::from_utf8(bytes).is_ok() { UTF_8 } else { GB18030 });
    let (text, is_damaged) = encoding.decode_with_bom_removal(bytes);
    let text = with_unix_lines(&text);
    let doubt = if text.contains('\0') {
        Some(Doubt::new(
            1,
            "the file is not text in UTF-8, UTF-16 or GB18030",
            "这个文件既不是表格，也不是文本",
        ))
    } else if known.is_some() {
        is_damaged.then(|| undecodable(&text, encoding.name()))
    } else if encoding == UTF_8 {
        also_gb18030(&text)
    } else {
        let damage = || is_damaged.then(|| undecodable(&text, "UTF-8, UTF-16 or GB18030"));
        mixed_with_utf8(bytes).or_else(damage).or_else(|| unlikely_gb18030(&text))
    };
    Decoded { text, is_gb18030: encoding == GB18030, doubt }
}

/// Returns true for what is left of a text that was read in a wrong encoding and saved again.
pub fn is_garbled(text: &str) -> bool {
    // The second is what two replacement characters become in GB18030.
    if text.contains(char::REPLACEMENT_CHARACTER) || text.contains("锟斤拷") {
        return true;
    }
    // A code page that lacks a character saves a question mark for it.
    if text.starts_with("??") || text.contains("???") {
        return true;
    }
    let was_read_as = |encoding: &'static Encoding| {
        let (bytes, _, is_lossy) = encoding.encode(text);
        !is_lossy && is_chinese_utf8(&bytes)
    };
    !text.is_ascii() && (was_read_as(GBK) || was_read_as(WINDOWS_1252))
}

fn unmarked_utf16(bytes: &[u8]) -> Option<&'static Encoding> {
    let head = &bytes[..bytes.len().min(SNIFFED_BYTES)];
    let zeros_from = |first: usize| head.iter().skip(first).step_by(2).filter(|byte| **byte == 0).count();
    let even = zeros_from(0);
    let odd = zeros_from(1);
    let encoding = if odd > even { UTF_16LE } else { UTF_16BE };
    (even.max(odd) * BYTES_PER_ZERO > head.len()).then_some(encoding)
}

fn undecodable(text: &str, encodings: &str) -> Doubt {
    let before = text.lines().position(|line| line.contains(char::REPLACEMENT_CHARACTER));
    Doubt::new(
        before.unwrap_or(0) + 1,
        format!("this is not text in {encodings}"),
        "这里有无法识别的字符，文件的编码不对",
    )
}

/// Returns true if the bytes are UTF-8 with several Chinese characters, which hardly happens by chance.
fn is_chinese_utf8(bytes: &[u8]) -> bool {
    let is_chinese = |character: &char| ('\u{4e00}'..='\u{9fff}').contains(character);
    str::from_utf8(bytes).is_ok_and(|text| text.chars().filter(is_chinese).count() > 1)
}

fn mixed_with_utf8(bytes: &[u8]) -> Option<Doubt> {
    let lines = || bytes.split(|byte| *byte == b'\n');
    let utf8 = lines().position(is_chinese_utf8)? + 1;
    let line = lines().position(|line| str::from_utf8(line).is_err())? + 1;
    let message = format!("the file mixes encodings: line {utf8} is UTF-8, this one is not");
    Some(Doubt::new(line, message, format!("文件混用了不同的编码：第 {utf8} 行是 UTF-8，这一行不是")))
}

/// Returns true if the bytes of a character in UTF-8 are also a character of GB2312.
fn is_in_gb2312(character: char) -> bool {
    matches!(character.encode_utf8(&mut [0; 4]).as_bytes(), [_, trail] if *trail >= GB2312_TRAIL_MIN)
}

/// Returns the Chinese that a name is in GB18030, if it is as likely as what the same bytes are in UTF-8: `ɽˮ` is 山水.
/// Letters within a Latin word, as in `Nestlé`, are not.
pub fn as_gb18030(name: &str) -> Option<String> {
    let is_foreign = |character: &char| !character.is_ascii();
    let mut neighbours = name.chars().zip(name.chars().skip(1));
    let has_pair = neighbours.any(|(left, right)| is_foreign(&left) && is_foreign(&right));
    let has_latin = name.contains(|letter: char| letter.is_ascii_lowercase());
    let is_odd = has_pair && !has_latin && name.chars().filter(is_foreign).all(is_in_gb2312);
    is_odd.then(|| GB18030.decode_without_bom_handling(name.as_bytes()).0.into_owned())
}

/// Doubts valid UTF-8 that makes more sense as GB18030, as the four bytes of 茅台 do: in UTF-8 they are a word of
/// two alphabets.
fn also_gb18030(text: &str) -> Option<Doubt> {
    // Alphabets lie in blocks of 256 code points; Latin has the first two.
    let alphabet = |character: char| (u32::from(character) >> 8).max(1);
    let is_odd = |word: &&str| {
        let mut neighbours = word.chars().zip(word.chars().skip(1));
        word.chars().all(is_in_gb2312) && neighbours.any(|(left, right)| alphabet(left) != alphabet(right))
    };
    (1..).zip(text.lines()).find_map(|(line, content)| {
        let mut words =
            content.split(|character: char| character.is_ascii() && !character.is_ascii_alphabetic());
        let word = words.find(is_odd)?;
        let (chinese, _) = GB18030.decode_without_bom_handling(word.as_bytes());
        let message =
            format!("the encoding is unclear: this is {word:?} in UTF-8 and {chinese:?} in GB18030");
        Some(Doubt::new(
            line,
            message,
            format!("编码不明确：按 UTF-8 是 {word:?}，按 GB18030 是 {chinese:?}"),
        ))
    })
}

/// Doubts text read as GB18030 that has many rare characters, or Chinese ones within Latin words.
fn unlikely_gb18030(text: &str) -> Option<Doubt> {
    let mut all = 0;
    let mut rare = 0;
    let mut first_rare = None;
    for (line, content) in (1..).zip(text.lines()) {
        for (at, character) in content.char_indices().filter(|(_, character)| !character.is_ascii()) {
            let is_lower = |letter: char| letter.is_ascii_lowercase();
            let after = &content[at + character.len_utf8()..];
            let is_within_word = content[..at].ends_with(is_lower) && after.starts_with(is_lower);
            all += 1;
            if is_within_word || !is_common(character) {
                rare += 1;
                first_rare.get_or_insert((line, character));
            }
        }
    }
    let (line, character) = first_rare.filter(|_| rare * CHARACTERS_PER_RARE > all)?;
    let unlikely = format!("as GB18030 it has unlikely characters such as {character:?}");
    let message = format!("the encoding is unclear: the file is not UTF-8, and {unlikely}");
    let chinese = format!("编码不明确：文件不是 UTF-8，按 GB18030 读取则出现 {character:?} 等生僻字");
    Some(Doubt { has_rare_characters: true, ..Doubt::new(line, message, chinese) })
}

/// Returns true for the punctuation and the Chinese characters of GB2312, and for sequences of four bytes, which no
/// other encoding has.
fn is_common(character: char) -> bool {
    let mut buffer = [0; 4];
    let (bytes, _, _) = GB18030.encode(character.encode_utf8(&mut buffer));
    matches!(*bytes, [0xa1..=0xa3 | 0xb0..=0xf7, GB2312_TRAIL_MIN..=u8::MAX] | [_, _, _, _])
}
