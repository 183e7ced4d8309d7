//! What identifies a message in all its records, so that its replay equals its live delivery, and a bridge's repeat its first copy.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Incarnation, LogPosition, NodeSlot, ShardId},
    protocol::origin::SiteOrigin,
    state::spools::SpoolId,
};

/// Offsets are below this.
const IS_SERIAL: u64 = 1 << 63;
const OF_APPLY: u64 = 1 << 62;
const COUNT_BITS: u32 = 48;

/// From feature level 9 on. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// Takes the place of the offset in event IDs. It is unique among messages with the same time.
    pub serial: u64,
    /// The integration by which the message came in.
    pub bridge: Option<SpoolId>,
    pub is_republished: bool,
    /// The replay that has put this copy into a backlog, from feature level 10 on.
    #[serde(skip)]
    pub replay: Option<LogPosition>,
    /// If another Mainstay has assigned the serial number, a hash of that site's login and bridge; else 0. From feature level 11 on.
    #[serde(skip)]
    pub source: u64,
}

impl Provenance {
    /// `count` numbers the messages of the shard. Each incarnation starts elsewhere, since clocks can go back.
    pub(crate) fn of_shard(
        (node, incarnation): (NodeSlot, Incarnation),
        shard: ShardId,
        count: u64,
    ) -> Self {
        let source = u64::from(node.0) << 8 | u64::from(shard.0);
        let count = count.wrapping_add(incarnation.0.index().0 << 24);
        Self::new(source << COUNT_BITS, count)
    }

    /// Of a will or a presence change, by how many messages the first stream that takes it has stored or dropped.
    pub(crate) fn of_apply(stream: SpoolId, count: u64) -> Self {
        Self::new(OF_APPLY, count.wrapping_add(stream.0.0 << 32))
    }

    pub(super) fn of_site(origin: &SiteOrigin) -> Self {
        Self {
            serial: origin.serial,
            source: origin.source,
            ..Self::new(0, 0)
        }
    }

    /// The provenance of the dead letter of a message that this bridge has fetched.
    pub(super) fn of_inbound(bridge: SpoolId, count: u64) -> Self {
        Self {
            bridge: Some(bridge),
            ..Self::new(0, count)
        }
    }

    fn new(source: u64, count: u64) -> Self {
        Self {
            serial: IS_SERIAL | source | count & ((1 << COUNT_BITS) - 1),
            bridge: None,
            is_republished: false,
            replay: None,
            source: 0,
        }
    }
}
