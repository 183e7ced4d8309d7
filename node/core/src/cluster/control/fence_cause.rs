//! Why a serving node closed all its clients, for its log, its metrics and `mainstay status`.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceCause {
    ApplyLag,
    NoLease,
    LinksLost,
    DeclaredDown,
    ProposerFull,
    Snapshot,
}

impl FenceCause {
    crate::reason_labels! {
        pub
        ApplyLag => "apply_lag",
        NoLease => "no_lease",
        LinksLost => "links_lost",
        DeclaredDown => "declared_down",
        ProposerFull => "proposer_full",
        Snapshot => "snapshot",
    }

    pub fn description(self) -> &'static str {
        match self {
            Self::ApplyLag => "it applied the log too slowly to get a lease",
            Self::NoLease => "no leader renewed its lease in time",
            Self::LinksLost => "it lost its links to a majority of the voters",
            Self::DeclaredDown => "the leader declared it down",
            Self::ProposerFull => "too many commands were waiting for the log",
            Self::Snapshot => "it was so far behind that it needed a snapshot",
        }
    }
}
