//! AccessService: users, device logins, roles, issuers and routes.
//!
//! These methods validate text; apply checks what depends on the state, such as taken names and unknown roles. The seed
//! file uses the same conversions.

mod ca;
pub(crate) mod demo_route;
mod device_logins;
mod fields;
mod import;
mod issuers;
mod jwt;
mod login_service;
mod lookup;
mod messages;
mod new_user;
mod omissions;
mod passwords;
mod roles;
mod routes;
mod users;

use std::sync::Arc;

use mainstay_core::state::replica::Replica;
use mainstay_proto::{
    mainstay::v1::{self, access_service_server::AccessService},
    yandex::cloud::operation::Operation,
};
use prost::Name;
use tonic::{Request, Response, Status};

pub(super) use self::login_service::with_defaults;
pub(crate) use self::{
    ca::{SERIALS_PER_EDIT, additions as new_revocations},
    fields::check_no_prefix,
    issuers::{issuer_options, issuer_settings},
    lookup::check_level,
    new_user::NewUser,
    roles::role,
    routes::{login_route, route_key},
};
use crate::context::{api_context::ApiContext, authenticated_request::AuthenticatedRequest};

type Reply<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct AccessHandler {
    pub(crate) context: ApiContext,
}

impl AccessHandler {
    async fn read<T: Name>(
        &self,
        request: &Request<T>,
    ) -> Result<(AuthenticatedRequest, Arc<Replica>), Status> {
        let caller = self.context.authenticate(request).await?;
        Ok((caller, self.context.cluster().read().await?))
    }
}

#[tonic::async_trait]
impl AccessService for AccessHandler {
    async fn get_user(&self, request: Request<v1::GetUserRequest>) -> Reply<v1::User> {
        let (caller, state) = self.read(&request).await?;
        users::get(&caller, &state, &request.get_ref().user_id).map(Response::new)
    }

    async fn list_users(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> Reply<v1::ListUsersResponse> {
        let (caller, state) = self.read(&request).await?;
        let page = users::list(&caller, state, request.get_ref()).await;
        if request.get_ref().with_password_hashes {
            // Audited like a backup.
            return caller.answer(page);
        }
        page.map(Response::new)
    }

    async fn create_user(&self, request: Request<v1::CreateUserRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(users::create(&self.context, &caller, request.get_ref()).await)
    }

    async fn update_user(&self, request: Request<v1::UpdateUserRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(users::update(&self.context, &caller, request.get_ref()).await)
    }

    async fn delete_user(&self, request: Request<v1::DeleteUserRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(users::delete(&self.context, &caller, &request.get_ref().user_id).await)
    }

    async fn import_users(
        &self,
        request: Request<v1::ImportUsersRequest>,
    ) -> Reply<v1::ImportUsersResponse> {
        let caller = self.context.authenticate(&request).await?;
        import::run(&self.context, &caller, request.get_ref())
            .await
            .map(|imported| caller.response(imported))
    }

    async fn check_access(
        &self,
        request: Request<v1::CheckAccessRequest>,
    ) -> Reply<v1::CheckAccessResponse> {
        let (caller, state) = self.read(&request).await?;
        users::check_access(&caller, &state, request.get_ref()).map(Response::new)
    }

    async fn list_device_logins(
        &self,
        request: Request<v1::ListDeviceLoginsRequest>,
    ) -> Reply<v1::ListDeviceLoginsResponse> {
        let (caller, state) = self.read(&request).await?;
        device_logins::list(&caller, &state, request.get_ref()).map(Response::new)
    }

    async fn get_device_login(
        &self,
        request: Request<v1::GetDeviceLoginRequest>,
    ) -> Reply<v1::DeviceLogin> {
        let (caller, state) = self.read(&request).await?;
        device_logins::get(&caller, &state, &request.get_ref().device_id).map(Response::new)
    }

    async fn update_device_login(
        &self,
        request: Request<v1::UpdateDeviceLoginRequest>,
    ) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(device_logins::update(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_roles(
        &self,
        request: Request<v1::ListRolesRequest>,
    ) -> Reply<v1::ListRolesResponse> {
        let (caller, state) = self.read(&request).await?;
        roles::list(&caller, &state, request.get_ref()).map(Response::new)
    }

    async fn get_role(&self, request: Request<v1::GetRoleRequest>) -> Reply<v1::Role> {
        let (caller, state) = self.read(&request).await?;
        roles::get(&caller, &state, request.get_ref()).map(Response::new)
    }

    async fn set_role(&self, request: Request<v1::SetRoleRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(roles::set(&self.context, &caller, request.get_ref()).await)
    }

    async fn delete_role(&self, request: Request<v1::DeleteRoleRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(roles::delete(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_issuers(
        &self,
        request: Request<v1::ListIssuersRequest>,
    ) -> Reply<v1::ListIssuersResponse> {
        let (caller, state) = self.read(&request).await?;
        issuers::list(&caller, &state, &request.get_ref().space_id).map(Response::new)
    }

    async fn get_issuer(&self, request: Request<v1::GetIssuerRequest>) -> Reply<v1::Issuer> {
        let (caller, state) = self.read(&request).await?;
        issuers::get(&caller, &state, request.get_ref()).map(Response::new)
    }

    async fn set_issuer(&self, request: Request<v1::SetIssuerRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(issuers::set(&self.context, &caller, request.get_ref()).await)
    }

    async fn test_issuer(
        &self,
        request: Request<v1::TestIssuerRequest>,
    ) -> Reply<v1::TestIssuerResponse> {
        let (caller, state) = self.read(&request).await?;
        // Audited, since it tries a password.
        caller.answer(login_service::test(&self.context, &caller, &state, request.get_ref()).await)
    }

    async fn delete_issuer(&self, request: Request<v1::DeleteIssuerRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(issuers::delete(&self.context, &caller, request.get_ref()).await)
    }

    async fn revoke_certificates(
        &self,
        request: Request<v1::RevokeCertificatesRequest>,
    ) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(ca::revoke(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_revoked_certificates(
        &self,
        request: Request<v1::ListRevokedCertificatesRequest>,
    ) -> Reply<v1::ListRevokedCertificatesResponse> {
        let (caller, state) = self.read(&request).await?;
        ca::list_revoked(&caller, &state, request.get_ref()).map(Response::new)
    }

    async fn list_routes(
        &self,
        request: Request<v1::ListRoutesRequest>,
    ) -> Reply<v1::ListRoutesResponse> {
        let (caller, state) = self.read(&request).await?;
        Ok(Response::new(routes::list(&caller, &state)))
    }

    async fn set_route(&self, request: Request<v1::SetRouteRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(routes::set(&self.context, &caller, request.get_ref()).await)
    }

    async fn delete_route(&self, request: Request<v1::DeleteRouteRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.answer(routes::delete(&self.context, &caller, request.get_ref()).await)
    }
}
