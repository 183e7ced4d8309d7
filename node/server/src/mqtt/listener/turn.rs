//! A connection's wait for its turn to log in: where it queues, and why it may be refused instead.

use mainstay_core::{
    ids::{ClientId, SessionKey, SpaceId},
    state::catalog::Catalog,
};
use tokio::time::sleep;

use super::{
    ClientListener,
    bounds::CLOSE_CHECK,
    half_open::Place,
    login_queue::{Class, Tenant},
    pipe::Pipe,
    refusal_report::{Refusal, TOO_MANY_LOGINS},
    reject::Reject,
};
use crate::{
    mqtt::auth::Attempt,
    runtime::tls::{canonical_server_name, peek_hello},
};

/// `hello` is what the client has sent of its handshake.
#[expect(clippy::result_large_err, reason = "the caller returns the same error")]
pub(super) async fn before_handshake(
    listener: &ClientListener,
    place: &mut Place,
    hello: &[u8],
) -> Result<(), Refusal> {
    let context = &listener.context;
    let tenant = || {
        let table = context.shards.serving()?;
        let (name, kind) = (server_name(hello), listener.kind());
        let route = table.catalog.route_for(name.as_deref(), kind.name())?;
        tenant_of(&table.catalog, route.space)
    };
    let turn = context.gate.handshakes.wait(tenant);
    place.wait_before_handshake(turn).await.ok_or_else(busy)
}

/// Returns whether the connection had to wait. What the client claims is not proven yet, so it only decides the order.
#[expect(clippy::result_large_err, reason = "the caller returns the same error")]
pub(super) async fn before_login(
    listener: &ClientListener,
    place: &mut Place,
    pipe: &mut Pipe,
    attempt: &Attempt<'_>,
    client_id: &str,
) -> Result<bool, Refusal> {
    let logins = &listener.context.gate.logins;
    place.connect_arrived();
    if let Some(login) = logins.try_enter() {
        *place.permit() = login;
        return Ok(false);
    }
    // In a storm, many clients give up in the kernel's backlog or in the queue. They get no place and no response.
    if pipe.has_given_up().await {
        return Err(client_gone());
    }
    let (tenant, class) = classify(listener, attempt, client_id);
    let turn = logins.wait(tenant, class).await;
    if pipe.has_given_up().await {
        return Err(client_gone());
    }
    *place.permit() = turn.ok_or_else(busy)?;
    Ok(true)
}

/// Returns when the client has given up, so that no hash or request begins for it.
pub(super) async fn client_gives_up(pipe: &mut Pipe) -> Refusal {
    loop {
        sleep(CLOSE_CHECK).await;
        if pipe.has_given_up().await {
            return client_gone();
        }
    }
}

pub(super) fn client_gone() -> Refusal {
    Refusal::new(Reject::IoError, "connection closed while its login waited")
}

fn busy() -> Refusal {
    Refusal::new(Reject::Busy, TOO_MANY_LOGINS)
}

fn classify(listener: &ClientListener, attempt: &Attempt<'_>, client_id: &str) -> (Tenant, Class) {
    let Some(table) = listener.context.shards.serving() else {
        return (None, Class::New);
    };
    let catalog = &table.catalog;
    let principal = attempt.named(catalog);
    let space = principal.map(|principal| principal.space);
    let space = space.or_else(|| attempt.space(catalog));
    let has_session = |principal| {
        listener.context.connected.has_session(&SessionKey {
            principal,
            client_id: ClientId(client_id.into()),
        })
    };
    let class = match listener.options.tls.is_some() || principal.is_some_and(has_session) {
        true => Class::Returning,
        false => Class::New,
    };
    (space.and_then(|space| tenant_of(catalog, space)), class)
}

fn tenant_of(catalog: &Catalog, space: SpaceId) -> Tenant {
    catalog.folder(catalog.get(&space.id())?)
}

/// `None` also if the ClientHello is incomplete or malformed.
fn server_name(hello: &[u8]) -> Option<Box<str>> {
    let accepted = peek_hello(hello)?;
    let hello = accepted.client_hello();
    hello.server_name().map(canonical_server_name)
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, RootCertStore};

    use super::*;

    #[test]
    fn a_whole_client_hello_of_5_kb_names_the_server() {
        let config = ClientConfig::builder_with_provider(mainstay_files::crypto::provider().into());
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(RootCertStore::empty());
        let mut config = config.with_no_client_auth();
        config.alpn_protocols = vec![vec![b'x'; 250]; 20];
        let name = "Plant.example.org".try_into().unwrap();
        let client = ClientConnection::new(config.into(), name);
        let mut hello = Vec::new();
        client.unwrap().write_tls(&mut hello).unwrap();
        assert_eq!(server_name(&hello).as_deref(), Some("plant.example.org"));
        assert_eq!(server_name(&hello[..64]), None);
    }
}
