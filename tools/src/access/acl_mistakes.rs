//! Detects ACLs that would match nothing. `raftline acl` and topic files each word the advice for their own syntax.

use raftline_proto::access::{Acl, PatternType, WILDCARD};

/// The reason why no client can have a principal.
#[derive(Clone, Copy)]
pub(crate) enum PrincipalMistake {
    /// `Group:*`, in which the `*` is not a wildcard.
    GroupWildcard,
    /// A type other than `User` and `Group`.
    UnknownType,
    /// A group, although the brokers read no groups from OAuth tokens.
    GroupsNotRead,
}

/// Returns the reason why no client of the cluster can have this principal, if there is one.
pub(crate) fn principal_mistake(principal: &str, reads_groups: bool) -> Option<PrincipalMistake> {
    match principal.split_once(':') {
        Some(("User", _)) => None,
        Some(("Group", "*")) => Some(PrincipalMistake::GroupWildcard),
        Some(("Group", _)) if reads_groups => None,
        Some(("Group", _)) => Some(PrincipalMistake::GroupsNotRead),
        Some(_) | None => Some(PrincipalMistake::UnknownType),
    }
}

/// Returns true for a resource name such as `orders*`, whose `*` is matched literally. A deny rule with such a name
/// would look effective but deny nothing.
pub(crate) fn has_partial_wildcard(Acl { pattern, .. }: &Acl) -> bool {
    let is_wildcard = pattern.name == WILDCARD && pattern.pattern_type == PatternType::Literal;
    pattern.name.contains('*') && !is_wildcard
}
