//! The steps of a user who is over its share of time.

use super::*;
use raftline_proto::redis::Replies;
use raftline_tables::redis::TimeShares;
use std::sync::Mutex;

/// Shares that a user exceeds with one charge.
#[derive(Debug, Default)]
struct OneCostlyRequest {
    charged: Mutex<BTreeSet<u64>>,
}

impl TimeShares for OneCostlyRequest {
    fn now(&self) -> Monotonic {
        Monotonic::ZERO
    }

    fn delay(&self, user: u64) -> Option<Duration> {
        let charged = self.charged.lock().unwrap();
        charged.get(&user).map(|_| Duration::from_secs(3))
    }

    fn charge(&self, user: u64, _: Monotonic) {
        self.charged.lock().unwrap().insert(user);
    }
}

fn ask_as(leader: &mut Leader, user: u64, commands: Commands) -> Replies {
    let request = Operation::Commands(Commands { user, ..commands });
    let Outcome::Replies(replies) = leader.ask(request) else {
        panic!("no replies")
    };
    replies
}

#[test]
fn only_the_costly_steps_of_a_user_over_its_share_wait_and_they_have_no_effect() {
    let shares = Arc::new(OneCostlyRequest::default());
    let leader = &mut Leader::new(0, "0");
    leader.region = empty_region(leader.partition).with_time_shares(shares.clone());
    leader.region.configure(&leader.configs);
    leader.lead();
    leader.run(&format!("MSET {}", numbered("k# 1", 10_000)));

    let scans = encoded("SCAN 0 COUNT 10000 MATCH none").repeat(30);
    let costly = transaction(&[encoded("INCR n"), scans]);
    for user in [0, 0, 1] {
        ask_as(leader, user, request(encoded("GET n")));
        assert_eq!(ask_as(leader, user, costly.clone()).ends.len(), 1);
    }
    assert_eq!(*shares.charged.lock().unwrap(), BTreeSet::from([1]));

    let delayed = ask_as(leader, 1, costly.clone());
    assert_eq!((delayed.ends.len(), delayed.delay_millis), (0, 3000));

    let mixed = [encoded("GET n"), costly.steps.to_vec(), encoded("DEL n")];
    let part = ask_as(leader, 1, request(mixed.concat()));
    assert!(part.replies == "$1\r\n3\r\n" && part.delay_millis == 0);

    let work_before = leader.region.work();
    let retry = Commands {
        is_costly: true,
        ..costly
    };
    assert_eq!(ask_as(leader, 1, retry.clone()).delay_millis, 3000);
    assert_eq!(leader.region.work(), work_before);

    shares.charged.lock().unwrap().clear();
    assert_eq!(ask_as(leader, 1, retry).ends.len(), 1);
    assert_eq!(leader.run("GET n"), "4");
}

#[test]
fn a_costly_command_waits_even_if_it_never_checks_the_limit_of_work() {
    let leader = &mut Leader::new(0, "0");
    leader.region =
        empty_region(leader.partition).with_time_shares(Arc::new(OneCostlyRequest::default()));
    leader.region.configure(&leader.configs);
    leader.lead();
    leader.run("SETRANGE large 7000000 x");

    let costly = request(encoded("GET large"));
    assert_eq!(ask_as(leader, 1, costly.clone()).ends.len(), 1);

    let delayed = ask_as(leader, 1, costly);
    assert_eq!((delayed.ends.len(), delayed.delay_millis), (0, 3000));
}
