//! Discovery: at which address each service of the API is. Needs no token.
//!
//! All services are on one port, so the address is the same for each: the one that is configured, or else the one
//! under which the client reached this node.

use mainstay_proto::yandex::cloud::endpoint::{
    ApiEndpoint, GetApiEndpointRequest, ListApiEndpointsRequest, ListApiEndpointsResponse,
    api_endpoint_service_server::ApiEndpointService,
};
use tonic::{Request, Response, Status};

use crate::transport::{call::Origin, validate::shown};

/// The services that clients look for, by the IDs under which they look. The Go SDKs publish by `broker-data`, and older
/// versions of v2 manage brokers by `iotbroker`.
const IDS: [&str; 8] = [
    "broker-data",
    "endpoint",
    "iam",
    "iot-broker",
    "iot-data",
    "iot-devices",
    "iotbroker",
    "operation",
];

#[derive(Clone, Debug)]
pub(crate) struct Endpoints {
    /// `host:port`, if it is configured.
    advertised: Option<String>,
}

impl Endpoints {
    pub(crate) fn new(advertised: Option<String>) -> Self {
        Self { advertised }
    }

    fn address<T>(&self, request: &Request<T>) -> Result<String, Status> {
        let asked = match request.extensions().get::<Origin>() {
            Some(Origin::Network { authority }) => authority.as_deref(),
            Some(Origin::LocalSocket) | None => None,
        };
        match (&self.advertised, asked) {
            (Some(advertised), _) => Ok(advertised.clone()),
            (None, Some(authority)) => Ok(with_port(authority)),
            (None, None) => Err(Status::failed_precondition(
                "no address is configured, and the request names no host",
            )),
        }
    }
}

/// Clients leave the port out where it is the usual one of HTTPS.
fn with_port(authority: &str) -> String {
    let has_port = authority
        .rsplit_once(':')
        .is_some_and(|(_, port)| !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()));
    if has_port {
        authority.to_owned()
    } else {
        format!("{authority}:443")
    }
}

#[tonic::async_trait]
impl ApiEndpointService for Endpoints {
    async fn get(
        &self,
        request: Request<GetApiEndpointRequest>,
    ) -> Result<Response<ApiEndpoint>, Status> {
        let address = self.address(&request)?;
        let id = request.into_inner().api_endpoint_id;
        if !IDS.contains(&id.as_str()) {
            let message = format!("api_endpoint_id: no service has the ID {}", shown(&id));
            return Err(Status::not_found(message));
        }
        Ok(Response::new(ApiEndpoint { id, address }))
    }

    async fn list(
        &self,
        request: Request<ListApiEndpointsRequest>,
    ) -> Result<Response<ListApiEndpointsResponse>, Status> {
        let address = self.address(&request)?;
        let endpoints = IDS
            .iter()
            .map(|id| ApiEndpoint {
                id: (*id).to_owned(),
                address: address.clone(),
            })
            .collect();
        Ok(Response::new(ListApiEndpointsResponse {
            endpoints,
            next_page_token: String::new(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_added_where_none_is() {
        assert_eq!(with_port("iot.example"), "iot.example:443");
        assert_eq!(with_port("iot.example:8443"), "iot.example:8443");
        assert_eq!(with_port("[::1]"), "[::1]:443");
        assert_eq!(with_port("[::1]:8443"), "[::1]:8443");
    }
}
