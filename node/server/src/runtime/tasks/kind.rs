//! The table of the tasks and threads that [`super::Tasks`] starts (the caller chooses the runtime), and what a stop and a failure of each mean.

/// What happens to a task when the node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnStop {
    /// It is dropped where it waits.
    Abort,
    /// It looks at the token itself, or ends with those that it serves; the stop does not wait for it.
    Finish,
    /// It looks at the token itself and ends with a last write; the stop waits for it.
    Save,
}

/// What happens to the node when a task fails or panics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnFailure {
    /// The node cannot keep its promises without it and stops.
    StopNode,
    /// It is logged; the node goes on.
    Log,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A shard's thread: owns connections; ends when its mailbox says so.
    Shard,
    /// The loop that drives `control`: lease, proposals, interest.
    Control,
    /// The thread that writes contents of queued messages to disk; ends with the consensus.
    Contents,
    /// The thread that reads them back for shards; ends with them.
    Fetch,
    /// The server that other nodes talk to.
    PeerServer,
    /// Opens and closes the links to other nodes; the shards' threads use them.
    Links,
    /// Opens the streams of one link to a peer; the shard's thread sends over them. If it fails the node stops: messages in it are lost, and a link between the same two
    /// incarnations cannot begin anew.
    PeerLink,
    /// Accepts connections of one address.
    Acceptor,
    /// One connection from accept to hand-over: PROXY header, handshake, CONNECT, password.
    Login,
    /// A thread that hashes passwords.
    PasswordHash,
    /// Writes what is remembered of passwords; ends with a last write.
    Passwords,
    /// Writes when tokens were used; ends with a last write.
    TokenUses,
    /// Writes when devices were last active; ends with a last write.
    Activity,
    /// The connection log's thread: writes what is left when the node stops.
    ConnectionLog,
    /// Forwards the messages of an integration, or tests its target.
    Integration,
    /// Probes and metrics.
    Admin,
    /// The socket in the data folder.
    LocalSocket,
    /// One request or stream of a server above.
    Request,
    /// Looks at something again and again: certificates, metrics, the health of the API.
    Watch,
}

impl Kind {
    /// The name in logs; if the kind is a thread, also the beginning of the thread's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Shard => "shard",
            Self::Control => "control",
            Self::Contents => "contents",
            Self::Fetch => "fetch",
            Self::PeerServer => "peer-server",
            Self::Links => "links",
            Self::PeerLink => "peer-link",
            Self::Acceptor => "acceptor",
            Self::Login => "login",
            Self::PasswordHash => "password-hash",
            Self::Passwords => "passwords",
            Self::TokenUses => "token-uses",
            Self::Activity => "activity",
            Self::ConnectionLog => "connection-log",
            Self::Integration => "integration",
            Self::Admin => "admin",
            Self::LocalSocket => "local-socket",
            Self::Request => "request",
            Self::Watch => "watch",
        }
    }

    /// What a stop of the node does to it.
    pub(crate) fn on_stop(self) -> OnStop {
        match self {
            Self::Shard | Self::Control => OnStop::Finish,
            Self::Contents | Self::Fetch => OnStop::Finish,
            Self::PasswordHash => OnStop::Finish,
            Self::Passwords | Self::ConnectionLog => OnStop::Save,
            Self::TokenUses | Self::Activity => OnStop::Save,
            Self::PeerServer | Self::Links | Self::PeerLink | Self::Acceptor | Self::Login => {
                OnStop::Abort
            }
            Self::Admin | Self::LocalSocket | Self::Request | Self::Watch => OnStop::Abort,
            Self::Integration => OnStop::Abort,
        }
    }

    /// What its failure does to the node. A panic of a critical kind always stops the node.
    pub(crate) fn on_failure(self) -> OnFailure {
        match self {
            Self::Shard | Self::Control => OnFailure::StopNode,
            // A message that cannot be written or read back would be lost without a word.
            Self::Contents | Self::Fetch => OnFailure::StopNode,
            Self::PeerServer | Self::Links | Self::PeerLink => OnFailure::StopNode,
            // Without them nobody can log in, or nobody can see the node: running on would hide that.
            Self::Acceptor | Self::PasswordHash | Self::Admin => OnFailure::StopNode,
            Self::Login | Self::LocalSocket | Self::Integration => OnFailure::Log,
            Self::Request | Self::Watch | Self::Passwords | Self::ConnectionLog => OnFailure::Log,
            Self::TokenUses | Self::Activity => OnFailure::Log,
        }
    }
}
