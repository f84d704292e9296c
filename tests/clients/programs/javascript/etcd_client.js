// Checks the Node package etcd3 against the endpoints on the command line. etcd_clients runs it.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { Etcd3, EtcdLockFailedError } = require('etcd3');

async function keys(client) {
  await client.put('a').value('1');
  await client.put('b').value('2');
  assert.equal(await client.get('a').string(), '1');
  assert.deepEqual(await client.getAll().strings(), { a: '1', b: '2' });
  assert.deepEqual(await client.getAll().sort('Key', 'Descend').limit(1).keys(), ['b']);
  const swap = () => client.if('a', 'Value', '==', '1').then(client.put('a').value('3')).commit();
  assert.equal((await swap()).succeeded, true);
  assert.equal((await swap()).succeeded, false);
  assert.equal((await client.delete().all()).deleted, '2');
}

async function leasesAndWatches(client) {
  const watcher = await client.watch().key('service').create();
  const lease = client.lease(60);
  const [[registered]] = await Promise.all([once(watcher, 'put'), lease.put('service').value('address').exec()]);
  assert.equal(registered.value.toString(), 'address');
  assert.equal((await lease.keepaliveOnce()).TTL, '60');
  await Promise.all([once(watcher, 'delete'), lease.revoke()]);
  await watcher.cancel();
}

async function locks(client) {
  await client.lock('lock').do(() => assert.rejects(client.lock('lock').acquire(), EtcdLockFailedError));
  await client.lock('lock').do(() => {});
}

async function transactions(client) {
  await client.put('counter').value(0);
  const increment = () =>
    client.stm({ retries: 20 }).transact(async (txn) => txn.put('counter').value((await txn.get('counter').number()) + 1));
  await Promise.all([increment(), increment(), increment()]);
  assert.equal(await client.get('counter').number(), 3);
}

async function elections(client) {
  const election = client.election('leader');
  const first = await election.campaign('first').wait();
  const second = election.campaign('second');
  const observer = await election.observe();
  assert.equal(observer.leader(), 'first');
  await Promise.all([second.wait(), first.resign()]);
  while (observer.leader() !== 'second') {
    await once(observer, 'change');
  }
  await observer.cancel();
  await second.resign();
}

async function main() {
  const client = new Etcd3({ hosts: process.argv.slice(2) });
  for (const check of [keys, leasesAndWatches, locks, transactions, elections]) {
    await check(client.namespace(`node/${check.name}/`));
  }
  client.close();
  console.log('passed');
}

main();
