//! Runs the writer and the janitor as one task of the Raft simulation, in place of their threads.

use tokio::sync::mpsc;

use super::writer::{Command, Writer};
use crate::runtime::simulated;

/// As `Writer::run`. Time passes between accepting a batch and writing it, as during the sync of a real disk; the simulated
/// disk can also crash between the write and the sync.
pub(super) async fn run(mut writer: Writer, mut queue: mpsc::Receiver<Command>) {
    let mut batch = Vec::new();
    while let Some(first) = queue.recv().await {
        writer.gather(first, &mut queue, &mut batch);
        if batch.is_empty() {
            continue;
        }
        let took = writer.folder.simulated_sync_time();
        tokio::time::sleep(took).await;
        if let Err(error) = writer.write(&mut batch) {
            return writer.stop(&error, batch, &mut queue);
        }
        writer.shared.lock().last_sync.took = took;
        if simulated::random().is_some_and(|random| random % 4 == 0) {
            writer.janitor.step();
        }
    }
    writer.close(&mut queue);
}
