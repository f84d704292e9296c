//! The commands of a Redis client's reads and writes. In the texts, `@` stands for the hash tag.

use raftline_proto::redis::Commands;
use raftline_proto::resp::request::encode_command;
use raftline_tables::redis::{TRANSACTION_END, commands, transaction_start};

use crate::facts::{RedisFamily, RedisIntent};
use crate::random::{Odds, Random};

/// The channel on which each write publishes its hash tag, token and version.
pub(super) const CHANNEL: &str = "writes";

const READS: &str =
    "GET @count,LRANGE @list 0 -1,SMEMBERS @set,HKEYS @hash,MGET @renamed,MGET @expiring";

/// Lua code that runs each argument from the third as a command. Most of their keys are undeclared.
const RUN: &str = "
    local replies = {}
    for i = 3, #ARGV do
        local words = {}
        for word in string.gmatch(ARGV[i], '%S+') do table.insert(words, word) end
        replies[i - 2] = redis.pcall(unpack(words))
    end";

/// Lua code that publishes the version that the following commands will write.
const ANNOUNCE: &str =
    "redis.call('publish', ARGV[1], ARGV[2] .. ' ' .. (redis.call('get', KEYS[1]) or 0) + 1)";

/// Builds a transaction, or a script with the same effect.
pub(super) fn request(intent: RedisIntent, has_expiry: bool, rng: &mut Random) -> Commands {
    let RedisIntent { hash_tag, token } = intent;
    let text = command_list(intent, has_expiry, rng).replace('@', &format!("{{{hash_tag}}}"));
    let lines: Vec<&str> = text.split(',').collect();

    let counter = format!("{{{hash_tag}}}count");
    let message = format!("{hash_tag} {}", token.unwrap_or(0));
    let eval = |script: &str, lines: &[&str]| {
        let start: &[&str] = &["EVAL", script, "1", &counter, CHANNEL, &message];
        encode_command(&[start, lines].concat())
    };

    if rng.hit(Odds::percent(20)) {
        let announce = if token.is_some() { ANNOUNCE } else { "" };
        return Commands {
            steps: eval(&format!("{announce} {RUN} return replies"), &lines).into(),
            needs_leader: true,
            scripts_may_write: true,
            ..Commands::default()
        };
    }

    let mut steps = transaction_start(&[]);
    if token.is_some() {
        steps.extend(eval(ANNOUNCE, &[]));
    }

    let mut needs_leader = false;
    for line in lines {
        let words: Vec<_> = line.split(' ').collect();
        needs_leader |= commands::find(words[0].as_bytes())
            .expect("a known command")
            .needs_leader;
        steps.extend(encode_command(&words));
    }
    steps.extend(TRANSACTION_END);

    Commands {
        steps: steps.into(),
        needs_leader,
        scripts_may_write: true,
        ..Commands::default()
    }
}

/// Returns the commands, separated by commas.
fn command_list(intent: RedisIntent, has_expiry: bool, rng: &mut Random) -> String {
    let lifetime = if has_expiry {
        format!(" PX {}", rng.between(1, 200))
    } else {
        String::new()
    };

    let changes = match intent.token {
        Some(token) => format!(
            "INCR @count,RPUSH @list {token},LTRIM @list -3 -1,SPOP @set,SADD @set {token},DEL @hash,\
             HSET @hash {token} 1,SET @new {token},RENAME @new @renamed,SET @expiring {token}{lifetime},{},",
            family_changes(intent.family(), token)
        ),
        // A write that changes nothing.
        None if rng.hit(Odds::percent(25)) => "PERSIST @count,".to_owned(),
        None => String::new(),
    };

    let family_reads = match intent.family() {
        RedisFamily::Streams => "XRANGE @stream - +,XPENDING @stream group,XLEN @stream",
        RedisFamily::Pops => "LRANGE @out 0 -1,ZRANGE @scores 0 -1,LLEN @in",
        RedisFamily::Extras => "LRANGE @sorted 0 -1,BITFIELD_RO @copy GET u32 0,PFCOUNT @seen",
    };

    format!("{changes}{family_reads},{READS}")
}

/// Returns further commands of a write. The last one replies with the token alone.
fn family_changes(family: RedisFamily, token: u64) -> String {
    match family {
        // `XAUTOCLAIM` drops the pending entry that `XADD` has trimmed.
        RedisFamily::Streams => format!(
            "XGROUP CREATE @stream group 0 MKSTREAM,XADD @stream MAXLEN 2 * token {token},\
             XAUTOCLAIM @stream group worker 0 0,XREADGROUP GROUP group worker STREAMS @stream >"
        ),
        RedisFamily::Pops => format!(
            "BZPOPMIN @scores 0,ZADD @scores 0 {token},LTRIM @out -1 -1,RPUSH @in {token},\
             BLMOVE @in @out LEFT RIGHT 0"
        ),
        RedisFamily::Extras => format!(
            "BITFIELD @bits INCRBY u32 0 1,BITOP OR @copy @bits,DEL @seen,PFADD @seen {token},\
             SORT @list STORE @sorted,SORT @set"
        ),
    }
}
