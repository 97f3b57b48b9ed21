//! Authorization: refuses what an author may not do.
//!
//! Invariant: decided on the state that the request meets: by the machine when a command is applied, on the
//! same view when something is read. An author whose user was looked up before the last change of users or
//! roles is refused, and comes back with a newer look. While authentication is not enabled everybody may do
//! everything.

use super::auth::{self, is_root};
use super::*;
use crate::wire::authpb::permission::Type;

/// An author against a state.
pub struct Access<'v> {
    pub(crate) view: &'v dyn View,
    pub(crate) author: &'v Author,
    enabled: bool,
    revision: u64,
}

impl<'v> Access<'v> {
    /// Looks up whether the author counts at all.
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

    /// Refuses an author who may not do everything.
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
        // In etcd's order: who, how new, and only then what.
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
        // Who may not end a lease may not add to it either.
        self.check_lease(request.lease, Type::Write)?;
        if request.prev_kv { self.check_read(&request.key, &Bytes::new()) } else { Ok(()) }
    }

    fn check_delete(&self, request: &DeleteRangeRequest) -> Result<(), Fault> {
        self.check(Type::Write, &request.key, &request.range_end)?;
        if request.prev_kv { self.check_read(&request.key, &request.range_end) } else { Ok(()) }
    }

    /// Refuses a transaction if the author may not do all that it names, whichever branch is taken.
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

    /// Refuses an author who may not do this to all keys of a lease.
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
            // Ports check who compacts, as etcd's do: logs of earlier builds hold compactions by
            // anybody, which every member has to apply alike. Members end leases and sweep by themselves.
            Command::Compact(_) | Command::LeaseExpire(_) | Command::Sweep(_) => Ok(()),
        }
    }
}

/// The end of a range, after its last key; `None` when it has none.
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
