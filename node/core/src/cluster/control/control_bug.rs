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
}
