//! `device login`, `disable` and `enable`.

use mainstay_proto::mainstay::v1::{DeviceLogin, GetDeviceLoginRequest, UpdateDeviceLoginRequest};
use prost_types::FieldMask;

use super::{Error, args::WhichDevice, session::Session};
use crate::api::{self, ACCESS};

#[derive(Clone, Copy, Debug)]
pub(super) enum LoginChange<'a> {
    /// An empty name removes it.
    Name(&'a str),
    Disabled(bool),
}

/// Prints the device's login, after the change if there is one.
pub(super) async fn run(
    session: &Session<'_>,
    which: &WhichDevice,
    change: Option<LoginChange<'_>>,
) -> Result<(), Error> {
    let device_id = which.reference()?.id(session).await?;
    let Some(change) = change else {
        let request = GetDeviceLoginRequest { device_id };
        let login: DeviceLogin = session
            .api()
            .query(ACCESS, "GetDeviceLogin", &request)
            .await?;
        return session.print(&api::dynamic(&login)?);
    };
    let (path, name, disabled) = match change {
        LoginChange::Name(name) => ("name", name, false),
        LoginChange::Disabled(disabled) => ("disabled", "", disabled),
    };
    let request = UpdateDeviceLoginRequest {
        device_id,
        update_mask: Some(FieldMask {
            paths: vec![path.to_owned()],
        }),
        name: name.to_owned(),
        disabled,
    };
    let login: DeviceLogin = session
        .api()
        .change(ACCESS, "UpdateDeviceLogin", &request)
        .await?;
    session.print(&api::dynamic(&login)?)
}
