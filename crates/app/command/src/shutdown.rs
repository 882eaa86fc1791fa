//! Signals that end a command.

use crate::Error;
use tokio::signal::unix::{SignalKind, signal};

/// Handles Ctrl-C and SIGTERM from here on. The future returns at the first of them.
pub fn shutdown_signal() -> Result<impl Future<Output = ()>, Error> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
