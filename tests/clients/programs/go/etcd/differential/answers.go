package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

const callTimeout = 30 * time.Second

// answer is a normalized response, or an error.
type answer struct {
	response proto.Message
	err      error
}

func (a answer) equals(other answer) bool {
	if a.err != nil || other.err != nil {
		return a.String() == other.String()
	}
	return proto.Equal(a.response, other.response)
}

func (a answer) String() string {
	if a.err != nil {
		return fmt.Sprintf("error %s: %s", status.Code(a.err), status.Convert(a.err).Message())
	}
	return describe(a.response)
}

func describe(message proto.Message) string {
	return fmt.Sprintf("%s{%.3000s}", proto.MessageName(message).Name(), prototext.MarshalOptions{}.Format(message))
}

func call(server *grpc.ClientConn, request proto.Message) answer {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	kv, lease := pb.NewKVClient(server), pb.NewLeaseClient(server)
	var a answer
	switch r := request.(type) {
	case *pb.RangeRequest:
		a.response, a.err = kv.Range(ctx, r)
	case *pb.PutRequest:
		a.response, a.err = kv.Put(ctx, r)
	case *pb.DeleteRangeRequest:
		a.response, a.err = kv.DeleteRange(ctx, r)
	case *pb.TxnRequest:
		a.response, a.err = kv.Txn(ctx, r)
	case *pb.CompactionRequest:
		a.response, a.err = kv.Compact(ctx, r)
	case *pb.LeaseGrantRequest:
		a.response, a.err = lease.LeaseGrant(ctx, r)
	case *pb.LeaseRevokeRequest:
		a.response, a.err = lease.LeaseRevoke(ctx, r)
	case *pb.LeaseTimeToLiveRequest:
		a.response, a.err = lease.LeaseTimeToLive(ctx, r)
	case *pb.LeaseLeasesRequest:
		a.response, a.err = lease.LeaseLeases(ctx, r)
	case *pb.LeaseKeepAliveRequest:
		a.response, a.err = keepAlive(ctx, lease, r)
	}
	if a.err == nil {
		normalize(request, a.response)
	}
	return a
}

func keepAlive(ctx context.Context, lease pb.LeaseClient, request *pb.LeaseKeepAliveRequest) (*pb.LeaseKeepAliveResponse, error) {
	stream, err := lease.LeaseKeepAlive(ctx)
	if err != nil {
		return nil, err
	}
	// If the stream has failed, Recv returns the cause.
	_ = stream.Send(request)
	return stream.Recv()
}

// normalize removes what may differ between servers: ids, terms, the seconds left of a lease, and unspecified orders.
func normalize(request, response proto.Message) {
	if r, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok && r.GetHeader() != nil {
		header := r.GetHeader()
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
	}
	switch r := response.(type) {
	case *pb.RangeResponse:
		if asked, ok := request.(*pb.RangeRequest); ok {
			normalizeTies(asked.GetSortTarget(), r)
		}
	case *pb.TxnResponse:
		asked, _ := request.(*pb.TxnRequest)
		operations := asked.GetFailure()
		if r.Succeeded {
			operations = asked.GetSuccess()
		}
		for index, result := range r.Responses[:min(len(r.Responses), len(operations))] {
			switch inner := result.Response.(type) {
			case *pb.ResponseOp_ResponseRange:
				normalize(operations[index].GetRequestRange(), inner.ResponseRange)
			case *pb.ResponseOp_ResponseTxn:
				normalize(operations[index].GetRequestTxn(), inner.ResponseTxn)
			case *pb.ResponseOp_ResponsePut:
				normalize(nil, inner.ResponsePut)
			case *pb.ResponseOp_ResponseDeleteRange:
				normalize(nil, inner.ResponseDeleteRange)
			}
		}
	case *pb.LeaseTimeToLiveResponse:
		if r.TTL > 0 && r.TTL <= r.GrantedTTL {
			r.TTL = r.GrantedTTL
		}
		slices.SortFunc(r.Keys, bytes.Compare)
	case *pb.LeaseLeasesResponse:
		slices.SortFunc(r.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	}
}

// normalizeTies sorts each run of keys that tie in the sort target. If the limit may have cut the last run, a server can return
// any of its keys, so only the sort target remains of them.
func normalizeTies(target pb.RangeRequest_SortTarget, response *pb.RangeResponse) {
	sortField := func(kv *mvccpb.KeyValue) *mvccpb.KeyValue {
		switch target {
		case pb.RangeRequest_VERSION:
			return &mvccpb.KeyValue{Version: kv.Version}
		case pb.RangeRequest_CREATE:
			return &mvccpb.KeyValue{CreateRevision: kv.CreateRevision}
		case pb.RangeRequest_MOD:
			return &mvccpb.KeyValue{ModRevision: kv.ModRevision}
		case pb.RangeRequest_VALUE:
			return &mvccpb.KeyValue{Value: kv.Value}
		}
		return kv
	}
	for rest := response.Kvs; len(rest) > 0; {
		length := 1
		for length < len(rest) && proto.Equal(sortField(rest[0]), sortField(rest[length])) {
			length++
		}
		run := rest[:length]
		rest = rest[length:]
		slices.SortFunc(run, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
		if len(rest) == 0 && response.More {
			for index, kv := range run {
				run[index] = sortField(kv)
			}
		}
	}
}
