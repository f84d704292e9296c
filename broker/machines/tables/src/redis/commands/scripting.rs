//! `EVAL`, `EVALSHA`, their read-only forms, and `SCRIPT`. A script is one step, so only its effects are logged.

use super::Access::Read;
use super::arguments::{integer, is, shown};
use super::script_host::RegionHost;
use super::{CommandSpec, Done, KeySpec, RegionCall, counted_keys, region_command};
use crate::redis::database::Failure;
use alloc::format;
use raftline_proto::resp::script::{SCRIPT_BYTES_MAX, ScriptCall, ScriptDigest};

/// A script needs the permission to read. Each of its writes is checked when it happens.
pub(super) const COMMANDS: &[CommandSpec] = &[
    region_command("eval", -3, Read, KEYS, |call| run_text(call, false)),
    region_command("eval_ro", -3, Read, KEYS, |call| run_text(call, true)),
    region_command("evalsha", -3, Read, KEYS, |call| run_cached(call, false)),
    region_command("evalsha_ro", -3, Read, KEYS, |call| run_cached(call, true)),
    region_command("script", -2, Read, KeySpec::None, manage),
];

const KEYS: KeySpec = KeySpec::Found(|args| [counted_keys(args, 2), 0..0]);

const NO_SCRIPT: Failure = Failure::fixed("NOSCRIPT No matching script. Please use EVAL.");

const NO_ENGINE: Failure = Failure::fixed(
    "ERR the broker that leads this table was built without Lua. Build it with the Cargo feature `redis`",
);

/// Parses a script's SHA-1 in either case.
#[must_use]
pub fn parse_digest(argument: &[u8]) -> Option<ScriptDigest> {
    let mut digest = ScriptDigest::try_from(argument).ok()?;
    digest.make_ascii_lowercase();
    Some(digest)
}

fn run_text(call: RegionCall<'_>, is_read_only: bool) -> Done {
    let text = within_limit(call.args[1])?;
    let digest = call.region.engine.as_ref().ok_or(NO_ENGINE)?.digest(text);
    call.region.db.work.add_bytes(text.len());

    run(call, &digest, text, is_read_only)
}

fn run_cached(call: RegionCall<'_>, is_read_only: bool) -> Done {
    let digest = parse_digest(call.args[1]).ok_or(NO_SCRIPT)?;
    let attached = &call.request.scripts;

    let text = match attached.binary_search_by(|script| script.digest[..].cmp(&digest)) {
        Ok(index) => attached[index].text.clone(),
        Err(_) => call.region.scripts.get(&digest).ok_or(NO_SCRIPT)?,
    };

    run(call, &digest, &text, is_read_only)
}

fn run(
    RegionCall {
        region,
        request,
        args,
        out,
    }: RegionCall<'_>,
    digest: &ScriptDigest,
    text: &[u8],
    is_read_only: bool,
) -> Done {
    let key_count =
        usize::try_from(integer(args[2])?).or(Err("ERR Number of keys can't be negative"))?;
    let (keys, arguments) = args[3..]
        .split_at_checked(key_count)
        .ok_or("ERR Number of keys can't be greater than number of args")?;

    let seed = region.db.random_below(usize::MAX) as u64;
    let script = ScriptCall {
        digest,
        text,
        keys,
        arguments,
        is_read_only,
        seed,
    };
    let database = region.db.store.selected();

    let mut engine = region.engine.take().ok_or(NO_ENGINE)?;
    let mut host = RegionHost::new(region, request, &script);
    let done = engine
        .run(&script, &mut host, out)
        .map_err(|stop| host.into_failure(stop));

    // The run has usually left the script compiled, which makes the check cheap.
    if region.scripts.get(digest).is_none() && engine.check(text).is_ok() {
        region.scripts.insert(*digest, text);
    }

    region.engine = Some(engine);
    region.db.store.select(database);
    done
}

fn manage(
    RegionCall {
        region, args, out, ..
    }: RegionCall<'_>,
) -> Done {
    let subcommand = shown(args[1]).to_ascii_lowercase();
    let mut cached = |digest: &[u8]| region.scripts.get(&parse_digest(digest)?);

    match (&*subcommand, &args[2..]) {
        ("load", [text]) => {
            let engine = region.engine.as_mut().ok_or(NO_ENGINE)?;
            region.db.work.spend(within_limit(text)?.len())?;
            engine.check(text)?;

            let digest = engine.digest(text);
            region.scripts.insert(digest, text);
            out.bulk(digest);
        }
        ("exists", digests @ [_, ..]) => {
            out.array(digests.len());
            for digest in digests {
                out.flag(cached(digest).is_some());
            }
        }
        ("show", [digest]) => out.bulk(cached(digest).ok_or(NO_SCRIPT)?),
        ("flush", mode @ ([] | [_])) => {
            if !mode
                .iter()
                .all(|mode| is(mode, "sync") || is(mode, "async"))
            {
                return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
            }

            region.scripts.retain(|_| false);
            out.ok();
        }
        // This command runs on the thread that runs the scripts.
        ("kill", []) => return Err("NOTBUSY No scripts in execution right now.".into()),
        _ => {
            let text = format!(
                "ERR unknown subcommand or wrong number of arguments for '{subcommand}'. SCRIPT has \
                 EXISTS, FLUSH, KILL, LOAD and SHOW"
            );
            return Err(text.into());
        }
    }

    Ok(())
}

fn within_limit(text: &[u8]) -> Result<&[u8], Failure> {
    if text.len() > SCRIPT_BYTES_MAX {
        return Err("ERR a script may have at most 1 MiB. Pass its data as arguments".into());
    }

    Ok(text)
}
