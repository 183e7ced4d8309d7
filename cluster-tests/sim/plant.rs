//! The bugs that are planted to see that the simulation finds them.
//!
//! Those of the core exist only with this package's feature `plant`; the others are of the simulation's own drivers,
//! which stand for the real ones.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plant {
    /// A lease is extended from the arrival of an answer.
    LeaseByOldAnswer,
    /// A shard looks at the lease when its round begins, not before it flushes.
    LeaseBeforePlan,
    /// A shard sends while its node waits for another lease.
    SendsWhilePaused,
    /// A leader grants leases without a majority's confirmation.
    UnconfirmedLeader,
    /// Apply takes commands of an ended incarnation.
    EndedIncarnation,
    /// Apply takes a batch that does not follow for one that it knows.
    GapAsRepeat,
    /// The end of an interest overtakes its beginning.
    RemoveOvertakesAdd,
    /// An index is reported before all shards route by it.
    ReportBeforeAdoption,
    /// A second subscriber's view is taken without a read index.
    ViewWithoutReadIndex,
    /// A repeated SUBSCRIBE is answered without a command although a retained message matches.
    RepeatMissesRetained,
    /// The receiving end answers `taken` when a frame comes in.
    TakenOnReceipt,
    /// Wills of an ended incarnation fire twice.
    WillTwice,
    /// A takeover forgets the will.
    WillLostAtTakeover,
    /// A shard answers that it has adopted a table before the connections that it revokes are closed.
    AdoptedBeforeCloses,
    /// Apply stores what a session sends whose credential is gone.
    StoreOfRevoked,
    /// PUBREL leaves before its PUBREC is committed.
    PubrelBeforeLog,
    /// The send window of a persistent session is counted from what is not committed.
    WindowByAsked,
    /// A persistent session's queue is consumed past messages that its client has not acknowledged.
    ConsumedPastUnacked,
    /// Packet identifiers begin anew with each connection of a persistent session.
    IdentifiersAnew,
    /// A restarted node does not route to persistent sessions until one comes back.
    QueuesNotRouted,
    /// A message whose content is being read back is passed over.
    PassedWhileFetched,
    /// The client's shard decides by its own tables whether a message comes from the queue or by the links.
    WayByTables,
    /// Sessions end by the leader's time of day, whatever it did against the monotonic clock.
    TimeOfDayTrusted,
    /// A step of the cluster's clock counts whatever the clock shows.
    StepCountedTwice,
    /// A node that was removed for good is up again.
    RemovedComesBack,
    /// A new node gets the slot of one whose interest is not swept.
    SlotBeforeSweep,
    /// A delayed will is published again when its session ends.
    DelayedWillTwice,
    /// A queued message is sent although it has expired.
    ExpiredDelivered,
    /// The time in which the cluster was down does not count towards the expiry of a message.
    OutageNotCounted,
    /// What a member of a group leaves unacknowledged counts as done.
    DepartedMemberLoses,
    /// A group's progress passes messages that no member has acknowledged.
    ProgressPastUnacked,
    /// An integration's progress is recorded before its target has confirmed.
    ProgressBeforeConfirmation,
    /// Every node forwards an integration, and apply takes the progress of each.
    TwoNodesAdvance,
    /// A member that loses its permission leaves its group, which ends with the last one.
    DeniedMemberLeaves,
    /// An inbound message reaches some receivers before a full queue refuses it, and again with each retry.
    RefusedAfterDelivery,
    /// At a shared limit, abandoned groups keep their backlogs while others lose theirs.
    EvictsOnlyIntegrations,
    /// A message that a target keeps failing stops the messages of other keys.
    FailureBlocksOtherKeys,
    /// A takeover ignores the last packets of the old connection.
    TakeoverAtOnce,
    /// An append to a data group overtakes the relay.
    RelayRuleIgnored,
    /// The relay is trimmed before its group has committed it.
    TrimBeforeCommit,
    /// Nodes append to a spool while it gets its next generation.
    SwitchWithoutPause,
    /// A new generation is consumed before the former one.
    NewGenerationFirst,
    /// A consumer starts before its store has its predecessor's progress.
    ConsumerStartsEarly,
    /// The first consumer of a generation drops its QoS 0 records.
    Qos0Inherited,
    /// A stalled data group delays appends to the others.
    SharedLaneLimit,
    /// A retained or QoS 2 message is acknowledged before its data group has it.
    AckAfterMetadata,
    /// A will overtakes its connection's messages.
    EarlyRelease,
    /// A data group stores the messages of an ended connection whenever they arrive.
    FenceOmitted,
    /// A will is published after a DISCONNECT that waits for a data group.
    DropWillOmitted,
    /// Wills and events go to another partition than their key.
    WrongPartition,
    /// A backup takes the state of a store before its marker.
    CloneBeforeMarker,
    /// An event ID leaves out the partition.
    PartitionOmitted,
    /// An original counts as delivered once the target has its first result.
    DeliveredAfterFirstResult,
    /// Republishing integrations take republished messages.
    RepublishedAgain,
    /// Nodes do not slow down for one that applies the log more slowly.
    PeerLagIgnored,
    /// The messages in the queue of a session that ends are not reported.
    SilentDrop,
    /// A group and its backlog end when the connection of its last clean member breaks.
    GroupEndsWithConnection,
}

impl Plant {
    pub(crate) const ALL: [(&'static str, Self); 57] = [
        ("outage-not-counted", Self::OutageNotCounted),
        ("silent-drop", Self::SilentDrop),
        ("group-ends-with-connection", Self::GroupEndsWithConnection),
        ("peer-lag-ignored", Self::PeerLagIgnored),
        (
            "delivered-after-first-result",
            Self::DeliveredAfterFirstResult,
        ),
        ("republished-again", Self::RepublishedAgain),
        ("relay-rule-ignored", Self::RelayRuleIgnored),
        ("trim-before-commit", Self::TrimBeforeCommit),
        ("switch-without-pause", Self::SwitchWithoutPause),
        ("new-generation-first", Self::NewGenerationFirst),
        ("consumer-starts-early", Self::ConsumerStartsEarly),
        ("qos0-inherited", Self::Qos0Inherited),
        ("shared-lane-limit", Self::SharedLaneLimit),
        ("ack-after-metadata", Self::AckAfterMetadata),
        ("early-release", Self::EarlyRelease),
        ("fence-omitted", Self::FenceOmitted),
        ("drop-will-omitted", Self::DropWillOmitted),
        ("wrong-partition", Self::WrongPartition),
        ("clone-before-marker", Self::CloneBeforeMarker),
        ("partition-omitted", Self::PartitionOmitted),
        ("denied-member-leaves", Self::DeniedMemberLeaves),
        ("refused-after-delivery", Self::RefusedAfterDelivery),
        ("evicts-only-integrations", Self::EvictsOnlyIntegrations),
        ("failure-blocks-other-keys", Self::FailureBlocksOtherKeys),
        ("takeover-at-once", Self::TakeoverAtOnce),
        (
            "progress-before-confirmation",
            Self::ProgressBeforeConfirmation,
        ),
        ("two-nodes-advance", Self::TwoNodesAdvance),
        ("departed-member-loses", Self::DepartedMemberLoses),
        ("progress-past-unacked", Self::ProgressPastUnacked),
        ("delayed-will-twice", Self::DelayedWillTwice),
        ("expired-delivered", Self::ExpiredDelivered),
        ("lease-by-old-answer", Self::LeaseByOldAnswer),
        ("lease-before-plan", Self::LeaseBeforePlan),
        ("sends-while-paused", Self::SendsWhilePaused),
        ("unconfirmed-leader", Self::UnconfirmedLeader),
        ("ended-incarnation", Self::EndedIncarnation),
        ("gap-as-repeat", Self::GapAsRepeat),
        ("remove-overtakes-add", Self::RemoveOvertakesAdd),
        ("report-before-adoption", Self::ReportBeforeAdoption),
        ("view-without-read-index", Self::ViewWithoutReadIndex),
        ("repeat-misses-retained", Self::RepeatMissesRetained),
        ("taken-on-receipt", Self::TakenOnReceipt),
        ("will-twice", Self::WillTwice),
        ("will-lost-at-takeover", Self::WillLostAtTakeover),
        ("adopted-before-closes", Self::AdoptedBeforeCloses),
        ("store-of-revoked", Self::StoreOfRevoked),
        ("pubrel-before-log", Self::PubrelBeforeLog),
        ("window-by-asked", Self::WindowByAsked),
        ("consumed-past-unacked", Self::ConsumedPastUnacked),
        ("identifiers-anew", Self::IdentifiersAnew),
        ("queues-not-routed", Self::QueuesNotRouted),
        ("passed-while-fetched", Self::PassedWhileFetched),
        ("way-by-tables", Self::WayByTables),
        ("time-of-day-trusted", Self::TimeOfDayTrusted),
        ("step-counted-twice", Self::StepCountedTwice),
        ("removed-comes-back", Self::RemovedComesBack),
        ("slot-before-sweep", Self::SlotBeforeSweep),
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, plant)| *plant)
    }

    /// The bug of control that it stands for.
    #[cfg(feature = "plant")]
    pub(crate) fn of_control(self) -> Option<mainstay_core::cluster::control::ControlBug> {
        use mainstay_core::cluster::control::ControlBug as Core;
        match self {
            Self::LeaseByOldAnswer => Some(Core::LeaseByOldAnswer),
            Self::UnconfirmedLeader => Some(Core::UnconfirmedLeader),
            Self::RemoveOvertakesAdd => Some(Core::RemoveOvertakesAdd),
            Self::ReportBeforeAdoption => Some(Core::ReportBeforeAdoption),
            Self::ViewWithoutReadIndex => Some(Core::ViewWithoutReadIndex),
            Self::RepeatMissesRetained => Some(Core::RepeatMissesRetained),
            Self::QueuesNotRouted => Some(Core::QueuesNotRouted),
            Self::TimeOfDayTrusted => Some(Core::TimeOfDayTrusted),
            Self::TwoNodesAdvance => Some(Core::EveryNodeForwards),
            Self::RelayRuleIgnored => Some(Core::RelayRuleIgnored),
            Self::TrimBeforeCommit => Some(Core::TrimBeforeCommit),
            Self::SwitchWithoutPause => Some(Core::SwitchWithoutPause),
            Self::NewGenerationFirst => Some(Core::NewGenerationFirst),
            Self::ConsumerStartsEarly => Some(Core::ConsumerStartsEarly),
            Self::Qos0Inherited => Some(Core::Qos0Inherited),
            Self::SharedLaneLimit => Some(Core::SharedLaneLimit),
            _ => None,
        }
    }

    /// The bug of a shard that it stands for.
    #[cfg(feature = "plant")]
    pub(crate) fn of_session(self) -> Option<mainstay_core::session::SessionBug> {
        use mainstay_core::session::SessionBug as Core;
        match self {
            Self::PubrelBeforeLog => Some(Core::PubrelBeforeLog),
            Self::WindowByAsked => Some(Core::WindowByAsked),
            Self::ConsumedPastUnacked => Some(Core::ConsumedPastUnacked),
            Self::IdentifiersAnew => Some(Core::IdentifiersAnew),
            Self::PassedWhileFetched => Some(Core::PassedWhileFetched),
            Self::WayByTables => Some(Core::WayByTables),
            Self::ExpiredDelivered => Some(Core::ExpiredDelivered),
            Self::OutageNotCounted => Some(Core::OutageNotCounted),
            Self::DepartedMemberLoses => Some(Core::DepartedMemberLoses),
            Self::ProgressPastUnacked => Some(Core::ProgressPastUnacked),
            Self::RefusedAfterDelivery => Some(Core::RefusedAfterDelivery),
            Self::AckAfterMetadata => Some(Core::AckAfterMetadata),
            Self::EarlyRelease => Some(Core::EarlyRelease),
            Self::DropWillOmitted => Some(Core::DropWillOmitted),
            _ => None,
        }
    }

    /// The bug of a forwarder that it stands for.
    #[cfg(feature = "plant")]
    pub(crate) fn of_forwarder(self) -> Option<mainstay_core::forwarding::ForwarderBug> {
        use mainstay_core::forwarding::ForwarderBug as Core;
        match self {
            Self::ProgressBeforeConfirmation => Some(Core::ProgressBeforeConfirmation),
            Self::FailureBlocksOtherKeys => Some(Core::FailureBlocksOtherKeys),
            Self::DeliveredAfterFirstResult => Some(Core::DeliveredAfterFirstResult),
            _ => None,
        }
    }

    /// The bug of apply that it stands for.
    #[cfg(feature = "plant")]
    pub(crate) fn of_replica(self) -> Option<mainstay_core::state::replica::ApplyBug> {
        use mainstay_core::state::replica::ApplyBug as Core;
        match self {
            Self::EndedIncarnation => Some(Core::EndedIncarnation),
            Self::GapAsRepeat => Some(Core::GapAsRepeat),
            Self::WillTwice => Some(Core::WillTwice),
            Self::WillLostAtTakeover => Some(Core::WillLostAtTakeover),
            Self::StoreOfRevoked => Some(Core::StoreOfRevoked),
            Self::StepCountedTwice => Some(Core::StepCountedTwice),
            Self::RemovedComesBack => Some(Core::RemovedComesBack),
            Self::SlotBeforeSweep => Some(Core::SlotBeforeSweep),
            Self::DelayedWillTwice => Some(Core::DelayedWillTwice),
            Self::TwoNodesAdvance => Some(Core::AnyNodeAdvances),
            Self::DeniedMemberLeaves => Some(Core::DeniedMemberLeaves),
            Self::EvictsOnlyIntegrations => Some(Core::EvictsOnlyIntegrations),
            Self::TakeoverAtOnce => Some(Core::TakeoverAtOnce),
            Self::WrongPartition => Some(Core::WrongPartition),
            Self::FenceOmitted => Some(Core::FenceOmitted),
            Self::SilentDrop => Some(Core::SilentDrop),
            Self::GroupEndsWithConnection => Some(Core::GroupEndsWithConnection),
            _ => None,
        }
    }
}
