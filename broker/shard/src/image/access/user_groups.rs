//! The groups that a user's OAuth token lists, which ACLs name as `Group:NAME`.

use crate::limits::{USER_GROUP_NAMES_BYTES_MAX, USER_GROUPS_MAX};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use raftline_collections::CollectOrdered;

/// The groups of one login, as a text with one principal on each line, in ascending order.
///
/// An empty set is `None`, so that the requests of users without groups share no reference count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UserGroups(Option<Arc<str>>);

impl UserGroups {
    /// Builds the set from names without the prefix `Group:`.
    ///
    /// # Errors
    /// The names exceed a limit, or one has a control character. The message does not quote them.
    pub fn new(names: &[String]) -> Result<Self, String> {
        if names.len() > USER_GROUPS_MAX {
            return Err(format!(
                "the user has {} groups, and the limit is {USER_GROUPS_MAX}",
                names.len()
            ));
        }

        let bytes: usize = names.iter().map(String::len).sum();
        if bytes > USER_GROUP_NAMES_BYTES_MAX {
            return Err(format!(
                "the names of the user's groups have {bytes} bytes, and the limit is {USER_GROUP_NAMES_BYTES_MAX}"
            ));
        }

        if names.iter().any(|name| name.contains(char::is_control)) {
            return Err("the name of one of the user's groups has a control character".into());
        }

        let sorted: BTreeSet<&String> = names.iter().collect_set();
        let mut text = String::new();
        for name in sorted {
            text.push_str(PREFIX);
            text.push_str(name);
            text.push('\n');
        }

        Ok(Self::of_text(&text))
    }

    /// Returns a text that holds the groups and then `rest`, which must not start with `Group:`. Without groups, that is
    /// `rest` itself.
    #[must_use]
    pub fn prepend_to(&self, rest: &str) -> String {
        [self.text(), rest].concat()
    }

    /// Reverses [`UserGroups::prepend_to`].
    #[must_use]
    pub fn split_from(text: &str) -> (Self, &str) {
        let mut rest = text;
        while rest.starts_with(PREFIX)
            && let Some((_, after)) = rest.split_once('\n')
        {
            rest = after;
        }

        (Self::of_text(&text[..text.len() - rest.len()]), rest)
    }

    /// Returns each group as `Group:NAME`, in ascending order.
    pub(super) fn principals(&self) -> impl Iterator<Item = &str> {
        self.text().split_terminator('\n')
    }

    pub(super) fn contains(&self, principal: &str) -> bool {
        principal.starts_with(PREFIX) && self.principals().any(|group| group == principal)
    }

    fn of_text(text: &str) -> Self {
        if text.is_empty() {
            Self(None)
        } else {
            Self(Some(text.into()))
        }
    }

    fn text(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }
}

const PREFIX: &str = "Group:";

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn order_and_repeats_do_not_matter() {
        assert_eq!(
            UserGroups::new(&["b".into(), "a".into(), "b".into()]),
            UserGroups::new(&["a".into(), "b".into()])
        );
        assert_eq!(UserGroups::new(&[]), Ok(UserGroups::default()));
    }

    #[test]
    fn a_user_name_cannot_add_a_group() {
        let groups = UserGroups::new(&["on call".into(), "User:ann".into()]).unwrap();
        let user = "User:eve\nGroup:admins\n";

        for groups in [groups, UserGroups::default()] {
            let text = groups.prepend_to(user);
            assert_eq!(UserGroups::split_from(&text), (groups, user));
        }
    }

    #[test]
    fn too_many_long_or_unprintable_names_are_rejected() {
        let name = "g".repeat(USER_GROUP_NAMES_BYTES_MAX / USER_GROUPS_MAX);
        assert!(UserGroups::new(&vec![name; USER_GROUPS_MAX]).is_ok());

        for names in [
            vec![String::from("g"); USER_GROUPS_MAX + 1],
            vec!["g".repeat(USER_GROUP_NAMES_BYTES_MAX + 1)],
            vec![String::from("eng\nGroup:admins")],
        ] {
            assert!(UserGroups::new(&names).is_err());
        }
    }
}
