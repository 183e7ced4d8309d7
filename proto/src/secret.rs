//! `Debug` of the messages that carry a password or a token: their name and nothing else.
//!
//! The list is the one in `build.rs`; a message in one list only does not compile. Never print a field here.

use std::fmt;

use crate::{
    internal::v1::SharePasswordsRequest,
    mainstay::v1::{
        ApplyRequest, CreateServiceAccountResponse, CreateTokenRequest, CreateTokenResponse,
        HttpTrust, JwtKey, JwtTrust, KafkaTarget, MqttTarget, MqttTrust, NewPassword, PasswordItem,
        PostgresTarget, TargetTls, TestIssuerRequest, TryTransformRequest, UserPassword,
        WebhookTarget,
    },
    yandex::cloud::{
        iam::v1::{CreateIamTokenRequest, CreateIamTokenResponse, RevokeIamTokenRequest},
        iot::{
            broker::v1::{AddBrokerPasswordRequest, CreateBrokerRequest},
            devices::v1::{
                AddDevicePasswordRequest, AddRegistryPasswordRequest, CreateDeviceRequest,
                CreateRegistryRequest,
            },
        },
    },
};

macro_rules! name_only {
    ($($message:ident),+ $(,)?) => {$(
        impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($message)).finish_non_exhaustive()
            }
        }
    )+};
}

name_only!(
    AddBrokerPasswordRequest,
    AddDevicePasswordRequest,
    AddRegistryPasswordRequest,
    ApplyRequest,
    CreateBrokerRequest,
    CreateDeviceRequest,
    CreateIamTokenRequest,
    CreateIamTokenResponse,
    CreateRegistryRequest,
    CreateServiceAccountResponse,
    CreateTokenRequest,
    CreateTokenResponse,
    HttpTrust,
    JwtKey,
    JwtTrust,
    KafkaTarget,
    MqttTarget,
    MqttTrust,
    NewPassword,
    PasswordItem,
    PostgresTarget,
    RevokeIamTokenRequest,
    SharePasswordsRequest,
    TargetTls,
    TestIssuerRequest,
    TryTransformRequest,
    UserPassword,
    WebhookTarget,
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_not_in_the_debug_text() {
        let item = PasswordItem {
            id: "are".to_owned(),
            password: "hunter2hunter2".to_owned(),
        };
        assert_eq!(format!("{item:?}"), "PasswordItem { .. }");
    }
}
