//! The center's side of a bridge that dates its messages.

use std::time::Duration;

use super::{ConnectOptions, Login, integrations_test::add_integration, test_rig::*};
use crate::{
    cluster::routing_table::Routes,
    ids::{Actor, ClientId, Principal},
    protocol::{
        codec::{self, PacketId, PropertyId, PublishHead, PublishProperties, QoS, Value, Version},
        origin::{self, MessageKind, Response},
    },
    state::{
        catalog::{
            AccessEdit, Credential, IdentitySettings, IdentityUpdate, Password, Resource,
            RevokedAccess, Rule, RuleAction, RuleFilter,
        },
        integrations::IntegrationRecord,
        spools::Block,
    },
    time::{WallClock, WallTime},
};

const NOW: WallTime = WallTime(1_700_000_000_000_000_000);
const STATE: &str = "$SYS/broker/connection/uplink/state";
const STATE_RULE: &str = "$SYS/broker/connection/+/state";

/// A broker with one integration, and two users who may publish to these filters.
fn center_table(index: u64, filters: &[&str]) -> RoutingTable {
    let mut table = Arc::unwrap_or_clone(table(index, Vec::new(), Routes::default()));
    let space = broker().space;
    add_integration(&mut table, space, false);
    let resource = Resource::broker(id("broker"), "folder".parse().unwrap(), "center");
    table.catalog.create(resource).unwrap();
    for name in ["north", "south"] {
        let rules = filters.iter().map(|text| Rule {
            is_allowed: true,
            action: RuleAction::Publish,
            filter: RuleFilter::new(text).unwrap(),
        });
        let user = IdentityUpdate {
            id: id(name),
            settings: IdentitySettings {
                login: name.into(),
                rules: rules.collect(),
                ..IdentitySettings::default()
            },
            description: None,
            passwords: Some(vec![Password::new(id("password"), "hash")]),
        };
        let edit = AccessEdit::CreateUser { space, user };
        (table.catalog)
            .edit_access(&edit, LogPosition::default(), Default::default())
            .unwrap();
    }
    table
}

fn center(filters: &[&str]) -> Rig {
    let mut rig = Rig::new(1, Limits::default(), Arc::new(center_table(1, filters)));
    rig.event(ShardEvent::WallClock(WallClock::new(rig.now, NOW)));
    rig
}

fn bridge(rig: &Rig, user: &str) -> Login {
    let principal = Principal {
        actor: Actor::User(id(user)),
        ..broker()
    };
    Login {
        options: ConnectOptions {
            version: Version::V5,
            offers_origins: true,
            ..ConnectOptions::default()
        },
        ..rig.login(principal, "uplink")
    }
}

/// Asserts that the CONNACK has this response.
fn connect(rig: &mut Rig, login: Login, response: Response) -> ConnId {
    let conn = rig.start(login);
    rig.claim(conn);
    let text = response.to_string();
    let pair = (
        PropertyId::UserProperty,
        Value::Pair(origin::PROPERTY, &text),
    );
    let property = codec::encode_properties([pair]).unwrap();
    let connack = output(rig, conn);
    assert!(connack.windows(property.len()).any(|part| part == property));
    conn
}

fn site(rig: &mut Rig, user: &str) -> ConnId {
    let login = bridge(rig, user);
    connect(rig, login, Response::Accepted(NOW))
}

fn output(rig: &mut Rig, conn: ConnId) -> Vec<u8> {
    let out = rig.shard.output(conn.slot).unwrap();
    let bytes: Vec<u8> = out.chunks().flatten().copied().collect();
    out.consume(bytes.len());
    rig.shard.handle_flushed(rig.now, conn.slot, bytes.len());
    bytes
}

fn dated(origin: &str) -> Vec<u8> {
    expiring(origin, None)
}

fn expiring(origin: &str, expiry: Option<u32>) -> Vec<u8> {
    let pair = (
        PropertyId::UserProperty,
        Value::Pair(origin::PROPERTY, origin),
    );
    let encoded = codec::encode_properties([pair]).unwrap();
    let head = PublishHead {
        dup: false,
        qos: QoS::AtLeastOnce,
        retain: false,
        topic: &["plant/press"],
        packet_id: PacketId::new(1),
        properties: Some(PublishProperties {
            encoded: &encoded,
            expiry,
            topic_alias: None,
            subscription_ids: &[],
        }),
    };
    let mut bytes = Vec::new();
    codec::encode_publish(&mut bytes, &head, b"21.5").unwrap();
    bytes
}

/// What a message adds to the backlog of the integration.
fn forwarded(rig: &mut Rig, conn: ConnId, origin: &str) -> Option<Block> {
    rig.send(conn, &dated(origin));
    rig.shard.finish_round(rig.now);
    rig.requests()
        .into_iter()
        .find_map(|request| match request {
            ControlRequest::Append { block, .. } => Some(block),
            _ => None,
        })
}

#[test]
fn a_message_of_a_site_keeps_its_time_and_publisher_and_loses_the_property() {
    let mut rig = center(&["#", STATE_RULE]);
    let conn = site(&mut rig, "north");
    let block = forwarded(&mut rig, conn, "17 5 0 live press").unwrap();
    let record = IntegrationRecord::decode(&block.data).unwrap();
    assert_eq!((record.at, record.received_at()), (WallTime(17), NOW));
    assert_eq!((record.username, record.client_id), ("north", "press"));
    assert!(record.body.properties.is_empty());
}

#[test]
fn a_login_without_the_rule_or_a_name_cannot_date_a_message() {
    for (filters, credential) in [
        (&["#"][..], Credential::Password(id("password"))),
        (&["#", STATE_RULE][..], Credential::Anonymous),
    ] {
        let mut rig = center(filters);
        let login = Login {
            credential,
            ..bridge(&rig, "north")
        };
        let conn = connect(&mut rig, login, Response::Denied);
        let block = forwarded(&mut rig, conn, "17 5 0 live press").unwrap();
        let record = IntegrationRecord::decode(&block.data).unwrap();
        assert_eq!((record.at, record.client_id), (NOW, "uplink"));
        assert!(!record.body.properties.is_empty());
    }
}

#[test]
fn a_malformed_origin_is_refused_by_its_puback() {
    for origin in ["yesterday", "-1 5 0 live press"] {
        let mut rig = center(&["#", STATE_RULE]);
        let conn = site(&mut rig, "north");
        assert!(forwarded(&mut rig, conn, origin).is_none());
        let puback = output(&mut rig, conn);
        assert_eq!((puback[0], &puback[2..5]), (0x40, &[0, 1, 0x99][..]));
        assert_eq!(rig.is_closed(conn), None);
    }
}

#[test]
fn a_time_over_five_minutes_ahead_is_replaced_and_counted() {
    for (ahead, kept, counted) in [(300, 300, 0), (301, 0, 1)] {
        let mut rig = center(&["#", STATE_RULE]);
        let conn = site(&mut rig, "north");
        let origin = format!("{} 5 0 live press", (NOW + Duration::from_secs(ahead)).0);
        let block = forwarded(&mut rig, conn, &origin).unwrap();
        let record = IntegrationRecord::decode(&block.data).unwrap();
        assert_eq!(record.at, NOW + Duration::from_secs(kept));
        assert_eq!(rig.shard.counters().future_origins, counted);
    }
}

#[test]
fn a_repeat_has_the_same_event_id_and_another_login_cannot_take_it() {
    let event_id = |user: &str, offset: u64| {
        let mut rig = center(&["#", STATE_RULE]);
        let conn = site(&mut rig, user);
        let block = forwarded(&mut rig, conn, "17 5 0 live press").unwrap();
        let (table, space) = (center_table(1, &[]), broker().space);
        let integration = table.integrations.find(&space, "t", None).next().unwrap();
        let record = IntegrationRecord::decode(&block.data).unwrap();
        record.id(integration, offset)
    };
    assert_eq!(event_id("north", 0), event_id("north", 9));
    assert_ne!(event_id("north", 0), event_id("south", 0));
}

#[test]
fn an_expired_message_reaches_only_the_log_as_history() {
    let mut rig = center(&["#", STATE_RULE]);
    let subscriber = rig.subscriber(broker(), "plant/#", QoS::AtMostOnce);
    let conn = site(&mut rig, "north");
    rig.send(conn, &dated("17 5 0 expired press"));
    let requests = rig.requests();
    let [ControlRequest::Publish { message, .. }] = &requests[..] else {
        panic!("one message for the log: {requests:?}")
    };
    assert!(message.body.is_history());
    let site = message.site().unwrap();
    assert_eq!(site.kind, MessageKind::Expired);
    assert_eq!(site.client_id, ClientId("press".into()));
    assert_eq!(rig.read(subscriber), []);
}

#[test]
fn the_time_in_which_a_full_backlog_holds_a_publisher_counts_towards_the_expiry() {
    for (seconds, left) in [(60, Some(41)), (5, None)] {
        let mut full = center_table(1, &["#", STATE_RULE]);
        add_integration(&mut full, broker().space, true);
        let mut rig = Rig::new(1, Limits::default(), Arc::new(full));
        rig.event(ShardEvent::WallClock(WallClock::new(rig.now, NOW)));
        let conn = site(&mut rig, "north");
        let packet = expiring("17 5 0 live press", Some(seconds));
        assert_eq!(rig.feed(conn, &packet), 0);
        rig.pass(Duration::from_secs(1));
        rig.send(conn, &packet);
        rig.pass(Duration::from_secs(19));
        let table = center_table(2, &["#", STATE_RULE]);
        rig.event(ShardEvent::AdoptTable(Arc::new(table)));
        rig.feed(conn, &[]);
        rig.shard.finish_round(rig.now);
        let stored = rig
            .requests()
            .into_iter()
            .find_map(|request| match request {
                ControlRequest::Append { block, .. } => {
                    Some(IntegrationRecord::decode(&block.data).unwrap().body.expiry)
                }
                ControlRequest::Publish { message, .. } => {
                    message.body.is_history().then_some(None)
                }
                _ => None,
            });
        assert_eq!(stored, Some(left));
    }
}

#[test]
fn a_retained_value_reaches_subscribers_but_no_database() {
    let mut rig = center(&["#", STATE_RULE]);
    let subscriber = rig.subscriber(broker(), "plant/#", QoS::AtMostOnce);
    let conn = site(&mut rig, "north");
    assert!(forwarded(&mut rig, conn, "17 5 0 retained press").is_none());
    let value = received("plant/press", "21.5", QoS::AtMostOnce, false, None);
    assert_eq!(rig.read(subscriber), [value]);
}

#[test]
fn the_state_becomes_0_even_after_a_normal_disconnect() {
    let mut rig = center(&["#", STATE_RULE]);
    let login = bridge(&rig, "north");
    let conn = rig.shard.handle_login(rig.now, login, None, None).unwrap();
    let Some(ControlRequest::Login(login)) = rig.requests().pop() else {
        panic!("it claims its session")
    };
    let will = login.claim.will.as_ref().unwrap();
    assert_eq!((will.topic.as_str(), will.is_retained), (STATE, true));
    assert_eq!(will.body.payload, "0");
    rig.claim(conn);
    rig.feed(conn, &[0xE0, 0]);
    let publishes_will = rig.requests().iter().find_map(|request| match request {
        ControlRequest::Release { publishes_will, .. } => Some(*publishes_will),
        _ => None,
    });
    assert_eq!(publishes_will, Some(true));
}

#[test]
fn a_site_that_has_lost_its_rule_is_closed_before_it_dates_a_message() {
    let mut rig = center(&["#", STATE_RULE]);
    let conn = site(&mut rig, "north");
    let mut table = center_table(2, &["#"]);
    table.revoked = vec![RevokedAccess::Recheck(broker().space, None)];
    rig.event(ShardEvent::AdoptTable(Arc::new(table)));
    rig.pass(Duration::ZERO);
    assert_eq!(rig.is_closed(conn), Some(CloseReason::AuthRevoked));
}
