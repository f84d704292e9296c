//! Users, ACLs and quotas. Every change can be made twice, so none is lost to an answer that is.

use super::{Admin, Whom};
use crate::error::AdminError;
use raftline_proto::access::{Acl, ScramMechanism};
use raftline_proto::api;
use raftline_security::{Secret, random_bytes, scram};

impl Admin {
    /// Ascending by name.
    ///
    /// # Errors
    /// Without the right to describe the cluster.
    pub async fn users(&self) -> Result<Vec<api::UserInfo>, AdminError> {
        self.ask("list users", Whom::Coordinator, |mut stub| async move {
            stub.list_users(api::ListUsersRequest {}).await
        })
        .await
        .map(|reply| reply.users)
    }

    /// Makes a user, or gives it another password, for both mechanisms of SCRAM. The password is salted here, which takes milliseconds.
    ///
    /// # Errors
    /// Without the right to alter the cluster, or with other than 4,096 to 16,384 iterations.
    pub async fn set_password(
        &self,
        user: &str,
        password: &Secret,
        iterations: u32,
    ) -> Result<(), AdminError> {
        let credentials = ScramMechanism::ALL.iter().map(|mechanism| {
            let salt = random_bytes::<32>().to_vec();
            let salted_password = scram::salted_password(*mechanism, password, &salt, iterations).into();
            (mechanism.to_string(), api::SaltedPassword { iterations, salt: salt.into(), salted_password })
        });
        let request = &api::SetUserRequest { name: user.to_owned(), credentials: credentials.collect() };
        self.ask("set a password", Whom::Coordinator, |mut stub| async move {
            stub.set_user(request.clone()).await
        })
        .await
        .map(drop)
    }

    /// Its ACLs and quotas stay. That there is no such user is no error.
    ///
    /// # Errors
    /// Without the right to alter the cluster.
    pub async fn delete_user(&self, user: &str) -> Result<(), AdminError> {
        let request = &api::SetUserRequest { name: user.to_owned(), ..Default::default() };
        self.ask("delete a user", Whom::Coordinator, |mut stub| async move {
            stub.set_user(request.clone()).await
        })
        .await
        .map(drop)
    }

    /// All of them, and whether they are enforced.
    ///
    /// # Errors
    /// Without the right to describe the cluster.
    pub async fn acls(&self) -> Result<api::ListAclsReply, AdminError> {
        self.ask("list ACLs", Whom::Coordinator, |mut stub| async move {
            stub.list_acls(api::ListAclsRequest {}).await
        })
        .await
    }

    /// Up to 1,000 changes hold together or not at all.
    ///
    /// # Errors
    /// Without the right to alter the cluster.
    pub async fn alter_acls(&self, create: &[Acl], delete: &[Acl]) -> Result<(), AdminError> {
        let [create, delete] = [create, delete].map(|acls| acls.iter().map(api::Acl::from).collect());
        let request = &api::AlterAclsRequest { create, delete };
        self.ask("change ACLs", Whom::Coordinator, |mut stub| async move {
            stub.alter_acls(request.clone()).await
        })
        .await
        .map(drop)
    }

    /// Whether a principal would be allowed something, and by which rule.
    ///
    /// # Errors
    /// Without the right to describe the cluster.
    pub async fn test_acl(&self, request: &api::TestAclRequest) -> Result<api::TestAclReply, AdminError> {
        self.ask(
            "test ACLs",
            Whom::Coordinator,
            |mut stub| async move { stub.test_acl(request.clone()).await },
        )
        .await
    }

    /// All that are set.
    ///
    /// # Errors
    /// Without the right to describe the cluster's configs.
    pub async fn quotas(&self) -> Result<Vec<api::Quota>, AdminError> {
        self.ask("list quotas", Whom::Coordinator, |mut stub| async move {
            stub.list_quotas(api::ListQuotasRequest {}).await
        })
        .await
        .map(|reply| reply.quotas)
    }

    /// Sets those with a rate, and takes the others away.
    ///
    /// # Errors
    /// Without the right to alter the cluster's configs, or a key does not go with its entity.
    pub async fn alter_quotas(&self, quotas: Vec<api::Quota>) -> Result<(), AdminError> {
        let request = &api::AlterQuotasRequest { quotas };
        self.ask("change quotas", Whom::Coordinator, |mut stub| async move {
            stub.alter_quotas(request.clone()).await
        })
        .await
        .map(drop)
    }
}
