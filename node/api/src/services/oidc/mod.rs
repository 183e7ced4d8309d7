//! OidcService: exchanges an authorization code of the company's OpenID provider for an ordinary API token that expires.
//!
//! The console keeps the state of a flow, so any node can finish it.

mod person;
mod provider;

use std::{cmp::Reverse, io, sync::Arc, time::Duration};

use mainstay_core::{
    state::{
        catalog::{Change, Edit, Grant, Token},
        replica::Outcome,
    },
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{
    GetOidcRequest, OidcSettings, SignInRequest, SignInResponse, oidc_service_server::OidcService,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use self::provider::Provider;
use crate::{
    context::{
        api_context::ApiContext,
        audit::{self, SignInAudit},
        to_proto,
    },
    identity::tokens::{self, NewToken},
    runtime::logging::{self, Throttle, ThrottlePolicy},
    transport::{caller_record::CallerRecord, request_id},
};

/// Tokens of one person.
const SESSIONS: usize = 20;
/// Calls that wait for the provider. They need no token, so they must leave room for those that have one.
const AT_ONCE: usize = 32;
const PER_ADDRESS: ThrottlePolicy = ThrottlePolicy {
    lines: 5,
    window: Duration::from_secs(1),
    max_backoff: None,
    keys: 10_000,
};
const HOUR: i64 = 3600 * 1_000_000_000;

#[derive(Debug)]
pub(crate) struct OidcHandler {
    context: ApiContext,
    provider: Option<Provider>,
    in_progress: Semaphore,
    exchanges: Throttle,
}

#[tonic::async_trait]
impl OidcService for OidcHandler {
    async fn get(&self, _: Request<GetOidcRequest>) -> Result<Response<OidcSettings>, Status> {
        let provider = self.provider()?;
        let _permit = self.in_progress.try_acquire().map_err(|_| busy())?;
        let discovery = provider.discovery().await.inspect_err(|status| {
            if let Some(left_out) = logging::unauthenticated_line() {
                tracing::warn!(
                    error = status.message(),
                    left_out,
                    "single sign-on is unavailable"
                );
            }
        })?;
        let config = &provider.config;
        Ok(Response::new(OidcSettings {
            authorization_endpoint: discovery.authorization_endpoint.clone(),
            client_id: config.client_id.clone(),
            redirect_url: config.redirect_url.clone(),
            scopes: config.scopes.clone(),
            issuer: config.issuer.clone(),
            sends_issuer: discovery.authorization_response_iss_parameter_supported == Some(true),
        }))
    }

    async fn exchange(
        &self,
        request: Request<SignInRequest>,
    ) -> Result<Response<SignInResponse>, Status> {
        let mut line = SignInAudit::default();
        let result = self.sign_in(request.get_ref(), &mut line).await;
        audit::sign_in(
            &line,
            request_id::of(request.metadata()),
            result.as_ref().err(),
        );
        result.map(Response::new)
    }
}

impl OidcHandler {
    pub(crate) fn new(context: ApiContext) -> Self {
        let secrets = context.options().targets.secrets();
        Self {
            provider: context
                .oidc()
                .map(|config| Provider::new(config.clone(), secrets)),
            context,
            in_progress: Semaphore::new(AT_ONCE),
            exchanges: Throttle::new(PER_ADDRESS),
        }
    }

    fn provider(&self) -> Result<&Provider, Status> {
        let missing = || {
            Status::not_found("single sign-on is not configured: this node has no section [oidc]")
        };
        self.provider.as_ref().ok_or_else(missing)
    }

    async fn sign_in(
        &self,
        request: &SignInRequest,
        line: &mut SignInAudit,
    ) -> Result<SignInResponse, Status> {
        let (provider, caller) = (self.provider()?, CallerRecord::current());
        line.issuer.clone_from(&provider.config.issuer);
        self.exchanges
            .take(&caller.address().unwrap_or_default())
            .ok_or_else(busy)?;
        let _permit = self.in_progress.try_acquire().map_err(|_| busy())?;
        // Without a quorum the code would be used up for nothing.
        self.context.cluster().read().await?;
        let person = provider
            .identify(request, self.context.cluster().now(), &mut line.subject)
            .await?;
        let name: Arc<str> = person.name().into();
        caller.set_name(&name);
        let role = person.role(&provider.config);
        let (entry, grant) = role.inspect_err(|_| line.groups = Some(person.groups().to_vec()))?;
        line.entry = Some(entry.to_owned());
        let NewToken { secret, token } = self
            .add_token(&person.subject, &name, grant, provider.config.session_hours)
            .await?;
        let expires_at = token.expires_at.map(to_proto::time);
        line.revoked = self.end_oldest_sessions(&token).await;
        line.token = Some(token);
        Ok(SignInResponse {
            token: secret,
            expires_at,
        })
    }

    async fn add_token(
        &self,
        subject: &str,
        name: &str,
        grant: Grant,
        hours: u32,
    ) -> Result<NewToken, Status> {
        let now = self.context.cluster().now();
        let internal = |error: io::Error| Status::internal(error.to_string());
        let secret = tokens::secret().map_err(internal)?;
        let mut minted = tokens::mint(secret, grant, name, now).map_err(internal)?;
        minted.token.id = tokens::session_id(subject).map_err(internal)?;
        minted.token.expires_at = Some(WallTime(now.0.saturating_add(i64::from(hours) * HOUR)));
        let edit = Edit::AddToken(Box::new(minted.token.clone()));
        match self.context.cluster().propose(self.change(edit)).await? {
            Outcome::Done(_) | Outcome::Unchanged => Ok(minted),
            Outcome::Refused(refusal) => Err(Status::resource_exhausted(format!(
                "cannot add a token: {refusal}"
            ))),
        }
    }

    /// Returns the IDs of those that it revoked. After a failure, the next sign-in revokes the rest.
    async fn end_oldest_sessions(&self, newest: &Token) -> Vec<String> {
        let cluster = self.context.cluster();
        let state = cluster.read().await.unwrap_or_else(|_| cluster.newest());
        let is_other = |token: &&Arc<Token>| {
            let is_valid = token.expires_at.is_some_and(|end| end > newest.created_at);
            token.name == newest.name && token.id != newest.id && is_valid
        };
        let mut others = Vec::from_iter(state.tokens().iter().filter(is_other));
        others.sort_by_key(|token| Reverse(token.created_at));
        let mut revoked = Vec::new();
        for token in others.into_iter().skip(SESSIONS - 1) {
            let edit = Edit::RemoveToken { token: token.id };
            if let Ok(Outcome::Done(_)) = cluster.propose(self.change(edit)).await {
                revoked.push(token.id.to_string());
            }
        }
        revoked
    }

    fn change(&self, edit: Edit) -> Change {
        let at = self.context.cluster().now();
        Change {
            at,
            edit,
            operation: None,
        }
    }
}

fn busy() -> Status {
    Status::resource_exhausted("too many sign-ins at once; try again in a moment")
}
