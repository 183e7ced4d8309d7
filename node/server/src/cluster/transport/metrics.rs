//! Counts connections and calls between nodes that failed because one of the two is not what the other expects.

use metrics::{counter, describe_counter};

const REFUSALS: &str = "mainstay_peer_refusals_total";

/// Why two nodes do not talk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// One does not trust the other's certificate.
    Certificate,
    /// The TLS handshake failed otherwise, or what answers is no node.
    Handshake,
    /// The certificate is of another node than the one that calls.
    OtherName,
    OtherCluster,
}

impl Refusal {
    const ALL: [Self; 4] = [
        Self::Certificate,
        Self::Handshake,
        Self::OtherName,
        Self::OtherCluster,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Handshake => "handshake",
            Self::OtherName => "other_name",
            Self::OtherCluster => "other_cluster",
        }
    }

    /// What the refused caller is told. It counts the refusal by these words, so they stay as released nodes say them.
    pub(super) fn answer(self) -> Option<&'static str> {
        match self {
            Self::OtherName => Some("the certificate names another node"),
            Self::OtherCluster => Some("this node belongs to another cluster"),
            // The handshake has failed, and both sides count that.
            Self::Certificate | Self::Handshake => None,
        }
    }

    pub(super) fn count(self) {
        counter!(REFUSALS, "reason" => self.label()).increment(1);
    }
}

/// Counts the refusal that another node has answered with; any other answer is none.
pub(crate) fn count_answer(answer: &str) {
    let refusals = Refusal::ALL.into_iter();
    // More may follow the words.
    let is_said = |known: &str| answer.starts_with(known);
    for refusal in refusals.filter(|refusal| refusal.answer().is_some_and(is_said)) {
        refusal.count();
    }
}

/// Describes them; called once.
pub fn describe() {
    describe_counter!(
        REFUSALS,
        "Peer connections and calls refused by this node or by the peer, by reason"
    );
    // An increase from nothing is none to Prometheus.
    for reason in Refusal::ALL {
        counter!(REFUSALS, "reason" => reason.label()).increment(0);
    }
}
