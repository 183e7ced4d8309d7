//! The metrics of the API.

use std::time::Duration;

use metrics::{Unit, counter, describe_counter, describe_histogram, histogram};
use tonic::Code;

use super::descriptors::{Descriptors, Method};

const REQUESTS: &str = "mainstay_grpc_requests_total";
const REFUSED: &str = "mainstay_api_connections_refused_total";
const HANDSHAKE_TIMEOUTS: &str = "mainstay_api_handshake_timeouts_total";
const DURATION: &str = "mainstay_grpc_request_duration_seconds";

/// Every code with its name, as gRPC's own metrics spell it.
const CODES: [(Code, &str); 17] = [
    (Code::Ok, "OK"),
    (Code::Cancelled, "Cancelled"),
    (Code::Unknown, "Unknown"),
    (Code::InvalidArgument, "InvalidArgument"),
    (Code::DeadlineExceeded, "DeadlineExceeded"),
    (Code::NotFound, "NotFound"),
    (Code::AlreadyExists, "AlreadyExists"),
    (Code::PermissionDenied, "PermissionDenied"),
    (Code::ResourceExhausted, "ResourceExhausted"),
    (Code::FailedPrecondition, "FailedPrecondition"),
    (Code::Aborted, "Aborted"),
    (Code::OutOfRange, "OutOfRange"),
    (Code::Unimplemented, "Unimplemented"),
    (Code::Internal, "Internal"),
    (Code::Unavailable, "Unavailable"),
    (Code::DataLoss, "DataLoss"),
    (Code::Unauthenticated, "Unauthenticated"),
];

/// Names, units, and a zero for each method and code, so that the first failure is seen as an increase.
pub(super) fn describe(descriptors: &Descriptors) {
    describe_counter!(
        REQUESTS,
        Unit::Count,
        "Completed gRPC and HTTP API requests, by method and status code"
    );
    describe_histogram!(
        DURATION,
        Unit::Seconds,
        "API latency, from the complete request to the response"
    );
    describe_counter!(
        REFUSED,
        Unit::Count,
        "API connections closed because the open file limit was reached"
    );
    counter!(REFUSED).absolute(0);
    describe_counter!(
        HANDSHAKE_TIMEOUTS,
        Unit::Count,
        "API connections closed because the client did not complete the TLS handshake within 10 s"
    );
    counter!(HANDSHAKE_TIMEOUTS).absolute(0);
    for method in descriptors.methods() {
        for (_, code) in CODES {
            let labels = [
                ("service", method.service.clone()),
                ("method", method.name.clone()),
                ("code", code.to_owned()),
            ];
            counter!(REQUESTS, &labels).absolute(0);
        }
    }
}

/// A connection found no file.
pub(super) fn refused() {
    counter!(REFUSED).increment(1);
}

pub(super) fn handshake_timed_out() {
    counter!(HANDSHAKE_TIMEOUTS).increment(1);
}

pub(super) fn answered(method: &Method, code: Code, took: Duration) {
    let labels = [
        ("service", method.service.clone()),
        ("method", method.name.clone()),
        ("code", code_name(code).to_owned()),
    ];
    counter!(REQUESTS, &labels).increment(1);
    histogram!(DURATION, &labels[..2]).record(took.as_secs_f64());
}

fn code_name(code: Code) -> &'static str {
    CODES
        .iter()
        .find(|(one, _)| *one == code)
        .map_or("Unknown", |(_, name)| name)
}

/// Describes and records each once, for the page of all metrics.
#[cfg(any(test, feature = "testing"))]
pub fn record_each() {
    let descriptors = Descriptors::public().expect("the descriptors are compiled in");
    describe(&descriptors);
    let method = descriptors.methods().next().expect("the API has methods");
    answered(method, Code::Ok, Duration::ZERO);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_a_name_of_its_own() {
        for (at, (code, _)) in CODES.into_iter().enumerate() {
            assert_eq!(code as usize, at);
        }
    }

    #[test]
    fn each_method_has_a_zero_for_each_code_and_counts() {
        let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
        let rendered = recorder.handle();
        let descriptors = Descriptors::public().unwrap();
        ::metrics::with_local_recorder(&recorder, || {
            describe(&descriptors);
            let method = descriptors.methods().next().unwrap();
            answered(method, Code::NotFound, Duration::from_millis(2));
        });
        let text = rendered.render();
        let zeros = text.lines().filter(|line| line.starts_with(REQUESTS));
        let values: Vec<&str> = zeros.filter_map(|l| l.rsplit(' ').next()).collect();
        assert_eq!(values.len(), descriptors.methods().count() * CODES.len());
        assert_eq!(values.iter().filter(|value| **value == "1").count(), 1);
    }
}
