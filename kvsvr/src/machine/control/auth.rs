//! The auth store: users, roles, and whether authentication is enabled.
//!
//! ```text
//!   key           value
//!   'ua'          1 | StoredAuth     enabled, revision, the key that signs tokens
//!   'uu' user     1 | StoredUser     the password's hash, roles
//!   'ur' role     1 | StoredRole     permissions
//! ```
//!
//! Invariant: every change of a user or role raises the auth revision by one. A rejected change writes
//! nothing. Passwords never reach this module, only their hashes.

use super::*;
use crate::wire::native::auth_change::Change;

/// The user, and the role, that may do everything.
pub(crate) const ROOT: &str = "root";

const META_KEY: &[u8] = b"ua";
pub(crate) const USERS: &[u8] = b"uu";
pub(crate) const ROLES: &[u8] = b"ur";

fn named(prefix: &[u8], name: &str) -> Bytes {
    [prefix, name.as_bytes()].concat().into()
}

fn load<M: Message + Default>(view: &dyn View, key: &[u8]) -> Result<Option<M>, EngineError> {
    Ok(view.get(key)?.map(codec::load).transpose()?)
}

pub(crate) fn meta(view: &dyn View) -> Result<StoredAuth, EngineError> {
    // As at etcd, a new store is at revision 1.
    Ok(load(view, META_KEY)?.unwrap_or(StoredAuth { revision: 1, ..StoredAuth::default() }))
}

/// Returns true if authentication is enabled: one short lookup.
pub(crate) fn is_enabled(view: &dyn View) -> Result<bool, EngineError> {
    Ok(Gate::read(view)?.has(Gate::AUTH))
}

pub fn user(view: &dyn View, name: &str) -> Result<Option<StoredUser>, EngineError> {
    load(view, &named(USERS, name))
}

pub fn role(view: &dyn View, name: &str) -> Result<Option<StoredRole>, EngineError> {
    load(view, &named(ROLES, name))
}

/// Returns the names of all [`USERS`], or of all [`ROLES`].
pub(crate) fn names(view: &dyn View, prefix: &[u8]) -> Result<Vec<String>, EngineError> {
    let names = suffixes(view, prefix)?.into_iter().map(|name| String::from_utf8(name.into()));
    let names: Result<Vec<String>, _> = names.collect();
    names.map_err(|_| EngineError::Corrupt("a name in the auth store is not valid UTF-8".to_owned()))
}

pub(crate) fn is_root(user: &StoredUser) -> bool {
    user.roles.iter().any(|role| role == ROOT)
}

/// Checks, without the store, that the kind of change is known and that passwords were replaced by hashes.
pub(super) fn check(change: &AuthChange) -> Result<(), Refusal> {
    let sound = match &change.change {
        Some(Change::UserAdd(request)) => request.password.is_empty(),
        Some(Change::UserChangePassword(request)) => request.password.is_empty(),
        other => other.is_some(),
    };
    if sound { Ok(()) } else { Err(Refusal::InvalidAuthMgmt) }
}

/// Makes a change that [`check`] has passed.
pub(super) fn change(txn: &mut Txn<'_>, change: &AuthChange) -> Result<(), Fault> {
    let meta = meta(txn)?;
    let next = meta.revision + 1;
    let spare_root = |concerned: bool| {
        if meta.enabled && concerned { Err(Refusal::InvalidAuthMgmt) } else { Ok(()) }
    };
    match &change.change {
        Some(Change::Enable(enable)) => return enable_auth(txn, meta, enable.token_key.clone()),
        Some(Change::Disable(_)) if !meta.enabled => return Ok(()),
        // This invalidates all tokens, because enabling authentication again generates a new key.
        Some(Change::Disable(_)) => {
            txn.put(META_KEY, codec::store(&StoredAuth { revision: next, ..StoredAuth::default() }));
            return Ok(Gate::set(txn, Gate::AUTH, false)?);
        }
        Some(Change::UserAdd(request)) => add_user(txn, request, next)?,
        Some(Change::UserDelete(request)) => {
            spare_root(request.name == ROOT)?;
            user(txn, &request.name)?.ok_or(Refusal::UserNotFound)?;
            txn.delete(named(USERS, &request.name));
        }
        Some(Change::UserChangePassword(request)) => {
            edit(txn, USERS, &request.name, |user: &mut StoredUser| {
                if !user.no_password {
                    user.password_hash = request.hashed_password.clone();
                }
                user.password_revision = next;
                Ok(())
            })?
        }
        Some(Change::UserGrantRole(request)) => {
            if !grant_role(txn, request)? {
                return Ok(());
            }
        }
        Some(Change::UserRevokeRole(request)) => {
            spare_root(request.name == ROOT && request.role == ROOT)?;
            edit(txn, USERS, &request.name, |user: &mut StoredUser| {
                let place = user.roles.binary_search(&request.role).map_err(|_| Refusal::RoleNotGranted)?;
                user.roles.remove(place);
                Ok(())
            })?;
        }
        Some(Change::RoleAdd(request)) => add_role(txn, &request.name)?,
        Some(Change::RoleDelete(request)) => {
            spare_root(request.role == ROOT)?;
            delete_role(txn, &request.role)?;
        }
        Some(Change::RoleGrantPermission(request)) => grant_permission(txn, request)?,
        Some(Change::RoleRevokePermission(request)) => {
            edit(txn, ROLES, &request.role, |role: &mut StoredRole| {
                let before = role.permissions.len();
                role.permissions
                    .retain(|held| held.key != request.key || held.range_end != request.range_end);
                if role.permissions.len() == before { Err(Refusal::PermissionNotGranted) } else { Ok(()) }
            })?
        }
        None => return Err(Refusal::InvalidAuthMgmt.into()),
    }
    txn.put(META_KEY, codec::store(&StoredAuth { revision: next, ..meta }));
    Ok(())
}

fn enable_auth(txn: &mut Txn<'_>, meta: StoredAuth, token_key: Bytes) -> Result<(), Fault> {
    if meta.enabled {
        return Ok(());
    }
    let root = user(txn, ROOT)?.ok_or(Refusal::RootUserNotExist)?;
    if !is_root(&root) {
        return Err(Refusal::RootRoleNotExist.into());
    }
    txn.put(META_KEY, codec::store(&StoredAuth { enabled: true, token_key, ..meta }));
    Ok(Gate::set(txn, Gate::AUTH, true)?)
}

/// Changes one of the [`USERS`] or [`ROLES`], which has to be there.
fn edit<M: Message + Default>(
    txn: &mut Txn<'_>,
    prefix: &[u8],
    name: &str,
    edit: impl FnOnce(&mut M) -> Result<(), Refusal>,
) -> Result<(), Fault> {
    let key = named(prefix, name);
    let is_user = prefix == USERS;
    let missing = if is_user { Refusal::UserNotFound } else { Refusal::RoleNotFound };
    let mut record: M = load(txn, &key)?.ok_or(missing)?;
    edit(&mut record)?;
    txn.put(key, codec::store(&record));
    Ok(())
}

fn add_user(txn: &mut Txn<'_>, request: &AuthUserAddRequest, revision: u64) -> Result<(), Fault> {
    if request.name.is_empty() {
        return Err(Refusal::UserEmpty.into());
    }
    if user(txn, &request.name)?.is_some() {
        return Err(Refusal::UserAlreadyExist.into());
    }
    let added = StoredUser {
        password_hash: request.hashed_password.clone(),
        no_password: request.options.is_some_and(|options| options.no_password),
        roles: Vec::new(),
        password_revision: revision,
    };
    txn.put(named(USERS, &request.name), codec::store(&added));
    Ok(())
}

/// Returns false if the user had the role.
fn grant_role(txn: &mut Txn<'_>, request: &AuthUserGrantRoleRequest) -> Result<bool, Fault> {
    let granted = user(txn, &request.user)?.ok_or(Refusal::UserNotFound)?;
    if request.role != ROOT && role(txn, &request.role)?.is_none() {
        return Err(Refusal::RoleNotFound.into());
    }
    let Err(place) = granted.roles.binary_search(&request.role) else { return Ok(false) };
    edit(txn, USERS, &request.user, |user: &mut StoredUser| {
        user.roles.insert(place, request.role.clone());
        Ok(())
    })?;
    Ok(true)
}

fn add_role(txn: &mut Txn<'_>, name: &str) -> Result<(), Fault> {
    if name.is_empty() {
        return Err(Refusal::RoleEmpty.into());
    }
    if role(txn, name)?.is_some() {
        return Err(Refusal::RoleAlreadyExist.into());
    }
    txn.put(named(ROLES, name), codec::store(&StoredRole::default()));
    Ok(())
}

fn delete_role(txn: &mut Txn<'_>, name: &str) -> Result<(), Fault> {
    role(txn, name)?.ok_or(Refusal::RoleNotFound)?;
    txn.delete(named(ROLES, name));
    for holder in names(txn, USERS)? {
        if user(txn, &holder)?.is_some_and(|user| user.roles.iter().any(|role| role == name)) {
            edit(txn, USERS, &holder, |user: &mut StoredUser| {
                user.roles.retain(|role| role != name);
                Ok(())
            })?;
        }
    }
    Ok(())
}

fn grant_permission(txn: &mut Txn<'_>, request: &AuthRoleGrantPermissionRequest) -> Result<(), Fault> {
    let wanted = request.perm.as_ref().ok_or(Refusal::PermissionNotGiven)?;
    let open = wanted.range_end.as_ref() == [0];
    let ordered = wanted.range_end.is_empty() || open || wanted.key < wanted.range_end;
    if wanted.key.is_empty() || !ordered {
        return Err(Refusal::InvalidAuthMgmt.into());
    }
    edit(txn, ROLES, &request.name, |role: &mut StoredRole| {
        let same = |held: &&mut Permission| held.key == wanted.key && held.range_end == wanted.range_end;
        match role.permissions.iter_mut().find(same) {
            Some(held) => held.perm_type = wanted.perm_type,
            None => {
                role.permissions.push(wanted.clone());
                role.permissions.sort_by(|a, b| a.key.cmp(&b.key));
            }
        }
        Ok(())
    })
}
