//! Opens links to other nodes, and greets.
//!
//! `cluster::links` asks for a stream here. The handshake proves the peer's name by its certificate, the greeting claims this
//! node's, which the server checks against the certificate that it was shown; the cluster too, as in a call.

use super::{
    cluster_id::SharedClusterId,
    connect::{FirstSpeaker, connect},
    error::Error,
    identity::Credentials,
    stream::Stream,
};
use crate::cluster::transport::{endpoint::Endpoint, error::StreamError};

const VERSION: u8 = 1;

/// What a greeting says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Greeting {
    pub(super) name: String,
    /// The cluster that the caller belongs to, if it belongs to one.
    pub(super) cluster: Option<String>,
}

impl Greeting {
    /// Version, then name and cluster with a byte before each that says its length.
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        for text in [&self.name, self.cluster.as_ref().unwrap_or(&String::new())] {
            // `Dialler::new` has looked at the name; the ID of a cluster has 32 bytes.
            out.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
            out.extend_from_slice(text.as_bytes());
        }
    }

    /// `None` for bytes that are no greeting of this version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&version, rest) = bytes.split_first()?;
        let (name, rest) = text(rest)?;
        let (cluster, rest) = text(rest)?;
        (version == VERSION && rest.is_empty()).then(|| Self {
            name: name.to_owned(),
            cluster: (!cluster.is_empty()).then(|| cluster.to_owned()),
        })
    }
}

fn text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (&length, rest) = bytes.split_first()?;
    let (text, rest) = rest.split_at_checked(usize::from(length))?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

#[derive(Debug)]
pub struct Dialler {
    credentials: Credentials,
    name: String,
    cluster_id: SharedClusterId,
}

impl Dialler {
    /// Nothing is opened yet.
    ///
    /// # Errors
    ///
    /// A name of more than 255 bytes.
    pub fn new(credentials: &Credentials, cluster_id: SharedClusterId) -> Result<Self, Error> {
        Self::named(credentials, credentials.name(), cluster_id)
    }

    /// Claims a name that the certificate may not carry.
    pub(super) fn named(
        credentials: &Credentials,
        name: &str,
        cluster_id: SharedClusterId,
    ) -> Result<Self, Error> {
        if name.len() > usize::from(u8::MAX) {
            return Err(Error::BadAddress {
                address: name.to_owned(),
            });
        }
        Ok(Self {
            credentials: credentials.clone(),
            name: name.to_owned(),
            cluster_id,
        })
    }

    /// A stream to a peer that has proven its name and was sent this node's greeting.
    ///
    /// # Errors
    ///
    /// [`StreamError`]; that the peer refuses is seen later.
    pub(crate) async fn dial(&self, peer: &Endpoint) -> Result<Stream, StreamError> {
        let connected = connect(self.credentials.links(), peer, FirstSpeaker::Client).await;
        let (tcp, tls) = connected?.into_inner();
        let mut stream = Stream::new(tcp, tls.into());
        let cluster = self.cluster_id.get().map(|id| id.as_str().to_owned());
        let greeting = Greeting {
            name: self.name.clone(),
            cluster,
        };
        stream.greet(|out| greeting.encode(out)).await?;
        Ok(stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_greeting_is_read_as_it_was_written_and_nothing_else_is() {
        for cluster in [None, Some("00112233445566778899aabbccddeeff".to_owned())] {
            let name = "node-0".to_owned();
            let greeting = Greeting { name, cluster };
            let mut bytes = Vec::new();
            greeting.encode(&mut bytes);
            assert_eq!(Greeting::decode(&bytes), Some(greeting));
            assert_eq!(Greeting::decode(&bytes[..bytes.len() - 1]), None);
            bytes.push(0);
            assert_eq!(Greeting::decode(&bytes), None);
        }
        assert_eq!(Greeting::decode(&[2, 0, 0]), None);
    }
}
