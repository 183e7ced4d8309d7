//! How much the Prometheus counters of each process of a broker grow during a run.

use serde_json::{json, Map, Value};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

pub struct Counters {
    addresses: Vec<String>,
    names: Vec<String>,
    before: Vec<BTreeMap<String, f64>>,
}

impl Counters {
    /// Costs the broker CPU time, so it belongs outside the measured time.
    pub fn read(addresses: Vec<String>, names: Vec<String>) -> Result<Counters, String> {
        let series = |address: &String| {
            let text = scrape(address).map_err(|e| format!("--metrics {address}: {e}"))?;
            let samples = text.lines().filter_map(|line| line.rsplit_once(' '));
            let wanted = samples.filter(|(series, _)| names.iter().any(|name| series.split('{').next() == Some(name)));
            Ok(wanted.filter_map(|(series, value)| Some((series.to_string(), value.parse().ok()?))).collect())
        };
        let before = addresses.iter().map(series).collect::<Result<_, String>>()?;
        Ok(Counters { addresses, names, before })
    }

    /// The result field for the time since `self` was read; none without addresses.
    pub fn since(self) -> Result<Map<String, Value>, String> {
        let now = Counters::read(self.addresses, self.names)?.before;
        let growth = now.iter().zip(&self.before).map(|(now, before)| {
            let series = now.iter().map(|(series, value)| (series.clone(), json!(value - before.get(series).unwrap_or(&0.0))));
            Value::Object(series.collect())
        });
        Ok((!now.is_empty()).then(|| ("node_counters".into(), growth.collect())).into_iter().collect())
    }
}

fn scrape(address: &str) -> io::Result<String> {
    let (mut socket, mut text) = (TcpStream::connect(address)?, String::new());
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    socket.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    socket.read_to_string(&mut text)?;
    match text.split_whitespace().nth(1) {
        Some("200") => Ok(text),
        _ => Err(io::Error::other(format!("expected status 200, got {:?}", text.lines().next().unwrap_or_default()))),
    }
}
