//! What lies between a connection's socket and its MQTT: TLS, WebSocket, or one on the other.
//!
//! Bytes only; the driver reads and writes the socket. A connection without layers has none of this.

use mainstay_core::shard::OutBuf;

use crate::{
    mqtt::{
        shards::scratch::Scratch,
        websocket::{self, End},
    },
    runtime::tls::{self, Progress, RecordError},
};

/// Plain bytes encrypted at once: the socket takes so much in one write as a rule, and what it does not take is
/// held in memory twice.
const LOT: usize = 32 * 1024;
/// Of a lot, for the head of its WebSocket frame, so that both fit the same number of records.
const HEAD: usize = 16;

/// The layers, and one lot that has not left as a whole.
#[derive(Debug)]
pub(super) struct Layers {
    tls: Option<tls::TlsSession>,
    // Boxed: connections with TLS alone must not pay for it.
    websocket: Option<Box<websocket::Session>>,
    /// What is to be written as it is; empty, without memory, when all has left.
    pub(super) pending: Vec<u8>,
    /// So many bytes of `pending` have left.
    pub(super) at: usize,
    /// Bytes of MQTT in the lot. They leave core's buffer only when the lot has left: its bounds count them.
    pub(super) lot: usize,
}

impl Layers {
    /// None for bare MQTT.
    pub(super) fn new(
        tls: Option<tls::TlsSession>,
        websocket: Option<Box<websocket::Session>>,
    ) -> Option<Box<Self>> {
        (tls.is_some() || websocket.is_some()).then(|| {
            Box::new(Self {
                tls,
                websocket,
                pending: Vec::new(),
                at: 0,
                lot: 0,
            })
        })
    }

    /// Takes in what was read: MQTT is appended to `plain`, which is empty.
    pub(super) fn receive(
        &mut self,
        incoming: &mut [u8],
        plain: &mut Vec<u8>,
    ) -> Result<Progress, RecordError> {
        let mut progress = if let Some(tls) = &mut self.tls {
            tls.receive(incoming, plain, &mut self.pending)?
        } else {
            plain.extend_from_slice(incoming);
            Progress {
                consumed: incoming.len(),
                closed: false,
            }
        };
        if let Some(websocket) = &mut self.websocket {
            let length = websocket.receive(plain);
            plain.truncate(length);
            progress.closed |= websocket.end().is_some();
        }
        Ok(progress)
    }

    /// Why the client's side is over, if a layer says so.
    pub(super) fn end(&self) -> Option<&End> {
        self.websocket.as_ref()?.end()
    }

    /// Whether there is something to send beside core's output.
    pub(super) fn has_pending(&self) -> bool {
        let websocket = self.websocket.as_ref();
        !self.pending.is_empty() || websocket.is_some_and(|websocket| websocket.owes_pong())
    }

    /// Puts the next lot of core's output into `scratch.cipher` as it is to be written; false if there is nothing.
    pub(super) fn send(
        &mut self,
        output: &OutBuf,
        scratch: &mut Scratch,
    ) -> Result<bool, RecordError> {
        let Scratch { plain, cipher, .. } = scratch;
        plain.clear();
        cipher.clear();
        let mut lot = output.len().min(LOT);
        if let Some(websocket) = &mut self.websocket {
            websocket.send_pong(plain);
            lot = lot.min(LOT - HEAD - plain.len());
            if lot > 0 {
                websocket.send_head(lot, plain);
            }
        }
        let end = plain.len() + lot;
        for chunk in output.chunks() {
            let room = end - plain.len();
            plain.extend_from_slice(&chunk[..chunk.len().min(room)]);
            if plain.len() == end {
                break;
            }
        }
        if plain.is_empty() {
            return Ok(false);
        }
        match &mut self.tls {
            Some(tls) => tls.send(plain, cipher)?,
            None => std::mem::swap(plain, cipher),
        }
        self.lot = lot;
        Ok(true)
    }

    /// The last bytes of a connection: MQTT, if there is any left, and each layer's own end.
    pub(super) fn send_end(&mut self, mqtt: &[u8]) -> Vec<u8> {
        let mut bytes = mqtt.to_vec();
        if let Some(websocket) = &self.websocket {
            bytes.clear();
            websocket.send_last(mqtt, &mut bytes);
        }
        if let Some(tls) = &mut self.tls {
            let mut records = Vec::new();
            // A connection that is about to be closed anyway is closed without them.
            if bytes.is_empty() || tls.send(&bytes, &mut records).is_ok() {
                tls.send_end(&mut records);
            }
            return records;
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_without_websocket_does_not_pay_for_it() {
        // The allocator's classes: 56 bytes, as many as TLS alone needs, take 64 too.
        assert!(size_of::<Layers>() <= 64, "{} bytes", size_of::<Layers>());
    }
}
