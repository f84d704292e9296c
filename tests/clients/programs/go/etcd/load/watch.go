package main

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "raftline/etcdclients/common"
)

// Each watcher has its own stream on one of these connections.
const watchConnections = 30

// watch writes at a fixed rate to keys that each have fanOut watchers.
// An event's delay runs from the time at which its put was due, so a server that slows the writers down is charged for it.
func watch(endpoints []string) result {
	keys := max(*clientCount / *fanOut, 1)
	writesPerKey := max(int(duration.Seconds()*float64(*writeRate))/keys, 1)
	// An event that has not arrived 30 s after the last write counts as lost.
	watching, stop := context.WithCancel(ctx)
	defer stop()
	origin := time.Now()

	connections := connect(endpoints, watchConnections)
	delays := make([][]time.Duration, *clientCount)
	var watchers sync.WaitGroup
	for number := range *clientCount {
		responses := clientv3.NewWatcher(connections[number%len(connections)]).Watch(watching, key(number%keys), clientv3.WithCreatedNotify())
		Require((<-responses).Created, "watch %d was not created", number)
		watchers.Go(func() {
			var version int64
			for response := range responses {
				for _, event := range response.Events {
					Require(event.Kv.Version > version, "watcher %d received version %d after %d", number, event.Kv.Version, version)
					version = event.Kv.Version
					delays[number] = append(delays[number], time.Since(origin)-time.Duration(binary.BigEndian.Uint64(event.Kv.Value)))
				}
				if version == int64(writesPerKey) {
					return
				}
			}
		})
	}

	writers := connect(endpoints, len(endpoints))
	padding := randomValue()[8:]
	var puts sync.WaitGroup
	began := time.Now()
	for number := range keys * writesPerKey {
		due := began.Add(time.Duration(number) * time.Second / time.Duration(*writeRate))
		time.Sleep(time.Until(due))
		value := string(binary.BigEndian.AppendUint64(nil, uint64(due.Sub(origin)))) + padding
		puts.Go(func() { Must(writers[number%len(writers)].Put(ctx, key(number%keys), value)) })
	}
	puts.Wait()
	rate := float64(keys*writesPerKey) / time.Since(began).Seconds()
	time.AfterFunc(30*time.Second, stop)
	watchers.Wait()

	all := slices.Concat(delays...)
	Require(len(all) > 0, "no event arrived")
	slices.Sort(all)
	return result{
		"rate":   rate,
		"events": len(all),
		"lost":   *clientCount*writesPerKey - len(all),
		"p50":    all[len(all)/2].Seconds(),
		"p99":    all[len(all)*99/100].Seconds(),
	}
}
