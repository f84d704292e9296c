//! Sends a command until it is applied, and never lets it be applied twice.

use crate::context::Retries;
use crate::group::{GroupLink, decode, encode};
use crate::{Error, Group, ProposeError, StateMachine};
use bytes::Bytes;
use raftline_applications::messages::{Answer, Command, Request, SessionId};
use raftline_proto::access::Operation;
use std::fmt;

/// One command, which can be sent any number of times and is applied at most once.
///
/// Drop it once its outcome is known. Until then, the group keeps the replies to all later commands of this node.
pub struct Proposal<M> {
    group: Group<M>,
    command: Bytes,
    /// The session and sequence under which the command may have been applied. `None` while it certainly was not.
    identity: Option<(SessionId, u64)>,
}

impl<M: StateMachine> Group<M> {
    /// Applies a command on all replicas, and returns the machine's reply once a majority has fsynced the command.
    ///
    /// The command is repeated through failovers until the timeout, and is applied at most once. Concurrent commands are
    /// applied in any order. If the future is dropped, the command may still be applied.
    ///
    /// # Errors
    /// [`ProposeError`] says whether the command was applied.
    pub async fn propose(&self, command: M::Command) -> Result<M::Reply, ProposeError> {
        self.proposal(command)?.send().await
    }

    /// Prepares a command that can be sent again after [`ProposeError::OutcomeUnknown`].
    ///
    /// # Errors
    /// Fails if the command is too large or cannot be encoded.
    pub fn proposal(&self, command: M::Command) -> Result<Proposal<M>, ProposeError> {
        Ok(Proposal {
            group: self.clone(),
            command: encode(&command).map_err(ProposeError::NotApplied)?,
            identity: None,
        })
    }
}

impl<M: StateMachine> Proposal<M> {
    /// Does the same as [`Group::propose`]. If the command was applied before, returns that first reply. It is safe to
    /// drop the future and to call this method again.
    ///
    /// # Errors
    /// [`ProposeError`] describes the outcome of all calls so far.
    pub async fn send(&mut self) -> Result<M::Reply, ProposeError> {
        let link = &self.group.link;
        let sent = link
            .node
            .run(link.send(&self.command, &mut self.identity))
            .await;

        match sent {
            Ok(reply) => reply
                .and_then(|bytes| decode(&bytes))
                .map_err(ProposeError::ReplyLost),
            Err(error) if self.identity.is_some() => Err(ProposeError::OutcomeUnknown(error)),
            Err(error) => Err(ProposeError::NotApplied(error)),
        }
    }
}

/// The encoded reply to a command that was applied, or the reason why there is none.
type Applied = Result<Bytes, Error>;

impl GroupLink {
    async fn send(
        &self,
        command: &Bytes,
        identity: &mut Option<(SessionId, u64)>,
    ) -> Result<Applied, Error> {
        self.admit(Operation::Write)?;
        let mut retries = self.node.retries(self.timeout);
        let _permit = self.session.windows.commands.enter(&retries).await?;

        loop {
            // The identity is stored before the attempt, because the caller may drop this future during it.
            let may_be_applied = identity.is_some();
            let (session, sequence) = match (*identity, self.session.id()) {
                (Some(identity), _) => identity,
                (None, Some(session)) => *identity.insert((session, self.session.begin())),
                (None, None) => {
                    Box::pin(self.open_session(&mut retries)).await?;
                    continue;
                }
            };

            let request = Request::Command(Command {
                session,
                sequence,
                floor: self.session.floor(),
                bytes: command.clone(),
            });
            let error = match self.attempt(&request, &retries).await {
                Answer::Reply(reply) => return Ok(Ok(reply)),
                Answer::ReplyTooLarge(bytes) => return Ok(Err(Error::TooLarge(bytes))),
                Answer::ReplyInvalid => {
                    return Ok(Err(Error::Codec("the machine's reply".to_owned())));
                }
                Answer::Unknown | Answer::Session(_) => {
                    self.pause(&mut retries).await?;
                    continue;
                }
                Answer::Unavailable => None,
                Answer::DiskFull => Some(Error::DiskFull),
                Answer::Invalid(why) => Some(Error::Machine(why)),
                Answer::SequenceExpired => may_be_applied.then_some(Error::Expired),
                Answer::SessionExpired => {
                    self.session.expired(session);
                    may_be_applied.then_some(Error::Expired)
                }
            };

            // This attempt had no effect. If no earlier one had either, the command can start again as a new one.
            if !may_be_applied {
                *identity = None;
                self.session.finish(sequence);
            }

            match error {
                Some(error) => return Err(error),
                None => self.pause(&mut retries).await?,
            }
        }
    }

    async fn open_session(&self, retries: &mut Retries<'_>) -> Result<(), Error> {
        let _alone = tokio::time::timeout(retries.time_left(), self.session.opening.lock())
            .await
            .or(Err(Error::Timeout))?;

        while self.session.id().is_none() {
            let request = Request::OpenSession {
                nonce: rand::random(),
            };

            match self.attempt(&request, retries).await {
                Answer::Session(id) => self.session.opened(id),
                Answer::DiskFull => return Err(Error::DiskFull),
                _ => self.pause(retries).await?,
            }
        }

        Ok(())
    }
}

impl<M> Drop for Proposal<M> {
    fn drop(&mut self) {
        if let Some((_, sequence)) = self.identity {
            self.group.link.session.finish(sequence);
        }
    }
}

impl<M> fmt::Debug for Proposal<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Proposal")
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
