//! Changes a manifest's rows without changing the records that they hold.

use super::{Activity, Archiver, LeaderLog, UploadError, next_revision};
use crate::bucket::BucketError;
use crate::folder::ChunkSource;
use crate::object::versioned;
use raftline_proto::ids::Offset;
use raftline_proto::manifest::{ObjectKind, Row, RowTimes, encode_rows};
use raftline_shard::types::TierStatus;
use std::ops::Range;

impl<L: LeaderLog> Archiver<L> {
    /// Drops the rows of deleted records, and keeps the manifest short. The first rows stay out of pages, so that
    /// retention can delete them one by one.
    pub(super) async fn tidy(&mut self, status: &TierStatus) -> Result<Activity, UploadError> {
        let rows = &status.tiers.manifest.rows;
        let deleted = rows.partition_point(|row| row.up_to <= status.tiers.offsets.start_offset);

        if deleted > 0 && !status.has_cut {
            self.replace_rows(status, 0..deleted, Vec::new()).await?;
        } else if let Some(run) = self.foldable(rows) {
            self.fold(status, run).await?;
        } else if rows.first().is_some_and(Row::is_page) {
            self.unfold(status, 0).await?;
        } else {
            return Ok(Activity::Idle);
        }

        Ok(Activity::Changed)
    }

    /// Copies one object of the cluster from which this one was restored, because that cluster may delete it.
    pub(super) async fn adopt(&mut self, status: &TierStatus) -> Result<Activity, UploadError> {
        let rows = &status.tiers.manifest.rows;
        let Some(at) = rows
            .iter()
            .position(|row| row.index.object.cluster != self.cluster)
        else {
            return Ok(Activity::Idle);
        };

        match self.copy_inherited(status, at).await {
            // The replicas may still have the records of an object that the other cluster has deleted.
            Err(lost @ UploadError::Bucket(BucketError::Missing { .. })) => {
                self.repair(rows[at].from).await.or(Err(lost))?
            }
            copied => copied?,
        }

        Ok(Activity::Changed)
    }

    async fn copy_inherited(&mut self, status: &TierStatus, at: usize) -> Result<(), UploadError> {
        let mut row = status.tiers.manifest.rows[at];
        if row.is_page() {
            return self.unfold(status, at).await;
        }

        let _reservation = self.log.reserve(row.batch_bytes).await;
        let mut parts = Vec::new();
        for block in self.remote().footer(&row).await?.blocks {
            parts.push(self.bucket.chunk(self.folder, block.chunk).await?);
        }
        parts.push(self.bucket.chunk(self.folder, row.index).await?);

        row.index.object = self.new_id(next_revision(status), ObjectKind::Batches);
        self.bucket
            .put(&self.folder.key_of(row.index.object), parts)
            .await?;

        self.replace_rows(status, at..at + 1, vec![row]).await
    }

    /// Returns the position of the row that holds `offset`, after unfolding its page if that page is intact.
    pub(super) async fn expose_row(
        &self,
        offset: Offset,
    ) -> Result<(TierStatus, usize), UploadError> {
        loop {
            let status = self.status().await?;
            let rows = &status.tiers.manifest.rows;
            let at = rows
                .iter()
                .position(|row| (row.from..row.up_to).contains(&offset))
                .ok_or(UploadError::Removed)?;
            if !rows[at].is_page() {
                return Ok((status, at));
            }

            match self.unfold(&status, at).await {
                Err(UploadError::Bucket(
                    BucketError::Missing { .. } | BucketError::Corrupt { .. },
                )) => return Ok((status, at)),
                unfolded => unfolded?,
            }
        }
    }

    pub(super) async fn replace_rows(
        &self,
        status: &TierStatus,
        replaced: Range<usize>,
        rows: Vec<Row>,
    ) -> Result<(), UploadError> {
        self.splice(
            status,
            replaced,
            rows,
            status.tiers.manifest.frontier.clone(),
        )
        .await
    }

    /// Returns the first run of rows that fills a page.
    fn foldable(&self, rows: &[Row]) -> Option<Range<usize>> {
        let page_rows = self.policy.page_rows;
        let mut first = page_rows / 4;

        for (at, row) in rows.iter().enumerate() {
            if row.is_page() || row.index.object.cluster != self.cluster {
                first = at + 1;
            } else if at + 1 == first + page_rows {
                return Some(first..at + 1);
            }
        }

        None
    }

    async fn fold(&mut self, status: &TierStatus, run: Range<usize>) -> Result<(), UploadError> {
        let rows = &status.tiers.manifest.rows[run.clone()];
        let id = self.new_id(next_revision(status), ObjectKind::Page);
        let index = self
            .put_whole(id, versioned(|writer| encode_rows(writer, rows)))
            .await?;

        let page = rows.iter().copied().reduce(|page, row| Row {
            index,
            from: page.from,
            up_to: row.up_to,
            stable: row.stable,
            last_term: page.last_term.max(row.last_term),
            max_timestamp: page.max_timestamp.max(row.max_timestamp),
            uploaded_at: page.uploaded_at.max(row.uploaded_at),
            batch_bytes: page.batch_bytes + row.batch_bytes,
            has_aborts: page.has_aborts || row.has_aborts,
            times: page.times.zip(row.times).map(|(page, row)| RowTimes {
                age_origin: page.age_origin.max(row.age_origin),
                has_wrong_header: page.has_wrong_header || row.has_wrong_header,
            }),
        });
        self.replace_rows(status, run, page.into_iter().collect())
            .await
    }

    async fn unfold(&self, status: &TierStatus, at: usize) -> Result<(), UploadError> {
        let rows = self.remote().page(&status.tiers.manifest.rows[at]).await?;
        self.replace_rows(status, at..at + 1, rows).await
    }
}
