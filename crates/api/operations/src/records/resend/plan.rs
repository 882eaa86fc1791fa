//! Decides the topic, the partition and the bytes with which a record is sent again.

use super::content::Content;
use super::keys::RecentKeys;
use super::origins::OriginId;
use super::{Refusal, Resend, Sender};
use crate::records::dead_letter::{DeadLetter, Origin};
use crate::records::select::{Selection, Source};
use crate::records::{READ_BYTES_MIN, Records};
use millstream_record::Columns;
use millstream_task::{Error, TopicView, partition_of};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Number of reads from origins that are kept, because neighbouring dead letters share them.
const CACHED_READS: usize = 4;
/// Number of targets whose checks are kept.
const CACHED_TARGETS: usize = 1_024;

/// A record to write.
pub struct Planned {
    /// Offset of the stored record.
    pub offset: i64,
    pub is_dead_letter: bool,
    /// Set for a dead letter that returns to its confirmed origin.
    pub origin: Option<OriginId>,
    /// Set if another dead letter of the same record was sent. This one is only marked as sent.
    pub is_duplicate: bool,
    pub topic: String,
    pub to: TopicPartition,
    pub content: Content,
}

pub struct Planner<'a> {
    log: &'a Records,
    /// Topic of the stored records.
    name: &'a str,
    request: &'a Resend,
    sender: &'a dyn Sender,
    /// Outcomes of the checks of targets, so that a refusal is audited once.
    targets: BTreeMap<String, Result<Arc<TopicView>, Error>>,
    reads: VecDeque<(TopicPartition, Arc<Columns>)>,
    recent_keys: RecentKeys,
}

impl<'a> Planner<'a> {
    /// # Errors
    /// The request names a target that the sender cannot write to.
    pub fn new(
        log: &'a Records,
        name: &'a str,
        request: &'a Resend,
        sender: &'a dyn Sender,
    ) -> Result<Self, Error> {
        let mut planner = Self {
            log,
            name,
            request,
            sender,
            targets: BTreeMap::new(),
            reads: VecDeque::new(),
            recent_keys: RecentKeys::default(),
        };
        if let Some(to) = &request.to {
            planner.target(to)?;
        }
        Ok(planner)
    }

    pub async fn plan(
        &mut self,
        from: TopicPartition,
        (records, at): (&Columns, usize),
        letter: Option<&DeadLetter>,
    ) -> Result<Planned, Refusal> {
        let request = self.request;
        let mut content = Content::of(records, at);
        let mut home = Some((self.name, from.partition.0));
        let mut name = request.to.as_deref().unwrap_or(self.name);
        if let Some(letter) = letter {
            if letter.queue().is_some() {
                let message = format!(
                    "the record is a message of a queue, and may be deleted there: `millstream queue redrive {}` sends the waiting messages back",
                    self.name.strip_prefix("queue.").unwrap_or("QUEUE")
                );
                return Err(Error::new(ErrorKind::Invalid, message).into());
            }
            content.headers.truncate(letter.own_headers);
            content.key = letter.own_key(records.keys.get(at)).map(<[u8]>::to_vec);
            let origin = letter.origin.as_ref();
            home = origin.map(|origin| (origin.topic.as_str(), origin.partition));
            if let (Some(rule), None, None) = (letter.rule(), &request.to, &request.edit) {
                return Err(Refusal::NeedsTarget(format!(
                    "at its origin the event would reach all rules again; `millstream rule redeliver {rule}` sends it to the failed target only"
                )));
            }
            match request.to {
                None => name = &self.confirm(letter, &content).await?.topic,
                Some(_) if letter.is_whole => {}
                Some(_) => content = self.restore(letter).await?,
            }
        }
        let topic = self.target(name)?;
        let key = content.key.clone();
        if let Some(edit) = &request.edit {
            edit.apply(&mut content, name, &self.log.lookup)?;
        }
        let kept = home.filter(|(home, index)| {
            *home == name && key == content.key && (0..topic.partitions).contains(index)
        });
        let index = match (kept, &content.key) {
            (Some((_, index)), Some(key)) => self.partition_of_key(&topic, key, index).await?,
            (Some((_, index)), None) => index,
            (None, Some(key)) => partition_of(key, topic.partitions),
            (None, None) => from.partition.0 % topic.partitions,
        };
        let origin = letter.and_then(|letter| letter.origin.as_ref());
        let confirmed = origin.filter(|_| request.to.is_none());
        Ok(Planned {
            offset: records.offsets[at],
            is_dead_letter: letter.is_some(),
            origin: confirmed.map(|origin| OriginId::new(origin, records, at)),
            is_duplicate: false,
            topic: name.to_owned(),
            to: TopicPartition::new(topic.id, PartitionIndex(index)),
            content,
        })
    }

    /// Returns the partition for a key that was in partition `old`. Clients hash keys differently,
    /// so the key moves only if its producer has moved it, as after partitions were added.
    async fn partition_of_key(
        &mut self,
        topic: &TopicView,
        key: &[u8],
        old: i32,
    ) -> Result<i32, Error> {
        let hashed = partition_of(key, topic.partitions);
        let new = TopicPartition::new(topic.id, PartitionIndex(hashed));
        let has_moved = hashed != old
            && self
                .recent_keys
                .contains(self.log, (topic, new), key)
                .await?;
        Ok(if has_moved { hashed } else { old })
    }

    /// Returns the origin of a dead letter if the record there is `content`.
    async fn confirm<'l>(
        &mut self,
        letter: &'l DeadLetter,
        content: &Content,
    ) -> Result<&'l Origin, Refusal> {
        let unconfirmed = |reason: String| Err(Refusal::NeedsTarget(reason));
        let Some(origin) = &letter.origin else {
            return unconfirmed(
                "the dead letter is the input of a source, not a record of a topic".into(),
            );
        };
        let topic = &origin.topic;
        match self.target(topic) {
            Err(error) if error.kind == ErrorKind::NotFound => {
                return unconfirmed(format!(
                    "the origin of the dead letter, topic {topic:?}, does not exist"
                ));
            }
            checked => checked?,
        };
        // With forged dead letters, the comparison would let this sender test guesses about records.
        if !self.sender.may_read(topic) && self.sender.may_write(self.name) {
            return unconfirmed(format!(
                "user {:?} may not read {topic:?}, so the origin of the dead letter can't be checked",
                self.sender.name()
            ));
        }
        match self.read(origin).await? {
            Some(original) if original == *content => Ok(origin),
            Some(_) if letter.is_whole => unconfirmed(format!(
                "the dead letter differs from its origin {origin}, so it may be forged"
            )),
            Some(_) => unconfirmed(format!(
                "the dead letter lacks its record, so its origin {origin} can't be checked"
            )),
            None => unconfirmed(format!(
                "the origin {origin} of the dead letter is deleted or has never existed, so it can't be checked"
            )),
        }
    }

    /// Returns the record of a dead letter that is not whole, from its origin.
    async fn restore(&mut self, letter: &DeadLetter) -> Result<Content, Error> {
        let lacks = |kind, why: String| {
            Error::new(kind, format!("the dead letter lacks its record, and {why}"))
        };
        let Some(origin) = &letter.origin else {
            return Err(lacks(ErrorKind::NotFound, "no topic has it".into()));
        };
        if !self.sender.may_read(&origin.topic) {
            let why = format!(
                "user {:?} may not read its origin {origin}",
                self.sender.name()
            );
            return Err(lacks(ErrorKind::Unauthorized, why));
        }
        let original = self.read(origin).await?;
        original.ok_or_else(|| {
            lacks(
                ErrorKind::NotFound,
                format!("its origin {origin} is deleted"),
            )
        })
    }

    fn target(&mut self, name: &str) -> Result<Arc<TopicView>, Error> {
        if let Some(known) = self.targets.get(name) {
            return known.clone();
        }
        if self.targets.len() >= CACHED_TARGETS {
            self.targets.clear();
        }
        let checked = self
            .sender
            .require_write(name)
            .and_then(|()| self.log.topics.check_writable(name))
            .and_then(|()| self.log.topic(name))
            .and_then(|topic| topic.check_not_replaced().map(|()| Arc::new(topic)));
        self.targets.insert(name.to_owned(), checked.clone());
        checked
    }

    /// Reads the record at an origin. Returns `None` if there is none that can be read.
    async fn read(&mut self, origin: &Origin) -> Result<Option<Content>, Error> {
        let topics = &self.log.topics;
        let topic = topics.topic(&origin.topic);
        let Some(from) =
            topic.and_then(|topic| crate::records::partition(&topic, origin.partition).ok())
        else {
            return Ok(None);
        };
        let find = |(partition, records): &(TopicPartition, Arc<Columns>)| {
            let at = records.offsets.binary_search(&origin.offset).ok()?;
            (*partition == from).then(|| Content::of(records, at))
        };
        if let Some(found) = self.reads.iter().find_map(find) {
            return Ok(Some(found));
        }
        let offset = Offset(origin.offset);
        let bounds = topics.bounds(from).await?;
        if !(bounds.log_start..bounds.high_watermark).contains(&offset) {
            return Ok(None);
        }
        let source = Source {
            topics: topics.clone(),
            name: origin.topic.clone(),
            selection: Selection::default(),
            read_bytes: READ_BYTES_MIN,
        };
        let records = match source.read(from, offset, bounds.high_watermark).await {
            Err(error) if error.kind == ErrorKind::Corrupt => return Ok(None),
            chunk => chunk?.records,
        };
        self.reads.truncate(CACHED_READS - 1);
        self.reads.push_front((from, records));
        Ok(self.reads.front().and_then(find))
    }
}
