//! The writer's part of an *erasure*, which is `DELETE FROM "topic$history"`. One commit replaces
//! the files that have the selected rows by files without them. The records in the log stay.

use super::follower::Follower;
use super::notes::Notes;
use super::{Writer, internal};
use crate::folder::VERSIONS_KEPT;
use millstream_task::{Error, LakeErasure, LakeTask};
use millstream_types::ErrorKind;
use std::convert::Infallible;

impl Writer {
    /// Stores the answer in the deployment, which ends this call.
    pub(super) async fn answer_erasure(
        &self,
        task: &LakeTask<'_>,
        request: &LakeErasure,
    ) -> Result<Infallible, Error> {
        let refusal = match self.erase(task, request).await {
            Err(error) if error.kind.is_retriable() => return Err(error),
            outcome => outcome.err().map(|error| error.message),
        };
        let mut spec = self.spec.clone();
        spec.erasure = Some(LakeErasure {
            id: request.id,
            refusal,
            ..LakeErasure::default()
        });
        self.ports
            .deployments
            .put(spec.after(&self.deployment))
            .await?;
        std::future::pending().await
    }

    async fn erase(&self, task: &LakeTask<'_>, request: &LakeErasure) -> Result<(), Error> {
        let mut follower = Follower::open(self, task).await?;
        follower.look().await?;
        follower.report()?;
        let table = &mut follower.table;
        let mut notes = Notes::of(table.progress());
        let is_known = |id: &i64| request.kept_snapshots.contains(&id.to_string());
        if !notes.kept_snapshots.iter().all(is_known) || table.progress().is_upsert() {
            let message = "the log has lost records, or its cleanup.policy has changed, since the rows were selected";
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        // The names of unknown fields come from the records, and can be a person's values.
        notes.has_unnamed_fields |= !std::mem::take(&mut notes.unknown_fields).is_empty();
        table.set_notes(serde_json::to_string(&notes).map_err(internal)?);
        table.erase(request.rows.iter().copied().collect()).await?;
        // Old metadata files, which have former notes, go only when newer ones replace them.
        for _ in 1..VERSIONS_KEPT {
            let change = table.change();
            table.publish(change).await?;
        }
        Ok(())
    }
}
