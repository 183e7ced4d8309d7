//! The scenarios. Each returns one JSON object.

mod connect;
mod context;
mod drain;
mod idle;
mod topics;
mod traffic;

pub use connect::*;
pub use context::*;
pub use drain::*;
pub use idle::*;
pub use topics::*;
pub use traffic::*;

use crate::args::{fill, Args};
use crate::codec::{Protocol, THREE_PROPERTIES};
use crate::counters::Counters;
use crate::engine::*;
use crate::hist::Hist;
use crate::procfs;
use crate::written::Written;
use rustls::ClientConfig;
use serde_json::{json, Map, Value};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const KNOWN: &[&str] = &[
    "addr", "sub-addr", "broker-pid", "n", "qos", "sub-qos", "size", "window", "secs", "warmup", "drain", "threads",
    "user", "password", "sub-user", "sub-password", "client-id", "topic", "sub-topic", "filter", "keepalive", "src",
    "src-count", "certificate", "key", "concurrency", "hold", "settle", "messages", "pubs", "timeout", "steps", "per-packet", "sub-window",
    "probe-secs", "probe-window", "probe-pause", "rate", "run", "label", "connect-timeout",
    "every", "patience", "ws", "mqtt", "members", "tick", "subs", "clients", "period", "linger", "metrics", "counters",
];
