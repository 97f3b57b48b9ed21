//! Rights to call methods while authentication is on, by the rows of [`world::rights`]. Rights to keys are looked at
//! where these are read and written (`machine::control::access`).
//!
//! Invariant: a method without a row is not served.

use world::rights::PortKind::Etcd;
use world::rights::Right::{self, Anybody, Keys, Root, User};

use super::*;

#[cfg(test)]
mod tests;

/// Returns what the method at this path asks of its caller; `None` if there is no such method.
pub(super) fn right(path: &str) -> Option<Right> {
    Etcd.method_right(path)
}

/// Returns true for the path of a page that anybody may read.
pub(super) fn is_page(path: &str) -> bool {
    Etcd.right("GET", path) == Some(Anybody)
}

/// Refuses a call of the method at this path if its caller lacks the right, as far as that can be
/// told without the request.
pub(super) fn check(path: &str, authenticator: &Authenticator, metadata: &MetadataMap) -> Result<(), Status> {
    match right(path) {
        Some(Anybody | Keys) => Ok(()),
        Some(User) => authenticator.check(metadata, |access| access.check_known()),
        Some(Root) => authenticator.check(metadata, |access| access.check_admin()),
        _ => Err(Status::unimplemented(format!("unknown method {path}"))),
    }
}
