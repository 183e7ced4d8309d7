//! Bugs of apply that tests can switch on, to see that their checks find them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyBug {
    /// Commands of an ended incarnation are applied until it is swept.
    EndedIncarnation,
    /// A batch that comes too early is taken for one that was applied before.
    GapAsRepeat,
    /// A sweep publishes each will twice.
    WillTwice,
    /// A will is not published when another connection takes the session over.
    WillLostAtTakeover,
    /// A takeover has no handover: it ignores what the old connection's node has not brought into the log yet.
    TakeoverAtOnce,
    /// A message is stored although the credential of its publisher was revoked.
    StoreOfRevoked,
    /// A step of the cluster's clock counts whatever the clock shows.
    StepCountedTwice,
    /// A node that was removed for good comes up.
    RemovedComesBack,
    /// A former node gives its slot back before what it left is swept, and that stays.
    SlotBeforeSweep,
    /// A delayed will stays after it was published, and is published again when its session ends.
    DelayedWillTwice,
    /// The progress of an integration counts whichever node reports it.
    AnyNodeAdvances,
    /// A member that loses its permission leaves its group, which ends with the last one.
    DeniedMemberLeaves,
    /// At a shared limit, only the spools of integrations are evicted.
    EvictsOnlyIntegrations,
    /// Wills and events go to another partition than the messages of their key.
    WrongPartition,
    /// A data group stores the messages of an ended connection whenever they arrive.
    FenceOmitted,
    /// The messages in the queue of a session that ends are not reported.
    SilentDrop,
    /// A group ends with its last member, whatever has ended that member's session.
    GroupEndsWithConnection,
}
