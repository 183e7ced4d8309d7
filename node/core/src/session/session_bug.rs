//! Bugs in the delivery from queues and spools that tests can switch on, to see that their checks find them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionBug {
    /// PUBREL leaves before the log knows that the client has the message.
    PubrelBeforeLog,
    /// The send window opens with what was asked of the log, not with what it has consumed.
    WindowByAsked,
    /// What is consumed is counted by what was sent, not by what was acknowledged.
    ConsumedPastUnacked,
    /// A new connection gives packet identifiers from the beginning again.
    IdentifiersAnew,
    /// A message whose content is not in memory is passed over.
    PassedWhileFetched,
    /// Queue or links: the client's shard decides by its own tables, not by what the publisher's node knew.
    WayByTables,
    /// A queued message is sent although it has expired.
    ExpiredDelivered,
    /// The time in which the cluster clock stood still does not count towards the expiry of messages.
    OutageNotCounted,
    /// What a member of a group leaves unacknowledged counts as done.
    DepartedMemberLoses,
    /// A group's progress covers all offsets up to the last acknowledged one.
    ProgressPastUnacked,
    /// A message of the API or a bridge goes to some receivers before a queue or spool refuses it.
    RefusedAfterDelivery,
    /// A message for the metadata log is acknowledged before a data group has it.
    AckAfterMetadata,
    /// A `Release` does not wait for its connection's appends.
    EarlyRelease,
    /// A DISCONNECT whose `Release` waits keeps its will meanwhile.
    DropWillOmitted,
}
