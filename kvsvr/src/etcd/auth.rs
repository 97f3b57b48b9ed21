//! The Auth service.
//!
//! Invariant: passwords leave this node only as hashes. Changes to users and roles go through the log. Reads
//! of them pass a read barrier and a permission check.

use super::*;
use crate::machine::control::access::Access;
use crate::machine::control::{Fault, auth};
use crate::wire::native::auth_change::{Change, Enable};

impl Endpoint {
    async fn change_auth(&self, metadata: &MetadataMap, change: Change) -> Result<ResponseHeader, Status> {
        let author = Some(self.authenticator.author(metadata)?);
        let command = Some(Command::Auth(AuthChange { change: Some(change) }));
        match self.propose(ControlCommand { command, author }).await? {
            Reply::Auth(changed) => Ok(self.header(changed.revision)),
            _ => Err(other_answer()),
        }
    }

    /// Reads the auth store with `read`, which must also check the author's permissions.
    async fn read_auth<R>(
        &self,
        metadata: &MetadataMap,
        read: impl FnOnce(&Access<'_>) -> Result<R, Fault>,
    ) -> Result<(Option<ResponseHeader>, R), Status> {
        self.port.group.read_barrier_anywhere().await.map_err(CallError::from)?;
        let found = self.authenticator.check(metadata, read)?;
        Ok((Some(self.newest_header()?), found))
    }
}

/// Converts a request to an auth change, proposes it, and returns a response that holds only a header.
macro_rules! change {
    ($self:ident, $request:ident, $change:expr, $response:ident) => {{
        let (metadata, _, request) = $request.into_parts();
        let header = Some($self.change_auth(&metadata, $change(request)).await?);
        Ok(Response::new($response { header }))
    }};
}

#[tonic::async_trait]
impl auth_server::Auth for Endpoint {
    async fn auth_enable(&self, request: Request<AuthEnableRequest>) -> Answer<AuthEnableResponse> {
        let key = world::rng::secret_bytes().map_err(|error| Status::internal(error.to_string()))?;
        let token_key = bytes::Bytes::copy_from_slice(&key);
        change!(self, request, |_| Change::Enable(Enable { token_key }), AuthEnableResponse)
    }

    async fn auth_disable(&self, request: Request<AuthDisableRequest>) -> Answer<AuthDisableResponse> {
        change!(self, request, Change::Disable, AuthDisableResponse)
    }

    async fn auth_status(&self, request: Request<AuthStatusRequest>) -> Answer<AuthStatusResponse> {
        let read = self.read_auth(request.metadata(), |access| {
            access.check_admin()?;
            Ok(auth::meta(access.view)?)
        });
        let (header, meta) = read.await?;
        let enabled = meta.enabled;
        let auth_revision = meta.revision;
        Ok(Response::new(AuthStatusResponse { header, enabled, auth_revision }))
    }

    async fn authenticate(&self, request: Request<AuthenticateRequest>) -> Answer<AuthenticateResponse> {
        let source = request.extensions().get().copied().unwrap_or_default();
        let AuthenticateRequest { name, password } = request.into_inner();
        let token = self.authenticator.authenticate(&name, password, source).await?;
        Ok(Response::new(AuthenticateResponse { header: Some(self.newest_header()?), token }))
    }

    async fn user_add(&self, mut request: Request<AuthUserAddRequest>) -> Answer<AuthUserAddResponse> {
        let added = request.get_mut();
        let password = std::mem::take(&mut added.password);
        if !added.options.is_some_and(|options| options.no_password) {
            added.hashed_password = self.authenticator.hash_password(password).await?;
        }
        change!(self, request, Change::UserAdd, AuthUserAddResponse)
    }

    async fn user_get(&self, request: Request<AuthUserGetRequest>) -> Answer<AuthUserGetResponse> {
        let name = &request.get_ref().name;
        let read = self.read_auth(request.metadata(), |access| {
            // Users may look at themselves.
            if name.is_empty() || access.author.user != *name {
                access.check_admin()?;
            }
            Ok(auth::user(access.view, name)?.ok_or(Refusal::UserNotFound)?.roles)
        });
        let (header, roles) = read.await?;
        Ok(Response::new(AuthUserGetResponse { header, roles }))
    }

    async fn user_list(&self, request: Request<AuthUserListRequest>) -> Answer<AuthUserListResponse> {
        let read = self.read_auth(request.metadata(), |access| {
            access.check_admin()?;
            Ok(auth::names(access.view, auth::USERS)?)
        });
        let (header, users) = read.await?;
        Ok(Response::new(AuthUserListResponse { header, users }))
    }

    async fn user_delete(&self, request: Request<AuthUserDeleteRequest>) -> Answer<AuthUserDeleteResponse> {
        change!(self, request, Change::UserDelete, AuthUserDeleteResponse)
    }

    async fn user_change_password(
        &self,
        mut request: Request<AuthUserChangePasswordRequest>,
    ) -> Answer<AuthUserChangePasswordResponse> {
        let changed = request.get_mut();
        let password = std::mem::take(&mut changed.password);
        changed.hashed_password = self.authenticator.hash_password(password).await?;
        change!(self, request, Change::UserChangePassword, AuthUserChangePasswordResponse)
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Answer<AuthUserGrantRoleResponse> {
        change!(self, request, Change::UserGrantRole, AuthUserGrantRoleResponse)
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Answer<AuthUserRevokeRoleResponse> {
        change!(self, request, Change::UserRevokeRole, AuthUserRevokeRoleResponse)
    }

    async fn role_add(&self, request: Request<AuthRoleAddRequest>) -> Answer<AuthRoleAddResponse> {
        change!(self, request, Change::RoleAdd, AuthRoleAddResponse)
    }

    async fn role_get(&self, request: Request<AuthRoleGetRequest>) -> Answer<AuthRoleGetResponse> {
        let role = &request.get_ref().role;
        let read = self.read_auth(request.metadata(), |access| {
            // Users may look at their roles.
            let holder = auth::user(access.view, &access.author.user)?;
            if !holder.is_some_and(|holder| holder.roles.contains(role)) {
                access.check_admin()?;
            }
            Ok(auth::role(access.view, role)?.ok_or(Refusal::RoleNotFound)?.permissions)
        });
        let (header, perm) = read.await?;
        Ok(Response::new(AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(&self, request: Request<AuthRoleListRequest>) -> Answer<AuthRoleListResponse> {
        let read = self.read_auth(request.metadata(), |access| {
            access.check_admin()?;
            Ok(auth::names(access.view, auth::ROLES)?)
        });
        let (header, roles) = read.await?;
        Ok(Response::new(AuthRoleListResponse { header, roles }))
    }

    async fn role_delete(&self, request: Request<AuthRoleDeleteRequest>) -> Answer<AuthRoleDeleteResponse> {
        change!(self, request, Change::RoleDelete, AuthRoleDeleteResponse)
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Answer<AuthRoleGrantPermissionResponse> {
        change!(self, request, Change::RoleGrantPermission, AuthRoleGrantPermissionResponse)
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Answer<AuthRoleRevokePermissionResponse> {
        change!(self, request, Change::RoleRevokePermission, AuthRoleRevokePermissionResponse)
    }
}
