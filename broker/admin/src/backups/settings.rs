//! Describes and stores the settings of backups, which override the brokers' options.

use super::Backups;
use super::limits::SETTING_MS_MAX;
use super::survey::Survey;
use crate::OperationError;
use raftline_proto::backup_api as api;
use raftline_proto::backups::{BackupState, StoredSettings};
use raftline_shard::types::ControllerCommand;
use raftline_tiering::backup::cut::Interruption;
use std::sync::Arc;
use std::time::Duration;

impl Backups {
    /// Returns the settings that are in force.
    ///
    /// # Errors
    /// Fails if this broker has no bucket.
    pub fn settings(&self) -> Result<api::BackupSettings, OperationError> {
        self.shared_destination()?;

        let state = self.tiering.backup_state();
        let settings = state.settings();
        let milliseconds =
            |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);

        Ok(api::BackupSettings {
            all_topics: settings.all_topics,
            interval_ms: milliseconds(settings.interval),
            retention_ms: milliseconds(settings.retention),
            all_topics_stored: state.stored.all_topics.is_some(),
            interval_stored: state.stored.interval.is_some(),
            retention_stored: state.stored.retention.is_some(),
        })
    }

    /// Changes the stored settings, on the controller's broker.
    pub(super) async fn store_settings(
        &self,
        survey: &Survey,
        request: &api::ConfigureBackupsRequest,
    ) -> Result<api::BackupSettings, OperationError> {
        if request.interval_ms.max(request.retention_ms) > Some(SETTING_MS_MAX) {
            return Err(OperationError::Invalid(
                "the interval and the retention must not exceed 100 years".to_owned(),
            ));
        }

        let change = |state: &mut BackupState| {
            let kept = if request.reset {
                StoredSettings::default()
            } else {
                state.stored
            };

            state.stored = StoredSettings {
                all_topics: request.all_topics.or(kept.all_topics),
                interval: request
                    .interval_ms
                    .map(Duration::from_millis)
                    .or(kept.interval),
                retention: request
                    .retention_ms
                    .map(Duration::from_millis)
                    .or(kept.retention),
            };
        };
        self.change_state(survey, change).await?;

        self.settings()
    }

    /// Commits a change to the state of backups, on the controller's broker, and waits until that broker has applied it.
    pub(super) async fn change_state(
        &self,
        survey: &Survey,
        change: impl FnOnce(&mut BackupState),
    ) -> Result<(), OperationError> {
        let _turn = survey.state_changes.lock().await;
        let expected = Arc::clone(&self.view.image().backups);
        let mut state = BackupState::clone(&expected);
        change(&mut state);

        if state != *expected {
            let state = Arc::new(state);
            let command = ControllerCommand::UpdateBackups { expected, state };

            Box::pin(self.cluster.execute_locally(command)).await?;
            self.cluster
                .confirmed_image(None)
                .await?
                .ok_or(Interruption::Deposed)?;
        }

        Ok(())
    }
}
