// Command clients checks etcd's Go client against a cluster of three servers.
//
//	clients                    lists the cases
//	clients CASE ENDPOINT...   runs one case
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "raftline/etcdclients/common"
)

var cases = map[string]func(){
	"election":                  election,
	"election service":          electionService,
	"election service, expiry":  expiredCandidate,
	"lease expiry":              leaseExpiry,
	"lock service":              lockService,
	"lock service, expiry":      expiredLockWaiter,
	"mutex":                     mutex,
	"paused holder":             pausedHolder,
	"request limits":            requestLimits,
	"stm":                       transfers,
	"watch filters and prev_kv": watchFilters,
	"watch fragments":           watchFragments,
	"watch from compacted":      watchFromCompacted,
	"watch from future":         watchFromFuture,
	"watch progress":            watchProgress,
	"watch slowly":              slowWatcher,
}

// These commands need preparation, so they are not listed.
var unlisted = map[string]func(){"holder": holder, "quota": quota}

var (
	// The deadline of the whole case.
	ctx       context.Context
	endpoints []string
	// Each client talks to one server.
	first, second, third *clientv3.Client
)

func main() {
	if len(os.Args) == 1 {
		fmt.Println(strings.Join(slices.Sorted(maps.Keys(cases)), "\n"))
		return
	}
	maps.Copy(cases, unlisted)
	Require(len(os.Args) == 5 && cases[os.Args[1]] != nil, "usage: clients CASE ENDPOINT ENDPOINT ENDPOINT")
	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	endpoints = os.Args[2:]
	first, second, third = Client(endpoints[0]), Client(endpoints[1]), Client(endpoints[2])
	cases[os.Args[1]]()
}

func put(key, value string, options ...clientv3.OpOption) (revision int64) {
	return Must(first.Put(ctx, key, value, options...)).Header.Revision
}

// get returns the value of a key, or "" if the key is missing.
func get(client *clientv3.Client, key string) string {
	for _, kv := range Must(client.Get(ctx, key)).Kvs {
		return string(kv.Value)
	}
	return ""
}

// awaitKeys waits until exactly count keys have the prefix.
func awaitKeys(prefix string, count int64) {
	for {
		found := Must(first.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly()))
		if found.Count == count {
			return
		}
		watchCtx, cancel := context.WithCancel(ctx)
		<-first.Watch(watchCtx, prefix, clientv3.WithPrefix(), clientv3.WithRev(found.Header.Revision+1))
		cancel()
	}
}

func leaseExpiry() {
	kept := Must(second.Grant(ctx, 2)).ID
	renewals := Must(third.KeepAlive(ctx, kept))
	put("lease/kept", "value", clientv3.WithLease(kept))

	began := time.Now()
	abandoned := Must(second.Grant(ctx, 3)).ID
	put("lease/abandoned/1", "value", clientv3.WithLease(abandoned))
	revision := put("lease/abandoned/2", "value", clientv3.WithLease(abandoned))
	response := <-third.Watch(ctx, "lease/", clientv3.WithPrefix(), clientv3.WithRev(revision+1))
	requireEvents(response.Events, "DELETE lease/abandoned/1", "DELETE lease/abandoned/2")
	Require(time.Since(began) >= 3*time.Second, "a lease of 3 s expired after %v", time.Since(began))
	Require(response.Events[1].Kv.ModRevision == revision+1, "the expiry took more than one revision")
	Require(Must(third.TimeToLive(ctx, abandoned)).TTL == -1, "the expired lease has time left")
	_, err := first.KeepAliveOnce(ctx, abandoned)
	Require(errors.Is(err, rpctypes.ErrLeaseNotFound), "renewing the expired lease returned %v", err)

	Require((<-renewals).TTL == 2 && get(second, "lease/kept") == "value", "the renewed lease expired")
	Require(Must(first.Grant(ctx, 1)).TTL == 2, "a TTL of 1 s was not raised to the minimum")
	Must(first.Revoke(ctx, kept))
}

func requestLimits() {
	for _, client := range []*clientv3.Client{first, second, third} {
		Must(client.Put(ctx, "limits/large", strings.Repeat("x", 1500<<10)))
		_, err := client.Put(ctx, "limits/large", strings.Repeat("x", 1537<<10))
		Require(errors.Is(err, rpctypes.ErrRequestTooLarge), "a put over 1.5 MiB returned %v", err)
		Require(len(get(client, "limits/large")) == 1500<<10, "the large value did not come back")

		var puts []clientv3.Op
		for number := range 129 {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("limits/many/", number), "value"))
		}
		_, err = client.Txn(ctx).Then(puts...).Commit()
		Require(errors.Is(err, rpctypes.ErrTooManyOps), "a transaction of 129 operations returned %v", err)
		Must(client.Txn(ctx).Then(puts[:128]...).Commit())
		deleted := Must(client.Delete(ctx, "limits/", clientv3.WithPrefix())).Deleted
		Require(deleted == 129, "deleted %d keys instead of 129", deleted)
	}
}

// quota expects a table whose quota is 1 MiB.
func quota() {
	value := strings.Repeat("x", 64<<10)
	stored := 0
	for ; ; stored++ {
		Require(stored <= 17, "the table accepted %d values of 64 KiB", stored)
		if _, err := first.Put(ctx, fmt.Sprint("quota/", stored), value); err != nil {
			Require(errors.Is(err, rpctypes.ErrNoSpace), "a put over the quota returned %v", err)
			break
		}
	}
	Require(stored >= 8, "the table accepted only %d values of 64 KiB", stored)
	for _, client := range []*clientv3.Client{second, third} {
		_, err := client.Txn(ctx).Then(clientv3.OpPut("quota/more", value)).Commit()
		Require(errors.Is(err, rpctypes.ErrNoSpace), "a transaction over the quota returned %v", err)
		Require(get(client, "quota/0") == value, "a full table did not answer a read")
	}
	Must(second.Compact(ctx, Must(third.Delete(ctx, "quota/", clientv3.WithPrefix())).Header.Revision))
	put("quota/again", value)
}
