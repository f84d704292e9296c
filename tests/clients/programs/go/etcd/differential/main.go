// Command differential sends the same random requests to etcd and to Raftline's brokers, and prints the answers that differ.
//
//	differential -seed N -rounds N ETCD_ENDPOINT BROKER_ENDPOINT...
package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	. "raftline/etcdclients/common"
)

const (
	requestsPerRound = 60
	// Further differences for the same type of request are only counted.
	printedPerTypeMax = 4
)

var allKeys = &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}

type comparison struct {
	generator
	etcd    *grpc.ClientConn
	brokers []*grpc.ClientConn

	// The revisions whose transaction wrote one key twice.
	rewrites map[int64]bool

	requests, events int
	errors           map[string]int
	differences      map[string]int
}

func main() {
	seed := flag.Uint64("seed", 1, "seed of the requests")
	rounds := flag.Int("rounds", 100, "number of rounds")
	flag.Parse()
	Require(flag.NArg() >= 2, "usage: differential -seed N -rounds N ETCD_ENDPOINT BROKER_ENDPOINT...")
	c := comparison{
		generator:   generator{Rand: rand.New(rand.NewPCG(*seed, 0)), revision: 1},
		etcd:        Dial(flag.Arg(0)),
		rewrites:    map[int64]bool{},
		errors:      map[string]int{},
		differences: map[string]int{},
	}
	for _, endpoint := range flag.Args()[1:] {
		c.brokers = append(c.brokers, Dial(endpoint))
	}
	for range *rounds {
		c.round()
	}
	fmt.Printf("Compared %d requests and %d watch events, through revision %d. etcd returned these errors:\n", c.requests, c.events, c.revision)
	for _, text := range slices.Sorted(maps.Keys(c.errors)) {
		fmt.Printf("%7d %s\n", c.errors[text], text)
	}
	Require(len(c.differences) == 0, "answers differ: %v", c.differences)
}

// round sends requests while watches run, compares the events, and may then compact.
// Compaction waits for the watches, because its effect on a watch that is behind depends on timing.
func (c *comparison) round() {
	broker := c.nextBroker()
	expected, actual := openWatchStream("etcd", c.etcd), openWatchStream("Raftline", broker)
	defer expected.close()
	defer actual.close()
	watches := map[int64]*pb.WatchCreateRequest{}
	var lastStart int64
	for step := range requestsPerRound {
		request := c.watchRequest()
		if step == 0 {
			request = &pb.WatchCreateRequest{Key: allKeys.Key, RangeEnd: allKeys.RangeEnd, PrevKv: true}
		}
		// When etcd compacts at such a revision, it loses the key's first event. Raftline keeps the whole revision.
		if request.StartRevision == c.compacted && c.rewrites[c.compacted] {
			request.StartRevision++
		}
		switch {
		case step > 0 && c.percent(90):
			c.send(c.request())
		case request.StartRevision > 0 && request.StartRevision < c.compacted:
			c.watchCompacted(request)
		default:
			if id, ok := c.createWatch(broker, expected, actual, request); ok {
				watches[id] = request
				lastStart = max(lastStart, request.StartRevision)
			}
		}
	}
	// etcd reports no progress while a watch starts in the future.
	for c.revision < lastStart {
		c.send(&pb.PutRequest{Key: c.key(), Value: c.value()})
	}
	expected.catchUp(c.revision)
	actual.catchUp(c.revision)
	for _, id := range slices.Sorted(maps.Keys(watches)) {
		cancel := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
		c.check("watch cancellation", cancel, expected.ask(cancel), actual.ask(cancel))
		// The report begins at the first event that differs.
		want, got := expected.events[id], actual.events[id]
		c.events += len(want)
		c.recordRewrites(want)
		for len(want) > 0 && len(got) > 0 && proto.Equal(want[0], got[0]) {
			want, got = want[1:], got[1:]
		}
		c.check("watch events", watches[id],
			answer{response: &pb.WatchResponse{Events: want[:min(len(want), 3)]}},
			answer{response: &pb.WatchResponse{Events: got[:min(len(got), 3)]}})
	}
	c.requireEqualKeys()
	for c.percent(40) {
		c.send(c.compactionRequest())
	}
}

func (c *comparison) recordRewrites(events []*mvccpb.Event) {
	revisions := map[string]int64{}
	for _, event := range events {
		key, revision := string(event.Kv.Key), event.Kv.ModRevision
		if revisions[key] == revision {
			c.rewrites[revision] = true
		}
		revisions[key] = revision
	}
}

func (c *comparison) nextBroker() *grpc.ClientConn {
	c.requests++
	return c.brokers[c.requests%len(c.brokers)]
}

// refresh brings a broker's replica up to date with a linearizable read, before a request that may be answered from stale state.
func refresh(broker *grpc.ClientConn) {
	Check(call(broker, &pb.RangeRequest{Key: []byte("a")}).err)
}

// mayBeStale reports whether an etcd follower answers the request, or fills in its header, from local state.
func mayBeStale(request proto.Message) bool {
	switch r := request.(type) {
	case *pb.LeaseLeasesRequest, *pb.LeaseKeepAliveRequest, *pb.LeaseTimeToLiveRequest:
		return true
	case *pb.RangeRequest:
		return r.Serializable
	case *pb.TxnRequest:
		return !slices.ContainsFunc(slices.Concat(r.Success, r.Failure), func(operation *pb.RequestOp) bool {
			return !operation.GetRequestRange().GetSerializable()
		})
	}
	return false
}

func (c *comparison) send(request proto.Message) {
	broker := c.nextBroker()
	if mayBeStale(request) {
		refresh(broker)
	}
	expected := call(c.etcd, request)
	isEqual := c.check(string(proto.MessageName(request).Name()), request, expected, call(broker, request))
	if expected.err != nil {
		c.errors[expected.String()]++
	} else {
		c.revision = expected.response.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader().GetRevision()
		if compaction, ok := request.(*pb.CompactionRequest); ok {
			c.compacted = compaction.Revision
		}
	}
	if !isEqual {
		c.requireEqualKeys()
	}
}

func (c *comparison) createWatch(broker *grpc.ClientConn, expected, actual *watchStream, request *pb.WatchCreateRequest) (id int64, ok bool) {
	c.requests++
	refresh(broker)
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}
	want, got := expected.ask(create), actual.ask(create)
	c.check("watch creation", request, want, got)
	wanted, response := want.response.(*pb.WatchResponse), got.response.(*pb.WatchResponse)
	Require(wanted.Canceled == response.Canceled && (wanted.Canceled || wanted.WatchId == response.WatchId),
		"stopped, because the servers now have different watches")
	return wanted.WatchId, !wanted.Canceled
}

// watchCompacted compares the cancellations of a watch that starts before the compacted revision.
// It uses streams of its own, because etcd reports no further progress on such a stream.
func (c *comparison) watchCompacted(request *pb.WatchCreateRequest) {
	broker := c.nextBroker()
	expected, actual := openWatchStream("etcd", c.etcd), openWatchStream("Raftline", broker)
	defer expected.close()
	defer actual.close()
	if _, ok := c.createWatch(broker, expected, actual, request); ok {
		c.check("watch of a compacted revision", request, expected.control(), actual.control())
	}
}

func (c *comparison) check(kind string, request proto.Message, expected, actual answer) bool {
	if expected.equals(actual) {
		return true
	}
	if c.differences[kind]++; c.differences[kind] <= printedPerTypeMax {
		fmt.Printf("Request %d differs (%s; revision %d, compacted %d):\n  request:  %s\n  etcd:     %v\n  Raftline: %v\n",
			c.requests, kind, c.revision, c.compacted, describe(request), expected, actual)
	}
	return false
}

// requireEqualKeys ends the run if the servers hold different keys, because all later answers would differ too.
func (c *comparison) requireEqualKeys() {
	isEqual := c.check("all keys", allKeys, call(c.etcd, allKeys), call(c.nextBroker(), allKeys))
	Require(isEqual, "stopped, because the servers now hold different keys; differences so far: %v", c.differences)
}
