//! The table of the commands that regions execute.

use super::Access::{Read, ReadWrite, Write};
use super::KeySpec::{AfterSubcommand, All, Counted, Every, One, OneAndCounted, Pairs, Two};
use super::arguments::End;
use super::expiry::TimeUnit;
use super::ranges::By;
use super::set_algebra::SetOperation;
use super::{
    CommandSpec, bits, counters, elements, expiry, hashes, keys, keyspace, lists, ranges, sampling,
    scores, sets, spec, strings, weighted,
};
use crate::redis::cell::{Cell, Kind};

/// All commands that read or change data, sorted by name.
pub const COMMANDS: &[CommandSpec] = &[
    spec("append", 3, Write, One, strings::append),
    spec("bitcount", -2, Read, One, bits::count),
    spec("copy", -3, ReadWrite, Two, keys::copy),
    spec("dbsize", 1, Read, All, keyspace::size),
    spec("decr", 2, ReadWrite, One, |call| {
        counters::add(call, Some(-1))
    }),
    spec("decrby", 3, ReadWrite, One, counters::subtract),
    spec("del", -2, Write, Every, keys::delete),
    spec("delifeq", 3, ReadWrite, One, strings::delete_if_equal),
    spec("exists", -2, Read, Every, keys::exists),
    spec("expire", -3, Write, One, |call| {
        expiry::set(call, TimeUnit::Seconds)
    }),
    spec("expireat", -3, Write, One, |call| {
        expiry::set(call, TimeUnit::UnixSeconds)
    }),
    spec("expiretime", 2, Read, One, |call| {
        expiry::get(call, TimeUnit::UnixSeconds)
    }),
    spec("flushall", -1, Write, All, keyspace::flush_all),
    spec("flushdb", -1, Write, All, keyspace::flush_selected),
    spec("get", 2, Read, One, strings::get),
    spec("getbit", 3, Read, One, bits::get),
    spec("getdel", 2, ReadWrite, One, strings::get_and_delete),
    spec("getex", -2, ReadWrite, One, strings::get_and_expire),
    spec("getrange", 4, Read, One, strings::get_range),
    spec("getset", 3, ReadWrite, One, strings::get_and_set),
    spec("hdel", -3, Write, One, |call| {
        elements::remove(call, Kind::Hash)
    }),
    spec("hexists", 3, Read, One, |call| {
        elements::contains(call, Kind::Hash)
    }),
    spec("hget", 3, Read, One, hashes::get),
    spec("hgetall", 2, Read, One, hashes::get_all),
    spec("hincrby", 4, ReadWrite, One, counters::add_to_field),
    spec(
        "hincrbyfloat",
        4,
        ReadWrite,
        One,
        counters::add_float_to_field,
    ),
    spec("hkeys", 2, Read, One, |call| hashes::list(call, Cell::name)),
    spec("hlen", 2, Read, One, |call| {
        elements::count(call, Kind::Hash)
    }),
    spec("hmget", -3, Read, One, hashes::get_many),
    spec("hmset", -4, Write, One, hashes::set_many),
    spec("hrandfield", -2, Read, One, |call| {
        sampling::sample(call, Kind::Hash)
    }),
    spec("hscan", -3, Read, One, |call| {
        keyspace::scan_elements(call, Kind::Hash)
    }),
    spec("hset", -4, Write, One, hashes::set),
    spec("hsetnx", 4, Write, One, hashes::set_if_absent),
    spec("hstrlen", 3, Read, One, hashes::value_length),
    spec("hvals", 2, Read, One, |call| {
        hashes::list(call, Cell::payload)
    }),
    spec("incr", 2, ReadWrite, One, |call| {
        counters::add(call, Some(1))
    }),
    spec("incrby", 3, ReadWrite, One, |call| {
        counters::add(call, None)
    }),
    spec("incrbyfloat", 3, ReadWrite, One, counters::add_float),
    spec("keys", 2, Read, All, keyspace::keys),
    spec("lindex", 3, Read, One, lists::get),
    spec("linsert", 5, Write, One, lists::insert),
    spec("llen", 2, Read, One, |call| {
        elements::count(call, Kind::List)
    }),
    spec("lmove", 5, ReadWrite, Two, lists::move_item),
    spec("lmpop", -4, ReadWrite, Counted, lists::pop_first_of),
    spec("lpop", -2, ReadWrite, One, |call| {
        lists::pop(call, End::Low)
    }),
    spec("lpos", -3, Read, One, lists::find),
    spec("lpush", -3, Write, One, |call| lists::push(call, End::Low)),
    spec("lpushx", -3, Write, One, |call| {
        lists::push_if_exists(call, End::Low)
    }),
    spec("lrange", 4, Read, One, lists::range),
    spec("lrem", 4, Write, One, lists::remove),
    spec("lset", 4, Write, One, lists::set),
    spec("ltrim", 4, Write, One, lists::trim),
    spec("memory", -3, Read, AfterSubcommand, keys::memory),
    spec("mget", -2, Read, Every, strings::get_many),
    spec("mset", -3, Write, Pairs, strings::set_many),
    spec("msetnx", -3, Write, Pairs, strings::set_many_if_absent),
    spec("object", 3, Read, AfterSubcommand, keys::object),
    spec("persist", 2, Write, One, expiry::persist),
    spec("pexpire", -3, Write, One, |call| {
        expiry::set(call, TimeUnit::Millis)
    }),
    spec("pexpireat", -3, Write, One, |call| {
        expiry::set(call, TimeUnit::UnixMillis)
    }),
    spec("pexpiretime", 2, Read, One, |call| {
        expiry::get(call, TimeUnit::UnixMillis)
    }),
    spec("psetex", 4, Write, One, |call| {
        strings::set_expiring(call, TimeUnit::Millis)
    }),
    spec("pttl", 2, Read, One, |call| {
        expiry::get(call, TimeUnit::Millis)
    }),
    spec("randomkey", 1, Read, All, keyspace::random_key),
    spec("rename", 3, ReadWrite, Two, keys::rename),
    spec("renamenx", 3, ReadWrite, Two, keys::rename_if_absent),
    spec("rpop", -2, ReadWrite, One, |call| {
        lists::pop(call, End::High)
    }),
    spec("rpoplpush", 3, ReadWrite, Two, |call| {
        lists::move_between(call, End::High, End::Low)
    }),
    spec("rpush", -3, Write, One, |call| lists::push(call, End::High)),
    spec("rpushx", -3, Write, One, |call| {
        lists::push_if_exists(call, End::High)
    }),
    spec("sadd", -3, Write, One, sets::add),
    spec("scan", -2, Read, All, keyspace::scan),
    spec("scard", 2, Read, One, |call| {
        elements::count(call, Kind::Set)
    }),
    spec("sdiff", -2, Read, Every, |call| {
        sets::combine(call, SetOperation::Difference)
    }),
    spec("sdiffstore", -3, ReadWrite, Every, |call| {
        sets::store(call, SetOperation::Difference)
    }),
    spec("set", -3, Write, One, strings::set),
    spec("setbit", 4, ReadWrite, One, bits::set),
    spec("setex", 4, Write, One, |call| {
        strings::set_expiring(call, TimeUnit::Seconds)
    }),
    spec("setnx", 3, Write, One, strings::set_many_if_absent),
    spec("setrange", 4, Write, One, strings::set_range),
    spec("sinter", -2, Read, Every, |call| {
        sets::combine(call, SetOperation::Intersection)
    }),
    spec("sintercard", -3, Read, Counted, sets::count_intersection),
    spec("sinterstore", -3, ReadWrite, Every, |call| {
        sets::store(call, SetOperation::Intersection)
    }),
    spec("sismember", 3, Read, One, |call| {
        elements::contains(call, Kind::Set)
    }),
    spec("smembers", 2, Read, One, |call| {
        sets::combine(call, SetOperation::Difference)
    }),
    spec("smismember", -3, Read, One, sets::contains_many),
    spec("smove", 4, ReadWrite, Two, sets::move_member),
    spec("spop", -2, ReadWrite, One, sampling::pop),
    spec("srandmember", -2, Read, One, |call| {
        sampling::sample(call, Kind::Set)
    }),
    spec("srem", -3, Write, One, |call| {
        elements::remove(call, Kind::Set)
    }),
    spec("sscan", -3, Read, One, |call| {
        keyspace::scan_elements(call, Kind::Set)
    }),
    spec("strlen", 2, Read, One, strings::length),
    spec("substr", 4, Read, One, strings::get_range),
    spec("sunion", -2, Read, Every, |call| {
        sets::combine(call, SetOperation::Union)
    }),
    spec("sunionstore", -3, ReadWrite, Every, |call| {
        sets::store(call, SetOperation::Union)
    }),
    spec("touch", -2, Read, Every, keys::exists),
    spec("ttl", 2, Read, One, |call| {
        expiry::get(call, TimeUnit::Seconds)
    }),
    spec("type", 2, Read, One, keys::type_name),
    spec("unlink", -2, Write, Every, keys::delete),
    spec("zadd", -4, Write, One, |call| scores::add(call, false)),
    spec("zcard", 2, Read, One, |call| {
        elements::count(call, Kind::SortedSet)
    }),
    spec("zcount", 4, Read, One, |call| {
        ranges::count(call, By::Score)
    }),
    spec("zdiff", -3, Read, Counted, |call| {
        weighted::combine(call, SetOperation::Difference)
    }),
    spec("zdiffstore", -4, ReadWrite, OneAndCounted, |call| {
        weighted::store(call, SetOperation::Difference)
    }),
    spec("zincrby", 4, ReadWrite, One, |call| scores::add(call, true)),
    spec("zinter", -3, Read, Counted, |call| {
        weighted::combine(call, SetOperation::Intersection)
    }),
    spec(
        "zintercard",
        -3,
        Read,
        Counted,
        weighted::count_intersection,
    ),
    spec("zinterstore", -4, ReadWrite, OneAndCounted, |call| {
        weighted::store(call, SetOperation::Intersection)
    }),
    spec("zlexcount", 4, Read, One, |call| {
        ranges::count(call, By::Name)
    }),
    spec("zmpop", -4, ReadWrite, Counted, scores::pop_first_of),
    spec("zmscore", -3, Read, One, scores::get_many),
    spec("zpopmax", -2, ReadWrite, One, |call| {
        scores::pop(call, End::High)
    }),
    spec("zpopmin", -2, ReadWrite, One, |call| {
        scores::pop(call, End::Low)
    }),
    spec("zrandmember", -2, Read, One, |call| {
        sampling::sample(call, Kind::SortedSet)
    }),
    spec("zrange", -4, Read, One, |call| ranges::read(call, None)),
    spec("zrangebylex", -4, Read, One, |call| {
        ranges::read(call, Some((By::Name, End::Low)))
    }),
    spec("zrangebyscore", -4, Read, One, |call| {
        ranges::read(call, Some((By::Score, End::Low)))
    }),
    spec("zrangestore", -5, ReadWrite, Two, ranges::store),
    spec("zrank", -3, Read, One, |call| scores::rank(call, End::Low)),
    spec("zrem", -3, Write, One, |call| {
        elements::remove(call, Kind::SortedSet)
    }),
    spec("zremrangebylex", 4, Write, One, |call| {
        ranges::remove(call, By::Name)
    }),
    spec("zremrangebyrank", 4, Write, One, |call| {
        ranges::remove(call, By::Rank)
    }),
    spec("zremrangebyscore", 4, Write, One, |call| {
        ranges::remove(call, By::Score)
    }),
    spec("zrevrange", -4, Read, One, |call| {
        ranges::read(call, Some((By::Rank, End::High)))
    }),
    spec("zrevrangebylex", -4, Read, One, |call| {
        ranges::read(call, Some((By::Name, End::High)))
    }),
    spec("zrevrangebyscore", -4, Read, One, |call| {
        ranges::read(call, Some((By::Score, End::High)))
    }),
    spec("zrevrank", -3, Read, One, |call| {
        scores::rank(call, End::High)
    }),
    spec("zscan", -3, Read, One, |call| {
        keyspace::scan_elements(call, Kind::SortedSet)
    }),
    spec("zscore", 3, Read, One, scores::get),
    spec("zunion", -3, Read, Counted, |call| {
        weighted::combine(call, SetOperation::Union)
    }),
    spec("zunionstore", -4, ReadWrite, OneAndCounted, |call| {
        weighted::store(call, SetOperation::Union)
    }),
];
