//! The paths under which earlier releases have the operator calls on the local socket. The messages are the same on the wire.
//!
//! The node accepts them, for an earlier command line. The command line sends them, so that it works with an earlier node.

use http::{Request, Uri, uri::PathAndQuery};

const RELEASED_SERVICE: &str = "/mainstay.internal.v1.Local/";

/// The released name of a method, and its public path.
const METHODS: [(&str, &str); 14] = [
    ("Status", "/mainstay.v1.ClusterService/GetStatus"),
    ("Finalize", "/mainstay.v1.ClusterService/Finalize"),
    ("Verify", "/mainstay.v1.ClusterService/Verify"),
    ("Rebalance", "/mainstay.v1.ClusterService/Rebalance"),
    ("RemoveMember", "/mainstay.v1.ClusterService/RemoveMember"),
    ("Drain", "/mainstay.v1.ClusterService/Drain"),
    ("Undrain", "/mainstay.v1.ClusterService/Undrain"),
    ("Leave", "/mainstay.v1.ClusterService/Leave"),
    ("CreateToken", "/mainstay.v1.TokenService/Create"),
    ("ListTokens", "/mainstay.v1.TokenService/List"),
    ("RevokeToken", "/mainstay.v1.TokenService/Revoke"),
    (
        "CreateServiceAccount",
        "/mainstay.v1.TokenService/CreateServiceAccount",
    ),
    (
        "ListServiceAccounts",
        "/mainstay.v1.TokenService/ListServiceAccounts",
    ),
    (
        "DeleteServiceAccount",
        "/mainstay.v1.TokenService/DeleteServiceAccount",
    ),
];

/// Other requests stay as they are.
pub(super) fn to_public<B>(mut request: Request<B>) -> Request<B> {
    let name = request.uri().path().strip_prefix(RELEASED_SERVICE);
    if let Some((_, public)) = METHODS
        .into_iter()
        .find(|(released, _)| Some(*released) == name)
    {
        *request.uri_mut() = Uri::from_static(public);
    }
    request
}

/// Other requests stay as they are.
pub(super) fn to_released<B>(mut request: Request<B>) -> Request<B> {
    let path = request.uri().path();
    if let Some((name, _)) = METHODS.into_iter().find(|(_, public)| *public == path) {
        let released = PathAndQuery::try_from(format!("{RELEASED_SERVICE}{name}"));
        *request.uri_mut() = released.expect("the names are letters").into();
    }
    request
}
