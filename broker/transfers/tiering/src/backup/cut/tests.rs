use super::*;
use crate::backup::testing::{CLUSTER, MemoryBucket, complete, image_with};
use raftline_proto::ids::{Offset, Term, TopicId};
use std::sync::Mutex;

const TOPICS: [&str; 3] = ["orders", GROUPS.name, TRANSACTIONS.name];

/// A cluster whose logs grow with every step.
#[derive(Default)]
struct Cluster {
    steps: Mutex<Vec<(Step, u64)>>,
    now: Mutex<Now>,
    leaderless: Option<GroupId>,
    selects_no_topics: bool,
    fault: Option<(Step, GroupId, Answer)>,
}

impl BackupHost for Cluster {
    async fn confirmed_image(&self) -> Option<Arc<MetadataImage>> {
        Some(Arc::new(image_with(&TOPICS)))
    }

    async fn ask(&self, _: u64, step: Step, parts: Parts) -> BTreeMap<GroupId, Answer> {
        let mut steps = self.steps.lock().unwrap();
        let mut answers = BTreeMap::new();

        for (group, mut part) in parts
            .into_iter()
            .filter(|(group, _)| self.has_leader(*group))
        {
            steps.push((step, group.0));
            if step != Step::Store {
                part.cut.end = Offset(steps.len() as u64);
            }

            let fault = self
                .fault
                .clone()
                .filter(|fault| (fault.0, fault.1) == (step, group));
            answers.insert(group, fault.map_or(Answer::Done(part), |fault| fault.2));
        }

        answers
    }

    async fn uploaded_up_to(&self, _: GroupId) -> Option<Offset> {
        Some(Offset::ZERO)
    }

    fn has_leader(&self, group: GroupId) -> bool {
        self.leaderless != Some(group)
    }

    fn new_attempt(&self) -> u64 {
        self.now().monotonic.0
    }

    fn now(&self) -> Now {
        *self.now.lock().unwrap()
    }

    async fn sleep(&self, duration: Duration) {
        let later = self.now().monotonic + duration;
        self.now.lock().unwrap().monotonic = later;
    }
}

impl Cluster {
    fn with_fault(step: Step, group: u64, answer: Answer) -> Self {
        Self {
            fault: Some((step, GroupId(group), answer)),
            ..Self::default()
        }
    }

    /// Takes a backup, and checks that its description can be read back.
    fn back_up(&self, previous: Option<&Backup>) -> Result<Backup, Interruption> {
        let bucket: Arc<dyn Bucket> = Arc::new(MemoryBucket::default());
        let order = BackupOrder {
            bucket: &bucket,
            cluster: CLUSTER,
            id: BackupId {
                term: Term(1),
                number: previous.map_or(1, |previous| previous.id.number + 1),
            },
            previous,
            reuses_objects: true,
            backup_all_topics: !self.selects_no_topics,
            join_wait: Duration::from_secs(1),
        };
        let backup = complete(take(self, &order))?;

        let listed = complete(catalog::store(&bucket, &backup))?;
        assert_eq!(complete(catalog::load(&bucket, &listed))?, backup);
        Ok(backup)
    }

    fn count(&self, step: Step) -> usize {
        self.steps
            .lock()
            .unwrap()
            .iter()
            .filter(|taken| taken.0 == step)
            .count()
    }
}

#[test]
fn groups_are_cut_first_and_commits_wait_only_for_the_cuts() {
    let cluster = Cluster::default();
    assert!(cluster.back_up(None).unwrap().is_consistent());

    let expected = [
        (Step::PauseCommits, 3),
        (Step::Cut, 2),
        (Step::Cut, 1),
        (Step::ResumeCommits, 3),
        (Step::Measure, 3),
        (Step::Store, 1),
        (Step::Store, 2),
    ];
    assert_eq!(*cluster.steps.lock().unwrap(), expected);
}

#[test]
fn unconfirmed_pauses_end_in_an_inconsistent_backup() {
    let cluster = Cluster::with_fault(Step::ResumeCommits, 3, Answer::Failed(String::new()));

    assert!(!cluster.back_up(None).unwrap().is_consistent());
    assert_eq!(cluster.count(Step::PauseCommits), CUT_ATTEMPTS);
    assert_eq!(cluster.count(Step::Release), 2 * CUT_ATTEMPTS);
}

#[test]
fn a_partition_without_a_leader_keeps_its_previous_cut_and_delays_no_commit() {
    let previous = Cluster::default().back_up(None).unwrap();
    let cluster = Cluster {
        leaderless: Some(GroupId(1)),
        ..Cluster::default()
    };
    let backup = cluster.back_up(Some(&previous)).unwrap();

    assert!(
        backup
            .inconsistencies
            .iter()
            .any(|cause| cause.contains("orders-0"))
    );
    assert_eq!(backup.topics[&TopicId(1)], previous.topics[&TopicId(1)]);
    assert_eq!(backup.metadata, previous.metadata);
    assert_eq!(cluster.count(Step::PauseCommits), 0);
}

#[test]
fn a_failing_bucket_releases_the_holds_without_a_retry() {
    let cluster = Cluster::with_fault(Step::Store, 1, Answer::BucketFailed(String::new()));

    assert!(matches!(
        cluster.back_up(None),
        Err(Interruption::Bucket(_))
    ));
    assert_eq!(
        (
            cluster.count(Step::PauseCommits),
            cluster.count(Step::Release)
        ),
        (1, 2)
    );
}

#[test]
fn a_topic_is_left_out_during_its_first_upload() {
    let backup = Cluster::with_fault(Step::Store, 1, Answer::Pending)
        .back_up(None)
        .unwrap();
    let topic = &backup.topics[&TopicId(1)];

    assert!(backup.is_consistent() && topic.left_out.is_some());
    assert_eq!(topic.partitions[0].cut, Offset(3)..Offset(3));
}

#[test]
fn a_leaderless_partition_that_is_left_out_does_not_matter() {
    let cluster = Cluster {
        leaderless: Some(GroupId(1)),
        selects_no_topics: true,
        ..Cluster::default()
    };
    let backup = cluster.back_up(None).unwrap();

    assert_eq!(backup.inconsistencies, [""; 0]);
    assert!(backup.topics[&TopicId(1)].left_out.is_some());
    assert_eq!(cluster.count(Step::PauseCommits), 1);
}
