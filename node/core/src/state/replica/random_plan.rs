//! Random plans: what happens to a replica, without the numbers that a log has. [`super::random_log`] makes a log of one.

use std::{num::NonZeroU32, ops::Range};

use proptest::prelude::*;

use super::testing::*;
use crate::{
    protocol::{
        codec::{PacketId, QoS, RetainHandling, SubscriptionOptions},
        topic::TopicFilter,
    },
    state::replica::{self, FeatureLevel, Lane, SessionEndKind, SessionExpiry},
};

/// One step of a plan; numbers choose among what there is.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Up {
        node: u64,
        repeat: bool,
    },
    /// Makes the next commands of a lane, and sends or loses them.
    Issue {
        who: usize,
        lane: Lane,
        commands: Vec<PlannedUpdate>,
        lost: bool,
    },
    /// Sends a lane from what it waits for, as its proposer does after a gap.
    Resume {
        who: usize,
        lane: Lane,
    },
    /// Sends a range of a lane's commands, whatever was applied of it.
    Send {
        who: usize,
        lane: Lane,
        first: u64,
        count: usize,
    },
}

#[derive(Clone, Debug)]
pub(super) enum PlannedUpdate {
    Claim {
        client: u8,
        will: bool,
        stores: bool,
        good: bool,
        persistent: bool,
        terms: Option<PlannedTerms>,
    },
    Release {
        claim: usize,
        publishes_will: bool,
        /// Of MQTT 5, with the Session Expiry Interval of its DISCONNECT.
        terms: Option<Option<u32>>,
    },
    Store {
        claim: usize,
        topic: u8,
        payload: bool,
        id: u16,
        metadata: PlannedMetadata,
    },
    /// A connection changes its persistent session.
    Change(usize, Session),
    Expire(i64),
    Raise,
    /// Each space may retain so many topics.
    Limit(u8),
    /// A node has such limits for persistent sessions.
    LimitSessions(u8),
    /// A step of the cluster's clock; not from where it stands if it is a late one.
    Advance {
        seconds: u8,
        late: bool,
    },
    Add(u8),
    Remove(u8),
    End {
        who: usize,
    },
    Sweep {
        who: usize,
    },
    /// A member is to leave.
    Depart {
        who: usize,
        may_return: bool,
    },
    Forget {
        who: usize,
    },
    /// Left out below level 7. The API read the state this many entries ago.
    EndSession {
        claim: usize,
        kind: SessionEndKind,
        lag: u64,
    },
    /// Likewise.
    Group(GroupUpdate),
    /// Likewise. Of the integration with this number.
    Integration(u8, IntegrationUpdate),
}

#[derive(Clone, Debug)]
pub(super) enum IntegrationUpdate {
    /// Creates it, or updates it if it exists.
    Set {
        backlog_bytes: Option<u64>,
        holds: bool,
    },
    Pause(bool),
    Delete,
    /// Names its owner, regardless of the proposer. Some of the records that are done are dead letters or filtered.
    Report {
        done: Range<u64>,
        dead: u32,
        filtered: u32,
    },
    Replay(Range<u64>),
    Purge(Range<u64>),
    /// Whether the registry has an export.
    Export(bool),
    /// Whether there is a connection for that.
    Connection(bool),
    WallClock(i64),
}

/// `spool` chooses among the spools that were ever created.
#[derive(Clone, Debug)]
pub(super) enum GroupUpdate {
    Join {
        claim: usize,
        group: u8,
    },
    Leave {
        claim: usize,
        group: u8,
    },
    Append {
        spool: usize,
        records: u32,
        bytes: usize,
    },
    Progress {
        spool: usize,
        done: Vec<Range<u64>>,
    },
    Limit {
        who: usize,
        spool_bytes: u64,
    },
    Delete(usize),
    /// Whether the registry holds publishers.
    Hold(bool),
}

/// A claim of MQTT 5. Below level 7 this is ignored, as all that MQTT 5 adds.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedTerms {
    pub(super) expiry: SessionExpiry,
    pub(super) window: u16,
    pub(super) will_delay: u32,
    pub(super) will_metadata: PlannedMetadata,
}

/// Whether a message has properties, and its Message Expiry Interval.
pub(super) type PlannedMetadata = (bool, Option<u32>);

/// What a connection does to its persistent session.
#[derive(Clone, Debug)]
pub(super) enum Session {
    Subscribe(u8, bool, SubscriptionOptions),
    Unsubscribe(u8),
    Consume(u64),
    Receive(u64),
    ReleasePacketId(u16),
    WidenWindow,
}

/// Intervals that a few steps of the clock reach, and one above the limit of sessions.
fn seconds() -> impl Strategy<Value = u32> {
    prop::sample::select(&[0, 1, 40, 40, 200][..])
}

fn metadata() -> impl Strategy<Value = PlannedMetadata> {
    (any::<bool>(), prop::option::of(seconds()))
}

fn terms() -> impl Strategy<Value = PlannedTerms> {
    let expiry = prop_oneof![
        1 => Just(SessionExpiry::Limit),
        1 => Just(SessionExpiry::Unspecified),
        4 => seconds().prop_map(SessionExpiry::Seconds),
    ];
    let window = prop::sample::select(&[0, 200, 1024][..]);
    (expiry, window, seconds(), metadata()).prop_map(
        |(expiry, window, will_delay, will_metadata)| PlannedTerms {
            expiry,
            window,
            will_delay,
            will_metadata,
        },
    )
}

fn options() -> impl Strategy<Value = SubscriptionOptions> {
    let handling = [
        RetainHandling::Always,
        RetainHandling::IfNew,
        RetainHandling::Never,
    ];
    let any = (any::<[bool; 2]>(), 0..3_usize, 0..3_u32).prop_map(
        move |([no_local, retain_as_published], at, id)| SubscriptionOptions {
            no_local,
            retain_as_published,
            retain_handling: handling[at],
            id: NonZeroU32::new(id),
        },
    );
    prop::option::of(any)
        .prop_map(Option::unwrap_or_default)
        .boxed()
}

fn session() -> impl Strategy<Value = Session> {
    prop_oneof![
        4 => (0..4_u8, any::<bool>(), options()).prop_map(|(topic, twice, options)| Session::Subscribe(topic, twice, options)),
        1 => (0..4_u8).prop_map(Session::Unsubscribe),
        2 => (0..30_u64).prop_map(Session::Consume),
        1 => (0..30_u64).prop_map(Session::Receive),
        1 => (1..4_u16).prop_map(Session::ReleasePacketId),
        1 => Just(Session::WidenWindow),
    ]
}

fn group_update() -> impl Strategy<Value = GroupUpdate> {
    let range = (0..20_u64, 0..6_u64).prop_map(|(start, length)| start..start + length);
    prop_oneof![
        4 => (any::<usize>(), 0..3_u8).prop_map(|(claim, group)| GroupUpdate::Join { claim, group }),
        1 => (any::<usize>(), 0..3_u8).prop_map(|(claim, group)| GroupUpdate::Leave { claim, group }),
        6 => (any::<usize>(), 1..4_u32, 24..300_usize)
            .prop_map(|(spool, records, bytes)| GroupUpdate::Append { spool, records, bytes }),
        3 => (any::<usize>(), prop::collection::vec(range, 0..3))
            .prop_map(|(spool, done)| GroupUpdate::Progress { spool, done }),
        1 => (any::<usize>(), spool_bytes()).prop_map(|(who, spool_bytes)| GroupUpdate::Limit { who, spool_bytes }),
        1 => any::<bool>().prop_map(GroupUpdate::Hold),
        1 => any::<usize>().prop_map(GroupUpdate::Delete),
    ]
}

fn set_integration() -> impl Strategy<Value = IntegrationUpdate> {
    (prop::option::of(spool_bytes()), any::<bool>()).prop_map(|(backlog_bytes, holds)| {
        IntegrationUpdate::Set {
            backlog_bytes,
            holds,
        }
    })
}

fn integration_update() -> impl Strategy<Value = PlannedUpdate> {
    let range = || (0..4_u64, 0..4_u64).prop_map(|(start, length)| start..start + length);
    let update = prop_oneof![
        4 => set_integration(),
        1 => any::<bool>().prop_map(IntegrationUpdate::Pause),
        1 => Just(IntegrationUpdate::Delete),
        5 => (range(), 0..3_u32, 0..3_u32)
            .prop_map(|(done, dead, filtered)| IntegrationUpdate::Report { done, dead, filtered }),
        2 => range().prop_map(IntegrationUpdate::Replay),
        1 => range().prop_map(IntegrationUpdate::Purge),
        2 => prop::bool::weighted(0.7).prop_map(IntegrationUpdate::Export),
        2 => prop::bool::weighted(0.7).prop_map(IntegrationUpdate::Connection),
        1 => any::<i64>().prop_map(IntegrationUpdate::WallClock),
    ];
    (0..2_u8, update).prop_map(|(number, update)| PlannedUpdate::Integration(number, update))
}

/// One limit that a few blocks exceed, and one under which a chunk has several.
fn spool_bytes() -> impl Strategy<Value = u64> {
    prop::sample::select(&[600, 8_000][..])
}

/// Few plans would reach a full spool by chance, so some begin with a lasting group and a small limit.
fn first_group() -> impl Strategy<Value = Vec<PlannedUpdate>> {
    (spool_bytes(), any::<bool>()).prop_map(|(spool_bytes, holds)| {
        let member = PlannedUpdate::Claim {
            client: 5,
            will: false,
            stores: false,
            good: true,
            persistent: true,
            terms: None,
        };
        let rest = [
            GroupUpdate::Join { claim: 0, group: 0 },
            GroupUpdate::Limit {
                who: 0,
                spool_bytes,
            },
            GroupUpdate::Hold(holds),
        ];
        [member]
            .into_iter()
            .chain(rest.map(PlannedUpdate::Group))
            .collect()
    })
}

fn update() -> impl Strategy<Value = PlannedUpdate> {
    prop_oneof![
        6 => (0..5_u8, any::<bool>(), any::<bool>(), 0..8_u8, any::<bool>(), prop::option::weighted(0.7, terms().boxed())).prop_map(
            |(client, will, stores, good, persistent, terms)| {
                PlannedUpdate::Claim { client, will, stores, good: good > 0, persistent, terms }
            }
        ),
        3 => (any::<usize>(), any::<bool>(), prop::option::of(prop::option::of(seconds())))
            .prop_map(|(claim, publishes_will, terms)| PlannedUpdate::Release { claim, publishes_will, terms }),
        6 => (any::<usize>(), 0..4_u8, any::<bool>(), 0..4_u16, metadata())
            .prop_map(|(claim, topic, payload, id, metadata)| PlannedUpdate::Store { claim, topic, payload, id, metadata }),
        6 => (any::<usize>(), session()).prop_map(|(claim, update)| PlannedUpdate::Change(claim, update)),
        1 => (0..300_i64).prop_map(PlannedUpdate::Expire),
        1 => Just(PlannedUpdate::Raise),
        1 => (0..6_u8).prop_map(PlannedUpdate::Limit),
        1 => (1..4_u8).prop_map(PlannedUpdate::LimitSessions),
        1 => (any::<usize>(), 0..8_u8).prop_map(|(who, kind)| {
            PlannedUpdate::Depart { who, may_return: kind > 0 }
        }),
        2 => any::<usize>().prop_map(|who| PlannedUpdate::Forget { who }),
        1 => (0..130_u8, any::<bool>()).prop_map(|(seconds, late)| PlannedUpdate::Advance { seconds, late }),
        3 => (0..4_u8).prop_map(PlannedUpdate::Add),
        2 => (0..4_u8).prop_map(PlannedUpdate::Remove),
        1 => any::<usize>().prop_map(|who| PlannedUpdate::End { who }),
        2 => any::<usize>().prop_map(|who| PlannedUpdate::Sweep { who }),
        3 => (any::<usize>(), prop::sample::select(&[SessionEndKind::Disconnect, SessionEndKind::Delete][..]), 0..3_u64)
            .prop_map(|(claim, kind, lag)| PlannedUpdate::EndSession { claim, kind, lag }).boxed(),
        10 => group_update().boxed().prop_map(PlannedUpdate::Group),
        8 => integration_update().boxed(),
    ]
}

fn action() -> impl Strategy<Value = Action> {
    let lane = prop_oneof![Just(Lane::Liveness), Just(Lane::Work)];
    prop_oneof![
        1 => (1..5_u64, any::<bool>()).prop_map(|(node, repeat)| Action::Up { node, repeat }),
        6 => (any::<usize>(), lane.clone(), prop::collection::vec(update(), 1..6), 0..5_u8).prop_map(
            |(who, lane, commands, lost)| Action::Issue { who, lane, commands, lost: lost == 0 }
        ),
        2 => (any::<usize>(), lane.clone()).prop_map(|(who, lane)| Action::Resume { who, lane }),
        4 => (any::<usize>(), lane, 0..40_u64, 0..12_usize)
            .prop_map(|(who, lane, first, count)| Action::Send { who, lane, first, count }),
    ]
}

pub(super) fn plan() -> impl Strategy<Value = Vec<Action>> {
    // Few plans would reach the newest level by chance, so half of them begin there.
    let actions = prop::collection::vec(action(), 1..80);
    (any::<bool>(), prop::option::of(first_group()), actions).prop_map(
        |(is_finalized, group, actions)| {
            let raises = vec![PlannedUpdate::Raise; FeatureLevel::NEWEST.0 as usize - 1];
            let first = raises.into_iter().chain(group.into_iter().flatten());
            let issue = |update| Action::Issue {
                who: 0,
                lane: Lane::Work,
                commands: vec![update],
                lost: false,
            };
            first
                .filter(|_| is_finalized)
                .map(issue)
                .chain(actions)
                .collect()
        },
    )
}

impl Session {
    pub(super) fn to_act(&self, has_mqtt5: bool) -> replica::SessionUpdate {
        let filter = |topic: &u8| format!("topic/{topic}");
        match self {
            Self::Subscribe(topic, twice, options) => {
                let qos = if *twice {
                    QoS::ExactlyOnce
                } else {
                    QoS::AtLeastOnce
                };
                let mut subscription = subscription(&filter(topic), qos);
                if has_mqtt5 {
                    subscription.options = *options;
                }
                replica::SessionUpdate::Subscribe(vec![subscription])
            }
            Self::Unsubscribe(topic) => {
                replica::SessionUpdate::Unsubscribe(vec![TopicFilter::new(&filter(topic)).unwrap()])
            }
            Self::WidenWindow => replica::SessionUpdate::WidenWindow,
            Self::Consume(below) => replica::SessionUpdate::Consume(*below),
            Self::Receive(position) => replica::SessionUpdate::Receive(vec![*position]),
            Self::ReleasePacketId(id) => {
                replica::SessionUpdate::ReleasePacketId(PacketId::new(*id).unwrap())
            }
        }
    }
}
