//! The metrics of login services.

use metrics::{Unit, counter, describe_counter};

use super::answer::Answer;
use crate::mqtt::auth::ServiceRefusal;

const REQUESTS: &str = "mainstay_login_requests_total";

pub fn describe() {
    describe_counter!(
        REQUESTS,
        Unit::Count,
        "Logins that needed the HTTP service or old broker of an issuer, by result; an abandoned one got no turn or response in time"
    );
    for result in ["accepted", "refused", "failed", "abandoned"] {
        counter!(REQUESTS, "result" => result).absolute(0);
    }
}

pub(super) fn abandoned() {
    counter!(REQUESTS, "result" => "abandoned").increment(1);
}

pub(super) fn answered(answer: &Answer) {
    let result = match answer {
        Ok(_) => "accepted",
        Err(ServiceRefusal::Refused(_)) => "refused",
        Err(ServiceRefusal::Failed(_)) => "failed",
    };
    counter!(REQUESTS, "result" => result).increment(1);
}
