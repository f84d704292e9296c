package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	. "raftline/etcdclients/common"
)

// watch returns once the server has created the watch. The server has applied all earlier writes by then.
func watch(client *clientv3.Client, prefix string, options ...clientv3.OpOption) clientv3.WatchChan {
	get(client, prefix)
	responses := client.Watch(ctx, prefix, append(options, clientv3.WithPrefix(), clientv3.WithCreatedNotify())...)
	Require((<-responses).Created, "the watch of %s was not created", prefix)
	return responses
}

// rawWatch creates a watch without etcd's client, which would read ahead and join fragments.
func rawWatch(connection *grpc.ClientConn, request *pb.WatchCreateRequest) pb.Watch_WatchClient {
	request.RangeEnd = []byte(clientv3.GetPrefixRangeEnd(string(request.Key)))
	stream := Must(pb.NewWatchClient(connection).Watch(ctx))
	Check(stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}))
	Require(Must(stream.Recv()).Created, "the watch of %s was not created", request.Key)
	return stream
}

func receive(responses clientv3.WatchChan, count int) (events []*clientv3.Event) {
	for len(events) < count {
		response, ok := <-responses
		Require(ok && response.Err() == nil, "the watch ended after %d of %d events: %v", len(events), count, response.Err())
		events = append(events, response.Events...)
	}
	return events
}

// requireEvents compares events with descriptions of the form "TYPE KEY[=VALUE][ was PREVIOUS_VALUE]".
func requireEvents(events []*clientv3.Event, wanted ...string) {
	var found []string
	for _, event := range events {
		text := strings.TrimSuffix(fmt.Sprintf("%s %s=%s", event.Type, event.Kv.Key, event.Kv.Value), "=")
		if event.PrevKv != nil {
			text += " was " + string(event.PrevKv.Value)
		}
		found = append(found, text)
	}
	Require(slices.Equal(found, wanted), "received the events %q instead of %q", found, wanted)
}

func expectEvents(responses clientv3.WatchChan, wanted ...string) {
	requireEvents(receive(responses, len(wanted)), wanted...)
}

func watchFilters() {
	put("f/a", "0")
	all := watch(first, "f/", clientv3.WithPrevKV())
	puts, deletes := watch(second, "f/", clientv3.WithFilterDelete()), watch(third, "f/", clientv3.WithFilterPut())
	put("f/a", "1")
	put("g", "outside")
	Must(second.Delete(ctx, "f/a"))
	Must(third.Txn(ctx).Then(clientv3.OpPut("f/c", "2"), clientv3.OpPut("f/b", "3")).Commit())
	Must(first.Delete(ctx, "f/", clientv3.WithPrefix()))
	expectEvents(all, "PUT f/a=1 was 0", "DELETE f/a was 1", "PUT f/c=2", "PUT f/b=3", "DELETE f/b was 3", "DELETE f/c was 2")
	expectEvents(puts, "PUT f/a=1", "PUT f/c=2", "PUT f/b=3")
	expectEvents(deletes, "DELETE f/a", "DELETE f/b", "DELETE f/c")
}

// watchFragments deletes 5 MiB in one revision. A gRPC client accepts messages of at most 4 MiB by default.
func watchFragments() {
	const count = 10
	value := strings.Repeat("x", 512<<10)
	var revision int64
	for number := range count {
		revision = put(fmt.Sprint("fragments/", number), value)
	}
	raw := rawWatch(Dial(endpoints[1]), &pb.WatchCreateRequest{Key: []byte("fragments/"), StartRevision: revision + 1, PrevKv: true, Fragment: true})
	joined := watch(third, "fragments/", clientv3.WithPrevKV(), clientv3.WithFragment())
	Must(first.Delete(ctx, "fragments/", clientv3.WithPrefix()))

	for received := 0; received < count; {
		response := Must(raw.Recv())
		received += len(response.Events)
		Require(response.Fragment == (received < count), "the fragment flag is %t after %d events", response.Fragment, received)
	}
	events := (<-joined).Events
	Require(len(events) == count, "the joined response has %d events", len(events))
	for _, event := range events {
		Require(string(event.PrevKv.GetValue()) == value, "the previous value of %s is wrong", event.Kv.Key)
	}
}

func watchFromCompacted() {
	put("compacted/a", "1")
	revision := Must(first.Delete(ctx, "compacted/a")).Header.Revision
	put("compacted/b", "2")
	Must(second.Compact(ctx, revision, clientv3.WithCompactPhysical()))
	for _, client := range []*clientv3.Client{first, second, third} {
		expectEvents(watch(client, "compacted/", clientv3.WithRev(revision)), "DELETE compacted/a", "PUT compacted/b=2")
		refusal := <-client.Watch(ctx, "compacted/a", clientv3.WithRev(revision-1))
		Require(errors.Is(refusal.Err(), rpctypes.ErrCompacted) && refusal.CompactRevision == revision,
			"a watch from before the compacted revision %d received %+v", revision, refusal)
	}
}

func watchFromFuture() {
	revision := put("future/a", "0")
	now, later := watch(second, "future/"), watch(third, "future/", clientv3.WithRev(revision+3))
	for _, value := range []string{"1", "2", "3", "4"} {
		put("future/a", value)
	}
	expectEvents(now, "PUT future/a=1", "PUT future/a=2", "PUT future/a=3", "PUT future/a=4")
	expectEvents(later, "PUT future/a=3", "PUT future/a=4")
}

// watchProgress requests progress during writes. No notification may overtake an event, and the last must cover an unwatched key.
func watchProgress() {
	const count = 200
	start := put("progress/key", "value")
	responses := watch(second, "progress/", clientv3.WithRev(start))
	requesting, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		for ticks := time.Tick(5 * time.Millisecond); requesting.Err() == nil; <-ticks {
			Check(second.RequestProgress(ctx))
		}
	}()
	go func() {
		for range count {
			put("progress/key", "value")
		}
		put("unwatched", "value")
	}()
	next := start
	for response := range responses {
		for _, event := range response.Events {
			Require(event.Kv.ModRevision == next, "received revision %d instead of %d", event.Kv.ModRevision, next)
			next++
		}
		if revision := response.Header.Revision; response.IsProgressNotify() {
			Require(min(revision, start+count) == next-1, "progress is at revision %d, but the last event is at %d", revision, next-1)
			if revision > start+count {
				return
			}
		}
	}
	Require(false, "no progress notification covered the last write")
}

// slowWatcher reads nothing while 16 MiB are written. It must delay neither the writers nor another watcher, and miss no event.
func slowWatcher() {
	const writers, writesEach = 8, 250
	start := put("slow", "outside") + 1
	// Fixed windows keep gRPC from buffering the events in the client.
	connection := Dial(endpoints[1], grpc.WithInitialWindowSize(64<<10), grpc.WithInitialConnWindowSize(64<<10))
	slow := rawWatch(connection, &pb.WatchCreateRequest{Key: []byte("slow/"), StartRevision: start, Fragment: true})
	fast := watch(second, "slow/")
	var running sync.WaitGroup
	for writer := range writers {
		running.Go(func() {
			for range writesEach {
				put(fmt.Sprint("slow/", writer), strings.Repeat("x", 8<<10))
			}
		})
	}
	receive(fast, writers*writesEach)
	running.Wait()
	for next := start; next < start+writers*writesEach; {
		response := Must(slow.Recv())
		for _, event := range response.Events {
			Require(event.Kv.ModRevision == next, "the slow watcher received revision %d instead of %d", event.Kv.ModRevision, next)
			next++
		}
		Require(!response.Canceled, "the slow watcher was cancelled at revision %d, although nothing was compacted: %v", next, response)
	}
}
