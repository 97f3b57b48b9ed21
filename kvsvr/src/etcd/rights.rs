//! Checks the right to call a method while authentication is enabled, using the table in [`world::rights`].
//! Rights to keys are checked where keys are read and written (`machine::control::access`).
//!
//! Invariant: a method that is not in the table is not served.

use world::rights::PortKind::Etcd;
use world::rights::Right::{self, Anybody, Keys, Root, User};

use super::*;

#[cfg(test)]
mod tests;

/// Returns the right that the method at this path requires, or `None` if there is no such method.
pub(super) fn right(path: &str) -> Option<Right> {
    Etcd.method_right(path)
}

/// Returns true for the path of a page that anybody may read.
pub(super) fn is_page(path: &str) -> bool {
    Etcd.right("GET", path) == Some(Anybody)
}

/// Rejects a call if its caller lacks the method's right. Rights that depend on the request's content are
/// checked later.
pub(super) fn check(path: &str, authenticator: &Authenticator, metadata: &MetadataMap) -> Result<(), Status> {
    match right(path) {
        Some(Anybody | Keys) => Ok(()),
        Some(User) => authenticator.check(metadata, |access| access.check_known()),
        Some(Root) => authenticator.check(metadata, |access| access.check_admin()),
        _ => Err(Status::unimplemented(format!("unknown method {path}"))),
    }
}
