//! The standard `process_*` metrics of Prometheus client libraries.
//!
//! They are rendered at each scrape, outside the recorder, whose counters cannot hold fractions of a second.

use std::{fmt::Write, time::Duration};

use rustix::{
    param::{clock_ticks_per_second, page_size},
    process::{Resource, getrlimit},
};

use super::open_files;

/// Name, type and help text, in the order of [`write_metrics`].
pub const METRICS: [(&str, &str, &str); 7] = [
    (
        "process_cpu_seconds_total",
        "counter",
        "User and system CPU time",
    ),
    ("process_resident_memory_bytes", "gauge", "Resident memory"),
    ("process_virtual_memory_bytes", "gauge", "Virtual memory"),
    ("process_threads", "gauge", "Threads"),
    (
        "process_start_time_seconds",
        "gauge",
        "Start time of the process, in Unix time",
    ),
    ("process_open_fds", "gauge", "Open file descriptors"),
    ("process_max_fds", "gauge", "Limit of open file descriptors"),
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProcessUsage {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub threads: u64,
    /// Unix time.
    pub start_time_seconds: f64,
}

/// `None` without `/proc`.
pub fn usage() -> Option<ProcessUsage> {
    let system = std::fs::read_to_string("/proc/stat").ok()?;
    let boot = system
        .lines()
        .find_map(|line| line.strip_prefix("btime "))?;
    let stat = std::fs::read("/proc/self/stat").ok()?;
    let boot = Duration::from_secs(boot.parse().ok()?);
    parse_stat(&String::from_utf8_lossy(&stat), boot)
}

fn parse_stat(stat: &str, boot: Duration) -> Option<ProcessUsage> {
    // The second field is the program's name, which may contain spaces and parentheses.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    // Numbered as in proc_pid_stat(5).
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    let seconds = |ticks: u64| ticks as f64 / clock_ticks_per_second() as f64;
    Some(ProcessUsage {
        cpu_seconds: seconds(field(14)? + field(15)?),
        resident_bytes: field(24)? * page_size() as u64,
        virtual_bytes: field(23)?,
        threads: field(20)?,
        start_time_seconds: boot.as_secs_f64() + seconds(field(22)?),
    })
}

/// Appends the metrics that can be read, in Prometheus's text format.
pub fn write_metrics(text: &mut String) {
    let usage = usage();
    let values = [
        usage.map(|usage| usage.cpu_seconds),
        usage.map(|usage| usage.resident_bytes as f64),
        usage.map(|usage| usage.virtual_bytes as f64),
        usage.map(|usage| usage.threads as f64),
        usage.map(|usage| usage.start_time_seconds),
        open_files::count().ok().map(|open| open as f64),
        getrlimit(Resource::Nofile).current.map(|max| max as f64),
    ];
    for ((name, kind, help), value) in METRICS.into_iter().zip(values) {
        if let Some(value) = value {
            _ = writeln!(
                text,
                "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_name_may_contain_spaces_and_parentheses() {
        let stat =
            "7 (a) b (c) S 1 7 7 0 -1 4194304 90 0 0 0 150 50 0 0 20 0 12 0 300 8192000 400 0\n";
        let ticks = clock_ticks_per_second() as f64;
        let expected = ProcessUsage {
            cpu_seconds: 200.0 / ticks,
            resident_bytes: 400 * page_size() as u64,
            virtual_bytes: 8_192_000,
            threads: 12,
            start_time_seconds: 1000.0 + 300.0 / ticks,
        };
        assert_eq!(parse_stat(stat, Duration::from_secs(1000)), Some(expected));
    }
}
