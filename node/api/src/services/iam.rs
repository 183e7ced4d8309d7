//! IamTokenService: exchanges proofs of identity for short tokens.

use std::{collections::BTreeMap, io, sync::Arc};

use mainstay_core::{
    ids::ResourceId,
    state::{
        catalog::{Change, Conflict, Edit, Grant, ServiceAccount, Token, TokenParent, Tokens},
        replica::{Outcome, Refusal, Replica},
    },
    time::WallTime,
};
use mainstay_proto::yandex::cloud::iam::v1::{
    CreateIamTokenForServiceAccountRequest, CreateIamTokenRequest, CreateIamTokenResponse,
    RevokeIamTokenRequest, RevokeIamTokenResponse, create_iam_token_request::Identity,
    iam_token_service_server::IamTokenService,
};
use tonic::{Code, Request, Response, Status};

use crate::{
    context::{
        api_context::ApiContext,
        audit::{self, Granted},
        to_proto::{self, quoted},
    },
    identity::{
        caller::{self, Subject, TokenIdentity},
        jwt,
        rights::{self, Action},
        tokens::{self, NewToken, mint},
    },
    services::tokens::grant_info,
    transport::{call::Origin, caller_record::CallerRecord, request_id},
};

const SECOND: i64 = 1_000_000_000;
/// How long a token of IamTokenService lasts, as the service says at most.
const LIFE: i64 = 12 * 3600 * SECOND;
/// How long it lasts where very many are held: some clients ask for a new one every few seconds, and ask again when
/// this one ends.
const SHORT_LIFE: i64 = 3600 * SECOND;
/// Above so many tokens, half of what the cluster holds, new ones are short.
const MANY: usize = 50_000;
/// From so many tokens on, a new one displaces another. The rest of the cluster's limit stays free for people and administrators.
const NEARLY_FULL: usize = 90_000;
/// A credential with no more tokens than this loses none.
const FAIR_SHARE: usize = 1_000;
/// Concurrent calls compete for the same oldest tokens.
const DISPLACE_ATTEMPTS: usize = 64;
/// Tokens of which each requested the next for a service account. Every call with the last one checks them all.
const MAX_CHAIN: usize = 1_000;

#[derive(Clone, Debug)]
pub(crate) struct IamTokens {
    pub(crate) context: ApiContext,
}

#[tonic::async_trait]
impl IamTokenService for IamTokens {
    async fn create(
        &self,
        request: Request<CreateIamTokenRequest>,
    ) -> Result<Response<CreateIamTokenResponse>, Status> {
        let id = request_id::of(request.metadata());
        let result = match &request.get_ref().identity {
            Some(Identity::Jwt(jwt)) => self.by_jwt(jwt, id).await,
            Some(Identity::YandexPassportOauthToken(secret)) => self.by_token(secret, id).await,
            None => Err(Status::invalid_argument(
                "identity: expected jwt or yandex_passport_oauth_token",
            )),
        };
        if result
            .as_ref()
            .is_err_and(|status| status.code() == Code::Unauthenticated)
        {
            audit::unauthenticated("/yandex.cloud.iam.v1.IamTokenService/Create", id);
        }
        result.map(Response::new)
    }

    async fn create_for_service_account(
        &self,
        request: Request<CreateIamTokenForServiceAccountRequest>,
    ) -> Result<Response<CreateIamTokenResponse>, Status> {
        let cluster = self.context.cluster();
        let uses = &self.context.options().token_uses;
        let metadata = request.metadata();
        let is_local = Origin::is_local(&request);
        let caller = TokenIdentity::of_call(cluster, uses, is_local, metadata).await?;
        let id = &request.get_ref().service_account_id;
        let (event, request) = ("CreateIamTokenForServiceAccount", request_id::of(metadata));
        let made = self.for_account(&caller, id).await.inspect_err(|status| {
            // Other text may be a secret given by mistake.
            let id = id.parse::<ResourceId>().map_or("", |_| id);
            audit::token(event, caller.subject, id, request, status.code());
        })?;
        let granted = Granted {
            id,
            token: Some(made.token.id.as_str()),
            name: None,
            grant: Some(&grant_info(&made.token.grant)),
            expires_at: made.token.expires_at.map_or(0, |at| at.0),
        };
        audit::granted(event, caller.subject, &granted, request);
        Ok(Response::new(response(made)))
    }

    async fn revoke(
        &self,
        request: Request<RevokeIamTokenRequest>,
    ) -> Result<Response<RevokeIamTokenResponse>, Status> {
        let cluster = self.context.cluster();
        let uses = &self.context.options().token_uses;
        let metadata = request.metadata();
        let is_local = Origin::is_local(&request);
        let caller = TokenIdentity::of_call(cluster, uses, is_local, metadata).await?;
        let revoked = self.revoke_secret(&request.get_ref().iam_token).await;
        let code = revoked.as_ref().map_or_else(Status::code, |_| Code::Ok);
        let token = revoked.as_ref().map_or("", |(token, _)| token.as_str());
        audit::token(
            "RevokeIamToken",
            caller.subject,
            token,
            request_id::of(metadata),
            code,
        );
        Ok(Response::new(RevokeIamTokenResponse {
            subject_id: revoked?.1.to_string(),
        }))
    }
}

/// The oldest tokens of the credential that has the most, if the cluster's limit is near.
fn displaceable(tokens: &Tokens, now: WallTime) -> Option<Vec<ResourceId>> {
    if tokens.len() < NEARLY_FULL {
        return None;
    }
    let (mut unexpired, mut by_parent) = (0, BTreeMap::<_, Vec<_>>::new());
    let is_unexpired = |token: &&Arc<Token>| token.expires_at.is_none_or(|end| end > now);
    for token in tokens.iter().filter(is_unexpired) {
        unexpired += 1;
        if let Some(TokenParent::Token(id) | TokenParent::Account(id)) = token.parent {
            // The tokens of all revoked credentials count together.
            let parent = caller::name_of(tokens, &id).map(|_| id);
            let own = by_parent.entry(parent).or_default();
            own.push((token.created_at, token.id));
        }
    }
    let mut most = by_parent.into_values().max_by_key(Vec::len)?;
    if unexpired < NEARLY_FULL || most.len() <= FAIR_SHARE {
        return None;
    }
    most.sort_unstable();
    let oldest = most.into_iter().take(DISPLACE_ATTEMPTS);
    Some(oldest.map(|(_, id)| id).collect())
}

impl IamTokens {
    /// Returns the IDs of the token and of its subject.
    async fn revoke_secret(&self, secret: &str) -> Result<(ResourceId, ResourceId), Status> {
        let cluster = self.context.cluster();
        let state = cluster.read().await?;
        let unknown = || Status::not_found("iam_token: the token is unknown, revoked or expired");
        let token = state.tokens().find(&tokens::hash(secret), cluster.now());
        let token = token.ok_or_else(unknown)?;
        let change = Change {
            at: cluster.now(),
            edit: Edit::RemoveToken { token: token.id },
            operation: None,
        };
        match cluster.change(change).await?.0 {
            Outcome::Refused(_) => Err(unknown()),
            Outcome::Done(_) | Outcome::Unchanged => {
                Ok((token.id, caller::subject(state.tokens(), token)))
            }
        }
    }

    async fn for_account(&self, caller: &TokenIdentity, id: &str) -> Result<NewToken, Status> {
        let state = self.context.cluster().read().await?;
        let visible = |account: &&Arc<ServiceAccount>| match &account.grant.folder {
            Some(folder) => caller.reaches(folder),
            None => caller.grant.folder.is_none(),
        };
        let account = account(&state, id).filter(visible).ok_or_else(|| {
            Status::not_found(format!(
                "service_account_id: no service account has the ID {}",
                quoted(id)
            ))
        })?;
        let folder = account.grant.folder.as_ref();
        rights::check(&caller.grant, Action::Administer, folder)?;
        let requester = CallerRecord::token().and_then(|id| state.tokens().get(&id));
        if requester.is_some_and(|token| state.tokens().requesters(token.id).count() >= MAX_CHAIN) {
            return Err(Status::failed_precondition(format!(
                "the caller's token is the last of a chain of {MAX_CHAIN}; use the first one, which lasts at least as long"
            )));
        }
        let parent = TokenParent::Account(account.id);
        self.issue(&state, account.grant.clone(), parent, requester)
            .await
    }

    async fn by_jwt(&self, text: &str, request: &str) -> Result<CreateIamTokenResponse, Status> {
        let cluster = self.context.cluster();
        let wrong = |wrong: jwt::JwtError| Status::unauthenticated(format!("jwt: {wrong}"));
        let assertion = jwt::Assertion::parse(text).map_err(wrong)?;
        let state = cluster.read().await?;
        let account = account(&state, assertion.issuer()).ok_or_else(|| {
            Status::unauthenticated("jwt: the claim iss is not the ID of a service account")
        })?;
        assertion
            .verify(account, self.context.audiences(), cluster.now())
            .map_err(wrong)?;
        let parent = TokenParent::Account(account.id);
        let made = self
            .issue(&state, account.grant.clone(), parent, None)
            .await?;
        let id = account.id;
        caller::record_name(state.tokens(), &id);
        audit::token(
            "CreateIamToken",
            Subject::Id(id),
            id.as_str(),
            request,
            Code::Ok,
        );
        Ok(response(made))
    }

    async fn by_token(
        &self,
        secret: &str,
        request: &str,
    ) -> Result<CreateIamTokenResponse, Status> {
        let cluster = self.context.cluster();
        let state = cluster.read().await?;
        let unknown = || {
            Status::unauthenticated(
                "yandex_passport_oauth_token: the token is unknown, revoked or expired",
            )
        };
        let token = state
            .tokens()
            .find(&tokens::hash(secret), cluster.now())
            .ok_or_else(unknown)?;
        // Else tokens could be made from tokens without end.
        if token.parent.is_some() {
            return Err(Status::unauthenticated(
                "yandex_passport_oauth_token: a token issued by IamTokenService cannot be exchanged for another",
            ));
        }
        let id = token.id;
        let parent = TokenParent::Token(id);
        let made = self
            .issue(&state, token.grant.clone(), parent, Some(token))
            .await?;
        caller::record_name(state.tokens(), &id);
        audit::token(
            "CreateIamToken",
            Subject::Id(id),
            id.as_str(),
            request,
            Code::Ok,
        );
        Ok(response(made))
    }

    async fn make_room(&self, tokens: &Tokens, now: WallTime) -> Result<(), Status> {
        let Some(candidates) = displaceable(tokens, now) else {
            return Ok(());
        };
        for token in candidates {
            let change = Change {
                at: now,
                edit: Edit::RemoveToken { token },
                operation: None,
            };
            if let Outcome::Done(_) = self.context.cluster().propose(change).await? {
                return Ok(());
            }
        }
        Err(Status::resource_exhausted(
            "too many tokens are being requested; reuse a token until it expires",
        ))
    }

    /// The new token expires and is revoked with its `parent`, and with the `requester` if a token asked for it.
    async fn issue(
        &self,
        state: &Replica,
        grant: Grant,
        parent: TokenParent,
        requester: Option<&Arc<Token>>,
    ) -> Result<NewToken, Status> {
        let cluster = self.context.cluster();
        let now = cluster.now();
        self.make_room(state.tokens(), now).await?;
        let life = if state.tokens().len() < MANY {
            LIFE
        } else {
            SHORT_LIFE
        };
        let ends = WallTime(now.0.saturating_add(life));
        let latest = requester.and_then(|token| token.expires_at);
        let ends = latest.map_or(ends, |latest| ends.min(latest));
        // See `Tokens::requesters`.
        let name = match (parent, requester) {
            (TokenParent::Account(_), Some(token)) => token.id.as_str(),
            _ => "",
        };
        let random = |error: io::Error| Status::internal(error.to_string());
        let secret = tokens::iam_secret().map_err(random)?;
        let mut token = mint(secret, grant, name, now).map_err(random)?;
        token.token.expires_at = Some(ends);
        token.token.parent = Some(parent);
        let change = Change {
            at: now,
            edit: Edit::AddToken(Box::new(token.token.clone())),
            operation: None,
        };
        // No client has it yet, so this need not wait for the other nodes; one that does not know it asks the leader.
        match cluster.propose(change).await? {
            Outcome::Done(_) | Outcome::Unchanged => Ok(token),
            Outcome::Refused(Refusal::Conflict(Conflict::TooMany)) => Err(
                Status::resource_exhausted("token limit reached; revoke unused tokens"),
            ),
            Outcome::Refused(_) => Err(Status::unauthenticated(
                "the credential that the token is based on was revoked or has expired",
            )),
        }
    }
}

fn response(made: NewToken) -> CreateIamTokenResponse {
    CreateIamTokenResponse {
        iam_token: made.secret,
        expires_at: made.token.expires_at.map(to_proto::time),
    }
}

fn account<'a>(state: &'a Replica, id: &str) -> Option<&'a Arc<ServiceAccount>> {
    state.tokens().account(&id.parse::<ResourceId>().ok()?)
}
