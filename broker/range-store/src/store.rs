//! The handle of a store, and its operations.

use crate::error::{checked_key, checked_value};
use crate::groups::Groups;
use crate::key_range::Place;
use crate::limits::{HAND_OVER_WAIT, NAME_BYTES_MAX, SPLIT_BYTES_MIN};
use crate::messages::{Command, Direction, Query, Response, Transition};
use crate::router::{Request, Route, Router};
use crate::state::RegionId;
use crate::survey::Member;
use crate::{Batch, Error, KeyRange, Options, Scan, driver};
use raftline_embed::Node;
use std::fmt;
use std::sync::Arc;
use tokio::task::JoinHandle;

/// A handle to an ordered key-value store. It works on any node, within a Tokio runtime. Clones are cheap.
///
/// Reads and writes are linearizable. Each can fail with [`Error::Group`] if its region is unavailable, and with
/// [`Error::Gap`] or [`Error::Overlap`] after a loss of data.
#[derive(Clone)]
pub struct RangeStore {
    shared: Arc<Shared>,
}

struct Shared {
    router: Router,
    driver: JoinHandle<()>,
}

/// A range of a store's keys, and the group that has them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Region {
    /// The name of the group, and of the topic that holds its log.
    pub group: String,
    /// The lowest possible key.
    pub start: Vec<u8>,
    /// The start of the next region, or `None` for the last one.
    pub end: Option<Vec<u8>>,
    /// The size of the keys and values, without those that have moved to other regions.
    pub bytes: u64,
    /// The leader's node, or `None` during an election.
    pub leader: Option<u32>,
    /// The nodes that have a replica.
    pub replicas: Vec<u32>,
    /// Whether a split is requested or running.
    pub is_splitting: bool,
}

impl RangeStore {
    /// Opens a store, and creates it if it does not exist.
    ///
    /// Every node must call this, and keep a handle while it runs. Until the last clone is dropped, a task on the
    /// current Tokio runtime splits the regions that this node leads. If a node opens a store twice, each region
    /// follows the options of either handle.
    ///
    /// # Errors
    /// Fails if the name or an option is invalid, or if too few nodes run within 30 seconds.
    pub async fn open(node: &Node, name: &str, options: Options) -> Result<Self, Error> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
            return Err(Error::InvalidName(name.to_owned()));
        }
        if options.split_bytes < SPLIT_BYTES_MIN {
            return Err(Error::SplitSizeTooSmall(options.split_bytes));
        }

        let groups = Arc::new(Groups {
            catalog: node.catalog(),
            store: name.to_owned(),
            options,
        });
        Box::pin(initialize(&groups)).await?;

        let shared = Arc::new(Shared {
            router: Router::new(Arc::clone(&groups)),
            driver: driver::spawn(groups, node.address().to_owned()),
        });
        Ok(Self { shared })
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// Fails if the key is too large.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, Error> {
        let key = checked_key(key.as_ref())?;
        let prepare = |route: &Route| {
            Ok(Request::Query(Query::Get {
                era: route.era(),
                key: key.clone(),
            }))
        };

        let (response, _) = self.router().call(Place::At(&key), &prepare).await?;
        let Response::Value(value) = response else {
            return Err(Error::unexpected_response());
        };

        Ok(value.map(Vec::from))
    }

    /// Writes a key, and returns once a majority of its region has fsynced the write.
    ///
    /// # Errors
    /// Fails if the key or the value is too large.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.write(Batch::new().put(key, value)).await
    }

    /// Deletes a key, if it exists.
    ///
    /// # Errors
    /// Fails if the key is too large.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        self.write(Batch::new().delete(key)).await
    }

    /// Writes a key if its value is `expected`, and returns whether it did. `None` expects that the key does not exist.
    ///
    /// # Errors
    /// Fails if the key or a value is too large.
    pub async fn compare_and_put(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<bool, Error> {
        let key = checked_key(key.as_ref())?;
        let expected = expected.map(checked_value).transpose()?;
        let value = checked_value(value.as_ref())?;

        let prepare = |_: &Route| {
            Ok(Request::Command(Command::CompareAndPut {
                key: key.clone(),
                expected: expected.clone(),
                value: value.clone(),
            }))
        };

        let (response, _) = self.router().call(Place::At(&key), &prepare).await?;
        Ok(response == Response::Done)
    }

    /// Applies all changes of a batch atomically.
    ///
    /// # Errors
    /// Fails if the batch or a part of it is too large. Fails with [`Error::SpansRegions`] unless one region has all
    /// its keys. A split can separate any two keys.
    pub async fn write(&self, batch: Batch) -> Result<(), Error> {
        batch.check()?;

        let changes = batch.changes;
        let Some(first) = changes.first() else {
            return Ok(());
        };

        let prepare = |route: &Route| {
            for change in &changes {
                if !route.range.contains(&change.key) {
                    return Err(Error::SpansRegions);
                }
            }

            Ok(Request::Command(Command::Write(changes.clone())))
        };

        self.router().call(Place::At(&first.key), &prepare).await?;
        Ok(())
    }

    /// Deletes the keys of a range in ascending order. This is not atomic: others may see a part of the deletion.
    ///
    /// # Errors
    /// Fails if a bound is too large. After any other error, some keys may have been deleted.
    pub async fn delete_range(&self, range: KeyRange) -> Result<(), Error> {
        range.check()?;
        let mut remaining = Some(range);

        while let Some(range) = remaining.take()
            && !range.is_empty()
        {
            let prepare = |route: &Route| {
                let part = range.intersection(&route.range);
                Ok(Request::Command(Command::DeleteRange(part)))
            };

            let place = Place::At(&range.start);
            let (response, route) = self.router().call(place, &prepare).await?;
            let Response::Rest(rest) = response else {
                return Err(Error::unexpected_response());
            };

            remaining = range.after(rest, &route.range);
        }

        Ok(())
    }

    /// Reads a range in ascending order.
    pub fn scan(&self, range: KeyRange) -> Scan {
        Scan::new(self.clone(), range, Direction::Forward)
    }

    /// Reads a range in descending order.
    pub fn scan_reverse(&self, range: KeyRange) -> Scan {
        Scan::new(self.clone(), range, Direction::Reverse)
    }

    /// Splits the region that has `key`, and returns once a region starts at `key` and serves.
    ///
    /// # Errors
    /// Fails if the key is too large. After a timeout, the split may continue, and the same call waits for it again.
    pub async fn split_at(&self, key: impl AsRef<[u8]>) -> Result<(), Error> {
        let key = checked_key(key.as_ref())?;
        let place = Place::At(&key);
        let mut retries = self.router().retries();

        let prepare = |route: &Route| {
            if route.range.start == key {
                return Ok(Request::Query(Query::Get {
                    era: route.era(),
                    key: key.clone(),
                }));
            }

            let transition = Transition::RequestSplit(key.clone());
            Ok(Request::Command(Command::Transition(transition)))
        };

        // The parent accepts the request until the hand-over. Its refusal then leads to the child, which serves a read.
        loop {
            let (_, route) = self.router().call(place, &prepare).await?;
            if route.range.start == key {
                return Ok(());
            }

            retries.pause().await?;
        }
    }

    /// Returns the regions, sorted by their keys.
    ///
    /// # Errors
    /// Fails if a region does not answer in time.
    pub async fn regions(&self) -> Result<Vec<Region>, Error> {
        let mut retries = self.router().retries();
        let wait = HAND_OVER_WAIT.min(self.router().groups.options.timeout / 2);

        loop {
            let survey = Box::pin(self.router().refresh()).await?;
            let mut regions: Vec<Region> = survey.active().map(Region::of).collect();
            regions.sort_by(|left, right| left.start.cmp(&right.start));

            let is_lasting = survey.is_complete() && retries.elapsed() >= wait;
            if is_contiguous(&regions) || is_lasting {
                return Ok(regions);
            }

            retries.pause().await?;
        }
    }

    pub(crate) fn router(&self) -> &Router {
        &self.shared.router
    }
}

impl Region {
    fn of(member: &Member) -> Self {
        let state = &member.state;
        let is_moving = state.moves.iter().any(|moved| moved.finished_at.is_none());

        Self {
            group: member.group.name().to_owned(),
            start: state.range.start.to_vec(),
            end: state.range.end.clone().map(Vec::from),
            bytes: state.bytes,
            leader: member.group.leadership().leader,
            replicas: member.group.replicas().unwrap_or_default(),
            is_splitting: state.split.is_some() || is_moving,
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl fmt::Debug for RangeStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_tuple("RangeStore")
            .field(&self.router().groups.store)
            .finish()
    }
}

/// Creates the first region, unless the store has others. A new first region would claim their keys.
async fn initialize(groups: &Groups) -> Result<(), Error> {
    let existing = groups.current().await?;
    if existing.keys().any(|id| *id != RegionId::ROOT) {
        return Ok(());
    }

    let root = groups.create(RegionId::ROOT).await?;
    let command = Command::Transition(Transition::Initialize);

    match root.propose(command).await.map_err(Error::of_proposal)? {
        Ok(_) => Ok(()),
        Err(_) => Err(Error::unexpected_response()),
    }
}

/// Returns whether sorted regions have every key exactly once.
fn is_contiguous(regions: &[Region]) -> bool {
    let mut next: Option<&[u8]> = Some(&[]);

    for region in regions {
        if next != Some(region.start.as_slice()) {
            return false;
        }

        next = region.end.as_deref();
    }

    next.is_none()
}
