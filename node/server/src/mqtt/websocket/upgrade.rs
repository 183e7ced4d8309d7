//! The HTTP request that makes a connection a WebSocket (RFC 6455, section 4), and its answer. A function of bytes.

use std::fmt::Display;

use tungstenite::{
    error::{Error, ProtocolError},
    handshake::{
        derive_accept_key,
        machine::TryParse,
        server::{Request, Response, create_response, write_response},
    },
    http::{
        HeaderValue, StatusCode,
        header::{SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL},
    },
};

/// The longest request. A browser sends the cookies of all applications on the host.
pub(crate) const REQUEST_BYTES: usize = 32 * 1024;
/// Of a path that is not found.
const SHOWN_PATH_BYTES: usize = 256;
/// The sub-protocol that a client must offer [MQTT-6.0.0-3] and the answer must name [MQTT-6.0.0-4].
/// Clients of MQTT 3.1 offer only the second.
const PROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

/// What is at the start of the bytes.
#[derive(Debug)]
pub(crate) enum Upgrade {
    /// Not all of the request.
    Incomplete,
    /// A request that is granted; frames follow.
    Granted { used: usize, answer: Vec<u8> },
}

/// A request that is not granted.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub cause: String,
    /// The answer: that, and what was expected.
    pub answer: Vec<u8>,
}

impl Refusal {
    /// There is no memory for a long request.
    pub(crate) fn busy(path: &str) -> Self {
        refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            &"too many concurrent large requests",
            path,
        )
    }
}

/// Reads the request for a WebSocket at `path`, or at `/`, which a URL without a path asks for. An empty `path` accepts any.
///
/// # Errors
///
/// [`Refusal`] of anything else.
pub(crate) fn read_upgrade(bytes: &[u8], path: &str) -> Result<Upgrade, Refusal> {
    let refuse = |status, cause: &dyn Display| Err(refusal(status, cause, path));
    let refuse_for = |error: &Error| match error {
        // The rule alone: its text says what was expected.
        Error::Protocol(rule) => refuse(status(rule), rule),
        other => refuse(StatusCode::BAD_REQUEST, other),
    };
    let (used, mut request) = match Request::try_parse(bytes) {
        Ok(Some((used, request))) if used <= REQUEST_BYTES => (used, request),
        Ok(None) if bytes.len() < REQUEST_BYTES => return Ok(Upgrade::Incomplete),
        Ok(_) => {
            let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
            return refuse(
                status,
                &format_args!("request exceeds {REQUEST_BYTES} bytes"),
            );
        }
        Err(error) => return refuse_for(&error),
    };
    // Without the query, which may hold a token.
    let found = request.uri().path();
    if !path.is_empty() && ![path, "/"].contains(&found) {
        let found = &found[..found.floor_char_boundary(SHOWN_PATH_BYTES)];
        return refuse(
            StatusCode::NOT_FOUND,
            &format_args!("path not found: {found}"),
        );
    }
    let mut response = match accept(&mut request) {
        Ok(response) => response,
        Err(error) => return refuse_for(&error),
    };
    let Some(protocol) = PROTOCOLS.into_iter().find(|name| offers(&request, name)) else {
        let cause = "sub-protocol mqtt not offered (header Sec-WebSocket-Protocol)";
        return refuse(StatusCode::BAD_REQUEST, &cause);
    };
    let protocol = HeaderValue::from_static(protocol);
    response
        .headers_mut()
        .insert(SEC_WEBSOCKET_PROTOCOL, protocol);
    let mut answer = Vec::new();
    match write_response(&mut answer, &response) {
        Ok(()) => Ok(Upgrade::Granted { used, answer }),
        Err(error) => refuse_for(&error),
    }
}

/// Accepts any key. tungstenite requires 16 bytes in Base64, which not all firmware sends.
fn accept(request: &mut Request) -> Result<Response, Error> {
    let key = request.headers_mut().get_mut(SEC_WEBSOCKET_KEY);
    let key = key.ok_or(ProtocolError::MissingSecWebSocketKey);
    let placeholder = HeaderValue::from_static("AAAAAAAAAAAAAAAAAAAAAA==");
    let key = key.map(|key| std::mem::replace(key, placeholder));
    let mut response = create_response(request)?;
    let proof = HeaderValue::try_from(derive_accept_key(key?.as_bytes()))?;
    response.headers_mut().insert(SEC_WEBSOCKET_ACCEPT, proof);
    Ok(response)
}

fn offers(request: &Request, protocol: &str) -> bool {
    let offers = request.headers().get_all(SEC_WEBSOCKET_PROTOCOL);
    let names = offers.iter().filter_map(|offer| offer.to_str().ok());
    names
        .flat_map(|names| names.split(','))
        .any(|name| name.trim() == protocol)
}

fn status(rule: &ProtocolError) -> StatusCode {
    match rule {
        ProtocolError::WrongHttpMethod => StatusCode::METHOD_NOT_ALLOWED,
        ProtocolError::MissingConnectionUpgradeHeader
        | ProtocolError::MissingUpgradeWebSocketHeader
        | ProtocolError::MissingSecWebSocketVersionHeader => StatusCode::UPGRADE_REQUIRED,
        _ => StatusCode::BAD_REQUEST,
    }
}

/// The headers say what is expected to programs (sections 4.2.2 and 4.4), the text to people.
fn refusal(status: StatusCode, cause: &dyn Display, path: &str) -> Refusal {
    let at = if path.is_empty() { "" } else { " at " };
    let text = format!("{cause}; expected a WebSocket{at}{path} with the sub-protocol mqtt\n");
    let answer = format!(
        "HTTP/1.1 {status}\r\n\
         Allow: GET\r\n\
         Connection: close, Upgrade\r\n\
         Upgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\n\
         Content-Type: text/plain\r\n\
         X-Content-Type-Options: nosniff\r\n\
         Content-Length: {}\r\n\r\n{text}",
        text.len()
    );
    Refusal {
        cause: cause.to_string(),
        answer: answer.into_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "GET /mqtt?x=1 HTTP/1.1\r\nHost: broker\r\nConnection: keep-alive, Upgrade\r\n\
        Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
        Sec-WebSocket-Protocol: mqttv3.1, mqtt\r\n\r\n";

    fn refused(request: &str) -> String {
        let refusal = read_upgrade(request.as_bytes(), "/mqtt").unwrap_err();
        let answer = String::from_utf8(refusal.answer).unwrap();
        assert!(answer.contains(&refusal.cause), "{answer}");
        let (head, text) = answer.split_once("\r\n\r\n").unwrap();
        assert!(
            head.contains(&format!("Content-Length: {}", text.len())),
            "{answer}"
        );
        assert!(
            text.contains("expected a WebSocket at /mqtt with the sub-protocol mqtt"),
            "{answer}"
        );
        head.lines().next().unwrap_or_default().to_owned()
    }

    #[test]
    fn a_key_need_not_be_base64() {
        let request = GOOD.replace("dGhlIHNhbXBsZSBub25jZQ==", "device-1");
        let Ok(Upgrade::Granted { answer, .. }) = read_upgrade(request.as_bytes(), "/mqtt") else {
            panic!()
        };
        let answer = String::from_utf8(answer).unwrap();
        assert!(
            answer.contains(": uAbkcwcOzE6cbESirkQGYu7GH6A=\r\n"),
            "{answer}"
        );
    }

    #[test]
    fn mqtt_6_0_0_4_a_request_is_granted_with_the_sub_protocol_mqtt() {
        let bytes = [GOOD.as_bytes(), b"\x82"].concat();
        let Ok(Upgrade::Granted { used, answer }) = read_upgrade(&bytes, "/mqtt") else {
            panic!()
        };
        assert_eq!(used, GOOD.len());
        let answer = String::from_utf8(answer).unwrap().to_lowercase();
        for line in [
            "http/1.1 101 switching protocols\r\n",
            "\r\nsec-websocket-protocol: mqtt\r\n",
            // The example of section 1.3.
            "\r\nsec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n",
        ] {
            assert!(answer.contains(line), "{answer}");
        }
        for cut in 0..GOOD.len() {
            let begun = read_upgrade(&GOOD.as_bytes()[..cut], "/mqtt");
            assert!(matches!(begun, Ok(Upgrade::Incomplete)), "{cut}");
        }
    }

    #[test]
    fn the_root_path_is_granted_beside_the_configured_one() {
        for target in ["/", "/?x=1"] {
            let request = GOOD.replacen("/mqtt?x=1", target, 1);
            let upgrade = read_upgrade(request.as_bytes(), "/mqtt");
            assert!(matches!(upgrade, Ok(Upgrade::Granted { .. })), "{target}");
        }
    }

    #[test]
    fn a_client_of_mqtt_3_1_gets_its_own_sub_protocol() {
        let request = GOOD.replace("mqttv3.1, mqtt", "mqttv3.1");
        let Ok(Upgrade::Granted { answer, .. }) = read_upgrade(request.as_bytes(), "/mqtt") else {
            panic!()
        };
        let answer = String::from_utf8(answer).unwrap().to_lowercase();
        assert!(answer.contains("protocol: mqttv3.1\r\n"), "{answer}");
    }

    #[test]
    fn mqtt_6_0_0_3_a_request_without_the_sub_protocol_mqtt_is_refused() {
        for offer in ["mqttv3", "MQTT", "mqtt5", ""] {
            let request = GOOD.replace("mqttv3.1, mqtt", offer);
            assert_eq!(refused(&request), "HTTP/1.1 400 Bad Request", "{offer}");
        }
    }

    #[test]
    fn what_is_wrong_with_a_request_is_answered() {
        let cookies = format!("\r\nCookie: {}\r\n\r\n", "x".repeat(REQUEST_BYTES));
        for (right, wrong, status) in [
            ("GET", "POST", "405 Method Not Allowed"),
            ("/mqtt", "/other", "404 Not Found"),
            ("Upgrade: websocket", "X: y", "426 Upgrade Required"),
            ("Version: 13", "Version: 8", "426 Upgrade Required"),
            ("Sec-WebSocket-Key", "X", "400 Bad Request"),
            ("HTTP/1.1", "HTTP/1.0", "400 Bad Request"),
            ("GET ", "\x10\x0c\0\x04MQTT", "400 Bad Request"),
            ("\r\n\r\n", &cookies, "431 Request Header Fields Too Large"),
        ] {
            let request = GOOD.replacen(right, wrong, 1);
            assert_eq!(refused(&request), format!("HTTP/1.1 {status}"), "{wrong}");
        }
        let endless = format!("GET /{}", "x".repeat(REQUEST_BYTES));
        assert!(refused(&endless).contains("431"));
    }
}
