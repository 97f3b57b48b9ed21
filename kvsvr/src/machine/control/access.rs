//! Authorization: rejects requests that their author may not make.
//!
//! Invariant: permissions are checked on the same state as the request uses. The machine checks a command
//! when it applies it, and a read is checked on the view that it reads. If users or roles have changed since
//! the author was looked up, the request is rejected and the client retries. While authentication is
//! disabled, everything is allowed.

use super::auth::{self, is_root};
use super::*;
use crate::wire::authpb::permission::Type;

/// An author's permissions in one state of the store.
pub struct Access<'v> {
    pub(crate) view: &'v dyn View,
    pub(crate) author: &'v Author,
    enabled: bool,
    revision: u64,
}

impl<'v> Access<'v> {
    /// Returns the author's permissions in `view`.
    pub fn of(view: &'v dyn View, author: &'v Author) -> Result<Self, EngineError> {
        Access::through(Gate::read(view)?, view, author)
    }

    pub(super) fn through(gate: Gate, view: &'v dyn View, author: &'v Author) -> Result<Self, EngineError> {
        let enabled = gate.has(Gate::AUTH);
        let revision = if enabled { auth::meta(view)?.revision } else { 0 };
        Ok(Access { view, author, enabled, revision })
    }

    fn user(&self) -> Result<Option<StoredUser>, EngineError> {
        auth::user(self.view, &self.author.user)
    }

    pub(crate) fn check_known(&self) -> Result<(), Fault> {
        if self.enabled && self.author.user.is_empty() {
            return Err(Refusal::UserEmpty.into());
        }
        Ok(())
    }

    /// Rejects an author who does not have the root role.
    pub(crate) fn check_admin(&self) -> Result<(), Fault> {
        if !self.enabled {
            return Ok(());
        }
        self.check_known()?;
        let user = self.user()?.ok_or(Refusal::UserNotFound)?;
        if is_root(&user) { Ok(()) } else { Err(Refusal::PermissionDenied.into()) }
    }

    fn check(&self, wish: Type, key: &Bytes, range_end: &Bytes) -> Result<(), Fault> {
        if !self.enabled {
            return Ok(());
        }
        // The checks are in etcd's order: the user, the auth revision, then the permission.
        if self.author.auth_revision == 0 {
            return Err(Refusal::UserEmpty.into());
        }
        if self.author.auth_revision < self.revision {
            return Err(Refusal::AuthOldRevision.into());
        }
        let user = self.user()?.ok_or(Refusal::PermissionDenied)?;
        if is_root(&user) {
            return Ok(());
        }
        let serves = |held: &Permission| [Type::Readwrite as i32, wish as i32].contains(&held.perm_type);
        let mut held = Vec::new();
        for name in &user.roles {
            let role = auth::role(self.view, name)?.unwrap_or_default();
            held.extend(role.permissions.into_iter().filter(serves));
        }
        held.sort_by(|a, b| a.key.cmp(&b.key));
        if covers(&held, key, range_end) { Ok(()) } else { Err(Refusal::PermissionDenied.into()) }
    }

    pub(crate) fn check_read(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Fault> {
        self.check(Type::Read, key, range_end)
    }

    fn check_put(&self, request: &PutRequest) -> Result<(), Fault> {
        self.check(Type::Write, &request.key, &Bytes::new())?;
        // A caller who may not revoke a lease may not attach keys to it.
        self.check_lease(request.lease, Type::Write)?;
        if request.prev_kv { self.check_read(&request.key, &Bytes::new()) } else { Ok(()) }
    }

    fn check_delete(&self, request: &DeleteRangeRequest) -> Result<(), Fault> {
        self.check(Type::Write, &request.key, &request.range_end)?;
        if request.prev_kv { self.check_read(&request.key, &request.range_end) } else { Ok(()) }
    }

    /// Rejects a transaction unless the author may perform the operations of both branches.
    pub(crate) fn check_txn(&self, request: &TxnRequest) -> Result<(), Fault> {
        for compare in &request.compare {
            self.check_read(&compare.key, &compare.range_end)?;
        }
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(Op::RequestRange(request)) => self.check_read(&request.key, &request.range_end)?,
                Some(Op::RequestPut(request)) => self.check_put(request)?,
                Some(Op::RequestDeleteRange(request)) => self.check_delete(request)?,
                Some(Op::RequestTxn(request)) => self.check_txn(request)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Rejects an author who lacks this permission for any key of the lease.
    pub(crate) fn check_lease(&self, id: i64, wish: Type) -> Result<(), Fault> {
        self.check_known()?;
        if !self.enabled || id == 0 || self.check_admin().is_ok() {
            return Ok(());
        }
        for key in lease::keys(self.view, id)? {
            self.check(wish, &key, &Bytes::new())?;
        }
        Ok(())
    }

    pub(super) fn check_command(&self, command: &Command) -> Result<(), Fault> {
        if !self.enabled {
            return Ok(());
        }
        match command {
            Command::Put(request) => self.check_put(request),
            Command::DeleteRange(request) => self.check_delete(request),
            Command::Txn(request) => self.check_txn(request),
            Command::LeaseGrant(_) => self.check_known(),
            Command::LeaseRevoke(request) => self.check_lease(request.id, Type::Write),
            Command::Alarm(request) if request.action == AlarmAction::Get as i32 => self.check_known(),
            Command::Alarm(_) | Command::Auth(_) | Command::Execute(_) => self.check_admin(),
            // As in etcd, the port checks who may compact. Existing logs may hold compactions by any user,
            // and every member must apply them alike. Members expire leases and sweep without an author.
            Command::Compact(_) | Command::LeaseExpire(_) | Command::Sweep(_) => Ok(()),
        }
    }
}

/// Returns the exclusive end of a range, or `None` if it is unbounded.
fn end_of(key: &[u8], range_end: &[u8]) -> Option<Bytes> {
    match range_end {
        [] => Some([key, &[0]].concat().into()),
        [0] => None,
        end => Some(Bytes::copy_from_slice(end)),
    }
}

/// Returns true if the permitted ranges, ordered by their keys, together cover the keys asked for.
fn covers(held: &[Permission], key: &Bytes, range_end: &Bytes) -> bool {
    let wanted = end_of(key, range_end);
    // Everything in [key, reached) is covered so far.
    let mut reached = key.clone();
    let mut begun = false;
    for range in held {
        if range.key > reached {
            break;
        }
        match end_of(&range.key, &range.range_end) {
            None => return true,
            Some(end) if end > reached => {
                reached = end;
                begun = true;
            }
            Some(_) => {}
        }
    }
    begun && wanted.is_some_and(|wanted| wanted <= reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(ranges: &[(&'static str, &'static str)]) -> Vec<Permission> {
        let permission = |(key, end): &(&'static str, &'static str)| Permission {
            perm_type: Type::Readwrite as i32,
            key: Bytes::from(*key),
            range_end: Bytes::from(*end),
        };
        ranges.iter().map(permission).collect()
    }

    #[test]
    fn ranges_that_touch_cover_what_lies_across_them() {
        let check =
            |ranges: &[(&'static str, &'static str)], key: &'static str, end: &'static str, expected| {
                let covered = covers(&held(ranges), &Bytes::from(key), &Bytes::from(end));
                assert_eq!(covered, expected, "{ranges:?} and [{key:?}, {end:?})");
            };
        check(&[("a", "c")], "a", "", true);
        check(&[("a", "c")], "b", "c", true);
        check(&[("a", "c")], "c", "", false);
        check(&[("a", "c")], "b", "d", false);
        check(&[("a", "c"), ("c", "e")], "b", "d", true);
        check(&[("a", "c"), ("d", "e")], "b", "e", false);
        check(&[("a", "e"), ("b", "c")], "a", "e", true);
        check(&[("a", "")], "a", "", true);
        check(&[("a", "")], "a", "b", false);
        check(&[("a", "")], "a\0", "", false);
        check(&[("a", "\0")], "z", "\0", true);
        check(&[("a", "z")], "b", "\0", false);
        check(&[("b", "\0")], "a", "c", false);
        check(&[("a", "c"), ("b", "\0")], "a", "\0", true);
        check(&[], "a", "", false);
        // An empty range reads nothing, and is still asked for somewhere.
        check(&[("a", "c")], "x", "b", false);
    }
}
