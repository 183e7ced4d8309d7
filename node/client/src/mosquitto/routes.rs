//! The routes that an import sets, and the checks that they lock nobody out and let nobody in unasked.

use mainstay_proto::mainstay::v1::{Route, SetRouteRequest};
use tonic::Code;

use super::{
    Options,
    diagnostics::Diagnostics,
    existing::Existing,
    plan::{DESCRIPTION, Plan},
    summary::Tally,
};
use crate::{
    api::{self, ACCESS, ApiClient},
    output::note,
};

#[derive(Debug, Default)]
pub(super) struct Routes {
    /// Without the broker's ID.
    requests: Vec<SetRouteRequest>,
    /// No flag asks for the default route, so the import does not need the permission to set it.
    is_default_optional: bool,
}

impl Routes {
    pub(super) fn find(
        plan: &Plan,
        existing: &Existing,
        options: &Options,
        tally: &mut Tally,
        diagnostics: &mut Diagnostics,
    ) -> Self {
        let mut listeners: Vec<_> = plan.anonymous_on.iter().map(String::as_str).collect();
        // As the first `user add` does.
        let is_first = options.broker.is_none() && existing.routes.is_empty();
        listeners.extend((options.default || is_first).then_some(""));
        // A password file that is added after an open import must take effect.
        let closes = plan.has_password_file && was_open(existing);
        let open = own_routes(existing)
            .filter(|route| route.allow_any_login && route.server_name.is_empty());
        let open = open.map(|route| route.listener.as_str());
        listeners.extend(open.filter(|listener| closes && !listener.is_empty()));
        listeners.sort_unstable();
        listeners.dedup();
        let mut requests = Vec::new();
        for &listener in &listeners {
            let route = route_of(existing, listener);
            if let Some(route) = route.filter(|route| route.space_id != existing.broker_id) {
                report_conflict(route, existing, diagnostics);
                continue;
            }
            let allow_anonymous = !listener.is_empty() && plan.users.contains_key("");
            let has_any_login = route.is_some_and(|route| route.allow_any_login);
            let allow_any_login =
                allow_anonymous && (!plan.has_password_file || has_any_login && !closes);
            let is_equal = route.map(|route| {
                listener.is_empty()
                    || (route.allow_anonymous, has_any_login) == (allow_anonymous, allow_any_login)
            });
            if !tally.count(is_equal) {
                continue;
            }
            if allow_any_login {
                let text = "as in Mosquitto, anybody who reaches it can connect, with any user name and password or none";
                diagnostics.warning(format!("listener {listener}"), text);
            }
            requests.push(SetRouteRequest {
                listener: listener.to_owned(),
                allow_anonymous,
                allow_any_login,
                ..SetRouteRequest::default()
            });
        }
        if listeners.is_empty() && own_routes(existing).next().is_none() {
            let text = "no route leads to it, so user names need the prefix BROKER_ID/; add --default to keep them unchanged";
            diagnostics.warning("--broker", text);
        }
        if plan.users.contains_key("")
            && plan.anonymous_on.is_empty()
            && !own_routes(existing).any(|route| route.allow_anonymous)
        {
            let text = "anonymous clients are refused unless you name their listener, as in --anonymous-on mqtt";
            diagnostics.warning("allow_anonymous", text);
        }
        if options.anonymous_on.is_empty() {
            check_implied_routes(plan, existing, diagnostics);
        }
        check_anonymous_routes(plan, existing, diagnostics);
        Self {
            requests,
            is_default_optional: !options.default,
        }
    }

    pub(super) async fn write(&self, api: &ApiClient, broker_id: &str) -> Result<(), api::Error> {
        for wanted in &self.requests {
            let mut request = wanted.clone();
            request.space_id = broker_id.to_owned();
            let mut result = api.change::<Route>(ACCESS, "SetRoute", &request).await;
            let code = result.as_ref().err().and_then(api::Error::code);
            if code == Some(Code::PermissionDenied)
                && request.listener.is_empty()
                && self.is_default_optional
            {
                note(
                    "warning: only an admin of all folders can set the default route, so user names need the prefix BROKER_ID/",
                );
                continue;
            }
            // A cluster refuses the option until its upgrade is complete, and a node of 0.3.0 ignores it.
            if code == Some(Code::FailedPrecondition) && request.allow_any_login {
                request.allow_any_login = false;
                result = api.change(ACCESS, "SetRoute", &request).await;
            }
            if result?.allow_any_login != wanted.allow_any_login {
                note(&format!(
                    "warning: listener {}: anonymous clients must send no login; upgrade the cluster and repeat the import",
                    request.listener
                ));
            }
        }
        Ok(())
    }
}

/// The empty name is that of the default route.
pub(super) fn route_of<'a>(existing: &'a Existing, listener: &str) -> Option<&'a Route> {
    let mut routes = existing.routes.iter();
    routes.find(|route| route.server_name.is_empty() && route.listener == listener)
}

fn own_routes(existing: &Existing) -> impl Iterator<Item = &Route> {
    let routes = existing.routes.iter();
    routes.filter(|route| route.space_id == existing.broker_id)
}

/// Whether the last import had anonymous clients and no passwords.
fn was_open(existing: &Existing) -> bool {
    let users = existing.users.iter();
    let mut imported = users.filter(|user| user.description == DESCRIPTION);
    imported.clone().any(|user| user.name.is_empty())
        && imported.all(|user| user.passwords.is_empty())
}

fn report_conflict(route: &Route, existing: &Existing, diagnostics: &mut Diagnostics) {
    let (id, space) = (&route.space_id, &existing.targets[&route.space_id]);
    let alternative = if space.is_broker() {
        format!("import into it with `{}`, or ", space.flag())
    } else {
        String::new()
    };
    let (flag, key) = match route.listener.as_str() {
        "" => ("--default", "--default".to_owned()),
        listener => ("--anonymous-on", format!("--listener {listener}")),
    };
    let text = format!(
        "this route leads to {space} ({id}), whose users would be locked out; \
         {alternative}run `mainstay route delete {key}` first"
    );
    diagnostics.problem(flag, text);
}

/// Without `--anonymous-on`, an open Mosquitto neither opens a broker that is in use nor takes a listener from another.
fn check_implied_routes(plan: &Plan, existing: &Existing, diagnostics: &mut Diagnostics) {
    let is_new =
        |listener: &String| route_of(existing, listener).is_none_or(|route| !route.allow_anonymous);
    // A route that the operator has opened may lead to an anonymous user with fewer permissions.
    let mut users = existing.users.iter();
    let is_repeat = users.any(|user| user.name.is_empty() && user.description == DESCRIPTION);
    if plan.anonymous_on.is_empty() || is_repeat && !plan.anonymous_on.iter().any(is_new) {
        return;
    }
    let default = route_of(existing, "").filter(|route| route.space_id != existing.broker_id);
    let consequence = match default {
        Some(route) => format!(
            "lock out the users of {}, which has the default route",
            existing.targets[&route.space_id]
        ),
        None if existing.broker_id.is_empty() => return,
        None => "open the existing broker to everybody".to_owned(),
    };
    let text = format!(
        "there is no password_file, so the import would {consequence}; to confirm, add --anonymous-on {}",
        plan.anonymous_on.join(",")
    );
    diagnostics.problem("allow_anonymous", text);
}

/// A route from before the import must not give Mosquitto's anonymous rules to clients that the flag does not name.
fn check_anonymous_routes(plan: &Plan, existing: &Existing, diagnostics: &mut Diagnostics) {
    let mut users = existing.users.iter();
    if !plan.users.contains_key("")
        || users.any(|user| user.name.is_empty() && user.description == DESCRIPTION)
    {
        return;
    }
    for route in &existing.routes {
        let is_open = route.space_id == existing.broker_id && route.allow_anonymous;
        if !is_open || plan.anonymous_on.contains(&route.listener) {
            continue;
        }
        let key = match (route.server_name.as_str(), route.listener.as_str()) {
            ("", "") => "--default".to_owned(),
            ("", listener) => format!("--listener {listener}"),
            (name, _) => format!("--server-name {name}"),
        };
        let text = format!(
            "the route {key} accepts anonymous clients, which would get Mosquitto's rules; \
             name its listener with --anonymous-on, or set the route without --allow-anonymous first"
        );
        diagnostics.problem("allow_anonymous", text);
    }
}
