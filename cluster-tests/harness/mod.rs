//! Runs real `mainstay` processes and watches what they promise: clusters, clients, a cutting proxy, a ledger.
//!
//! Used by `cluster-tests/tests`; the listener's unit tests use its MQTT client and ports. It speaks to the broker only through
//! its addresses (command line, sockets, MQTT, signals), so that it tests the binary as it is shipped. It never leaves a
//! process behind: whatever it started ends when the value that owns it is dropped, also by a panic.

mod balanced;
mod binary;
mod client;
mod cluster;
mod connect;
mod connection;
mod dev_file;
mod durability;
mod excess_clients;
mod http;
mod latency;
mod ledger;
mod linear;
#[cfg(test)]
mod linear_test;
mod load;
mod logs;
mod manual;
mod mqtt5;
mod nodes;
mod owner;
mod ports;
mod process;
mod proxy;
mod races;
mod retained;
mod served;
mod session;
mod single;
mod slow_syncs;
mod small_disk;
mod small_memory;
mod stall;
mod surroundings;
mod temporary;
mod test_run;
mod tools;
mod traffic;
mod visitor;
mod wanderers;
mod wills;

pub use balanced::{BalancedAccount, BalancedClients};
pub use binary::{mainstay, released_mainstay, shiftable_mainstay};
pub use client::{Client, Received};
pub use cluster::{DevCluster, Member, Status};
pub use connect::{ConnectError, Connecting, Login};
pub use connection::{Connection, STEP_TIMEOUT, publish_packet, subscribe_packet};
pub use dev_file::DevFile;
pub use durability::{Call, Trace};
pub use excess_clients::ExcessClients;
pub use http::{Answer, HTTP2_PREFACE, counters, get as http_get, metric};
pub use latency::Latencies;
pub use ledger::{Counts, Ledger, MessageId, PublisherId, SubscriberId, Violation};
pub use linear::{Operation, Register, check as check_linearizable};
pub use load::{Load, Publisher, Subscriber};
pub use logs::{tail, unexpected_lines};
pub use manual::ManualCommands;
pub use mqtt5::{Client5, Message5};
pub use nodes::Nodes;
pub use ports::free_base;
pub use process::{Ended, Process};
pub use proxy::{Proxy, Wire};
pub use races::Races;
pub use retained::Retained;
pub use served::ServedCluster;
pub use single::SingleNode;
pub use slow_syncs::SlowSyncs;
pub use small_disk::{Filled, SmallDisk};
pub use small_memory::SmallMemory;
pub use stall::{Stall, Watch};
pub use surroundings::Surroundings;
pub use temporary::Temporary;
pub use test_run::{long, run_test, time_limit, timing_scale, until, with_long_timeouts};
pub use tools::{Tool, mosquitto_pub, mosquitto_sub};
pub use traffic::{Account, Traffic};
pub use visitor::{Mark, Publishing, Visitor};
pub use wanderers::{Settled, Wanderers};
pub use wills::Wills;
