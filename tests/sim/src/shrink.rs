//! Minimises a failing plan by removing the parts that the failure does not need.

use super::plan::Plan;
use super::random::Odds;

/// Simplifies `plan` step by step. Each step removes one element, and is kept only if `fails` is still true for the
/// result.
pub fn shrink(mut plan: Plan, fails: impl Fn(&Plan) -> bool) -> Plan {
    // Start over after each change: it alters the whole run, so an element that was needed may no longer be.
    while let Some(smaller) = smaller(&plan).find(&fails) {
        plan = smaller;
    }
    plan
}

/// Returns every plan that differs from `plan` by one simplification.
fn smaller(plan: &Plan) -> impl Iterator<Item = Plan> + use<> {
    let mut plans = Vec::new();
    let mut without = |change: &dyn Fn(&mut Plan)| {
        let mut less = plan.clone();
        change(&mut less);
        // Compare the `Debug` output, since some parts of a plan do not implement `PartialEq`.
        if format!("{less:?}") != format!("{plan:?}") {
            plans.push(less);
        }
    };

    for nth in 0..plan.faults.len() {
        without(&|plan| _ = plan.faults.remove(nth));
    }
    without(&|plan| plan.network = plan.network.quiet());
    without(&|plan| plan.short_reigns = Odds::NEVER);
    without(&|plan| plan.transactions = None);
    without(&|plan| plan.grouping = None);
    without(&|plan| plan.upkeep.table = None);
    without(&|plan| plan.upkeep.redis = None);
    without(&|plan| plan.upkeep.shares = None);
    without(&|plan| plan.upkeep.counter = None);
    without(&|plan| plan.upkeep.link = None);
    without(&|plan| plan.upkeep.bucket = None);
    without(&|plan| plan.upkeep.balancer = None);
    without(&|plan| plan.upkeep.erasures = None);
    without(&|plan| plan.upkeep.meddling = None);
    without(&|plan| plan.upkeep.registering = None);
    without(&|plan| plan.upkeep.moving = None);
    without(&|plan| plan.load.plain = 0);
    without(&|plan| plan.topics.truncate(1));
    without(&|plan| plan.shards = 1);
    without(&|plan| (plan.nodes, plan.founders) = (plan.nodes.min(3), plan.founders.min(3)));
    without(&|plan| plan.safety = (plan.safety / 2).max(plan.grace));
    plans.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Fault;

    #[test]
    fn shrinking_keeps_only_what_the_failure_needs() {
        let fails = |plan: &Plan| plan.has(Fault::Pause) && plan.grouping.is_some();
        let plan = (0..1000)
            .map(Plan::draw)
            .find(|plan| fails(plan) && plan.nodes > 3 && plan.faults.len() > 3);
        let least = shrink(plan.expect("there is such a seed"), fails);
        assert!(fails(&least));
        assert_eq!(
            (least.faults.len(), least.nodes, least.topics.len()),
            (1, 3, 1)
        );
    }
}
