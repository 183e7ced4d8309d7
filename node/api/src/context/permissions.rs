//! Explains a user's permissions as its sessions have them, with the rules that a login has granted.

use mainstay_core::{
    access::{self, AccessCheck, StreamFilter},
    ids::{ClientId, Principal, ResourceId, SessionKey},
    protocol::topic,
    state::{
        catalog::{Permissions, RuleAction},
        replica::Replica,
    },
};

use super::to_proto::quoted;

/// Those of the client's session. Without a client ID, those of the user's first session that has a grant. Without such a
/// session, those of the user's last login.
pub(crate) fn of_client(state: &Replica, user: &Principal, client_id: &str) -> Option<Permissions> {
    with_origin(state, user, client_id).0
}

pub(crate) fn check(
    state: &Replica,
    user: &Principal,
    client_id: &str,
    action: RuleAction,
    topic: &str,
) -> Result<AccessCheck, topic::Error> {
    let (permissions, origin) = with_origin(state, user, client_id);
    let mut check = access::check(state.catalog(), user, permissions, action, topic)?;
    if let Some(StreamFilter { name, .. }) = StreamFilter::parse(topic)
        && check.is_allowed
        && state.streams().named(&user.space, name).is_none()
    {
        check.reason = format!(
            "{}; but no stream has the name {}",
            check.reason,
            quoted(name)
        );
    }
    if let Some(origin) = origin {
        check.reason = format!("{} ({origin})", check.reason);
    }
    Ok(check)
}

/// Also says where the permissions are from, unless they are simply those of this client.
fn with_origin(
    state: &Replica,
    user: &Principal,
    client_id: &str,
) -> (Option<Permissions>, Option<String>) {
    if let Some(key) = state.granted_session(user).filter(|_| client_id.is_empty()) {
        let origin = format!("for the client {}", quoted(&key.client_id.0));
        return (state.permissions(key), Some(origin));
    }
    let key = SessionKey {
        principal: *user,
        client_id: ClientId(client_id.into()),
    };
    let mut permissions = state.permissions(&key);
    match (&mut permissions, state.last_grant(&user.resource_id())) {
        (Some(own), Some(grant))
            if !state.has_session(&key) && !state.catalog().is_disabled(user) =>
        {
            own.set_grant(Some(grant));
            (permissions, Some("as of the user's last login".to_owned()))
        }
        _ => (permissions, None),
    }
}

/// Warns of an edit of a user's rules that its sessions do not follow.
pub(crate) fn hidden_rules(before: &Replica, after: &Replica, id: &ResourceId) -> Option<String> {
    let (user, _) = after.catalog().login(id)?;
    let (old, new) = (
        before.catalog().identity(id)?,
        after.catalog().identity(id)?,
    );
    let grant = after.grant_of(after.granted_session(&user)?)?;
    (old.settings.rules != new.settings.rules && !grant.rules().is_empty()).then(|| {
        format!(
            "the user {} has sessions whose logins granted rules, which replace its own; `mainstay user disable` closes them",
            quoted(&new.settings.login)
        )
    })
}
