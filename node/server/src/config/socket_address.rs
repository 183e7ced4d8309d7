//! Reads addresses to listen on. The error names what is none: many try a host name.

use std::net::SocketAddr;

use serde::{Deserialize, Deserializer, de::Error};

pub(super) fn read_all<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<SocketAddr>, D::Error> {
    let texts = Vec::<String>::deserialize(from)?;
    let read = |text: &String| {
        text.parse().map_err(|_| {
            D::Error::custom(format!(
                "expected an IP address with a port, such as 0.0.0.0:8883 or [::]:8883, found {text:?}"
            ))
        })
    };
    texts.iter().map(read).collect()
}
