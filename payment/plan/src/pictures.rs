//! Reads the brand's pictures that a script names.
//!
//! Invariant: the script inside a build directory gets the pictures of that build's manifest. So an amendment that
//! keeps the script needs no other file.

use std::io::ErrorKind;
use std::path::Path;

use ticket::campaign::{Brand, PICTURE_BYTES_MAX, Picture};
use ticket::digest::Digest;
use ticket::manifest::{Manifest, load_signed};
use ticket::sign::VerifyingKey;
use world::disk::Disk;

use crate::error::{PlanError, PlanErrors};
use crate::script::Script;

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
    Picture::new(bytes).ok_or_else(|| {
        let finding = PlanError::new(
            script_name,
            line,
            format!("{name} is not a picture that phones show"),
            "save it as PNG, JPEG, GIF, WebP or SVG",
        );
        Box::new(finding.zh(format!("{name} 不是手机能显示的图片"), "请另存为 PNG、JPEG、GIF、WebP 或 SVG"))
    })
}
