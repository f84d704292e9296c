//! Reads principals, ACLs and quotas as users write them, and plans their changes and those of users.
//!
//! A new ACL or quota must be able to match a client. Kafka's tools can store others, which can still be deleted.

use super::execution::Work;
use super::refusal::Refusal;
use super::{CREATE, DELETE, Mode, Planner, SET, Step};
use crate::api_errors::display_name;
use raftline_config::security::AclMode;
use raftline_config::units;
use raftline_proto::access::{
    AccessRecord, Acl, CLUSTER_NAME, Operation, PatternType, Permission, QuotaEntity, QuotaKind,
    QuotaRate, ResourceType, ScramMechanism, WILDCARD,
};
use raftline_proto::api::QuotaEntityPart;
use raftline_proto::management::change::Kind;
use raftline_proto::management::{AclText, Fault, SetQuota, UserPassword};
use raftline_shard::controller::access::check;

impl Planner<'_> {
    pub(super) fn create_acl(&self, text: &AclText) -> Result<Step, Refusal> {
        let acl = parse_acl(text).map_err(Refusal::invalid)?;
        let change = Kind::CreateAcl(acl_text(&acl));

        let mut step = if self.has_acl(&acl) {
            Step::unneeded(change, format!("The ACL `{acl}` already exists."))
        } else {
            self.check_effective(&acl)?;
            access_step(
                change,
                CREATE,
                &format!("the ACL `{acl}`"),
                vec![AccessRecord::AclCreated(acl)],
            )?
        };

        if self.call.broker.security.config.acls != AclMode::Enforce {
            step.plan.warnings.push(
                "ACLs are not enforced until the brokers run with `--acls enforce`".to_owned(),
            );
        }

        Ok(step)
    }

    pub(super) fn delete_acl(&self, text: &AclText) -> Result<Step, Refusal> {
        let acl = parse_acl(text).map_err(Refusal::invalid)?;
        let change = Kind::DeleteAcl(acl_text(&acl));

        if self.has_acl(&acl) {
            access_step(
                change,
                DELETE,
                &format!("the ACL `{acl}`"),
                vec![AccessRecord::AclDeleted(acl)],
            )
        } else if self.is_repeated {
            Ok(Step::unneeded(
                change,
                format!("The ACL `{acl}` is already deleted."),
            ))
        } else {
            Err(Refusal::new(
                Fault::NotFound,
                format!("ACL `{acl}` does not exist, so nothing was deleted"),
            ))
        }
    }

    fn has_acl(&self, acl: &Acl) -> bool {
        self.image.access.acls.contains(acl)
    }

    /// Rejects an ACL that would match nothing. A deny rule would look effective, but deny nothing.
    fn check_effective(&self, acl: &Acl) -> Result<(), Refusal> {
        let config = &self.call.broker.security.config;
        let reads_groups = config
            .oauth
            .as_ref()
            .is_some_and(|oauth| oauth.rules.groups_claim.is_some());
        check_principal(&acl.principal, reads_groups).map_err(Refusal::invalid)?;

        let name = &acl.pattern.name;
        check_name(name).map_err(Refusal::invalid)?;

        let is_wildcard = name == WILDCARD && acl.pattern.pattern_type == PatternType::Literal;
        if name.contains('*') && !is_wildcard {
            let text = format!(
                "`{name}` would be matched literally, because * is a wildcard only on its own. To match a prefix, \
                 leave out the * and use the prefixed pattern"
            );
            return Err(Refusal::new(Fault::PartialWildcard, text));
        }

        // YAML joins list items into one text if a comma is missing or an item is indented too far.
        if name.split([' ', ',']).skip(1).any(is_resource) {
            return Err(Refusal::invalid(format!(
                "`{name}` would be matched as one name: give each resource separately"
            )));
        }

        if config.acls == AclMode::Off {
            let text = "ACLs are off, so a new one would have no effect: start the brokers with `--acls enforce` or \
                        `--acls log`";
            return Err(Refusal::new(Fault::Unspecified, text));
        }

        Ok(())
    }

    pub(super) fn set_quota(&self, request: &SetQuota) -> Result<Step, Refusal> {
        let parts = request
            .entity
            .iter()
            .map(|part| (&*part.entity_type, part.name.as_deref()));
        let kind: QuotaKind = request.key.parse().map_err(Refusal::invalid)?;
        let rate = request
            .rate
            .as_ref()
            .map(|text| parse_rate(kind, text))
            .transpose()
            .map_err(Refusal::invalid)?;

        // A quota that exists under exactly this name stays reachable.
        let quotas = &self.image.access.quotas;
        let entity = match QuotaEntity::from_parts(parts.clone()) {
            Ok(entity) if quotas.contains_key(&(entity.clone(), kind)) => entity,
            _ => parse_entity(parts).map_err(Refusal::invalid)?,
        };

        let present = quotas.get(&(entity.clone(), kind)).copied();
        let change = Kind::SetQuota(quota_text(&entity, kind, rate));
        let quota = format!("the {kind} of {entity}");

        let (verbs, object) = match rate {
            Some(_) if present == rate => {
                return Ok(Step::unneeded(
                    change,
                    format!("The {kind} of {entity} already has this value."),
                ));
            }
            Some(rate) => (SET, format!("{quota} to {}", rate.get())),
            None if present.is_some() || self.is_repeated => (DELETE, quota),
            None => {
                return Err(Refusal::new(
                    Fault::NotFound,
                    format!("no such quota is set for {entity}"),
                ));
            }
        };

        if present.is_none() && rate.is_some() {
            check_entity(&entity)?;
        }

        access_step(
            change,
            verbs,
            &object,
            vec![AccessRecord::Quota { entity, kind, rate }],
        )
    }

    pub(super) fn create_user(&self, request: UserPassword) -> Result<Step, Refusal> {
        let name = &request.name;
        if self.has_user(name) {
            let text = format!(
                "user `{}` already exists: set its password instead",
                display_name(name)
            );
            return Err(Refusal::new(Fault::AlreadyExists, text));
        }

        check_name(name).map_err(Refusal::invalid)?;
        let object = format!("user {name}");
        self.password_step(Kind::CreateUser, CREATE, &object, request)
    }

    pub(super) fn set_password(&self, request: UserPassword) -> Result<Step, Refusal> {
        self.require_user(&request.name)?;
        let object = format!("the password of user {}", request.name);
        self.password_step(Kind::SetPassword, SET, &object, request)
    }

    fn password_step(
        &self,
        kind: fn(UserPassword) -> Kind,
        verbs: [&str; 2],
        object: &str,
        request: UserPassword,
    ) -> Result<Step, Refusal> {
        if self.mode == Mode::Execution {
            self.call
                .broker
                .admission
                .require_credential_change(self.call.context, &request.name)?;

            if request.password.is_empty() {
                return Err(Refusal::invalid("the password must not be empty"));
            }
        }

        let change = kind(UserPassword {
            name: request.name.clone(),
            password: String::new(),
        });

        Ok(Step::new(change, verbs, object, Work::Password(request)))
    }

    pub(super) fn delete_user(&self, name: String) -> Result<Step, Refusal> {
        if self.mode == Mode::Execution {
            self.call
                .broker
                .admission
                .require_credential_change(self.call.context, &name)?;
        }

        if !self.is_repeated {
            self.require_user(&name)?;
        }

        let removal = |&mechanism| AccessRecord::Credential {
            user: name.as_str().into(),
            mechanism,
            credential: None,
        };

        let records = ScramMechanism::ALL.iter().map(removal).collect();
        let object = format!("user {name}");
        access_step(Kind::DeleteUser(name), DELETE, &object, records)
    }

    fn has_user(&self, name: &str) -> bool {
        let credentials = &self.image.access.credentials;
        ScramMechanism::ALL
            .iter()
            .any(|mechanism| credentials.contains_key(&(name.into(), *mechanism)))
    }

    fn require_user(&self, name: &str) -> Result<(), Refusal> {
        if self.has_user(name) {
            return Ok(());
        }

        Err(Refusal::new(
            Fault::NotFound,
            format!("user `{}` does not exist", display_name(name)),
        ))
    }
}

fn access_step(
    change: Kind,
    verbs: [&str; 2],
    object: &str,
    records: Vec<AccessRecord>,
) -> Result<Step, Refusal> {
    for record in &records {
        check(record).map_err(|why| Refusal::new(Fault::Unspecified, why.to_string()))?;
    }

    Ok(Step::new(change, verbs, object, Work::Access(records)))
}

/// Reads `TYPE:NAME`, or a user's name. A name may have colons, as in `system:serviceaccount:shop`, so only a
/// capitalised word, `user`, `group` or `role` counts as a type.
///
/// # Errors
/// The name is empty.
pub fn parse_principal(text: &str) -> Result<String, String> {
    let is_type = |word: &str| {
        let is_capitalized =
            word.starts_with(char::is_uppercase) && word.chars().all(char::is_alphabetic);
        is_capitalized || ["group", "role", "user"].contains(&word)
    };

    let (principal_type, name) = match text.split_once(':') {
        Some((prefix, name)) if is_type(prefix) => (prefix, name),
        _ => ("User", text),
    };

    if name.is_empty() {
        return Err("expected the name of a user".to_owned());
    }

    Ok(format!("{principal_type}:{name}"))
}

/// Rejects a principal that no client can have. `reads_groups` says whether the brokers read groups from OAuth tokens.
///
/// # Errors
/// Returns the cause, with advice.
pub fn check_principal(principal: &str, reads_groups: bool) -> Result<(), String> {
    match principal.split_once(':') {
        Some(("Group", "*")) => Err(
            "`Group:*` would match only a group that is named *. To match all users, use * alone"
                .to_owned(),
        ),
        Some(("Group", _)) if !reads_groups => Err(format!(
            "`{principal}` would match no client, because the brokers do not read groups from OAuth tokens. Start \
             them with `--oauth-groups-claim`"
        )),
        Some(("User" | "Group", name)) => check_name(name),
        Some(_) | None => Err(format!(
            "`{principal}` would match no client. Write NAME or User:NAME for a user, and Group:NAME for a group or \
             role from OAuth tokens. If this is a user's name, write User:{principal}"
        )),
    }
}

/// Rejects a name with a character at either end that was probably copied by mistake.
///
/// # Errors
/// Returns the cause, with advice.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_stray = |character: char| {
        character.is_whitespace()
            || character.is_control()
            || "“”„‘’\u{200b}\u{feff}".contains(character)
    };

    if name.starts_with(is_stray) || name.ends_with(is_stray) {
        return Err(format!(
            "the name {name:?} starts or ends with a space, an invisible character or a typographic quote: remove it"
        ));
    }

    Ok(())
}

/// Reads `TYPE:NAME` or `cluster`.
///
/// # Errors
/// The text has neither form.
pub fn parse_resource(text: &str) -> Result<(ResourceType, String), String> {
    let (resource_type, name) = text.split_once(':').unwrap_or((text, ""));

    match resource_type.parse() {
        Ok(ResourceType::Cluster) if ["", CLUSTER_NAME].contains(&name) => {
            Ok((ResourceType::Cluster, CLUSTER_NAME.to_owned()))
        }
        Ok(resource_type) if resource_type != ResourceType::Cluster && !name.is_empty() => {
            Ok((resource_type, name.to_owned()))
        }
        _ => Err(format!(
            "`{text}` is not a resource: expected topic:NAME, group:NAME, transactional-id:NAME or cluster"
        )),
    }
}

fn is_resource(text: &str) -> bool {
    parse_resource(text).is_ok()
}

fn parse_acl(text: &AclText) -> Result<Acl, String> {
    let resource_type: ResourceType = text.resource.parse()?;
    let codes = [
        resource_type.code(),
        text.pattern.parse::<PatternType>()?.code(),
        text.operation.parse::<Operation>()?.code(),
        text.permission.parse::<Permission>()?.code(),
    ];

    let name = if resource_type == ResourceType::Cluster && text.name.is_empty() {
        CLUSTER_NAME
    } else {
        &text.name
    };
    let hosts = if text.hosts.trim().is_empty() {
        WILDCARD
    } else {
        text.hosts.trim()
    };
    Acl::from_parts(
        codes.map(i32::from),
        [name, &parse_principal(&text.principal)?, hosts],
    )
}

/// Writes an ACL in the form that a change takes.
pub fn acl_text(acl: &Acl) -> AclText {
    AclText {
        principal: acl.principal.to_string(),
        permission: acl.permission.name().to_owned(),
        operation: acl.operation.name().to_owned(),
        hosts: acl.hosts.to_string(),
        resource: acl.pattern.resource_type.name().to_owned(),
        pattern: acl.pattern.pattern_type.name().to_owned(),
        name: acl.pattern.name.to_string(),
    }
}

/// Reads a quota's entity from pairs of a type and a name, of which `None` is the default. A user may be `User:NAME`.
///
/// # Errors
/// The types are unknown, or cannot be combined.
pub fn parse_entity<'a>(
    parts: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<QuotaEntity, &'static str> {
    QuotaEntity::from_parts(parts.map(|(entity_type, name)| match (entity_type, name) {
        ("user", Some(name)) => (
            entity_type,
            Some(name.strip_prefix("User:").unwrap_or(name)),
        ),
        _ => (entity_type, name),
    }))
}

fn check_entity(entity: &QuotaEntity) -> Result<(), Refusal> {
    for (entity_type, name) in entity.parts() {
        if name.name() == Some(WILDCARD) {
            let text = format!(
                "`*` would match only a {entity_type} that is named *. To limit each {entity_type} that has no quota \
                 of its own, set the default quota"
            );
            return Err(Refusal::new(Fault::WildcardEntity, text).of_field(entity_type));
        }

        check_name(name.name().unwrap_or_default()).map_err(Refusal::invalid)?;
    }

    Ok(())
}

/// Reads a quota's rate. A byte rate may have a unit.
///
/// # Errors
/// The text is not a valid rate of this kind.
pub fn parse_rate(kind: QuotaKind, text: &str) -> Result<QuotaRate, String> {
    let is_byte_rate = matches!(kind, QuotaKind::Produce | QuotaKind::Fetch);
    let invalid = |advice| format!("`{text}` is not a valid {kind}: {advice}");

    let rate = match text.trim().parse::<f64>() {
        // A byte rate such as `500.000` has a thousands separator rather than a fraction.
        Ok(rate) if !is_byte_rate || rate >= 1000.0 => rate,
        _ if is_byte_rate => units::size(text).ok_or_else(|| invalid(units::EXPECTED_SIZE))? as f64,
        _ => return Err(invalid("expected a number")),
    };

    QuotaRate::new(rate).map_err(str::to_owned)
}

/// Writes a quota in the form that a change takes.
pub fn quota_text(entity: &QuotaEntity, kind: QuotaKind, rate: Option<QuotaRate>) -> SetQuota {
    SetQuota {
        entity: QuotaEntityPart::split(entity),
        key: kind.name().to_owned(),
        rate: rate.map(|rate| rate.get().to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_likely_type_counts_as_one() {
        for (text, expected) in [
            ("alice", "User:alice"),
            ("User:alice", "User:alice"),
            ("User:Group:devs", "User:Group:devs"),
            ("Group:devs", "Group:devs"),
            ("user:alice", "user:alice"),
            ("ServiceAccount:shop", "ServiceAccount:shop"),
            (
                "system:serviceaccount:shop",
                "User:system:serviceaccount:shop",
            ),
            ("CN=shop:1", "User:CN=shop:1"),
        ] {
            assert_eq!(parse_principal(text).unwrap(), expected);
        }

        assert!(parse_principal("User:").is_err());
    }

    #[test]
    fn a_byte_rate_has_no_thousands_separator() {
        assert_eq!(
            parse_rate(QuotaKind::Produce, "1G"),
            parse_rate(QuotaKind::Produce, "1073741824")
        );
        assert!(parse_rate(QuotaKind::Produce, "500.000").is_err());
    }
}
