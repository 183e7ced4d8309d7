//! For tests: users and issuers as requests describe them.

use mainstay_proto::mainstay::v1::{
    IssuerSpec, JwtKey, JwtTrust, NewPassword, UserSpec, issuer_spec::Trust, jwt_key::Material,
    new_password::Value,
};

pub(super) fn user(name: &str, passwords: &[&str]) -> UserSpec {
    let password = |text: &&str| NewPassword {
        value: Some(Value::Text((*text).to_owned())),
    };
    UserSpec {
        name: name.to_owned(),
        passwords: passwords.iter().map(password).collect(),
        ..Default::default()
    }
}

/// With an HMAC secret that repeats `byte`.
pub(super) fn jwt_issuer(byte: u8) -> IssuerSpec {
    let key = JwtKey {
        id: String::new(),
        material: Some(Material::Secret(vec![byte; 32].into())),
    };
    IssuerSpec {
        trust: Some(Trust::Jwt(JwtTrust {
            keys: vec![key],
            ..Default::default()
        })),
        ..Default::default()
    }
}
