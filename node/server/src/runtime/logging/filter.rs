//! The log filter: configured at the start, and replaceable at run time.
//!
//! `tracing` caches per statement whether it is enabled and rebuilds that cache on a change, so a disabled statement never
//! takes the lock around the filter.

use std::sync::{Mutex, OnceLock, PoisonError};

use tracing_subscriber::{EnvFilter, Registry, filter::ParseError, reload};

use super::targets;
use crate::config::{self, Log};

/// Comes last, and so replaces an earlier directive for that target.
const AUDIT_ON: &str = ",audit=info";

static ACTIVE: OnceLock<Active> = OnceLock::new();

struct Active {
    handle: reload::Handle<EnvFilter, Registry>,
    configured: String,
    current: Mutex<String>,
}

/// The filters of this process, in the syntax of `log.level`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Filters {
    pub current: String,
    pub configured: String,
}

/// A filter that cannot be set at run time.
#[derive(Debug, thiserror::Error)]
#[error("filter: {0}")]
pub(crate) struct BadFilter(String);

/// A filter that can be set at run time.
#[derive(Clone, Debug)]
pub(crate) struct Filter(String);

impl Filter {
    /// # Errors
    /// If `log.level` would not accept it, or it concerns the audit log.
    pub(crate) fn parse(text: &str) -> Result<Self, BadFilter> {
        let log = Log {
            level: text.to_owned(),
            ..Log::default()
        };
        let filter = log.filter().map_err(|error| match error {
            config::Error::Rule { rule, found, .. } => BadFilter(format!("{rule}, found {found}")),
            other => BadFilter(other.to_string()),
        })?;
        // A directive with fields is more specific than `AUDIT_ON`, and would override it.
        if filter.contains('[') {
            let text =
                "spans and fields cannot be selected at run time; expected levels and modules";
            return Err(BadFilter(text.to_owned()));
        }
        if names_audit(&filter) {
            let text = "the level of the audit log cannot be changed at run time";
            return Err(BadFilter(text.to_owned()));
        }
        Ok(Self(filter))
    }
}

/// The layer for a valid `log.level`.
pub(super) fn layer(configured: &str) -> Result<reload::Layer<EnvFilter, Registry>, ParseError> {
    let (layer, handle) = reload::Layer::new(of_configuration(configured)?);
    // A second start of logging fails in the caller.
    let _ = ACTIVE.set(Active {
        handle,
        configured: configured.to_owned(),
        current: Mutex::new(configured.to_owned()),
    });
    Ok(layer)
}

/// Empty if logging has not been started.
pub(crate) fn filters() -> Filters {
    ACTIVE.get().map_or_else(Filters::default, |active| {
        let current = active.current.lock();
        Filters {
            current: current.unwrap_or_else(PoisonError::into_inner).clone(),
            configured: active.configured.clone(),
        }
    })
}

/// Replaces the filter; `None` restores the configured one.
///
/// # Errors
/// If logging has not been started, or its library rejects the filter.
pub(crate) fn set_filter(filter: Option<&Filter>) -> Result<(), BadFilter> {
    let active = ACTIVE.get();
    let active = active.ok_or_else(|| BadFilter("logging has not been started".to_owned()))?;
    let (text, built) = match filter {
        Some(Filter(text)) => (text, build(text, AUDIT_ON)),
        None => (&active.configured, of_configuration(&active.configured)),
    };
    let built = built.map_err(|error| BadFilter(error.to_string()))?;
    let current = active.current.lock();
    let mut current = current.unwrap_or_else(PoisonError::into_inner);
    // Before the change, which may hide this line.
    tracing::info!(filter = text.as_str(), "changing the log filter");
    let reloaded = active.handle.reload(built);
    reloaded.map_err(|error| BadFilter(error.to_string()))?;
    current.clone_from(text);
    Ok(())
}

/// A level such as `warn` keeps the audit log; only `off` or a directive for `audit` disables it.
fn of_configuration(filter: &str) -> Result<EnvFilter, ParseError> {
    let is_explicit = filter.eq_ignore_ascii_case("off") || names_audit(filter);
    build(filter, if is_explicit { "" } else { AUDIT_ON })
}

fn names_audit(filter: &str) -> bool {
    let mut directives = filter.split(',');
    directives.any(|directive| directive.split(['=', '[']).next() == Some("audit"))
}

fn build(filter: &str, audit: &str) -> Result<EnvFilter, ParseError> {
    // openraft repeats at each try what this node says once; what is fatal in it `cluster::raft` reports.
    // krafka does the same for the errors of an integration.
    let quiet = ["openraft", "krafka"]
        .into_iter()
        .filter(|name| !filter.contains(name));
    let quiet: String = quiet.map(|name| format!(",{name}=off")).collect();
    EnvFilter::builder().parse(targets::filter_of_source(filter) + &quiet + audit)
}
