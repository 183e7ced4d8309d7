//! Revocation: what a table revokes is closed before the table counts as adopted.

use std::sync::Arc;

use super::test_rig::*;
use super::*;
use crate::{
    cluster::routing_table::Routes,
    ids::{Index, LogPosition, Principal, SpaceId},
    protocol::codec::QoS,
    state::{
        catalog::{
            AccessEdit, Catalog, Credential, Fingerprint, IdentitySettings, IdentityUpdate,
            Password, RevokedAccess,
        },
        replica::{Outcome, Refusal},
    },
};

const Q1: QoS = QoS::AtLeastOnce;

fn by(credential: Credential, mut login: Login) -> Login {
    login.credential = credential;
    login
}

fn revoking(index: u64, revoked: Vec<RevokedAccess>) -> ShardEvent {
    let mut table = table(index, Vec::new(), Routes::default());
    Arc::get_mut(&mut table).unwrap().revoked = revoked;
    ShardEvent::AdoptTable(table)
}

fn live(rig: &mut Rig, principal: Principal, client: &str, credential: Credential) -> ConnId {
    let login = by(credential, rig.login(principal, client));
    let conn = rig.start(login);
    rig.claim(conn);
    rig.read(conn);
    conn
}

#[test]
fn each_kind_of_revocation_closes_what_it_covers_and_nothing_else() {
    let (first, second) = (
        Credential::Password(id("first")),
        Credential::Certificate(Fingerprint([7; 32])),
    );
    let other = Principal {
        actor: crate::ids::Actor::Device(id("dev2")),
        ..device()
    };
    let cases: [(Vec<RevokedAccess>, [bool; 5]); 5] = [
        (
            vec![RevokedAccess::Credential(device(), first)],
            [true, false, false, false, false],
        ),
        (
            vec![RevokedAccess::Credential(device(), second)],
            [false, true, false, false, false],
        ),
        (
            vec![RevokedAccess::Principal(device())],
            [true, true, false, false, false],
        ),
        (
            vec![RevokedAccess::Space(device().space)],
            [true, true, true, true, false],
        ),
        (
            vec![
                RevokedAccess::Space(broker().space),
                RevokedAccess::Principal(other),
                RevokedAccess::Credential(device(), first),
            ],
            [true, false, true, false, true],
        ),
    ];
    for (revoked, expected) in cases {
        let mut rig = Rig::alone();
        let conns = [
            live(&mut rig, device(), "a", first),
            live(&mut rig, device(), "b", second),
            live(&mut rig, other, "a", first),
            live(&mut rig, registry(), "a", first),
            live(&mut rig, broker(), "a", first),
        ];
        rig.event(revoking(2, revoked.clone()));
        let closed = conns.map(|conn| rig.is_closed(conn) == Some(CloseReason::AuthRevoked));
        assert_eq!(closed, expected, "{revoked:?}");
        assert!(rig.shard.outbox().close_before_requests);
        let requests = rig.requests();
        let (last, before) = requests.split_last().unwrap();
        assert!(matches!(last, ControlRequest::TableAdopted(Index(2))));
        let given_up = before
            .iter()
            .filter(|request| {
                matches!(
                    request,
                    ControlRequest::Release {
                        publishes_will: false,
                        ..
                    }
                )
            })
            .count();
        assert_eq!(given_up, expected.iter().filter(|is| **is).count());
    }
}

#[test]
fn nothing_leaves_after_the_adoption_not_even_answers_that_are_due() {
    let mut rig = Rig::alone();
    let conn = rig.subscriber(device(), "$me/device/commands", Q1);
    rig.send(conn, &publish("$me/device/state", b"x", 1, false));
    rig.send(conn, &publish("$me/device/events", b"x", 2, false));
    rig.send(conn, &subscribe(3, &[("$me/device/config", Q1)]));
    let requests = rig.requests();
    let back_end = rig.client(registry(), "back");
    let commands = format!("$devices/{}/commands", id("dev"));
    rig.send(back_end, &publish(&commands, b"x", 1, false));
    rig.event(revoking(2, vec![RevokedAccess::Principal(device())]));
    for request in requests {
        match request {
            ControlRequest::Publish { id, .. } => {
                let outcome = Outcome::Done(LogPosition::new(Index(9), 0));
                rig.event(ShardEvent::PublishResult { id, outcome });
            }
            ControlRequest::Subscribe { id, .. } => {
                let views = Vec::new();
                rig.event(ShardEvent::Subscribed { id, views });
            }
            _ => {}
        }
    }
    rig.send(back_end, &publish(&commands, b"y", 2, false));
    assert_eq!(rig.read(conn), []);
    assert_eq!(
        rig.read(back_end),
        [ReceivedPacket::Puback(1), ReceivedPacket::Puback(2)]
    );
    assert_eq!(
        rig.feed(conn, &publish("$me/device/events", b"z", 0, false)),
        0
    );
}

#[test]
fn one_that_waits_for_its_session_is_closed_and_gives_it_up_without_a_will() {
    let mut rig = Rig::alone();
    let login = rig.login(device(), "claiming");
    let conn = rig.start(login);
    let space = device().space;
    assert!(matches!(space, SpaceId::Registry(_)));
    let mut disabled = (*table(2, Vec::new(), Routes::default())).clone();
    disabled.revoked = vec![RevokedAccess::Space(space)];
    disabled
        .catalog
        .set_disabled(id("reg"), true, LogPosition::default())
        .unwrap();
    rig.event(ShardEvent::AdoptTable(Arc::new(disabled)));
    assert_eq!(rig.is_closed(conn), Some(CloseReason::AuthRevoked));
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::TableAdopted(_)]
    ));
    let epoch = rig.claim(conn);
    assert_eq!(rig.read(conn), []);
    match &rig.requests()[..] {
        [
            ControlRequest::Release {
                epoch: of,
                publishes_will,
                ..
            },
        ] => assert_eq!((*of, *publishes_will), (epoch, false)),
        other => panic!("expected its release, got {other:?}"),
    }
}

#[test]
fn a_message_that_apply_refuses_for_its_credential_ends_the_connection() {
    let mut rig = Rig::alone();
    let conn = rig.client(device(), "d");
    rig.send(conn, &publish("$me/device/state", b"x", 1, false));
    let [ControlRequest::Publish { id, .. }] = rig.requests()[..] else {
        panic!("expected a store");
    };
    let outcome = Outcome::Refused(Refusal::CredentialGone);
    rig.event(ShardEvent::PublishResult { id, outcome });
    assert_eq!(rig.is_closed(conn), Some(CloseReason::AuthRevoked));
    assert_eq!(rig.read(conn), []);
}

#[test]
fn a_table_that_revokes_nothing_holds_no_request_up() {
    let mut rig = Rig::alone();
    rig.client(device(), "d");
    let nobody = RevokedAccess::Credential(registry(), Credential::Password(id("password")));
    rig.event(revoking(2, vec![nobody]));
    assert!(!rig.shard.outbox().close_before_requests);
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::TableAdopted(Index(2))]
    ));
}

fn password() -> Credential {
    Credential::Password(id("password"))
}

/// The catalog in which the device has this login name, and [`password`] with this hash.
fn catalog_with(name: &str, hash: &str) -> Catalog {
    let update = IdentityUpdate {
        id: id("dev"),
        settings: IdentitySettings {
            login: name.into(),
            ..IdentitySettings::default()
        },
        description: None,
        passwords: Some(vec![Password::new(id("password"), hash)]),
    };
    let expected = None;
    let edit = AccessEdit::UpdateIdentity { update, expected };
    let mut catalog = catalog();
    catalog
        .edit_access(&edit, LogPosition::default(), Default::default())
        .unwrap();
    catalog
}

/// Which of three connections a late table closes: one that claimed its session at index 101, one at 102, and one that
/// waits for its claim.
fn closed_by_late_table(revoked: &[(RevokedAccess, u64)], catalog: Catalog) -> [bool; 3] {
    let mut first = table(1, Vec::new(), Routes::default());
    Arc::get_mut(&mut first).unwrap().catalog = catalog_with("pump", "hash");
    let mut rig = Rig::new(1, Default::default(), first);
    let conns = ["a", "b", "c"].map(|client| rig.start(rig.login(device(), client)));
    let claimed = [conns[0], conns[1]].map(|conn| rig.claim(conn).0.index());
    assert_eq!(claimed, [Index(101), Index(102)]);
    let mut late = table(200, Vec::new(), Routes::default());
    let table = Arc::get_mut(&mut late).unwrap();
    table.catalog = catalog;
    (table.revoked, table.revoked_at) = revoked.iter().map(|(one, at)| (*one, Index(*at))).unzip();
    rig.event(ShardEvent::AdoptTable(late));
    conns.map(|conn| rig.is_closed(conn) == Some(CloseReason::AuthRevoked))
}

fn each_kind() -> [RevokedAccess; 3] {
    [
        RevokedAccess::Credential(device(), password()),
        RevokedAccess::Principal(device()),
        RevokedAccess::Space(device().space),
    ]
}

#[test]
fn a_late_revocation_spares_the_logins_that_followed_its_undo() {
    for revoked in each_kind() {
        let closed = closed_by_late_table(&[(revoked, 101)], catalog_with("pump", "hash"));
        assert_eq!(closed, [true, false, false], "{revoked:?}");
        let twice = [(revoked, 50), (revoked, 150)];
        let closed = closed_by_late_table(&twice, catalog_with("pump", "hash"));
        assert_eq!(closed, [true, true, false], "{revoked:?}");
    }
}

#[test]
fn a_revocation_that_was_not_undone_also_closes_later_claims() {
    let mut disabled = catalog_with("pump", "hash");
    disabled
        .set_disabled(id("reg"), true, LogPosition::default())
        .unwrap();
    let (renamed, rehashed) = (catalog_with("valve", "hash"), catalog_with("pump", "other"));
    for catalog in [disabled, renamed, rehashed] {
        for revoked in each_kind() {
            let closed = closed_by_late_table(&[(revoked, 50)], catalog.clone());
            assert_eq!(closed, [true; 3], "{revoked:?}");
        }
    }
}
