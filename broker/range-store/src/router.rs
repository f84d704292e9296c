//! Sends each request to the region that has its keys, and retries it through splits.

use crate::groups::{Groups, RegionGroup};
use crate::key_range::Place;
use crate::limits::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, ROUTING_TIMEOUT};
use crate::messages::{Command, Outcome, Query, Refusal, Response};
use crate::state::era_of;
use crate::survey::Survey;
use crate::{Error, KeyRange};
use parking_lot::RwLock;
use raftline_embed::{Consistency, Error as GroupError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// A node's cache of the regions' bounds. It may be outdated, because a region refuses keys that are not its own.
pub(crate) struct Router {
    pub groups: Arc<Groups>,
    /// Sorted and disjoint. Keys that two regions claim have no route.
    routes: RwLock<Vec<Arc<Route>>>,
    /// The last survey, and the time at which it began.
    survey: Mutex<Option<(Instant, Arc<Survey>)>>,
}

pub(crate) struct Route {
    pub range: KeyRange,
    group: RegionGroup,
}

pub(crate) enum Request {
    Command(Command),
    Query(Query),
}

/// The pauses and the timeout of one operation.
pub(crate) struct Retries {
    started: Instant,
    timeout: Duration,
    /// `None` before the first pause.
    last_pause: Option<Duration>,
}

impl Router {
    pub fn new(groups: Arc<Groups>) -> Self {
        Self {
            groups,
            routes: RwLock::default(),
            survey: Mutex::default(),
        }
    }

    pub fn retries(&self) -> Retries {
        Retries {
            started: Instant::now(),
            timeout: self.groups.options.timeout,
            last_pause: None,
        }
    }

    /// Sends a request to the region at `place`, until one accepts it. `prepare` fits the request to a route.
    pub async fn call(
        &self,
        place: Place<'_>,
        prepare: &(dyn Fn(&Route) -> Result<Request, Error> + Sync),
    ) -> Result<(Response, Arc<Route>), Error> {
        let mut retries = self.retries();

        loop {
            let route = self.locate(place, &mut retries).await?;
            let request = prepare(&route)?;

            let group = match retries.last_pause {
                None => route.group.clone(),
                Some(_) => route.group.with_timeout(retries.time_left()),
            };

            match send(&group, request).await {
                Ok(Ok(response)) => return Ok((response, route)),
                Ok(Err(Refusal::Busy)) => {}
                Ok(Err(Refusal::Outdated)) | Err(Error::Group(GroupError::UnknownGroup(_))) => {
                    Box::pin(self.refresh()).await?;
                }
                Err(error) => return Err(error),
            }

            retries.pause().await?;
        }
    }

    pub async fn locate(
        &self,
        place: Place<'_>,
        retries: &mut Retries,
    ) -> Result<Arc<Route>, Error> {
        let mut suspected = None;

        loop {
            if let Some(route) = self.cached(place) {
                return Ok(route);
            }

            let survey = Box::pin(self.refresh()).await?;
            if let Some(route) = self.cached(place) {
                return Ok(route);
            }

            match survey.defect(place) {
                Some(defect) if suspected.as_ref() == Some(&defect) => return Err(defect),
                defect => suspected = defect,
            }

            retries.pause().await?;
        }
    }

    /// Updates the routes from a survey that began after this call. Concurrent callers share one.
    pub async fn refresh(&self) -> Result<Arc<Survey>, Error> {
        let called = Instant::now();
        let mut last = self.survey.lock().await;

        if let Some((began, survey)) = &*last
            && *began > called
        {
            return Ok(Arc::clone(survey));
        }

        let began = Instant::now();
        let timeout = self.groups.options.timeout.min(ROUTING_TIMEOUT);
        let survey = Arc::new(Survey::take(&self.groups, timeout).await?);

        self.install(&survey);
        *last = Some((began, Arc::clone(&survey)));
        Ok(survey)
    }

    fn cached(&self, place: Place<'_>) -> Option<Arc<Route>> {
        let routes = self.routes.read();
        let begun = routes.partition_point(|route| route.range.has_begun_at(place));
        let route = routes[..begun].last()?;

        if route.range.holds(place) {
            Some(Arc::clone(route))
        } else {
            None
        }
    }

    fn install(&self, survey: &Survey) {
        let mut claims = Vec::new();
        for member in survey.serving() {
            claims.push((member.state.range.clone(), member.group.clone()));
        }

        // A region that is electing a leader keeps its route.
        for route in self.routes.read().iter() {
            if survey.silent.iter().any(|name| name == route.group.name()) {
                claims.push((route.range.clone(), route.group.clone()));
            }
        }

        let mut routes = Vec::new();
        for (claimed, group) in claims {
            let others = survey
                .serving()
                .filter(|other| other.group.name() != group.name())
                .map(|other| &other.state.range);

            for range in claimed.without(others) {
                let group = group.with_timeout(self.groups.options.timeout);
                routes.push(Arc::new(Route { range, group }));
            }
        }

        routes.sort_by(|left, right| left.range.start.cmp(&right.range.start));
        *self.routes.write() = routes;
    }
}

impl Route {
    /// Returns the region's era, as this node knows it.
    pub fn era(&self) -> u64 {
        era_of(self.group.leadership().term)
    }
}

impl Retries {
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Waits before the next attempt. Fails if there must be none.
    pub async fn pause(&mut self) -> Result<(), Error> {
        let doubled = self.last_pause.map_or(RETRY_PAUSE_MIN, |last| last * 2);
        let pause = doubled.min(RETRY_PAUSE_MAX);
        self.last_pause = Some(pause);

        // An attempt without time for an answer would turn a refused write into one with an unknown outcome.
        if self.time_left() <= pause + RETRY_PAUSE_MAX {
            return Err(GroupError::Timeout.into());
        }

        tokio::time::sleep(pause).await;
        Ok(())
    }

    fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }
}

async fn send(group: &RegionGroup, request: Request) -> Result<Outcome, Error> {
    match request {
        Request::Command(command) => group.propose(command).await.map_err(Error::of_proposal),
        Request::Query(query) => Ok(group.query(query, Consistency::Linearizable).await?),
    }
}
