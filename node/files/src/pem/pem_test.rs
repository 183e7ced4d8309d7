//! Files as people have them, and files of which a part would be left out.
//!
//! Certificates and keys in DER are made up here: only what tells them apart is in them.

use rustls::pki_types::PrivateKeyDer;

use super::{certificates, key, write_certificates, write_key};

const FIRST: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
const SECOND: &str = "-----BEGIN CERTIFICATE-----\nBAUG\nBwgJ\n-----END CERTIFICATE-----\n";

fn read(text: &[u8]) -> Vec<Vec<u8>> {
    let all = certificates(text).unwrap_or_else(|error| panic!("{error}"));
    all.iter().map(|der| der.to_vec()).collect()
}

#[test]
fn every_certificate_of_a_file_is_read() {
    let both = [FIRST, SECOND].concat();
    let utf16 = |mark: bool| -> Vec<u8> {
        let mark = mark.then_some('\u{feff}').into_iter();
        let text: String = mark.chain(both.chars()).collect();
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    for text in [
        both.clone().into_bytes(),
        // Joined by a tool that left out the last line end.
        format!("{}{SECOND}", FIRST.trim_end()).into_bytes(),
        format!("{}\r{}", FIRST.replace('\n', "\r"), SECOND.trim_end()).into_bytes(),
        both.replace('\n', "\r\n").into_bytes(),
        // Folded into one line, as YAML does, and indented.
        both.replace('\n', " ").into_bytes(),
        both.replace('\n', "\n    ").into_bytes(),
        format!("\u{feff}{both}").into_bytes(),
        utf16(true),
        utf16(false),
        // Text around them, also in other encodings.
        [
            b"subject=CN=\xcf\xf0\n".as_slice(),
            both.as_bytes(),
            b"\nend",
        ]
        .concat(),
        // One that somebody switched off, a key, and parameters.
        format!(
            "# {}\n{both}-----BEGIN PRIVATE KEY-----\nAQID\n-----END PRIVATE KEY-----\n\
             -----BEGIN DH PARAMETERS-----\nAQID\n-----END DH PARAMETERS-----\n",
            FIRST.trim_end().replace('\n', "\n# "),
        )
        .into_bytes(),
    ] {
        assert_eq!(
            read(&text),
            [vec![1, 2, 3], vec![4, 5, 6, 7, 8, 9]],
            "{}",
            String::from_utf8_lossy(&text)
        );
    }
    let written = write_certificates(&[[1, 2, 3]]);
    assert_eq!(written, FIRST);
}

#[test]
fn a_file_of_which_a_part_would_be_left_out_is_refused_by_line() {
    for (second, why) in [
        (
            SECOND.replace("-----BEGIN", "----BEGIN"),
            "line 7: the block CERTIFICATE has no BEGIN line",
        ),
        (
            SECOND.replace("-----END", "----END"),
            "line 4: the block CERTIFICATE has no END line",
        ),
        (
            SECOND.replace("CERTIFICATE-----\nBA", "CERTIFICATE--\nBA"),
            "line 4: expected -----BEGIN or -----END followed by a label and five hyphens",
        ),
        (
            SECOND.replace("BAUG", "BA!G"),
            "line 4: the block CERTIFICATE is not valid base64",
        ),
        (
            SECOND.replace("CERTIFICATE", "TRUSTED CERTIFICATE"),
            "line 4: found a TRUSTED CERTIFICATE block; expected CERTIFICATE",
        ),
        (
            SECOND.replace("CERTIFICATE", "CERTIFCATE"),
            "line 4: found a CERTIFCATE block; expected CERTIFICATE",
        ),
    ] {
        let text = [FIRST, &second].concat();
        let error = certificates(text.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), why, "{text}");
    }
    for text in ["", "no PEM", "-----BEGIN X-----\n-----END X-----\n"] {
        let error = certificates(text.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "no certificate found");
    }
}

#[test]
fn keys_of_three_forms_are_read_and_those_with_a_passphrase_named() {
    for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"] {
        let text = format!(
            "-----BEGIN EC PARAMETERS-----\nAQ==\n-----END EC PARAMETERS-----\n\
             \u{feff}{FIRST}-----BEGIN {label}-----\r\nBAUG\r\n-----END {label}-----"
        );
        let found = key(text.as_bytes()).unwrap();
        assert_eq!(found.secret_der(), [4, 5, 6]);
        assert!(matches!(
            (label, &found),
            ("PRIVATE KEY", PrivateKeyDer::Pkcs8(_))
                | ("RSA PRIVATE KEY", PrivateKeyDer::Pkcs1(_))
                | ("EC PRIVATE KEY", PrivateKeyDer::Sec1(_))
        ));
    }
    let old = "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n\
               BAUG\n-----END RSA PRIVATE KEY-----\n";
    let new = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nBAUG\n-----END ENCRYPTED PRIVATE KEY-----\n";
    for text in [old, new] {
        let error = key(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("without a passphrase"), "{error}");
    }
    let error = key(FIRST.as_bytes()).unwrap_err().to_string();
    assert_eq!(error, "no private key found");
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u8::try_from(content.len()).unwrap();
    let head: &[u8] = if length < 0x80 {
        &[tag, length]
    } else {
        &[tag, 0x81, length]
    };
    [head, &content].concat()
}

#[test]
fn certificates_and_keys_in_der_are_read() {
    let (number, text) = (&der(2, &[&[1]])[..], &der(4, &[&[7; 100]])[..]);
    let some = &der(0x30, &[&der(6, &[&[42]])])[..];
    let bits = &der(3, &[&[0, 1]])[..];
    let version = &der(0xa0, &[number])[..];
    let signed = |parts: &[&[u8]]| der(0x30, &[&der(0x30, parts), some, bits]);
    for certificate in [
        signed(&[version, number, some]),
        signed(&[number, some, some, some, some, some]),
    ] {
        assert_eq!(read(&certificate), [certificate]);
    }
    for (parts, is_of_kind) in [
        (
            &[number, some, text][..],
            (|key| matches!(key, PrivateKeyDer::Pkcs8(_))) as fn(&_) -> bool,
        ),
        (&[number, number, number], |key| {
            matches!(key, PrivateKeyDer::Pkcs1(_))
        }),
        (&[number, text], |key| matches!(key, PrivateKeyDer::Sec1(_))),
    ] {
        let bytes = der(0x30, parts);
        let found = key(&bytes).unwrap();
        assert!(
            is_of_kind(&found) && found.secret_der() == bytes,
            "{parts:x?}"
        );
        assert_eq!(
            certificates(&bytes).unwrap_err().to_string(),
            "no certificate found"
        );
    }

    let request = signed(&[number, some, some]);
    let container = der(0x30, &[number, some]);
    for (bytes, certificate, key_) in [
        (&request[..], "no certificate found", "no private key found"),
        (
            &container,
            "openssl pkcs12 -in FILE -clcerts",
            "openssl pkcs12 -in FILE -nocerts",
        ),
        (b"\x30\x80\x02\x01\x03\x30\x80", "PKCS #12", "PKCS #12"),
        (
            &der(0x30, &[&der(6, &[&[42]]), version]),
            "openssl pkcs7",
            "no private key found",
        ),
        (
            &der(0x30, &[some, text]),
            "no certificate found",
            "openssl pkcs8",
        ),
        (b"\xfe\xed\xfe\xed\0\0\0\x02", "keytool", "keytool"),
        // Cut, with something behind it, and a text that begins in the same way.
        (
            &request[..9],
            "no certificate found",
            "no private key found",
        ),
        (
            &[&request[..], b"\0"].concat(),
            "no certificate found",
            "no private key found",
        ),
        (
            b"0 certificates",
            "no certificate found",
            "no private key found",
        ),
    ] {
        let errors = [
            certificates(bytes).unwrap_err().to_string(),
            key(bytes).unwrap_err().to_string(),
        ];
        assert!(
            errors[0].contains(certificate) && errors[1].contains(key_),
            "{errors:?}"
        );
    }
}

#[test]
fn a_key_is_written_in_the_form_that_it_has() {
    for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"] {
        let text = format!("-----BEGIN {label}-----\nAQID\n-----END {label}-----\n");
        assert_eq!(write_key(&key(text.as_bytes()).unwrap()), text);
    }
}
