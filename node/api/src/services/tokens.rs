//! TokenService: creates, lists and revokes API tokens and service accounts, for an admin of all folders, and describes any caller.
//!
//! Changes are audited. Secrets and private keys are only in the response.

use mainstay_core::{
    ids::ResourceId,
    state::{
        catalog::{self, Change, Conflict, Edit, Role, ServiceAccount, Token, TokenParent},
        replica::{FeatureLevel, Outcome, Refusal},
    },
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{
    Caller, CreateServiceAccountRequest, CreateServiceAccountResponse, CreateTokenRequest,
    CreateTokenResponse, DeleteServiceAccountRequest, DeleteServiceAccountResponse,
    GetCallerRequest, ListServiceAccountsRequest, ListServiceAccountsResponse, ListTokensRequest,
    ListTokensResponse, RevokeTokenRequest, RevokeTokenResponse, ServiceAccountInfo, TokenGrant,
    TokenInfo, token_service_server::TokenService,
};
use tonic::{Code, Request, Response, Status};

use crate::{
    cluster_state::ClusterState,
    context::{
        api_context::ApiContext,
        audit::{self, Granted},
        authenticated_request::AuthenticatedRequest,
    },
    identity::{
        caller::{Subject, name_of},
        tokens::{self, SIGN_IN_PREFIX},
    },
    runtime::random,
    services::integrations::settings::require_level,
};

/// Characters of a secret that is given: as many as make guessing hopeless.
const SECRET: usize = 20;
/// Characters of a name.
const NAME: usize = 100;

#[derive(Clone, Debug)]
pub(crate) struct TokenHandler {
    pub(crate) context: ApiContext,
}

#[tonic::async_trait]
impl TokenService for TokenHandler {
    async fn get_caller(
        &self,
        request: Request<GetCallerRequest>,
    ) -> Result<Response<Caller>, Status> {
        let identity = self.context.authenticate(&request).await?.identity;
        // Not linearizable, so that the console signs in without a quorum.
        let state = self.context.cluster().newest();
        let name = match identity.subject {
            Subject::Id(id) => name_of(state.tokens(), &id).map(ToString::to_string),
            Subject::LocalSocket | Subject::ApplyFile => None,
        };
        let TokenGrant { role, folder_id } = grant_info(&identity.grant);
        let [mqtt_port, mqtts_port] = self.context.mqtt_ports().map(u32::from);
        Ok(Response::new(Caller {
            mqtt_port,
            mqtts_port,
            subject: identity.subject.to_string(),
            name: name.unwrap_or_default(),
            role,
            folder_id,
        }))
    }

    async fn create(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenResponse>, Status> {
        let caller = self.context.authenticate(&request).await?;
        let result = create_token(&self.context, &caller, request.into_inner()).await;
        let is_new = result.as_ref().is_ok_and(|(_, is_new)| *is_new);
        let result = result.map(|(made, _)| made);
        let Some(token) = result
            .as_ref()
            .ok()
            .filter(|_| is_new)
            .and_then(|made| made.token.as_ref())
        else {
            return audited(&caller, "CreateToken", result);
        };
        let granted = Granted {
            id: &token.id,
            token: None,
            name: Some(&token.name),
            grant: token.grant.as_ref(),
            expires_at: token.expires_at,
        };
        audit::granted(
            "CreateToken",
            caller.identity.subject,
            &granted,
            &caller.request_id,
        );
        result.map(Response::new)
    }

    async fn list(
        &self,
        request: Request<ListTokensRequest>,
    ) -> Result<Response<ListTokensResponse>, Status> {
        let caller = self.context.authenticate(&request).await?;
        caller.identity.check_admin()?;
        let state = self.context.cluster().read().await?;
        let (uses, missing_nodes) = self.context.options().monitoring.token_uses().await;
        let info = |token: &Token| TokenInfo {
            last_used_at: uses.get(&token.id).map_or(0, |last| last.0),
            ..token_info(token)
        };
        let all = request.get_ref().all;
        let tokens = state.tokens().iter();
        // At the earliest time nothing has expired, so this leaves out only what derives from something revoked.
        let is_revoked = |token: &Token| !state.tokens().is_valid(token.id, WallTime(i64::MIN));
        let tokens = tokens.filter(|token| token.parent.is_none() || all && !is_revoked(token));
        Ok(Response::new(ListTokensResponse {
            tokens: tokens.map(|token| info(token)).collect(),
            missing_nodes,
        }))
    }

    async fn revoke(
        &self,
        request: Request<RevokeTokenRequest>,
    ) -> Result<Response<RevokeTokenResponse>, Status> {
        let caller = self.context.authenticate(&request).await?;
        let result = async {
            let token = id_to_remove(&caller, &request.get_ref().id)?;
            change(self.context.cluster(), Edit::RemoveToken { token }, "token").await?;
            Ok(RevokeTokenResponse {})
        };
        audited(&caller, "RevokeToken", result.await)
    }

    async fn create_service_account(
        &self,
        request: Request<CreateServiceAccountRequest>,
    ) -> Result<Response<CreateServiceAccountResponse>, Status> {
        let caller = self.context.authenticate(&request).await?;
        let result = create_account(&self.context, &caller, request.into_inner()).await;
        let Some(account) = result.as_ref().ok().and_then(|made| made.account.as_ref()) else {
            return audited(&caller, "CreateServiceAccount", result);
        };
        let granted = Granted {
            id: &account.id,
            token: None,
            name: Some(&account.name),
            grant: account.grant.as_ref(),
            expires_at: 0,
        };
        audit::granted(
            "CreateServiceAccount",
            caller.identity.subject,
            &granted,
            &caller.request_id,
        );
        result.map(Response::new)
    }

    async fn list_service_accounts(
        &self,
        request: Request<ListServiceAccountsRequest>,
    ) -> Result<Response<ListServiceAccountsResponse>, Status> {
        let caller = self.context.authenticate(&request).await?;
        caller.identity.check_admin()?;
        let state = self.context.cluster().read().await?;
        let (uses, missing_nodes) = self.context.options().monitoring.token_uses().await;
        let info = |account: &ServiceAccount| ServiceAccountInfo {
            last_used_at: uses.get(&account.id).map_or(0, |last| last.0),
            ..account_info(account)
        };
        let accounts = state.tokens().accounts();
        Ok(Response::new(ListServiceAccountsResponse {
            accounts: accounts.map(|account| info(account)).collect(),
            missing_nodes,
        }))
    }

    async fn delete_service_account(
        &self,
        request: Request<DeleteServiceAccountRequest>,
    ) -> Result<Response<DeleteServiceAccountResponse>, Status> {
        let caller = self.context.authenticate(&request).await?;
        let result = async {
            let account = id_to_remove(&caller, &request.get_ref().id)?;
            let edit = Edit::RemoveServiceAccount { account };
            change(self.context.cluster(), edit, "service account").await?;
            Ok(DeleteServiceAccountResponse {})
        };
        audited(&caller, "DeleteServiceAccount", result.await)
    }
}

/// Also whether the token is new.
async fn create_token(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: CreateTokenRequest,
) -> Result<(CreateTokenResponse, bool), Status> {
    caller.identity.check_admin()?;
    let grant = grant_of(context, asked.grant.as_ref())?;
    check_name(context, &asked.name)?;
    let cluster = context.cluster();
    let secret = if asked.secret.is_empty() {
        tokens::secret().map_err(internal)?
    } else if asked.secret.chars().count() < SECRET {
        return Err(Status::invalid_argument(format!(
            "secret: expected at least {SECRET} characters"
        )));
    } else {
        asked.secret
    };
    let state = cluster.read().await?;
    if let Some(present) = state.tokens().find(&tokens::hash(&secret), cluster.now()) {
        caller.changed.get_or_init(|| present.id);
        let token = Some(token_info(present));
        return Ok((CreateTokenResponse { token, secret }, false));
    }
    let mut minted = tokens::mint(secret, grant, &asked.name, cluster.now()).map_err(internal)?;
    if asked.expires_in_seconds > 0 {
        let nanos = asked.expires_in_seconds.checked_mul(1_000_000_000);
        let end = nanos.and_then(|nanos| minted.token.created_at.0.checked_add(nanos));
        let end = end
            .ok_or_else(|| Status::invalid_argument("expires: the time is after the year 2262"))?;
        minted.token.expires_at = Some(WallTime(end));
    }
    let info = token_info(&minted.token);
    let id = minted.token.id;
    change(cluster, Edit::AddToken(Box::new(minted.token)), "token").await?;
    caller.changed.get_or_init(|| id);
    let (token, secret) = (Some(info), minted.secret);
    Ok((CreateTokenResponse { token, secret }, true))
}

async fn create_account(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: CreateServiceAccountRequest,
) -> Result<CreateServiceAccountResponse, Status> {
    caller.identity.check_admin()?;
    let grant = grant_of(context, asked.grant.as_ref())?;
    check_name(context, &asked.name)?;
    let cluster = context.cluster();
    if asked.name.is_empty() {
        return Err(Status::invalid_argument(
            "name: required for a service account",
        ));
    }
    let key = tokio::task::spawn_blocking(tokens::make_key)
        .await
        .map_err(|error| Status::internal(error.to_string()))?
        .map_err(internal)?;
    let account = ServiceAccount {
        id: random::resource_id().map_err(internal)?,
        key: random::resource_id().map_err(internal)?,
        public_key: key.public_der.into(),
        name: asked.name.as_str().into(),
        grant,
        created_at: cluster.now(),
    };
    let info = account_info(&account);
    let id = account.id;
    change(
        cluster,
        Edit::AddServiceAccount(Box::new(account)),
        "service account",
    )
    .await?;
    caller.changed.get_or_init(|| id);
    Ok(CreateServiceAccountResponse {
        account: Some(info),
        public_key: key.public,
        private_key: key.private,
    })
}

async fn change(cluster: &dyn ClusterState, edit: Edit, what: &str) -> Result<(), Status> {
    let change = Change {
        at: cluster.now(),
        edit,
        operation: None,
    };
    match cluster.change(change).await?.0 {
        Outcome::Done(_) | Outcome::Unchanged => Ok(()),
        Outcome::Refused(Refusal::Conflict(Conflict::NotFound)) => {
            Err(Status::not_found(format!("there is no such {what}")))
        }
        Outcome::Refused(Refusal::Conflict(Conflict::NameTaken { by })) => Err(
            Status::already_exists(format!("name: it belongs to the {what} {by}")),
        ),
        Outcome::Refused(Refusal::Conflict(Conflict::TooMany)) => {
            Err(Status::resource_exhausted(format!("{what} limit reached")))
        }
        Outcome::Refused(refusal) => Err(Status::unavailable(refusal.to_string())),
    }
}

fn audited<T>(
    caller: &AuthenticatedRequest,
    event: &str,
    result: Result<T, Status>,
) -> Result<Response<T>, Status> {
    let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
    let of = caller.changed.get().map_or("", ResourceId::as_str);
    audit::token(event, caller.identity.subject, of, &caller.request_id, code);
    result.map(Response::new)
}

fn grant_of(context: &ApiContext, asked: Option<&TokenGrant>) -> Result<catalog::Grant, Status> {
    let asked = asked.cloned().unwrap_or_default();
    let roles = || Role::ALL.into_iter().chain([Role::Backup]);
    let role = roles().find(|role| role.label() == asked.role);
    let role = role.ok_or_else(|| {
        let known = Vec::from_iter(roles().map(Role::label)).join(", ");
        Status::invalid_argument(format!(
            "role: expected one of {known}, found {:?}",
            asked.role
        ))
    })?;
    let folder = (!asked.folder_id.is_empty())
        .then(|| asked.folder_id.parse())
        .transpose()
        .map_err(|error| Status::invalid_argument(format!("folder: {error}")))?;
    if role == Role::Backup {
        if folder.is_some() {
            return Err(Status::invalid_argument(
                "folder: expected none for the role backup, since a backup covers all folders",
            ));
        }
        let level = context.cluster().newest().level();
        require_level(level, FeatureLevel::RELEASE_0_6, "the role backup needs")?;
    }
    Ok(catalog::Grant { role, folder })
}

pub(super) fn grant_info(grant: &catalog::Grant) -> TokenGrant {
    TokenGrant {
        role: grant.role.label().to_owned(),
        folder_id: grant
            .folder
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
    }
}

fn token_info(token: &Token) -> TokenInfo {
    let parent = token.parent.map(|parent| match parent {
        TokenParent::Token(id) | TokenParent::Account(id) => id.to_string(),
    });
    TokenInfo {
        id: token.id.to_string(),
        name: token.name.to_string(),
        grant: Some(grant_info(&token.grant)),
        created_at: token.created_at.0,
        expires_at: token.expires_at.map_or(0, |at| at.0),
        parent: parent.unwrap_or_default(),
        last_used_at: 0,
        person: tokens::person_of(token).unwrap_or_default().to_owned(),
    }
}

fn account_info(account: &ServiceAccount) -> ServiceAccountInfo {
    ServiceAccountInfo {
        id: account.id.to_string(),
        key_id: account.key.to_string(),
        name: account.name.to_string(),
        grant: Some(grant_info(&account.grant)),
        created_at: account.created_at.0,
        last_used_at: 0,
    }
}

fn check_name(context: &ApiContext, name: &str) -> Result<(), Status> {
    if context.oidc().is_some() && resembles_sign_in(name) {
        return Err(Status::invalid_argument(format!(
            "name: the prefix {SIGN_IN_PREFIX}, and @ in a name that is not ASCII, are reserved for single sign-on"
        )));
    }
    if name.chars().count() > NAME || name.chars().any(char::is_control) {
        return Err(Status::invalid_argument(format!(
            "name: expected at most {NAME} characters, without control characters"
        )));
    }
    Ok(())
}

/// Outside ASCII, too many characters are invisible or look like those of the prefix, so no such name may have an address.
fn resembles_sign_in(name: &str) -> bool {
    let visible: String = name.chars().filter(char::is_ascii_graphic).collect();
    visible.to_lowercase().starts_with(SIGN_IN_PREFIX) || name.contains('@') && !name.is_ascii()
}

/// Only a valid ID reaches the audit log: other text may be a secret given by mistake.
fn id_to_remove(caller: &AuthenticatedRequest, text: &str) -> Result<ResourceId, Status> {
    caller.identity.check_admin()?;
    let id = text.parse::<ResourceId>();
    let id = id.map_err(|error| Status::invalid_argument(error.to_string()))?;
    Ok(*caller.changed.get_or_init(|| id))
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn internal(error: std::io::Error) -> Status {
    Status::internal(error.to_string())
}
