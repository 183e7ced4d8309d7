//! What Mainstay promises (`node/docs/develop/invariants.md`), looked at after each step of the simulation: a file
//! for each promise.

use std::fmt;

pub(crate) mod accounting;
mod acknowledged_survives;
pub(crate) mod clock_error;
mod connection_events;
pub(crate) mod data_groups;
mod discards;
pub(crate) mod integrations;
pub(crate) mod last_packets;
mod log;
mod losses;
mod members;
mod memory_is_bounded;
pub(crate) mod message_expiry;
mod negotiated;
mod nothing_uncounted;
mod one_owner;
mod order;
mod overload;
mod progress;
mod puback_means_taken;
mod replays;
mod retained_linearizable;
pub(crate) mod revocation_complete;
pub(crate) mod session_expiry;
pub(crate) mod shared_groups;
mod silent_without_lease;
mod stream_positions;
pub(crate) mod stream_readers;
pub(crate) mod streams;
mod suback_is_barrier;
pub(crate) mod time;
pub(crate) mod wall_readings;
mod will_once;
mod withheld_messages;

/// A promise; printed by its name in the architecture page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promise {
    PubackMeansTaken,
    AcknowledgedSurvives,
    RetainedLinearizable,
    SubackIsBarrier,
    OneOwner,
    Order,
    WillOnce,
    RevocationComplete,
    SilentWithoutLease,
    NothingUncounted,
    MemoryIsBounded,
    MessageExpiry,
    SessionExpiry,
    Negotiated,
    SharedGroups,
    Integrations,
    OneForwarder,
    ConnectionEvents,
    Accounting,
    Progress,
    LastPackets,
    DataGroups,
    Overload,
    Streams,
    StreamReaders,
    Replays,
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::PubackMeansTaken => "a PUBACK means taken",
            Self::AcknowledgedSurvives => {
                "an acknowledged message survives for persistent sessions"
            }
            Self::RetainedLinearizable => "retained messages are linearizable",
            Self::SubackIsBarrier => "a SUBACK is a barrier",
            Self::OneOwner => "one owner",
            Self::Order => "order",
            Self::WillOnce => "a will is published once",
            Self::RevocationComplete => "a revocation is complete when it is answered",
            Self::SilentWithoutLease => "a node without a lease sends no messages",
            Self::NothingUncounted => "nothing is lost uncounted",
            Self::MemoryIsBounded => "memory is bounded",
            Self::MessageExpiry => "messages expire on time",
            Self::SessionExpiry => "sessions end and delayed wills are published on time",
            Self::Negotiated => "negotiated terms hold",
            Self::SharedGroups => "a group loses no acknowledged message",
            Self::Integrations => "an integration loses no acknowledged message",
            Self::OneForwarder => "one node advances an integration",
            Self::ConnectionEvents => "connection events are complete and in order",
            Self::Accounting => "every acknowledged message is accounted for",
            Self::DataGroups => "data groups keep the promises of one log",
            Self::Overload => "load alone costs no lease and no connection",
            Self::Streams => "a stream keeps every acknowledged message within its limits",
            Self::StreamReaders => "a stream reader misses nothing unnoticed",
            Self::Replays => "a replay copies each message once",
            Self::Progress => "every backlog drains",
            Self::LastPackets => "what a client sent before it closed counts",
        })
    }
}
