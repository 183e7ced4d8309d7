//! Reads the PROXY header from a connection, and what it says of the client's certificate where TLS ended at the proxy. The format
//! is parsed in `proxy.rs`.
//!
//! Called by `admission` for peers in trusted networks only, since whoever may send a header can claim any client.

use std::net::SocketAddr;

use mainstay_core::state::catalog::Fingerprint;
use tokio::{io::AsyncReadExt, net::TcpStream};

use super::proxy::{self, ParsedHeader};
use crate::{
    config::ProxyProtocol,
    mqtt::listener::reject::Reject,
    runtime::tls::{ClientCertificate, ExpiredPolicy, VouchedCertificate, canonical_server_name},
};

/// Why there is no header; without a reason for a probe that connects and closes.
pub(super) type NoHeader = Option<(Reject, String)>;

/// What a header says.
#[derive(Debug, Default)]
pub(super) struct ProxyHeader {
    /// The client's address.
    pub(super) source: Option<SocketAddr>,
    pub(super) tls: Option<ProxiedTls>,
    /// The TLS server name that the client sent to the proxy.
    pub(super) server_name: Option<Box<str>>,
}

/// The client's TLS as the proxy has seen it.
#[derive(Debug)]
pub(super) struct ProxiedTls {
    pub(super) certificate: Option<ClientCertificate>,
}

impl ProxiedTls {
    /// Reads a unique ID: the SHA-256 of the client's certificate in hexadecimal digits, or nothing.
    fn of(unique_id: &[u8], expired: ExpiredPolicy) -> Result<Self, (Reject, String)> {
        if unique_id.is_empty() {
            return Ok(Self { certificate: None });
        }
        let sha256 = sha256(unique_id).ok_or_else(|| {
            let cause = format!(
                "the unique ID in the PROXY header must be a SHA-256 hash of 64 hexadecimal digits, found {} bytes",
                unique_id.len()
            );
            (Reject::ProxyError, cause)
        })?;
        let vouched = VouchedCertificate::new(Fingerprint(sha256), expired);
        Ok(Self {
            certificate: Some(ClientCertificate::Vouched(vouched)),
        })
    }
}

fn sha256(digits: &[u8]) -> Option<[u8; 32]> {
    if digits.len() != 64 {
        return None;
    }
    let mut bytes = [0; 32];
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
        let digit = |at: usize| char::from(pair[at]).to_digit(16);
        *byte = u8::try_from(digit(0)? * 16 + digit(1)?).ok()?;
    }
    Some(bytes)
}

/// Reads a header. `first` keeps what came behind it. Its unique ID counts only where `certificates` says how.
pub(super) async fn read_header(
    stream: &mut TcpStream,
    first: &mut Vec<u8>,
    mode: ProxyProtocol,
    certificates: Option<ExpiredPolicy>,
) -> Result<ProxyHeader, NoHeader> {
    loop {
        match proxy::parse(first).map_err(|error| (Reject::ProxyError, error.to_string()))? {
            ParsedHeader::Header {
                length,
                source,
                tlvs,
            } => {
                let authority = tlvs.authority.and_then(|name| str::from_utf8(name).ok());
                let server_name = authority.map(canonical_server_name);
                let tls = tlvs.unique_id.zip(certificates);
                let tls = tls.map(|(id, expired)| ProxiedTls::of(id, expired));
                let tls = tls.transpose()?;
                first.drain(..length);
                return Ok(ProxyHeader {
                    source,
                    tls,
                    server_name,
                });
            }
            ParsedHeader::Absent if mode == ProxyProtocol::Required => {
                return Err(Some((Reject::ProxyError, "no PROXY header".to_owned())));
            }
            ParsedHeader::Absent => return Ok(ProxyHeader::default()),
            ParsedHeader::Incomplete => {}
        }
        // The parser refuses before the buffer could grow far beyond the longest header.
        first.reserve(proxy::MAX_HEADER.saturating_sub(first.len()).min(1024));
        match stream.read_buf(first).await {
            Ok(0) if first.is_empty() => return Err(None),
            Ok(0) => {
                let cause = "connection closed during the PROXY header".to_owned();
                return Err(Some((Reject::IoError, cause)));
            }
            Ok(_) => {}
            Err(error) => return Err(Some((Reject::IoError, error.to_string()))),
        }
    }
}

/// Drops a header if there is one, and believes nothing of it, so any peer may send one. Returns the bytes that were read behind
/// it; `None` if the header is malformed or the connection has ended.
pub(crate) async fn skip_proxy_header(stream: &mut TcpStream) -> Option<Vec<u8>> {
    let mut first = Vec::new();
    let header = read_header(stream, &mut first, ProxyProtocol::Optional, None).await;
    header.is_ok().then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unique_id_is_a_fingerprint_or_empty() {
        let read = |id: &[u8]| ProxiedTls::of(id, ExpiredPolicy::Accepted);
        assert_eq!(read(b"").unwrap().certificate, None);
        let mut expected = [0xab; 32];
        expected[31] = 0x0c;
        for digits in ["ab".repeat(31) + "0c", "AB".repeat(31) + "0C"] {
            let Some(ClientCertificate::Vouched(vouched)) =
                read(digits.as_bytes()).unwrap().certificate
            else {
                panic!()
            };
            assert_eq!(vouched.fingerprint(), Fingerprint(expected));
        }
        for bad in [
            "ab".repeat(31),
            "ab".repeat(33),
            "+b".repeat(32),
            "ü".repeat(32),
        ] {
            let (why, cause) = read(bad.as_bytes()).unwrap_err();
            assert_eq!(why, Reject::ProxyError);
            assert!(cause.contains("64 hexadecimal digits"), "{cause}");
        }
    }
}
