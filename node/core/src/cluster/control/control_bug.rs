//! Bugs of control that tests can switch on, to see that their checks find them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlBug {
    /// A lease counts from the answer, not from the sending of the request.
    LeaseByOldAnswer,
    /// The leader gives leases without the confirmation of a majority.
    UnconfirmedLeader,
    /// The end of an interest is proposed in another lane than its beginning.
    RemoveOvertakesAdd,
    /// The node reports an index before its shards route by it.
    ReportBeforeAdoption,
    /// The retained messages for a SUBSCRIBE are read without a read index.
    ViewWithoutReadIndex,
    /// A new incarnation does not route to persistent sessions until one subscribes.
    QueuesNotRouted,
    /// Before the cluster has a clock, sessions end by the leader's time of day.
    TimeOfDayTrusted,
    /// The cluster's clock also counts time in which the node stood still or did not serve.
    StandstillCounted,
    /// A node forwards every integration, regardless of its owner.
    EveryNodeForwards,
    /// An append to a data group does not wait for the relay.
    RelayRuleIgnored,
    /// A data leader reports the relay as applied when it has proposed it.
    TrimBeforeCommit,
    /// Appends go on during a switch.
    SwitchWithoutPause,
    /// A new generation is consumed while the former one has records.
    NewGenerationFirst,
    /// A consumer starts before its store has the progress of its predecessor.
    ConsumerStartsEarly,
    /// The first consumer of a partition takes its QoS 0 records for a predecessor's.
    Qos0Inherited,
    /// The lanes of all data groups share one limit, which a stalled group fills.
    SharedLaneLimit,
    /// A repeated SUBSCRIBE is answered without a command although a retained message matches.
    RepeatMissesRetained,
}
