//! Shows the lookups of a function that have found no row, and tables that lack rows.

use super::mode::Mode;
use super::task::StatefulTask;
use crate::output::handle::TaskHandle;
use crate::{Error, TopicView};

impl<M: Mode> StatefulTask<'_, M> {
    /// Warns if a table's partition was truncated before the state first read it.
    pub(super) async fn warn_if_truncated(
        &self,
        handle: &TaskHandle,
        topic: &TopicView,
        is_new: bool,
    ) -> Result<(), Error> {
        let context = &self.job.context;
        let bounds = context.topics.bounds(handle.input.partition).await?;
        let report = handle.lasting_report();
        let key = &self.job.key;
        let accept = format!(
            "`millstream {} accept-loss {}`",
            key.kind.as_str(),
            key.name
        );
        let warning = format!("{}. {accept} ends this warning", topic.truncation_warning());
        if !bounds.is_truncated() {
            Ok(())
        } else if is_new {
            Ok(report.warn(warning).await?)
        } else {
            Ok(report.show_warnings().await?)
        }
    }

    /// Counts the misses of the last call. A table with unapplied changes gets a notice, because its
    /// rows may only be newer than the records.
    pub(super) async fn report_misses(&self, handle: &TaskHandle) {
        for (input, misses) in self.store.take_misses().await {
            handle
                .progress
                .update(|task| task.counts.lookups_missed += misses);
            let mut cursors = self.inputs.cursors.iter().enumerate();
            let ahead = cursors.find(|(at, it)| {
                it.id.input == input && self.inputs.merge.head(*at, it.front()).is_some()
            });
            if let Some((_, ahead)) = ahead
                && self.inputs.merge.join().is_by_time()
            {
                let message = format!(
                    "lookups in the table {:?} found nothing while it had rows that are newer than the records, because a record sees a table as of its own timestamp. To look up the newest rows, deploy with --current-tables",
                    self.plan.inputs[input].topic
                );
                let now = self.job.context.runtime.clock.now();
                ahead.handle.progress.notice_once(message, now);
            }
        }
    }
}
