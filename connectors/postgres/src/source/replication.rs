//! The stream of a replication slot, and the task that confirms its position.

use super::slot::{Lsn, Position, Slot};
use super::wire::{Failure, Reader, Socket, Wire};
use crate::connection::{CONNECT_LIMIT, Server};
use bytes::{BufMut, Bytes};
use futures::FutureExt;
use millstream_connect::OperatorError;
use millstream_connector_database::source::Committed;
use millstream_runtime::{Clock, Tasks};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, WriteHalf};

const ACTION: &str = "read the replication slot";
/// Interval of the status updates. Each asks for a keepalive with the end of the log.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Time without any message after which the connection counts as broken. A busy server answers
/// after half of `wal_sender_timeout`.
const SILENCE_MAX: Duration = Duration::from_secs(90);
/// Pause when the socket is drained. The server writes each message on its own, and a read for each
/// would cost more than its decoding.
const READ_PAUSE: Duration = Duration::from_millis(1);
/// Time to wait until the server has released the slot.
const CLOSE_LIMIT: Duration = Duration::from_secs(1);

pub(super) struct Replication {
    server: Server,
    reader: Reader,
    tasks: Tasks,
    /// Time spent waiting since the last bytes arrived.
    silence: Duration,
}

impl Replication {
    /// Starts to stream the transactions that commit at or after `start`.
    pub async fn start(
        mut wire: Wire,
        slot: &Slot,
        start: Lsn,
        committed: Committed,
    ) -> Result<Self, OperatorError> {
        let server = &slot.server;
        let name = &slot.name;
        let publication = &slot.publication;
        let command = format!(
            "START_REPLICATION SLOT {name} LOGICAL {start} (proto_version '1', publication_names '{publication}', messages 'true')"
        );
        let started = server
            .limited(CONNECT_LIMIT, ACTION, wire.query(&command))
            .await?;
        started.map_err(|failure| failure.explain(server, ACTION))?;
        let tasks = server.runtime.tasks.child();
        let status = send_status(
            wire.writer,
            server.runtime.clock.clone(),
            committed,
            tasks.clone(),
        );
        // The reader reports a broken connection.
        tasks.spawn("postgres-status", status.map(drop));
        Ok(Self {
            server: server.clone(),
            reader: wire.reader,
            tasks,
            silence: Duration::ZERO,
        })
    }

    /// Returns the content of the next `CopyData`, if it has arrived.
    pub fn buffered(&mut self) -> Result<Option<Bytes>, OperatorError> {
        loop {
            match self
                .reader
                .buffered()
                .map_err(|failure| self.explain(failure))?
            {
                None => return Ok(None),
                Some((b'd', content)) => return Ok(Some(content)),
                Some((b'c' | b'C', _)) => {
                    return Err(self.explain(io::Error::other("the server shuts down").into()));
                }
                Some(_) => {}
            }
        }
    }

    /// Waits for more bytes. Returns whether they arrived within `wait`.
    pub async fn fill(&mut self, wait: Duration) -> Result<bool, OperatorError> {
        let clock = &self.server.runtime.clock;
        let mut filled = self.reader.fill().now_or_never();
        if filled.is_none() && !wait.is_zero() {
            clock.sleep(READ_PAUSE).await;
            filled = tokio::select! {
                biased;
                filled = self.reader.fill() => Some(filled),
                () = clock.sleep(wait) => None,
            };
        }
        match filled {
            Some(Ok(())) => self.silence = Duration::ZERO,
            Some(Err(error)) => return Err(self.explain(error.into())),
            None if self.silence > SILENCE_MAX => {
                return Err(self.server.timeout(ACTION, SILENCE_MAX));
            }
            None => self.silence += wait,
        }
        Ok(filled.is_some())
    }

    /// Ends the stream, and waits briefly until the server has closed the connection.
    pub async fn close(&mut self) {
        self.tasks.stop();
        let drain = async {
            while self.reader.fill().await.is_ok() {
                while let Ok(Some(_)) = self.reader.buffered() {}
            }
        };
        drop(self.server.limited(CLOSE_LIMIT, ACTION, drain).await);
    }

    fn explain(&self, failure: Failure) -> OperatorError {
        failure.explain(&self.server, ACTION)
    }
}

impl Drop for Replication {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

/// Sends status updates, also while the reader waits for the log. They confirm only the position
/// whose records are durable, because the server then removes the WAL before it.
async fn send_status(
    mut writer: WriteHalf<Box<dyn Socket>>,
    clock: Arc<dyn Clock>,
    committed: Committed,
    tasks: Tasks,
) -> io::Result<()> {
    let shutdown = tasks.shutdown();
    loop {
        let lsn = committed
            .get()
            .map_or(0, |position: Position| position.lsn.0);
        let mut message = b"d\0\0\0\x26r".to_vec();
        // Written, flushed and applied; then the time, and the request for a reply.
        (0..3).for_each(|_| message.put_u64(lsn));
        message.put_i64((clock.now().0 - super::pgoutput::EPOCH_MS) * 1000);
        message.put_u8(1);
        let is_last = shutdown.is_requested();
        if is_last {
            message.put_slice(b"X\0\0\0\x04");
        }
        writer.write_all(&message).await?;
        writer.flush().await?;
        if is_last {
            return Ok(());
        }
        tokio::select! {
            () = clock.sleep(STATUS_INTERVAL) => {}
            () = shutdown.requested() => {}
        }
    }
}
