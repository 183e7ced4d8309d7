//! The compact form of a signed JWT (RFC 7515, 7519), for the API's assertions and for MQTT passwords.
//!
//! It only parses. Nothing in a token is trusted before the caller has verified the signature.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_core::time::WallTime;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};

/// The tolerated difference between the clocks of a token's issuer and this node, in seconds.
pub const SKEW: i64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MalformedJwt {
    #[error("not of the form HEADER.CLAIMS.SIGNATURE in base64url without padding")]
    Form,
    #[error("the {0} is not a JSON object with the expected members")]
    Json(&'static str),
}

#[expect(missing_debug_implementations, reason = "it is a credential")]
pub struct Jwt<'a, C> {
    /// The text that the signature covers.
    pub signed: &'a str,
    pub signature: Vec<u8>,
    pub header: Header,
    pub claims: C,
}

impl<'a, C: DeserializeOwned> Jwt<'a, C> {
    pub fn parse(text: &'a str) -> Result<Self, MalformedJwt> {
        let (signed, signature) = text.rsplit_once('.').ok_or(MalformedJwt::Form)?;
        let (header, claims) = signed.split_once('.').ok_or(MalformedJwt::Form)?;
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| MalformedJwt::Form);
        let (header, claims) = (decode(header)?, decode(claims)?);
        Ok(Self {
            signed,
            signature: decode(signature)?,
            header: serde_json::from_slice(&header).map_err(|_| MalformedJwt::Json("header"))?,
            claims: serde_json::from_slice(&claims).map_err(|_| MalformedJwt::Json("payload"))?,
        })
    }
}

#[derive(Debug, Deserialize)]
pub struct Header {
    pub alg: String,
    pub kid: Option<String>,
    /// Extensions that a verifier must understand.
    pub crit: Option<IgnoredAny>,
}

/// The claim `aud`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum Audiences {
    One(String),
    Many(Vec<String>),
}

impl Audiences {
    pub fn as_slice(&self) -> &[String] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Many(many) => many,
        }
    }
}

/// A time in seconds since 1970. RFC 7519 allows fractions.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(transparent)]
pub struct Seconds(f64);

#[expect(clippy::cast_possible_truncation, reason = "a cast from f64 saturates")]
impl Seconds {
    pub fn whole(self) -> i64 {
        self.0 as i64
    }

    pub(crate) fn wall_time(self) -> WallTime {
        WallTime(((self.0 * 1e3) as i64).saturating_mul(1_000_000))
    }
}
