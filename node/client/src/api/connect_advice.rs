//! What a user of the command line can do about a failed connection.

use mainstay_outbound::{ConnectError, Step};

pub(crate) fn advice(error: &ConnectError) -> &'static str {
    match error {
        ConnectError::Refused | ConnectError::Forbidden(_) => {
            "check the address (--endpoint), and whether a node listens there"
        }
        ConnectError::Name(_) => "check the name (--endpoint)",
        ConnectError::Silent(Step::Name, _) => {
            "check the name (--endpoint), and this machine's DNS servers"
        }
        ConnectError::Silent(..) => "check the address (--endpoint), and any firewalls",
        ConnectError::Proxy { .. } | ConnectError::Denied(_) => {
            "check HTTPS_PROXY, or add the host to NO_PROXY to connect directly"
        }
        ConnectError::UnknownAuthority => {
            "give the CA of the server's certificate with --ca FILE or SSL_CERT_FILE"
        }
        ConnectError::OtherNames(_) => {
            "use one of these names as --endpoint, or a certificate that has the other"
        }
        ConnectError::MarkedAsCa => {
            "give that certificate itself with --ca FILE, or give the server one with CA:FALSE"
        }
        ConnectError::Certificate(_) => {
            "renew the certificate of the server, or correct this machine's clock"
        }
        ConnectError::OtherProtocol | ConnectError::Closed => {
            "check the port (--endpoint): unless configured otherwise, the API has 8443, MQTT over TLS 8883"
        }
        ConnectError::Other(_) => "try again; if the error persists, see the node's log",
    }
}
