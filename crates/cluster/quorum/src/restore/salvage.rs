//! Reads a damaged metadata log: finds the damage, and keeps every decision that can still be
//! applied.
//!
//! ```text
//! entries     1 2 3 [damaged: 4 5] 6 7 8         6 changes a topic that 5 created
//! salvaged    1 2 3  blank blank  blank 7 8
//! ```

use crate::Error;
use crate::log::entry_codec::{Body, decode_format};
use crate::log::frame::{FRAME_HEAD_LEN, HEADER_LEN, body_at, format_of, read_header};
use crate::log::hard_state::CleanEnd;
use crate::log::recovery::{MAGIC, has_torn_header};
use crate::log::state_machine::controller_epoch;
use crate::raft_types::{Entry, Payload, log_id};
use bytes::Bytes;
use millstream_metadata::{Image, Record};
use openraft::entry::RaftEntry;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Damaged part of a metadata file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetadataDamage {
    pub path: PathBuf,
    /// Position of the first damaged byte.
    pub position: u64,
    /// Number of damaged bytes.
    pub bytes: u64,
    pub problem: String,
}

/// Readable content of the log files.
#[derive(Debug, Default)]
pub(crate) struct Scanned {
    pub(crate) damages: Vec<MetadataDamage>,
    pub(crate) entries: BTreeMap<u64, Entry>,
}

/// A file of the log, for [`Scanned::read`].
pub(crate) struct File<'a> {
    pub(crate) path: &'a Path,
    pub(crate) number: u64,
    pub(crate) content: &'a Bytes,
    /// End of the log at a clean shutdown, for the last file. `None` if the last shutdown was not
    /// clean.
    pub(crate) clean_end: Option<CleanEnd>,
    pub(crate) is_last: bool,
}

impl File<'_> {
    fn damage(&self, position: usize, end: usize, problem: &str) -> MetadataDamage {
        let position = position as u64;
        let end = end as u64;
        let bytes = end.saturating_sub(position);
        MetadataDamage {
            path: self.path.to_owned(),
            position,
            bytes,
            problem: problem.to_owned(),
        }
    }
}

impl Scanned {
    /// Reads the next file of the log.
    pub(crate) fn read(&mut self, file: &File<'_>) -> Result<(), Error> {
        if file.is_last && file.clean_end.is_none() && has_torn_header(file.path, file.content) {
            return Ok(());
        }
        match read_header(file.path, file.content, MAGIC) {
            Ok(number) if number == file.number => {}
            Ok(_) => self.damages.push(file.damage(
                0,
                HEADER_LEN,
                "its header has the number of another file",
            )),
            Err(Error::Corrupt { reason, .. }) => {
                self.damages.push(file.damage(0, HEADER_LEN, &reason))
            }
            Err(error) => return Err(error),
        }
        let decode = |body: &[u8]| decode_format(format_of(file.content), body);
        let mut position = HEADER_LEN;
        while position < file.content.len() {
            if let Some(body) = body_at(file.content, position) {
                let corrupt = |reason: String| Error::Corrupt {
                    path: file.path.to_owned(),
                    position: position as u64,
                    reason,
                };
                // The checksum is right, so a newer version may have written this.
                self.take(decode(&body).map_err(|error| corrupt(error.to_string()))?);
                position += FRAME_HEAD_LEN + body.len();
                continue;
            }
            let is_frame =
                |at: &usize| body_at(file.content, *at).is_some_and(|body| decode(&body).is_ok());
            let next = (position + 1..file.content.len()).find(is_frame);
            let end = next.unwrap_or(file.content.len());
            // A crash leaves an unfinished write at the end, which the next start removes.
            if next.is_some() || !file.is_last || file.clean_end.is_some() {
                self.damages
                    .push(file.damage(position, end, "a decision can't be read"));
            }
            position = end;
        }
        self.check_end(file);
        Ok(())
    }

    fn check_end(&mut self, file: &File<'_>) {
        let Some(clean) = file.clean_end.filter(|_| file.is_last) else {
            return;
        };
        let len = file.content.len();
        let expected = usize::try_from(clean.len).unwrap_or(usize::MAX);
        if clean.file != file.number || expected != len {
            let problem = format!(
                "the log was closed at byte {} of file {}, but ends here",
                clean.len, clean.file
            );
            self.damages
                .push(file.damage(len, expected.max(len), &problem));
        }
    }

    fn take(&mut self, body: Body) {
        match body {
            Body::Truncate { kept } => self.entries.retain(|index, _| Some(*index) <= kept),
            Body::Entries { entries, .. } => {
                for entry in entries {
                    // A later entry replaces everything from its index on.
                    drop(self.entries.split_off(&entry.log_id.index));
                    self.entries.insert(entry.log_id.index, entry);
                }
            }
        }
    }
}

/// Log without gaps, and the metadata after its last entry.
pub(crate) struct Salvaged {
    pub(crate) entries: Vec<Entry>,
    pub(crate) image: Image,
    /// Indexes of unreadable entries, which are blank now.
    pub(crate) unreadable: Vec<u64>,
    /// Readable entries that depend on unreadable ones. They are blank now.
    pub(crate) dependent: Vec<u64>,
}

impl Salvaged {
    /// Fills gaps after `first`, and blanks every entry that cannot be applied to `image`, the
    /// metadata before `first`. `term` is the term of the entry before `first`.
    pub(crate) fn of(
        entries: BTreeMap<u64, Entry>,
        (first, mut term): (u64, u64),
        image: Image,
    ) -> Self {
        let mut salvaged = Self {
            entries: Vec::new(),
            image,
            unreadable: Vec::new(),
            dependent: Vec::new(),
        };
        let mut next = first;
        for (index, entry) in entries.into_iter().filter(|(index, _)| *index >= first) {
            salvaged.unreadable.extend(next..index);
            salvaged
                .entries
                .extend((next..index).map(|gap| Entry::new(log_id(term, gap), Payload::Blank)));
            (next, term) = (index + 1, entry.log_id.leader_id.term);
            if salvaged.applies(&entry) {
                salvaged.entries.push(entry);
            } else {
                salvaged.dependent.push(index);
                salvaged
                    .entries
                    .push(Entry::new(entry.log_id, Payload::Blank));
            }
        }
        salvaged
    }

    /// Applies an entry to the image as the state machine does. Returns whether that is possible.
    fn applies(&mut self, entry: &Entry) -> bool {
        let term = entry.log_id.leader_id.term;
        let mut next = self.image.clone();
        // The state machine ignores repeated records of the same controller.
        if next
            .replay(&Record::Controller {
                epoch: controller_epoch(term),
            })
            .is_err()
        {
            return false;
        }
        if let Payload::Normal(proposal) = &entry.payload
            && proposal.term == term
            && next.replay_all(proposal.records.iter()).is_err()
        {
            return false;
        }
        self.image = next;
        true
    }
}
