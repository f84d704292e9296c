//! `SELECT`. The number travels with each request, so a region keeps no state for a connection.

use crate::limits::PLAUSIBLE_DATABASES;
use crate::output::Closed;
use crate::session::{Refusal, Session};
use raftline_proto::resp::parse_integer;
use raftline_services::tables::pipeline::Route;
use raftline_tables::redis::commands::parse_database;
use raftline_tables::redis::fixed_reply;

impl Session {
    pub async fn select(
        &mut self,
        encoded: &[u8],
        argument: &[u8],
    ) -> Result<Result<(), Refusal>, Closed> {
        let is_sharded = self.existing_table().is_some_and(|table| table.is_sharded);
        let database = parse_database(argument, is_sharded).map_err(str::to_owned);

        let plausible_number =
            parse_integer(argument).filter(|number| (1..PLAUSIBLE_DATABASES).contains(number));

        if self.transaction.is_open() {
            // As in Redis, `EXEC` reports an invalid number. A plausible one discards the transaction instead, whose
            // commands would otherwise run in the wrong database.
            if let (Err(text), None) = (&database, plausible_number) {
                let reply = fixed_reply(format!("-{text}\r\n").as_bytes());
                return Ok(self.queue(&reply, Route::default(), None));
            }

            return Ok(database.and_then(|database| {
                self.transaction.note_database(database);
                self.queue(encoded, Route::default(), None)
            }));
        }

        match database {
            Ok(database) => {
                self.flush().await?;
                self.pipeline.database = database;
                self.refused_database = None;
                self.pipeline.push_reply(OK);
                Ok(Ok(()))
            }
            Err(refusal) => {
                self.refused_database = plausible_number.or(self.refused_database);
                Ok(Err(refusal))
            }
        }
    }

    /// Fails if the client expects a database that its table does not have.
    pub fn check_database(&self, is_sharded: bool) -> Result<(), Refusal> {
        // The table may have been created, or the user may have changed, after the `SELECT`.
        let missing = Some(self.pipeline.database).filter(|database| is_sharded && *database != 0);

        match self.refused_database.or(missing.map(i64::from)) {
            None => Ok(()),
            Some(number) => Err(format!(
                "ERR the command was refused, because this connection selected database {number}, \
                 which is not available. Select database 0, or 1 to 15 on a table that is not sharded"
            )),
        }
    }
}

const OK: &[u8] = b"+OK\r\n";
