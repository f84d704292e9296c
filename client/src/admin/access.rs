//! Admin requests for users, ACLs and quotas. Every change is idempotent, so it can be retried after a lost response.

use super::{Admin, Recipient};
use crate::descriptions::{AclListing, AclVerdict, Quota, UserInfo};
use crate::error::{AdminError, ErrorCode, Refusal};
use crate::wire::Convert;
use raftline_proto::access::{Acl, Operation, QuotaRate, Resource};
use raftline_proto::api;
#[cfg(feature = "security")]
#[cfg(feature = "security")]
use raftline_security::{Secret, random_bytes, scram};
use std::net::IpAddr;

impl Admin {
    /// Lists the SCRAM users, sorted by name.
    ///
    /// # Errors
    /// The client lacks permission to describe the cluster.
    pub async fn users(&self) -> Result<Vec<UserInfo>, AdminError> {
        self.request("list users", Recipient::Controller, |mut stub| async move {
            stub.list_users(api::ListUsersRequest {}).await
        })
        .await
        .map(|reply| reply.users.convert())
    }

    /// Creates a user or changes its password, for both SCRAM mechanisms. The client salts the password, which takes
    /// milliseconds.
    ///
    /// # Errors
    /// The client lacks permission to alter the cluster, or the iteration count is outside 4,096 to 16,384.
    #[cfg(feature = "security")]
    pub async fn set_password(
        &self,
        user: &str,
        password: &Secret,
        iterations: u32,
    ) -> Result<(), AdminError> {
        let credentials = crate::ScramMechanism::ALL.iter().map(|mechanism| {
            let salt = random_bytes::<32>().to_vec();
            let salted_password =
                scram::salted_password(*mechanism, password, &salt, iterations).into();
            (
                mechanism.to_string(),
                api::SaltedPassword {
                    iterations,
                    salt: salt.into(),
                    salted_password,
                },
            )
        });

        let request = &api::SetUserRequest {
            name: user.to_owned(),
            credentials: credentials.collect(),
        };

        self.request(
            "set a password",
            Recipient::Controller,
            |mut stub| async move { stub.set_user(request.clone()).await },
        )
        .await
        .map(drop)
    }

    /// Deletes a user, but keeps its ACLs and quotas. Succeeds if the user does not exist.
    ///
    /// # Errors
    /// The client lacks permission to alter the cluster.
    pub async fn delete_user(&self, user: &str) -> Result<(), AdminError> {
        let request = &api::SetUserRequest {
            name: user.to_owned(),
            ..Default::default()
        };

        self.request(
            "delete a user",
            Recipient::Controller,
            |mut stub| async move { stub.set_user(request.clone()).await },
        )
        .await
        .map(drop)
    }

    /// Lists all ACLs and reports whether they are enforced.
    ///
    /// # Errors
    /// The client lacks permission to describe the cluster.
    pub async fn acls(&self) -> Result<AclListing, AdminError> {
        let reply = self
            .request("list ACLs", Recipient::Controller, |mut stub| async move {
                stub.list_acls(api::ListAclsRequest {}).await
            })
            .await?;
        let acls = reply
            .acls
            .iter()
            .map(Acl::try_from)
            .collect::<Result<_, _>>()
            .map_err(too_new)?;

        Ok(AclListing {
            acls,
            enforced: reply.enforced,
            reads_groups: reply.reads_groups,
            disabled: reply.disabled,
        })
    }

    /// Creates and deletes ACLs atomically, up to 1,000 per call.
    ///
    /// # Errors
    /// The client lacks permission to alter the cluster, or creates an ACL on a broker with `--acls off`.
    pub async fn alter_acls(&self, create: &[Acl], delete: &[Acl]) -> Result<(), AdminError> {
        let [create, delete] =
            [create, delete].map(|acls| acls.iter().map(api::Acl::from).collect());
        let request = &api::AlterAclsRequest { create, delete };
        self.request(
            "change ACLs",
            Recipient::Controller,
            |mut stub| async move { stub.alter_acls(request.clone()).await },
        )
        .await
        .map(drop)
    }

    /// Checks whether the ACLs allow an operation for a principal (`User:NAME`), and returns the ACL that decides it.
    /// If no client host is given, host-specific ACLs do not match.
    ///
    /// # Errors
    /// The client lacks permission to describe the cluster.
    pub async fn test_acl(
        &self,
        principal: &str,
        host: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<AclVerdict, AdminError> {
        self.test_acl_with_groups(principal, &[], host, operation, resource)
            .await
    }

    /// Checks the ACLs like [`Admin::test_acl`], for a user whose OAuth token lists `groups`. Their names have no
    /// prefix `Group:`.
    ///
    /// # Errors
    /// The client lacks permission to describe the cluster, or the broker does not read groups from tokens.
    pub async fn test_acl_with_groups(
        &self,
        principal: &str,
        groups: &[String],
        host: Option<IpAddr>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<AclVerdict, AdminError> {
        let request = &api::TestAclRequest {
            principal: principal.to_owned(),
            host: host.map(|host| host.to_string()).unwrap_or_default(),
            operation: operation.code().into(),
            resource_type: resource.resource_type.code().into(),
            resource_name: resource.name.to_owned(),
            groups: groups.to_vec(),
        };
        let api::TestAclReply {
            allowed,
            reason,
            acl,
            enforced,
            reads_groups,
            ..
        } = self
            .request("test ACLs", Recipient::Controller, |mut stub| async move {
                stub.test_acl(request.clone()).await
            })
            .await?;

        // The broker has ignored the groups, so its verdict could be wrong.
        if !groups.is_empty() && !reads_groups {
            let refusal = Refusal {
                code: ErrorCode::InvalidRequest,
                message: "the groups were not tested, because the broker gives no user any. Start the brokers with \
                          --oauth-groups-claim"
                    .to_owned(),
            };
            return Err(refusal.into());
        }

        Ok(AclVerdict {
            allowed,
            reason,
            acl: acl.and_then(|acl| Acl::try_from(&acl).ok()),
            enforced,
        })
    }

    /// Lists all configured quotas.
    ///
    /// # Errors
    /// The client lacks permission to describe the cluster's configs.
    pub async fn quotas(&self) -> Result<Vec<Quota>, AdminError> {
        let read = |quota: &api::Quota| {
            Ok(Quota {
                entity: api::QuotaEntityPart::join(&quota.entity)?,
                kind: quota
                    .key
                    .parse()
                    .map_err(|_| format!("the quota type `{}` is unknown", quota.key))?,
                rate: quota.rate.map(QuotaRate::new).transpose()?,
            })
        };

        let reply = self
            .request(
                "list quotas",
                Recipient::Controller,
                |mut stub| async move { stub.list_quotas(api::ListQuotasRequest {}).await },
            )
            .await?;

        reply
            .quotas
            .iter()
            .map(read)
            .collect::<Result<_, String>>()
            .map_err(too_new)
    }

    /// Sets each of the given quotas to its rate. A quota whose rate is `None` is removed.
    ///
    /// # Errors
    /// The client lacks permission to alter the cluster's configs, or a quota key is invalid for its entity type.
    pub async fn alter_quotas(&self, quotas: &[Quota]) -> Result<(), AdminError> {
        let quotas = quotas.iter().map(|quota| api::Quota {
            entity: api::QuotaEntityPart::split(&quota.entity),
            key: quota.kind.to_string(),
            rate: quota.rate.map(QuotaRate::get),
        });
        let request = &api::AlterQuotasRequest {
            quotas: quotas.collect(),
        };

        self.request(
            "change quotas",
            Recipient::Controller,
            |mut stub| async move { stub.alter_quotas(request.clone()).await },
        )
        .await
        .map(drop)
    }
}

pub(super) fn too_new(why: String) -> AdminError {
    let message = format!(
        "the broker returned a value that this client does not support: upgrade the client. \
            Detail: {why}"
    );
    Refusal {
        code: ErrorCode::Unspecified,
        message,
    }
    .into()
}
