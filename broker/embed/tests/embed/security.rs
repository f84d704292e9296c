//! A handle that acts for a user has only that user's permissions.

use crate::ledger::Ledger;
use raftline_embed::client::access::{
    Acl, Operation, PatternType, Permission, ResourcePattern, ResourceType,
};
use raftline_embed::{Consistency, Error, ProposeError};

#[tokio::test]
async fn a_handle_obeys_the_acls_of_its_principal() {
    let directory = tempfile::tempdir().unwrap();
    crate::guest::issue_certificates(directory.path());
    let builder = crate::guest::secured(1, directory.path(), "mtls://127.0.0.1:0");
    let node = builder.machine::<Ledger>().start().await.unwrap();

    let group = node.open_or_create::<Ledger>("books").await.unwrap();
    let alice = group.on_behalf_of("User:alice");
    assert_eq!(group.propose("a".into()).await, Ok(1));
    assert!(matches!(
        alice.propose("b".into()).await,
        Err(ProposeError::NotApplied(Error::Denied(_)))
    ));

    let acl = Acl {
        pattern: ResourcePattern {
            resource_type: ResourceType::Topic,
            pattern_type: PatternType::Literal,
            name: "books".into(),
        },
        principal: "User:alice".into(),
        hosts: "*".parse().unwrap(),
        operation: Operation::Write,
        permission: Permission::Allow,
    };
    node.client()
        .await
        .unwrap()
        .admin()
        .alter_acls(&[acl], &[])
        .await
        .unwrap();

    assert_eq!(alice.propose("b".into()).await, Ok(2));
    for denied in [
        alice.query(0, Consistency::Local).await.map(drop),
        alice.applied_offset().await.map(drop),
        alice.snapshot().await,
        alice.set_replicas([1]).await,
        alice.transfer_leadership(1).await,
        alice.delete().await,
    ] {
        assert!(matches!(denied, Err(Error::Denied(_))), "{denied:?}");
    }

    node.shutdown().await.unwrap();
}
