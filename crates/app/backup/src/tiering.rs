//! The port `Tiering`. The router serves its operations on single topics.

use crate::Backup;
use crate::backup::{GetBackupStatus, WriteCheckpoint};
use async_trait::async_trait;
use futures::stream::BoxStream;
use millstream_metadata::bucket::Change;
use millstream_operations::{
    BackupStatus, ColdCheck, RestorePlan, RestoreRequest, TierRow, Tiering,
};
use millstream_router::tier_error;
use millstream_task::{CheckReport, Error};
use millstream_types::ErrorKind;

#[async_trait]
impl Tiering for Backup {
    async fn status(&self) -> Vec<TierRow> {
        self.tier_status().await
    }

    async fn offload(&self, topic: &str, drop_local: bool) -> Result<(usize, u64, u64), Error> {
        let total = self.offload_topic(topic, drop_local).await?;
        if self.backup_interval().is_none() {
            // The records need their schemas. `tier status` shows a failure.
            let _ = self.at_controller(&WriteCheckpoint).await;
        }
        Ok(total)
    }

    async fn accept_loss(&self, topic: &str) -> Result<i64, Error> {
        self.accept_loss_of(topic).await
    }

    async fn verify(&self, topic: &str, check: ColdCheck) -> Option<CheckReport> {
        self.verify_cold(topic, check).await
    }

    async fn purge_table(&self, topic: &str) -> Result<(), Error> {
        self.purge(topic).await
    }

    async fn backup_status(&self) -> BackupStatus {
        let status = self.at_controller(&GetBackupStatus).await;
        status.unwrap_or_else(|_| self.known_backup_status())
    }

    async fn back_up(&self) -> Result<BackupStatus, Error> {
        let status = self.backup_status().await;
        if !status.enabled && !status.rehearsal && status.problem.is_none() {
            let message = "the backup is off; give all nodes the same tier.url, and run `millstream tier backup --start`";
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        self.at_controller(&WriteCheckpoint).await
    }

    async fn set_backup(&self, is_on: bool) -> Result<BackupStatus, Error> {
        if is_on {
            self.check_store()?;
            // Nodes on an old copy of their data folders may replace this checkpoint, but no later one.
            let newest = self.tier.newest_checkpoint().await.map_err(tier_error)?;
            if let Some(own) = newest.checkpoint.filter(|one| self.tier.owns(one)) {
                self.change_bucket(Change::Claim(own.number)).await?;
            }
        }
        self.change_bucket(Change::SetBackup(is_on)).await?;
        Ok(self.backup_status().await)
    }

    async fn declare_new_cluster(&self) -> Result<BackupStatus, Error> {
        self.change_bucket(Change::NewCluster).await?;
        if self.quorum.image().bucket_standing().problem().is_some() {
            // The nodes may have got a prefix of their own during the wait.
            self.check_bucket().await?;
        }
        Ok(self.backup_status().await)
    }

    fn check_not_waiting(&self) -> Result<(), Error> {
        let image = self.quorum.image();
        let problem = image.bucket_standing().problem();
        match problem.filter(|_| image.waits_for_restore()) {
            Some(problem) => Err(Error::new(ErrorKind::Unavailable, problem)),
            None => Ok(()),
        }
    }

    async fn plan_restore(&self, request: &RestoreRequest) -> Result<RestorePlan, Error> {
        Ok(self.plan(request).await?.summary)
    }

    async fn restore(
        &self,
        request: &RestoreRequest,
    ) -> Result<BoxStream<'static, Result<String, Error>>, Error> {
        self.begin_restore(request).await
    }
}
