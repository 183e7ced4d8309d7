//! Says that two nodes refuse each other's certificates: which, and why.
//!
//! A scanner, or a probe that only connects, fails in the handshake too; that is not worth a line.

use std::{fmt, io, net::SocketAddr};

use rustls::{AlertDescription, CertificateError, Error};

use super::metrics::Refusal;
use crate::{
    cluster::transport::endpoint::Endpoint,
    runtime::{logging::Throttle, rfc3339, tasks::clock},
};

static SAID: Throttle = Throttle::per_minute();

/// A handshake between nodes that failed for a certificate.
#[derive(Clone, Debug)]
pub struct UntrustedPeer(Error);

impl UntrustedPeer {
    /// Nothing, if the handshake failed for another reason.
    pub(super) fn of(error: &io::Error) -> Option<Self> {
        let fault = error.get_ref()?.downcast_ref::<Error>()?;
        matches!(
            fault,
            Error::InvalidCertificate(_) | Error::NoCertificatesPresented | Error::AlertReceived(_)
        )
        .then(|| Self(fault.clone()))
    }

    /// Says it of a node that this one dialled.
    pub(super) fn say(&self, peer: &Endpoint) {
        Refusal::Certificate.count();
        if let Some(left_out) = SAID.take(&peer.name) {
            let (node, address) = (&peer.name, &peer.address);
            tracing::warn!(node, address, reason = %self, left_out, "no connection to a node");
        }
    }

    /// Says it of somebody who dialled this node, and did not come so far as to say a name.
    pub(super) fn say_of_caller(&self, address: SocketAddr) {
        Refusal::Certificate.count();
        let host = address.ip().to_canonical();
        if let Some(left_out) = SAID.take(&host.to_string()) {
            tracing::warn!(%address, reason = %self, left_out, "no connection from a node");
        }
    }
}

impl fmt::Display for UntrustedPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A CA that has the name of a trusted one but another key, as after a change, shows as a bad signature.
        match &self.0 {
            Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::DecryptError) => {
                f.write_str("it does not trust the CA of this node's certificate")
            }
            Error::AlertReceived(AlertDescription::CertificateExpired) => write!(
                f,
                "it says that this node's certificate has expired or is not yet valid; {}",
                time_of_day()
            ),
            Error::AlertReceived(alert) => write!(f, "it refuses the handshake: {alert:?}"),
            Error::NoCertificatesPresented => f.write_str("it shows no certificate"),
            Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => f.write_str("its certificate is from a CA that this node does not trust"),
            Error::InvalidCertificate(
                why @ (CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. }),
            ) => write!(f, "its certificate is refused: {why}; {}", time_of_day()),
            Error::InvalidCertificate(why) => write!(f, "its certificate is refused: {why}"),
            other => write!(f, "{other}"),
        }
    }
}

/// What is said where one of two clocks may be wrong.
fn time_of_day() -> String {
    const SECOND: i64 = 1_000_000_000;
    let now = clock::wall().0;
    let now = rfc3339::text(now - now.rem_euclid(SECOND));
    format!("this node's wall clock is {now}")
}
