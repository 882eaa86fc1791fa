//! The offsets at which a view began to read. A view that replaces it starts there too, so that its
//! results cover the same records. If the log has deleted them, it backfills from the input's
//! Iceberg table.

use crate::{Error, StreamSpec};
use millstream_task::{Host, StartAt, Starts};
use millstream_types::Offset;

impl StreamSpec {
    /// Takes over the starts of the view `old`, which this one replaces.
    pub fn inherit_starts(&mut self, old: Option<&Self>) {
        if let Some((view, old)) = self
            .view
            .as_mut()
            .zip(old.and_then(|old| old.view.as_ref()))
        {
            view.starts.clone_from(&old.starts);
            view.is_replacement = true;
        }
    }

    /// Records the starts of a new computation, and returns notices of the rows before them.
    ///
    /// # Errors
    /// An input or its history cannot be read.
    pub async fn choose_starts(
        &mut self,
        old: Option<&Self>,
        host: &Host,
    ) -> Result<Vec<String>, Error> {
        let was_read = |input: &String| old.is_some_and(|old| old.inputs().contains(input));
        let mut starts = self.starts(false);
        starts
            .inputs
            .retain(|input, is_whole| *is_whole || was_read(input));
        let backfill = host.backfill(starts);
        let mut notices = Vec::new();
        let inputs = self
            .inputs()
            .iter()
            .filter(|_| self.start_at == StartAt::Earliest);
        let inputs = Vec::from_iter(inputs.filter_map(|name| backfill.topics.topic(name)));
        for topic in inputs {
            let mut offsets = Vec::new();
            let mut notice = None;
            for partition in topic.topic_partitions() {
                let mut start = backfill.earliest(partition).await?;
                if notice.is_none() {
                    notice = backfill.older_rows(&topic.name, partition, start).await?;
                }
                if backfill.starts.are_required && was_read(&topic.name) {
                    let beginning = topic.beginning.offset(partition.partition);
                    start = start.min(backfill.starts.offset(partition, beginning));
                }
                offsets.push(start);
            }
            notices.extend(notice);
            if let Some(view) = &mut self.view {
                view.starts.insert(topic.id, offsets);
                view.starts
                    .retain(|_, all| all.iter().any(|one| *one > Offset::ZERO));
            }
        }
        Ok(notices)
    }

    /// Only the first run of a new view has no earlier results that could be lost.
    pub(crate) fn starts(&self, is_restart: bool) -> Starts {
        let inputs = self.inputs().iter();
        let inputs = inputs.map(|input| (input.clone(), self.history.contains(input)));
        let view = self.view.as_ref();
        let allows_loss = self.state.iter().any(|it| it.options.allows_history_loss);
        Starts {
            inputs: inputs
                .filter(|(_, is_whole)| *is_whole || view.is_some())
                .collect(),
            offsets: view.map(|view| view.starts.clone()).unwrap_or_default(),
            are_required: !allows_loss
                && view.is_some_and(|view| view.is_replacement || is_restart || self.is_earlier()),
        }
    }
}
