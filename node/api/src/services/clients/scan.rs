//! Finds one page of clients in the replicated state, with a bound on the work.
//!
//! It seeks past other spaces and principals, and reads offline sessions only if the filter can match them.

use mainstay_core::{
    ids::{ClientId, Incarnation, SessionKey},
    limits::CLIENT_ID_BYTES,
    state::{
        catalog::Catalog,
        replica::{Replica, SessionOwner},
    },
};

use crate::{
    context::sorted_list::Search,
    services::clients::{principal_name, scope::Scope},
};

/// The keys that one page may read.
const SCAN_BUDGET: usize = 50_000;
/// A seek takes about as long as reading this many keys.
const SEEK_COST: usize = 32;

#[derive(Debug)]
pub(super) struct Filter {
    pub(super) scope: Scope,
    pub(super) client_id: Option<ClientId>,
    /// A part of the client ID.
    pub(super) search: String,
    /// A part of the client ID or of the principal's name.
    pub(super) query: Search,
    pub(super) state: StateFilter,
}

#[derive(Debug)]
pub(super) enum StateFilter {
    Any,
    /// Connected to one of these incarnations.
    Connected(Vec<Incarnation>),
    /// Connected to none of these incarnations.
    Offline(Vec<Incarnation>),
}

#[derive(Debug)]
pub(super) struct Page {
    pub(super) keys: Vec<SessionKey>,
    /// Where the next page starts; always within the scope, since the caller sees it in the page token.
    pub(super) next: Option<SessionKey>,
}

pub(super) fn scan(state: &Replica, filter: &Filter, from: &SessionKey, size: usize) -> Page {
    let (catalog, scope) = (state.catalog(), &filter.scope);
    let (mut keys, mut budget) = (Vec::new(), SCAN_BUDGET);
    let mut next = scope.seek(catalog, from);
    while let Some(from) = next.take_if(|_| budget > 0) {
        budget = budget.saturating_sub(SEEK_COST);
        let (mut principal, mut run) = (from.principal, 0);
        for (key, owner) in filter.candidates(state, &from) {
            if key.principal != principal {
                if !scope.contains(catalog, &key.principal) {
                    next = scope.seek(catalog, key);
                    break;
                }
                (principal, run) = (key.principal, 0);
            }
            let matches = filter.matches(catalog, key, owner);
            if budget == 0 || (matches && keys.len() == size) {
                let next = Some(key.clone());
                return Page { keys, next };
            }
            if matches {
                keys.push(key.clone());
            }
            (budget, run) = (budget - 1, run + 1);
            if let Some(wanted) = filter.client_id.as_ref().filter(|_| run >= SEEK_COST) {
                next = Some(skip_to(key, wanted));
                break;
            }
        }
    }
    Page { keys, next }
}

/// The next key of a principal with many clients that can have this ID, or else the end of its keys.
fn skip_to(key: &SessionKey, wanted: &ClientId) -> SessionKey {
    let above_all = || {
        let chars = CLIENT_ID_BYTES / char::MAX.len_utf8() + 1;
        ClientId(char::MAX.to_string().repeat(chars).into())
    };
    SessionKey {
        principal: key.principal,
        client_id: if key.client_id < *wanted {
            wanted.clone()
        } else {
            above_all()
        },
    }
}

impl Filter {
    /// The owned and the persistent sessions from `from` on, each once, in order.
    fn candidates<'a>(
        &self,
        state: &'a Replica,
        from: &SessionKey,
    ) -> impl Iterator<Item = (&'a SessionKey, Option<&'a SessionOwner>)> + use<'a> {
        let mut owned = state.owners_from(from).peekable();
        let needs_offline = !matches!(self.state, StateFilter::Connected(_));
        let persistent = needs_offline.then(|| state.persistent_sessions().keys_from(from));
        let mut persistent = persistent.into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            let first_owned = owned.peek().map(|(key, _)| *key);
            let offline = persistent.next_if(|key| first_owned.is_none_or(|first| *key < first));
            if let Some(key) = offline {
                return Some((key, None));
            }
            let (key, owner) = owned.next()?;
            persistent.next_if_eq(&key);
            Some((key, Some(owner)))
        })
    }

    fn matches(&self, catalog: &Catalog, key: &SessionKey, owner: Option<&SessionOwner>) -> bool {
        let is_on =
            |nodes: &[Incarnation]| owner.is_some_and(|one| nodes.contains(&one.incarnation));
        let has_state = match &self.state {
            StateFilter::Any => true,
            StateFilter::Connected(running) => is_on(running),
            StateFilter::Offline(running) => !is_on(running),
        };
        let wanted = self.client_id.as_ref();
        has_state
            && wanted.is_none_or(|wanted| key.client_id == *wanted)
            && key.client_id.0.contains(self.search.as_str())
            && (self.query.matches(&key.client_id.0)
                || self.query.matches(&principal_name(catalog, &key.principal)))
    }
}
