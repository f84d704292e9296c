//! A table that the runtime drives.

use raftline_machines::machine::RuntimeConfig;
use raftline_machines::runtime::{Action, LogReply, LogRequest, LogState, Runtime};
use raftline_proto::ids::Offset;

use super::*;

const TERM: Term = Term(4);
const PACE: RuntimeConfig = RuntimeConfig {
    append_timeout: Duration::from_secs(4),
    snapshot_after: 12,
};

#[test]
fn a_follower_that_serves_reads_repeats_a_failed_check_without_being_asked() {
    let mut now = Now::default();
    let mut actions = Vec::new();
    let table = Table::new(1, MemoryBudget::new(1 << 20).into());
    let mut runtime = Runtime::new(table, PACE, now, &mut actions);

    let empty = LogState {
        term: TERM,
        is_leader: false,
        is_committed: true,
        start: Offset(0),
        end: Offset(0),
    };

    let mut outcomes = vec![LogReply::Confirmed(Offset(0)), LogReply::Failed];
    loop {
        while let Some(action) = actions.pop() {
            let (ticket, reply) = match action {
                Action::Ask(ticket, LogRequest::State) => (ticket, LogReply::State(empty)),
                Action::Ask(ticket, LogRequest::Snapshot { .. }) => {
                    (ticket, LogReply::Snapshot(None))
                }
                Action::Ask(ticket, LogRequest::Barrier) => {
                    (ticket, outcomes.pop().expect("two checks"))
                }
                _ => continue,
            };

            runtime.answered(now, ticket, reply, &mut actions);
        }

        let Some(deadline) = runtime.next_deadline() else {
            break;
        };

        now.monotonic = deadline;
        runtime.tick(now, false, &mut actions);
    }

    assert!(outcomes.is_empty(), "the second check was not made");
}
