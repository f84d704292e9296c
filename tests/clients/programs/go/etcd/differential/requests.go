package main

import (
	"fmt"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// The keys are few, so that requests often meet. They include the extremes, and keys that Raftline has to escape in the topic.
var keys = []string{
	"\x00", "\x00\x01", "__raftline/", "__raftline/lease/0000000000000001", "__raftline/summary", "a", "a\x00", "a/1", "a/2", "a/3",
	"ab", "b", "b/1", "b/2", "c", "d", "e", "z", "\xff", "\xff\xff",
}

var leases = []int64{1, 2, 3, 4, 1 << 62, -5}

const (
	operationsMax   = 128
	requestBytesMax = 3 << 19
	leaseTTLMax     = 9_000_000_000
)

// generator produces random requests. The caller keeps revision and compacted equal to etcd's.
type generator struct {
	*rand.Rand
	revision, compacted int64
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

func (g *generator) percent(chance int) bool { return g.IntN(100) < chance }

func (g *generator) key() []byte {
	if g.IntN(200) == 0 {
		return nil
	}
	return []byte(pick(g, keys...))
}

func (g *generator) value() []byte {
	if g.percent(30) {
		return []byte(pick(g, "", "x", "y", "\x00\xff"))
	}
	return fmt.Appendf(nil, "v%d", g.IntN(1000))
}

// keyRange returns a single key with the given chance. Otherwise it returns an open, prefix, bounded or empty range.
func (g *generator) keyRange(singleChance int) (key, end []byte) {
	switch {
	case g.percent(singleChance):
		return g.key(), nil
	case g.percent(20):
		return []byte{0}, []byte{0}
	case g.percent(20):
		return g.key(), []byte{0}
	case g.percent(30):
		first := pick(g, byte('_'), 'a', 'b')
		return []byte{first}, []byte{first + 1}
	}
	return g.key(), g.key()
}

// someRevision returns a revision near the current or the compacted one, or between them.
func (g *generator) someRevision() int64 {
	switch g.IntN(4) {
	case 0:
		return g.compacted - 1 + g.Int64N(3)
	case 1:
		return g.revision - 3 + g.Int64N(5)
	}
	return g.compacted + g.Int64N(g.revision-g.compacted+1)
}

func (g *generator) revisionOrZero(chance int) int64 {
	if g.percent(chance) {
		return g.someRevision()
	}
	return 0
}

func (g *generator) rangeRequest() *pb.RangeRequest {
	r := &pb.RangeRequest{
		Revision: g.revisionOrZero(30), Serializable: g.percent(15), KeysOnly: g.percent(15), CountOnly: g.percent(10),
		MinModRevision: g.revisionOrZero(8), MaxModRevision: g.revisionOrZero(8),
		MinCreateRevision: g.revisionOrZero(8), MaxCreateRevision: g.revisionOrZero(8),
	}
	r.Key, r.RangeEnd = g.keyRange(25)
	if g.percent(40) {
		r.Limit = g.Int64N(7) - 1
	}
	if g.percent(50) {
		r.SortOrder, r.SortTarget = pb.RangeRequest_SortOrder(g.IntN(3)), pb.RangeRequest_SortTarget(g.IntN(5))
	}
	switch g.IntN(300) {
	case 0:
		r.SortOrder = 3
	case 1:
		r.SortTarget = 5
	case 2:
		r.Revision = -1
	}
	return r
}

func (g *generator) putRequest() *pb.PutRequest {
	r := &pb.PutRequest{Key: g.key(), PrevKv: g.percent(40), IgnoreValue: g.percent(6), IgnoreLease: g.percent(6)}
	if !r.IgnoreValue || g.percent(10) {
		r.Value = g.value()
	}
	if g.percent(25) && (!r.IgnoreLease || g.percent(30)) {
		r.Lease = pick(g, leases...)
	}
	return r
}

func (g *generator) deleteRequest() *pb.DeleteRangeRequest {
	r := &pb.DeleteRangeRequest{PrevKv: g.percent(50)}
	r.Key, r.RangeEnd = g.keyRange(80)
	return r
}

func (g *generator) compare() *pb.Compare {
	c := &pb.Compare{Result: pb.Compare_CompareResult(g.IntN(4)), Target: pb.Compare_CompareTarget(g.IntN(5))}
	c.Key, c.RangeEnd = g.keyRange(65)
	operand := c.Target
	if g.percent(4) {
		// The operand does not match the target, or is missing.
		operand = pb.Compare_CompareTarget(g.IntN(6))
	}
	switch operand {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: g.Int64N(4)}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: g.revisionOrZero(70)}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: g.revisionOrZero(70)}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: g.value()}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: pick(g, 0, pick(g, leases...))}
	}
	return c
}

// txnRequest returns a transaction with up to depth levels of nested transactions.
//
// etcd's check for overlapping writes overlooks deletes of open ranges, and etcd crashes if a put then ignores the value or lease
// of a deleted key. A transaction therefore has either such deletes or such puts, as hasOpenDeletes says.
func (g *generator) txnRequest(depth int, hasOpenDeletes bool) *pb.TxnRequest {
	operations := func() (list []*pb.RequestOp) {
		for range g.IntN(4) {
			operation := &pb.RequestOp{}
			switch roll := g.IntN(200); {
			case roll == 0:
				// An operation without a request is invalid.
			case roll < 80:
				put := g.putRequest()
				if hasOpenDeletes {
					put.IgnoreValue, put.IgnoreLease = false, false
				}
				operation.Request = &pb.RequestOp_RequestPut{RequestPut: put}
			case roll < 105:
				remove := g.deleteRequest()
				if !hasOpenDeletes && string(remove.RangeEnd) == "\x00" {
					remove.RangeEnd = nil
				}
				operation.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: remove}
			case roll < 145 && depth > 0:
				operation.Request = &pb.RequestOp_RequestTxn{RequestTxn: g.txnRequest(depth-1, hasOpenDeletes)}
			default:
				operation.Request = &pb.RequestOp_RequestRange{RequestRange: g.rangeRequest()}
			}
			list = append(list, operation)
		}
		return list
	}
	r := &pb.TxnRequest{Success: operations(), Failure: operations()}
	for range g.IntN(3) {
		r.Compare = append(r.Compare, g.compare())
	}
	return r
}

// longTxnRequest returns a transaction whose number of operations is at the limit or next to it, in one or two levels.
func (g *generator) longTxnRequest() *pb.TxnRequest {
	reads := func(count int) (list []*pb.RequestOp) {
		for range count {
			list = append(list, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}})
		}
		return list
	}
	count := operationsMax - 1 + g.IntN(3)
	if g.percent(50) {
		return &pb.TxnRequest{Failure: reads(count)}
	}
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: reads(count - 100)}}}
	return &pb.TxnRequest{Success: append(reads(99), nested)}
}

// request returns any request except a compaction or a watch.
func (g *generator) request() proto.Message {
	switch roll := g.IntN(1000); {
	case roll < 250:
		return g.rangeRequest()
	case roll < 520:
		return g.putRequest()
	case roll < 570:
		return g.deleteRequest()
	case roll < 850:
		return g.txnRequest(2, g.percent(25))
	case roll < 855:
		return g.longTxnRequest()
	case roll < 856:
		return &pb.PutRequest{Key: g.key(), Value: make([]byte, requestBytesMax+g.IntN(1000))}
	case roll < 910:
		// No lease expires during a run.
		return &pb.LeaseGrantRequest{ID: pick(g, leases...), TTL: pick[int64](g, 3600, 7200, 86400, leaseTTLMax, leaseTTLMax+1)}
	case roll < 930:
		return &pb.LeaseRevokeRequest{ID: pick(g, pick(g, leases...), pick(g, leases...), 0)}
	case roll < 965:
		return &pb.LeaseTimeToLiveRequest{ID: pick(g, leases...), Keys: g.percent(70)}
	case roll < 985:
		return &pb.LeaseKeepAliveRequest{ID: pick(g, leases...)}
	}
	return &pb.LeaseLeasesRequest{}
}

func (g *generator) compactionRequest() *pb.CompactionRequest {
	return &pb.CompactionRequest{Revision: g.someRevision(), Physical: g.percent(50)}
}

func (g *generator) watchRequest() *pb.WatchCreateRequest {
	r := &pb.WatchCreateRequest{StartRevision: g.revisionOrZero(60), PrevKv: g.percent(50), Fragment: g.percent(20)}
	r.Key, r.RangeEnd = g.keyRange(25)
	if g.percent(10) {
		r.StartRevision = g.revision + 1 + g.Int64N(8)
	}
	if g.percent(30) {
		r.WatchId = 1 + g.Int64N(4)
	}
	for _, filter := range []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_NOPUT, pb.WatchCreateRequest_NODELETE} {
		if g.percent(15) {
			r.Filters = append(r.Filters, filter)
		}
	}
	return r
}
