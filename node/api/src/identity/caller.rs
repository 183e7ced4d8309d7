//! The caller of a request: its bearer token, and what that grants. A caller on the local socket is an admin of all folders.
//!
//! A token that this node does not know yet is looked up in a linearizable state, since another node may just have made
//! it. A known token becomes that of the current call, which [`ClusterState`] checks again in each state that the call uses.

use std::{fmt, sync::Arc};

use http::HeaderMap;
use mainstay_core::{
    ids::{FolderId, ResourceId},
    state::catalog::{Catalog, Grant, Role, Token, TokenParent, Tokens},
    time::WallTime,
};
use tonic::{Status, metadata::MetadataMap};

use crate::{
    cluster::monitoring::TokenUses,
    cluster_state::ClusterState,
    identity::{
        rights::{self, Action},
        tokens,
    },
    transport::caller_record::CallerRecord,
};

/// The owner of a valid token, or a caller on the local socket.
#[derive(Clone, Debug)]
pub(crate) struct TokenIdentity {
    pub(crate) subject: Subject,
    /// What it may do.
    pub(crate) grant: Grant,
}

/// The caller, as the audit log and operations name it.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    /// The token that all others of this caller come from, or its service account. It stays the same when the client
    /// gets a new token.
    Id(ResourceId),
    LocalSocket,
    /// The leader, as it applies `apply.file`.
    ApplyFile,
}

impl Subject {
    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Id(id) => id.as_str(),
            Self::LocalSocket => "local socket",
            Self::ApplyFile => "apply file",
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl TokenIdentity {
    pub(crate) async fn of_call(
        cluster: &dyn ClusterState,
        uses: &TokenUses,
        is_local: bool,
        metadata: &MetadataMap,
    ) -> Result<Self, Status> {
        if is_local {
            return Ok(Self {
                subject: Subject::LocalSocket,
                grant: Grant {
                    role: Role::Admin,
                    folder: None,
                },
            });
        }
        Self::identify(cluster, uses, metadata.as_ref()).await
    }

    /// Who sends a request with these headers, or this metadata.
    pub(crate) async fn identify(
        cluster: &dyn ClusterState,
        uses: &TokenUses,
        headers: &HeaderMap,
    ) -> Result<Self, Status> {
        let secret = bearer(headers)?;
        let hash = tokens::hash(secret);
        let newest = cluster.newest();
        if let Some(caller) = Self::of(newest.tokens(), uses, &hash, cluster.now()) {
            return Ok(caller);
        }
        let state = cluster.read().await?;
        Self::of(state.tokens(), uses, &hash, cluster.now())
            .ok_or_else(|| Status::unauthenticated("the token is unknown, revoked or expired"))
    }

    fn of(
        tokens: &Tokens,
        uses: &TokenUses,
        hash: &mainstay_core::state::catalog::TokenHash,
        now: WallTime,
    ) -> Option<Self> {
        let token = tokens.find(hash, now)?;
        uses.note(tokens, token, now);
        CallerRecord::current().set_token(token.id);
        let subject = subject(tokens, token);
        record_name(tokens, &subject);
        Some(Self {
            subject: Subject::Id(subject),
            grant: token.grant.clone(),
        })
    }

    /// Refuses an action in a folder that the request names and the token does not grant.
    pub(crate) fn check(&self, action: Action, folder: &FolderId) -> Result<(), Status> {
        self.check_found(action, folder, || {
            Status::not_found(format!("folder_id: no folder has the ID {folder}"))
        })
    }

    /// As [`Self::check`], for something that was found by its ID. Where the token does not count, the answer is that of an
    /// unknown ID: nobody learns whose it is, or that it exists.
    pub(crate) fn check_found(
        &self,
        action: Action,
        folder: &FolderId,
        unknown: impl FnOnce() -> Status,
    ) -> Result<(), Status> {
        if !self.reaches(folder) {
            return Err(unknown());
        }
        rights::check(&self.grant, action, Some(folder))
    }

    /// Refuses all but an admin of all folders.
    pub(crate) fn check_admin(&self) -> Result<(), Status> {
        rights::check(&self.grant, Action::Administer, None)
    }

    /// Whether the token counts in a folder, whatever its role.
    pub(crate) fn reaches(&self, folder: &FolderId) -> bool {
        rights::reaches(&self.grant, folder)
    }

    /// Whether it may know a resource.
    pub(crate) fn knows(&self, catalog: &Catalog, id: &ResourceId) -> bool {
        let folder = catalog
            .get(id)
            .and_then(|resource| catalog.folder(resource));
        folder.is_some_and(|folder| self.sees(&folder))
    }

    /// Whether it may know what is in a folder.
    pub(crate) fn sees(&self, folder: &FolderId) -> bool {
        rights::reaches(&self.grant, folder) && Action::Read.is_of(self.grant.role)
    }
}

/// See [`Subject::Id`].
pub(crate) fn subject(tokens: &Tokens, token: &Arc<Token>) -> ResourceId {
    let mut first = token;
    loop {
        match first.parent {
            None => return first.id,
            Some(TokenParent::Account(account)) => return account,
            Some(TokenParent::Token(id)) => match tokens.get(&id) {
                Some(parent) => first = parent,
                None => return id,
            },
        }
    }
}

/// The name of a token or service account.
pub(crate) fn name_of<'a>(tokens: &'a Tokens, id: &ResourceId) -> Option<&'a Arc<str>> {
    let token = tokens.get(id).map(|token| &token.name);
    token.or_else(|| Some(&tokens.account(id)?.name))
}

/// Makes a token or service account the caller in this call's audit lines.
pub(crate) fn record_name(tokens: &Tokens, subject: &ResourceId) {
    if let Some(name) = name_of(tokens, subject) {
        CallerRecord::current().set_name(name);
    }
}

fn bearer(headers: &HeaderMap) -> Result<&str, Status> {
    let header = headers.get("authorization").ok_or_else(|| {
        Status::unauthenticated("no token; expected the header authorization: Bearer TOKEN")
    })?;
    let text = header.to_str().unwrap_or_default();
    let (scheme, secret) = text.split_once(' ').unwrap_or_default();
    let secret = secret.trim();
    if !scheme.eq_ignore_ascii_case("bearer") || secret.is_empty() {
        return Err(Status::unauthenticated(
            "the header authorization is not of the form: Bearer TOKEN",
        ));
    }
    Ok(secret)
}
