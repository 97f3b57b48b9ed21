//! Reads the brand's pictures that a script names.
//!
//! Invariant: the script inside a build directory gets the pictures of that build's manifest. So an amendment that
//! keeps the script needs no other file.

use std::io::ErrorKind;
use std::path::Path;

use roxmltree::{Document, ParsingOptions};
use ticket::campaign::{Brand, PICTURE_BYTES_MAX, Picture};
use ticket::digest::Digest;
use ticket::manifest::{Manifest, load_signed};
use ticket::sign::VerifyingKey;
use world::disk::Disk;

use crate::error::{PlanError, PlanErrors};
use crate::script::Script;

const SVG: &str = "http://www.w3.org/2000/svg";

/// Puts the pictures into the campaign of the script that was read from `path`, and has this text.
pub(crate) fn load(disk: &dyn Disk, path: &Path, text: &[u8], script: &mut Script) -> Result<(), PlanErrors> {
    let Some(campaign) = &mut script.campaign else { return Ok(()) };
    let folder = path.parent().unwrap_or(Path::new(""));
    if let Some(signed) = signed_brand(disk, folder, Digest::of(text)) {
        for (kind, picture) in signed.pictures() {
            *campaign.brand.picture_mut(kind) = Some(picture.clone());
        }
        return Ok(());
    }
    let script_name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut findings = Vec::new();
    for (kind, file) in &script.references.pictures {
        match read(disk, &folder.join(&file.path), &script_name, file.line) {
            Ok(picture) => *campaign.brand.picture_mut(*kind) = Some(picture),
            Err(finding) => findings.push(*finding),
        }
    }
    PlanErrors::of(findings).map_or(Ok(()), Err)
}

/// Returns the brand of the build in `folder`, if there is one that was made from this script.
fn signed_brand(disk: &dyn Disk, folder: &Path, script: Digest) -> Option<Brand> {
    let key = VerifyingKey::load(disk, &folder.join("keys/sign.pub")).ok()?;
    let manifest: Manifest = load_signed(disk, &folder.join("manifest.json"), &key).ok()?;
    let campaign = manifest.campaign?;
    (manifest.script_digest == script).then_some(campaign.brand)
}

fn read(disk: &dyn Disk, path: &Path, script_name: &str, line: usize) -> Result<Picture, Box<PlanError>> {
    let name = path.display();
    let bytes = disk.read_at_most(path, PICTURE_BYTES_MAX as u64).map_err(|error| {
        let kibibytes = PICTURE_BYTES_MAX >> 10;
        let (cause, chinese_cause) = match error.kind() {
            ErrorKind::NotFound => ("there is no such file".to_owned(), "找不到这个文件".to_owned()),
            ErrorKind::FileTooLarge => ("it is too large".to_owned(), "文件太大".to_owned()),
            _ => (error.to_string(), error.to_string()),
        };
        let hint = format!(
            "upload or save a file of at most {kibibytes} KiB under that name; the path is relative to {script_name}"
        );
        PlanError::new(script_name, line, format!("cannot read the picture {name}: {cause}"), hint).zh(
            format!("无法读取图片 {name}：{chinese_cause}"),
            format!("请上传同名图片，或把它与 {script_name} 放在一起，文件不超过 {kibibytes} KB"),
        )
    })?;
    shown(bytes).map_err(|flaw| {
        let (cause, chinese_cause) = match flaw {
            Flaw::Format => ("it has another format".to_owned(), "格式不对".to_owned()),
            Flaw::Namespace => {
                (format!("its <svg> lacks xmlns=\"{SVG}\""), format!("<svg> 缺少 xmlns=\"{SVG}\""))
            }
            Flaw::Damaged(cause) => (cause, "文件已损坏".to_owned()),
        };
        let finding = PlanError::new(
            script_name,
            line,
            format!("{name} is not a picture that phones show: {cause}"),
            "save it as PNG, JPEG, GIF, WebP or SVG",
        );
        Box::new(finding.zh(
            format!("{name} 不是手机能显示的图片：{chinese_cause}"),
            "请另存为 PNG、JPEG、GIF、WebP 或 SVG",
        ))
    })
}

#[derive(Debug)]
enum Flaw {
    Format,
    /// Browsers show an SVG file without its namespace as a broken picture.
    Namespace,
    Damaged(String),
}

/// Returns a picture if the library for its format can read it. An SVG file is stored as UTF-8.
fn shown(bytes: Vec<u8>) -> Result<Picture, Flaw> {
    if image::guess_format(&bytes).is_ok_and(|format| format.reading_enabled()) {
        image::load_from_memory(&bytes).map_err(|error| Flaw::Damaged(error.to_string()))?;
        return Picture::new(bytes).ok_or(Flaw::Format);
    }
    let text = String::from_utf8(bytes).unwrap_or_else(|other| recoded(other.as_bytes()));
    let picture = Picture::new(text.clone().into()).ok_or(Flaw::Format)?;
    let options = ParsingOptions { allow_dtd: true, ..ParsingOptions::default() };
    let document =
        Document::parse_with_options(&text, options).map_err(|error| Flaw::Damaged(error.to_string()))?;
    if !document.root_element().has_tag_name((SVG, "svg")) {
        return Err(Flaw::Namespace);
    }
    Ok(picture)
}

/// Decodes an XML file, and drops its declaration, which names the old encoding.
fn recoded(bytes: &[u8]) -> String {
    let text = sheet::encoding::decode(bytes).text;
    let declared = text.strip_prefix("<?xml ").and_then(|rest| rest.split_once("?>"));
    declared.map_or(text.as_str(), |(_, body)| body).to_owned()
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use image::{ImageFormat, RgbImage};

    use super::*;

    const LOGO: &str = r#"<svg xmlns="http://www.w3.org/2000/svg"><text>青禾</text></svg>"#;

    #[test]
    fn each_format_is_accepted_whole_and_refused_with_only_its_first_bytes() {
        for format in [ImageFormat::Png, ImageFormat::Jpeg, ImageFormat::Gif, ImageFormat::WebP] {
            let mut file = Cursor::new(Vec::new());
            RgbImage::new(8, 8).write_to(&mut file, format).unwrap();
            let bytes = file.into_inner();
            assert!(matches!(shown(bytes[..16].to_vec()), Err(Flaw::Damaged(_))), "{format:?}");
            assert_eq!(shown(bytes).unwrap().media_type, format.to_mime_type());
        }
    }

    #[test]
    fn an_svg_file_in_utf16_is_stored_as_utf8() {
        let text = format!("\u{feff}<?xml version=\"1.0\" encoding=\"UTF-16\"?>{LOGO}");
        let bytes = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(shown(bytes).unwrap().bytes, LOGO.as_bytes());
    }

    #[test]
    fn an_svg_file_needs_its_namespace_and_its_end() {
        assert!(matches!(shown(b"<svg/>".to_vec()), Err(Flaw::Namespace)));
        assert!(matches!(shown(LOGO.replace("</svg>", "").into()), Err(Flaw::Damaged(_))));
        assert!(matches!(shown(b"BM and a bitmap".to_vec()), Err(Flaw::Format)));
    }
}
