//! Tests ACL evaluation against Kafka's rules and against a linear scan, and the controller's validation of access
//! changes.

use expect_test::expect;
use proptest::prelude::*;
use raftline_proto::access::{
    AccessRecord, Acl, Operation, Permission, QuotaEntity, QuotaKind, QuotaRate, Resource,
    ResourceType, ScramCredential, ScramMechanism,
};
use raftline_proto::ids::ClusterId;
use raftline_proto::table_binding::{TableApi, TableBinding};
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::apply::apply;
use raftline_shard::controller::plan::plan;
use raftline_shard::controller::situation::Situation;
use raftline_shard::controller::snapshots::{parts, restored};
use raftline_shard::image::MetadataImage;
use raftline_shard::image::access::{Access, Ruling, UserGroups};
use raftline_shard::limits::FEATURE_LEVEL_MIN;
use raftline_shard::types::ControllerCommand;

/// Parses `PERMISSION USER OPERATION TOPIC HOST`. A topic that ends in `+` is a prefix, and a user that starts with `@`
/// is a group.
pub(crate) fn acl(line: &str) -> AccessRecord {
    let [permission, user, operation, name, host] =
        line.split(' ').collect::<Vec<_>>().try_into().unwrap();
    let pattern_type = if name.ends_with('+') { 4 } else { 3 };
    let codes = [
        2,
        pattern_type,
        operation.parse::<Operation>().unwrap().code(),
        permission.parse::<Permission>().unwrap().code(),
    ];

    let principal = match user.strip_prefix('@') {
        Some(group) => format!("Group:{group}"),
        None => format!("User:{user}"),
    };

    AccessRecord::AclCreated(
        Acl::from_parts(
            codes.map(i32::from),
            [name.trim_end_matches('+'), &principal, host],
        )
        .unwrap(),
    )
}

fn with(lines: &str) -> Access {
    let mut access = Access::default();
    for line in lines.split(", ") {
        access.apply(&acl(line));
    }
    access
}

/// Returns the groups of the user `a`.
fn groups() -> UserGroups {
    UserGroups::new(&["eng".into(), "ops".into()]).unwrap()
}

#[test]
fn acls_follow_kafkas_semantics() {
    for (acls, allowed) in [
        ("allow a read orders *", "read describe"),
        ("allow * write ord+ 10.0.0.0/8", "write describe"),
        (
            "allow a alter-configs * 10.0.0.1",
            "describe-configs alter-configs",
        ),
        ("allow a create orders+ *", "create"),
        (
            "allow a all orders *, deny * read * *",
            "write create delete alter describe describe-configs alter-configs",
        ),
        ("allow a delete orders *, deny a describe o+ *", "delete"),
        (
            "allow a alter orders *, deny a all orders 10.0.0.2",
            "alter describe",
        ),
        ("allow a all orders *, deny a all o+ 10.0.0.0/31", ""),
        (
            "allow @eng read orders *, allow @ops write o+ *",
            "read write describe",
        ),
        ("allow a all orders *, deny @ops all * *", ""),
        ("allow @eng all orders *, deny a all * *", ""),
        ("allow @eng all orders *, deny @ops all o+ 10.0.0.0/8", ""),
        (
            "allow @eng create orders *, deny @ops all * 10.0.0.2",
            "create",
        ),
        (
            "allow @a all * *, allow @* all * *, allow @Eng all * *, allow eng all * *",
            "",
        ),
        (
            "allow b all * *, allow a all ord *, allow a all *+ *, allow a all orders2+ *, allow A all * *",
            "",
        ),
    ] {
        let access = with(acls);
        let found = ResourceType::Topic.operations().iter().filter(|operation| {
            let ruling = access.acls.evaluate(
                "User:a",
                &groups(),
                "10.0.0.1".parse().ok(),
                **operation,
                Resource::topic("orders"),
            );
            matches!(ruling, Ruling::By(acl) if acl.permission == Permission::Allow)
        });
        assert_eq!(
            found
                .map(|operation| operation.name())
                .collect::<Vec<_>>()
                .join(" "),
            allowed,
            "{acls}"
        );
    }
}

#[test]
fn writing_to_some_topic_is_allowed_unless_denials_cover_every_allowance() {
    for (acls, expected) in [
        ("allow a write t *", true),
        ("allow a read t *", false),
        ("allow a write t *, deny a write t *", false),
        ("allow a write t+ *, deny a write t *", true),
        ("allow a write tt+ *, deny a all t+ *", false),
        ("allow a write * *, deny a write t+ *", true),
        ("allow a write * *, deny * write * *", false),
        ("allow @eng write t *", true),
        ("allow @other write t *", false),
        ("allow @eng write t *, deny @ops write t *", false),
    ] {
        assert_eq!(
            with(acls).acls.allow_some(
                "User:a",
                &groups(),
                None,
                Operation::Write,
                ResourceType::Topic
            ),
            expected,
            "{acls}"
        );
    }
}

proptest! {
    #[test]
    fn the_indexed_search_matches_a_linear_scan(
        acls in prop::collection::vec(([2..4, 3..5, 2..5, 2..4], "[aäö*]{1,3}", "User:[ab*]|Group:[a-d*]", any::<bool>()), 0..40),
        name in "[aäö*]{0,4}",
        group_names in prop::collection::vec("[a-e]", 0..5),
    ) {
        let mut access = Access::default();
        for (codes, name, principal, is_deleted) in acls {
            let acl = Acl::from_parts(codes, [&name, &principal, "*"]).unwrap();
            access.apply(&AccessRecord::AclCreated(acl.clone()));
            if is_deleted {
                access.apply(&AccessRecord::AclDeleted(acl));
            }
        }
        prop_assert_eq!(access.count(), access.acls.iter().count());
        let covers = |acl: &&Acl| acl.pattern.resource_type == ResourceType::Group && acl.pattern.covers(&name);
        let covering = || access.acls.iter().filter(covers);
        let mut principals = vec!["User:a".to_owned()];
        principals.extend(group_names.iter().map(|name| format!("Group:{name}")));
        let applying = covering().filter(|acl| principals.iter().any(|it| acl.applies(it, None, Operation::Read)));
        let groups = UserGroups::new(&group_names).unwrap();
        let found = match access.acls.evaluate("User:a", &groups, None, Operation::Read, Resource::group(&name)) {
            Ruling::By(acl) => (true, Some(acl.permission)),
            Ruling::NoneApplies => (true, None),
            Ruling::NoAcl => (false, None),
        };
        prop_assert_eq!(found, (covering().count() > 0, applying.map(|acl| acl.permission).min()));
    }
}

fn change(image: &mut MetadataImage, changes: &[AccessRecord]) -> Result<(), String> {
    execute(image, &ControllerCommand::ChangeAccess(changes.to_vec()))
}

fn execute(image: &mut MetadataImage, command: &ControllerCommand) -> Result<(), String> {
    let (alive, conditions, quorum) = Default::default();
    let defaults = TopicDefaults {
        partitions: 1,
        replication: 1,
    };
    let situation = Situation {
        image,
        alive: &alive,
        conditions: &conditions,
        defaults,
        quorum,
    };

    let (records, _) = plan(situation, command).map_err(|error| error.to_string())?;
    for record in records.iter() {
        apply(image, record).unwrap();
    }

    Ok(())
}

#[test]
fn access_changes_are_validated_and_survive_snapshots() {
    let user = |name: &str, iterations| AccessRecord::Credential {
        user: name.into(),
        mechanism: ScramMechanism::Sha256,
        credential: Some(ScramCredential {
            iterations,
            salt: vec![1],
            stored_key: vec![2; 32],
            server_key: vec![3; 32],
        }),
    };

    let quota = |of, kind| AccessRecord::Quota {
        entity: QuotaEntity::from_parts([(of, None)]).unwrap(),
        kind,
        rate: QuotaRate::new(1.5).ok(),
    };
    let good = [
        acl("allow a read t 10.0.0.0/8"),
        user("a", 4096),
        user("b", 16_384),
        quota("user", QuotaKind::Fetch),
    ];

    let cluster = Some((ClusterId(1), "c".to_owned()));
    let mut image = MetadataImage {
        cluster,
        feature_level: FEATURE_LEVEL_MIN,
        ..MetadataImage::default()
    };

    for (bad, why) in [
        (
            user("a", 4095),
            expect![
                "the SCRAM credential has 4095 iterations: the number must be from 4096 to 16384"
            ],
        ),
        (
            user("a", 16_385),
            expect![
                "the SCRAM credential has 16385 iterations: the number must be from 4096 to 16384"
            ],
        ),
        (
            user("ANONYMOUS", 4096),
            expect!["a user's name cannot be empty, * or ANONYMOUS, or contain control characters"],
        ),
        (
            user(&"a".repeat(1025), 4096),
            expect!["the user name is too long: it has 1025 bytes, but the limit is 1024"],
        ),
        (
            quota("ip", QuotaKind::Fetch),
            expect!["the quota consumer_byte_rate is for a user or a client id, not for an ip"],
        ),
        (
            quota("user", QuotaKind::Connections),
            expect![
                "the quota connection_creation_rate is for an ip, not for a user or a client id"
            ],
        ),
    ] {
        why.assert_eq(&change(&mut image, &[good[0].clone(), bad]).unwrap_err());
    }

    change(&mut image, &good).unwrap();
    let restored = restored(&MetadataImage::default(), &parts(&image)).unwrap();
    assert_eq!(restored.access.records().collect::<Vec<_>>(), good);
}

#[test]
fn table_bindings_survive_snapshots_without_their_table() {
    let mut image = MetadataImage {
        cluster: Some((ClusterId(1), "c".to_owned())),
        feature_level: FEATURE_LEVEL_MIN,
        ..MetadataImage::default()
    };
    let binding = TableBinding {
        user: "ann".into(),
        api: TableApi::Redis,
        table: Some("jobs".into()),
    };

    image.access.bind(&binding);
    let restored = restored(&MetadataImage::default(), &parts(&image)).unwrap();

    let table_for = |api| restored.access.bound_table("User:ann", api);
    assert_eq!(table_for(TableApi::Redis), binding.table.as_ref());
    assert_eq!(table_for(TableApi::Etcd), None);
}
