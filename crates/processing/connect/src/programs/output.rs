//! The output of a run, with its limits.

use crate::Error;
use crate::host::read_small_file;
use millstream_runtime::{Clock, Tasks};
use millstream_secret::drop_partial_word;
use millstream_types::ErrorKind;
use std::collections::VecDeque;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::oneshot;

/// Limit of a line of the standard output, and of a file that is read back.
const LINE_BYTES_MAX: usize = 16 << 20;
const PIPE_BYTES: usize = 64 << 10;
const SILENCE_MAX: Duration = Duration::from_hours(1);
const LOG_BYTES_MAX: usize = 2 << 10;
const QUEUED_LOGS_MAX: usize = 512;
/// Pause after each [`QUEUED_LOGS_MAX`] logs, so that a flood cannot occupy a thread of the node.
const LOG_PAUSE: Duration = Duration::from_millis(10);
const LAST_LOGS_MAX: usize = 10;

/// One event of a run. No secret in it is masked yet.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// A line of the standard output, without its line break. A last line that lacks the break
    /// counts only after exit code 0.
    Line(Vec<u8>),
    /// A line of the standard error, or its beginning.
    Log(String),
    /// The last event. No process of the run is left.
    Exit(Exit),
}

/// End of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    /// Exit code, or `None` after a signal.
    pub code: Option<i32>,
    /// Last lines of the standard error.
    pub last_logs: Vec<String>,
}

/// A run. Dropping it kills its processes and removes its folder.
pub struct Program {
    name: String,
    clock: Arc<dyn Clock>,
    /// Each pipe is `None` after its end.
    stdout: Option<BufReader<Box<dyn AsyncRead + Send + Sync + Unpin>>>,
    logs: Option<broadcast::Receiver<String>>,
    /// The unfinished line of the standard output.
    line: Vec<u8>,
    last_logs: VecDeque<String>,
    /// Start of the current wait for output, and the length of `line` at that time.
    silence: Option<(Duration, usize)>,
    ending: Ending,
    outcome: Option<Result<Option<i32>, Error>>,
}

/// The link of a [`Program`] to its supervisor.
pub(super) struct Ending {
    /// Stopping them ends the run.
    pub(super) tasks: Tasks,
    pub(super) folder: PathBuf,
    /// The exit code. The channel closes without it if the guard dies or the node stops.
    pub(super) ended: oneshot::Receiver<Result<Option<i32>, Error>>,
}

impl Exit {
    /// Returns whether the exit code is 0.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.code == Some(0)
    }
}

impl fmt::Display for Exit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Some(code) => write!(formatter, "exit code {code}")?,
            None => formatter.write_str("a signal")?,
        }
        if self.last_logs.is_empty() {
            return Ok(());
        }
        write!(formatter, ": {}", self.last_logs.join("\n"))
    }
}

impl Program {
    pub(super) fn new(
        name: String,
        clock: Arc<dyn Clock>,
        stdout: Box<dyn AsyncRead + Send + Sync + Unpin>,
        logs: broadcast::Receiver<String>,
        ending: Ending,
    ) -> Self {
        Self {
            name,
            clock,
            stdout: Some(BufReader::with_capacity(PIPE_BYTES, stdout)),
            logs: Some(logs),
            line: Vec::new(),
            last_logs: VecDeque::new(),
            silence: None,
            ending,
            outcome: None,
        }
    }

    /// Returns the next event, and repeats the last one. Cancel-safe.
    ///
    /// # Errors
    /// A line is too long, the program was silent for an hour, or the node has ended the run.
    pub async fn next(&mut self) -> Result<Output, Error> {
        while self.stdout.is_some() || self.logs.is_some() || self.outcome.is_none() {
            if let Some(output) = self.advance().await? {
                self.silence = None;
                return Ok(output);
            }
        }
        let code = self.outcome.clone().unwrap_or(Ok(None))?;
        if code == Some(0) && !self.line.is_empty() {
            return Ok(Output::Line(std::mem::take(&mut self.line)));
        }
        let last_logs = self.last_logs.iter().cloned().collect();
        Ok(Output::Exit(Exit { code, last_logs }))
    }

    /// Reads a file of the private folder, during the run or after it.
    ///
    /// # Errors
    /// The program has removed the file, or has made it too large.
    pub async fn read_file(&self, name: &str) -> Result<Vec<u8>, Error> {
        let path = self.ending.folder.join(name);
        read_small_file(&path, LINE_BYTES_MAX)
            .await
            .map_err(|error| {
                let problem = format!("has left no readable {name} ({error})");
                self.error(ErrorKind::Unavailable, &problem)
            })
    }

    /// Waits for progress of a pipe or the supervisor.
    async fn advance(&mut self) -> Result<Option<Output>, Error> {
        let now = self.clock.elapsed();
        let (since, line_len) = *self.silence.get_or_insert((now, self.line.len()));
        let time_left = (since + SILENCE_MAX).saturating_sub(now);
        let room = (LINE_BYTES_MAX + 1).saturating_sub(self.line.len()) as u64;
        let Self {
            logs, stdout, line, ..
        } = self;
        let read = async {
            let mut limited = stdout.as_mut()?.take(room);
            Some(limited.read_until(b'\n', line).await)
        };
        tokio::select! {
            biased;
            Some(log) = async { Some(logs.as_mut()?.recv().await) } => Ok(self.log(log)),
            Some(read) = read => self.line(read),
            outcome = &mut self.ending.ended, if self.outcome.is_none() => {
                let problem = "was killed, because its guard process has died or the node stops";
                let outcome = outcome.unwrap_or_else(|_| Err(self.error(ErrorKind::Unavailable, problem)));
                self.outcome = Some(outcome);
                Ok(None)
            }
            () = async { self.clock.sleep(time_left).await } => {
                // After backpressure, the pipe can have had only a part of a long line.
                if self.line.len() > line_len {
                    self.silence = None;
                    return Ok(None);
                }
                let problem = "printed nothing for an hour and was killed: check the system that it reads";
                Err(self.error(ErrorKind::Timeout, problem))
            }
        }
    }

    fn log(&mut self, received: Result<String, RecvError>) -> Option<Output> {
        match received {
            Ok(log) => {
                if self.last_logs.len() == LAST_LOGS_MAX {
                    self.last_logs.pop_front();
                }
                self.last_logs.push_back(log.clone());
                Some(Output::Log(log))
            }
            Err(RecvError::Lagged(count)) => Some(Output::Log(format!("({count} lines left out)"))),
            Err(RecvError::Closed) => {
                self.logs = None;
                None
            }
        }
    }

    fn line(&mut self, read: std::io::Result<usize>) -> Result<Option<Output>, Error> {
        if let Err(error) = read {
            return Err(self.error(ErrorKind::Unavailable, &format!("cannot be read: {error}")));
        }
        if self.line.pop_if(|last| *last == b'\n').is_some() {
            return Ok(Some(Output::Line(std::mem::take(&mut self.line))));
        }
        if self.line.len() > LINE_BYTES_MAX {
            let problem = format!(
                "printed a line of more than {LINE_BYTES_MAX} bytes: leave out its stream, or the large field in the program's settings"
            );
            return Err(self.error(ErrorKind::Invalid, &problem));
        }
        self.stdout = None;
        Ok(None)
    }

    fn error(&self, kind: ErrorKind, problem: &str) -> Error {
        Error::external(kind, format!("program {:?} {problem}", self.name))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.ending.tasks.stop();
    }
}

/// Drains the standard error in a task, so that a program never waits for its reader there.
pub(super) fn forward_logs(
    stderr: impl AsyncRead + Send + Unpin + 'static,
    clock: Arc<dyn Clock>,
    tasks: &Tasks,
) -> broadcast::Receiver<String> {
    let (sender, receiver) = broadcast::channel(QUEUED_LOGS_MAX);
    let mut stderr = BufReader::new(stderr).take(0);
    tasks.spawn_until_stopped("logs of a program", async move {
        let mut is_rest = false;
        for count in 1_usize.. {
            let mut bytes = Vec::new();
            stderr.set_limit(LOG_BYTES_MAX as u64);
            if stderr.read_until(b'\n', &mut bytes).await.unwrap_or(0) == 0 {
                return;
            }
            let is_cut = bytes.len() == LOG_BYTES_MAX && !bytes.ends_with(b"\n");
            let text = String::from_utf8_lossy(&bytes);
            let log = if is_cut {
                drop_partial_word(&text)
            } else {
                text.trim_end()
            };
            if !is_rest && !log.is_empty() {
                // The run ends when the receiver is gone.
                let _ = sender.send(log.to_owned());
            }
            is_rest = is_cut;
            if count.is_multiple_of(QUEUED_LOGS_MAX) {
                clock.sleep(LOG_PAUSE).await;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SimClock;
    use tokio::io::AsyncWriteExt;

    #[tokio::test(start_paused = true)]
    async fn only_an_hour_without_bytes_ends_a_run() {
        let clock: Arc<dyn Clock> = Arc::new(SimClock::new());
        let (mut pipe, stdout) = tokio::io::duplex(PIPE_BYTES);
        let (logs, received) = broadcast::channel(1);
        let (_end, ended) = oneshot::channel();
        let ending = Ending {
            tasks: Tasks::new(),
            folder: PathBuf::new(),
            ended,
        };
        let mut program = Program::new(
            "p".into(),
            clock.clone(),
            Box::new(stdout),
            received,
            ending,
        );
        let almost = SILENCE_MAX - Duration::from_secs(1);
        assert!(tokio::time::timeout(almost, program.next()).await.is_err());
        logs.send("waiting".to_owned()).unwrap();
        assert_eq!(program.next().await, Ok(Output::Log("waiting".into())));
        assert!(tokio::time::timeout(almost, program.next()).await.is_err());

        // The reader is slow, while a part of a line waits in the pipe.
        pipe.write_all(b"half").await.unwrap();
        clock.sleep(SILENCE_MAX * 2).await;
        assert!(tokio::time::timeout(almost, program.next()).await.is_err());

        let before = clock.elapsed();
        assert_eq!(program.next().await.unwrap_err().kind(), ErrorKind::Timeout);
        assert!(clock.elapsed() - before < Duration::from_secs(2));
    }
}
