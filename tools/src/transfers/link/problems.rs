//! Formats the findings about a link.

use crate::support::grouping::grouped;
use crate::support::output::printable;
use raftline_proto::link_api::{Problem, Severity};
use std::cmp::Reverse;

/// Formats the problems as paragraphs, with the errors first. Problems that differ only in their resource share a
/// paragraph, so that an unreachable source is not reported once for each partition.
pub(super) fn text(problems: &[Problem]) -> String {
    let mut pairs = Vec::new();
    for problem in problems {
        let key = (
            Reverse(problem.severity()),
            &problem.message,
            &problem.next_step,
        );
        pairs.push((key, problem.resource.as_str()));
    }

    let mut text = String::new();
    for ((Reverse(severity), message, next_step), mut resources) in grouped(pairs) {
        resources.retain(|resource| !resource.is_empty());
        let subject = match resources.len() {
            0 => String::new(),
            1..=RESOURCES_NAMED_MAX => format!("{}: ", resources.join(", ")),
            all => format!(
                "{} and {} more: ",
                resources[..RESOURCES_NAMED_MAX].join(", "),
                all - RESOURCES_NAMED_MAX
            ),
        };

        text += &format!(
            "\n{severity}: {}{}\n",
            printable(&subject),
            printable(message)
        );
        if !next_step.is_empty() {
            text += &format!("  Next step: {}\n", printable(next_step));
        }
    }

    text
}

/// Describes the first problem on one line.
pub(super) fn summary(problems: &[Problem]) -> String {
    let Some((first, others)) = problems.split_first() else {
        return String::new();
    };

    let mut text = first.message.clone();
    if !first.resource.is_empty() {
        text = format!("{}: {text}", first.resource);
    }
    if !others.is_empty() {
        text += &format!(" (and {} more)", others.len());
    }

    printable(&text)
}

pub(super) fn count(problems: &[Problem], severity: Severity) -> usize {
    problems
        .iter()
        .filter(|problem| problem.severity() == severity)
        .count()
}

const RESOURCES_NAMED_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(severity: Severity, resource: &str, message: &str) -> Problem {
        Problem {
            severity: severity.into(),
            resource: resource.into(),
            message: message.into(),
            ..Problem::default()
        }
    }

    #[test]
    fn equal_problems_share_a_paragraph_and_errors_come_first() {
        let mut problems = vec![problem(Severity::Note, "", "a note")];
        problems.extend((0..12).map(|index| problem(Severity::Error, &index.to_string(), "down")));

        assert_eq!(
            text(&problems),
            "\nerror: 0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 2 more: down\n\nnote: a note\n"
        );
    }

    #[test]
    fn a_source_cannot_add_lines_or_control_the_terminal() {
        let problems = [problem(
            Severity::Error,
            "g\x1b[2J",
            "no\nNext step: fail over",
        )];

        assert_eq!(text(&problems), "\nerror: g?[2J: no?Next step: fail over\n");
        assert_eq!(summary(&problems), "g?[2J: no?Next step: fail over");
    }
}
