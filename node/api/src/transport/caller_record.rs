//! Who makes the current call, and from where. It is task-local, so that no audit line, read or command of a handler
//! can lack it.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use mainstay_core::ids::ResourceId;
use tokio::task::futures::TaskLocalFuture;

/// The other end of a connection. Its server adds it to the extensions of each request, so no header can set it.
#[derive(Clone, Copy, Debug)]
pub enum Peer {
    Address(IpAddr),
    /// A process on the local socket, by its user ID.
    User(u32),
}

#[derive(Debug, Default)]
pub(crate) struct CallerRecord {
    peer: Option<Peer>,
    name: OnceLock<Arc<str>>,
    token: OnceLock<ResourceId>,
}

tokio::task_local! {
    static CURRENT: Arc<CallerRecord>;
}

impl CallerRecord {
    pub(super) fn new(peer: Option<Peer>) -> Arc<Self> {
        let name = OnceLock::new();
        if let Some(Peer::User(user)) = peer {
            name.get_or_init(|| format!("uid {user}").into());
        }
        let token = OnceLock::new();
        Arc::new(Self { peer, name, token })
    }

    /// An empty one outside a call.
    pub(crate) fn current() -> Arc<Self> {
        CURRENT.try_with(Arc::clone).unwrap_or_default()
    }

    /// Makes it the current one while `work` runs.
    pub(super) fn scope<F: Future>(self: Arc<Self>, work: F) -> TaskLocalFuture<Arc<Self>, F> {
        CURRENT.scope(self, work)
    }

    pub(crate) fn set_name(&self, name: &Arc<str>) {
        self.name.get_or_init(|| Arc::clone(name));
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.name.get().map(|name| &**name)
    }

    pub(crate) fn set_token(&self, token: ResourceId) {
        self.token.get_or_init(|| token);
    }

    /// The token of the current call; `None` on the local socket, for methods that need none, and outside a call.
    pub(crate) fn token() -> Option<ResourceId> {
        let token = CURRENT.try_with(|caller| caller.token.get().copied());
        token.ok().flatten()
    }

    pub(crate) fn address(&self) -> Option<String> {
        Some(match self.peer? {
            Peer::Address(address) => address.to_canonical().to_string(),
            Peer::User(_) => "local socket".to_owned(),
        })
    }
}
