// Command overload runs one case of table_overload that needs more control than etcdctl gives.
//
// Usage: overload CASE ENDPOINT
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"raftline/etcdclients/common"
)

var ctx = context.Background()

var cases = map[string]func(*clientv3.Client){
	"tiny_keys":         func(client *clientv3.Client) { fill(client, 10_000, "") },
	"unread_ranges":     unreadRanges,
	"unread_watches":    unreadWatches,
	"long_watch_keys":   longWatchKeys,
	"sorted_ranges":     sortedRanges,
	"unrelated_watches": unrelatedWatches,
}

func main() {
	common.Require(len(os.Args) == 3 && cases[os.Args[1]] != nil, "usage: overload CASE ENDPOINT")
	cases[os.Args[1]](common.Client(os.Args[2]))
}

// fill writes a multiple of 100 keys with the prefix "k".
func fill(client *clientv3.Client, count int, value string) {
	for first := 0; first < count; first += 100 {
		var puts []clientv3.Op
		for number := first; number < first+100; number++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprint("k", number), value))
		}
		common.Must(client.Txn(ctx).Then(puts...).Commit())
	}
}

// narrow returns a connection that accepts only 64 KiB of a stream that is not being read.
func narrow(client *clientv3.Client) *grpc.ClientConn {
	limit := grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(64 << 20))
	return common.Dial(client.Endpoints()[0], grpc.WithInitialWindowSize(64<<10), limit)
}

func watchRequest(key string, end string) *pb.WatchRequest {
	create := &pb.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte(end)}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

// unreadRanges leaves 100 different responses of 30 MB unread, and then reads the same keys on another connection.
func unreadRanges(client *clientv3.Client) {
	fill(client, 3000, strings.Repeat("v", 10_000))

	connection := narrow(client)
	started := make(chan error, 100)
	for number := range int64(100) {
		stream := common.Must(connection.NewStream(ctx, &grpc.StreamDesc{}, "/etcdserverpb.KV/Range"))
		common.Check(stream.SendMsg(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 2900 + number}))
		go func() {
			_, err := stream.Header()
			started <- err
		}()
	}

	// Waits until the server stops beginning further responses.
	common.Check(<-started)
	for isBusy := true; isBusy; {
		select {
		case <-started:
		case <-time.After(3 * time.Second):
			isBusy = false
		}
	}

	found := common.Must(client.Get(ctx, "k", clientv3.WithPrefix()))
	common.Require(len(found.Kvs) == 3000, "read %d keys", len(found.Kvs))
}

// unreadWatches writes 30 MB under 500 streams that are not read. One that resumes must get every event.
func unreadWatches(client *clientv3.Client) {
	watches := pb.NewWatchClient(narrow(client))
	var stream pb.Watch_WatchClient
	for range 500 {
		stream = common.Must(watches.Watch(ctx))
		common.Check(stream.Send(watchRequest("k", "l")))
		common.Must(stream.Recv())
	}

	reader := client.Watch(ctx, "k", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-reader
	for number := range 30 {
		common.Must(client.Put(ctx, fmt.Sprint("k", number), strings.Repeat("v", 1_000_000)))
		response := <-reader
		common.Require(len(response.Events) == 1, "the reading watch missed put %d", number)
	}

	for next := 0; next < 30; {
		response := common.Must(stream.Recv())
		common.Require(!response.Canceled, "the watch was cancelled before put %d", next)
		for _, event := range response.Events {
			common.Require(string(event.Kv.Key) == fmt.Sprint("k", next), "got %s as put %d", event.Kv.Key, next)
			next++
		}
	}
}

// longWatchKeys asks for 600 watches with keys of 1 MB. A watch of a short key must still work.
func longWatchKeys(client *clientv3.Client) {
	stream := common.Must(pb.NewWatchClient(narrow(client)).Watch(ctx))
	accepted := 0
	for number := range 600 {
		common.Check(stream.Send(watchRequest(fmt.Sprint(number, strings.Repeat("k", 1_000_000)), "")))
		if !common.Must(stream.Recv()).Canceled {
			accepted++
		}
	}
	common.Require(accepted > 0, "no watch was accepted")
	fmt.Println(accepted, "watches were accepted")

	put := common.Must(client.Put(ctx, "short", ""))
	response := <-client.Watch(ctx, "short", clientv3.WithRev(put.Header.Revision))
	common.Require(len(response.Events) == 1, "the watch of a short key failed: %v", response.Err())
}

// sortedRanges sorts 50,000 keys 1,000 times in one transaction, which may be refused but must not time out.
func sortedRanges(client *clientv3.Client) {
	fill(client, 50_000, "")

	var ranges, nested []clientv3.Op
	for range 100 {
		ranges = append(ranges, clientv3.OpGet("k", clientv3.WithLastRev()...))
	}
	for range 10 {
		nested = append(nested, clientv3.OpTxn(nil, ranges, nil))
	}

	_, err := client.Txn(ctx).Then(nested...).Commit()
	common.Require(err == nil || errors.Is(err, rpctypes.ErrTooManyOps), "%v", err)
	common.Must(client.Txn(ctx).Then(ranges[:20]...).Commit())
}

// unrelatedWatches reports the time of 1,000 puts, without and with 20,000 watches of other prefixes.
func unrelatedWatches(client *clientv3.Client) {
	timePuts := func() time.Duration {
		began := time.Now()
		for number := range 1000 {
			common.Must(client.Put(ctx, fmt.Sprint(number*20, "x"), ""))
		}
		return time.Since(began).Round(time.Millisecond)
	}
	alone := timePuts()

	stream := common.Must(pb.NewWatchClient(narrow(client)).Watch(ctx))
	go func() {
		for number := range 20_000 {
			common.Check(stream.Send(watchRequest(fmt.Sprint(number, "/"), fmt.Sprint(number, "0"))))
		}
	}()
	for range 20_000 {
		common.Require(!common.Must(stream.Recv()).Canceled, "a watch was refused")
	}
	fmt.Println("1,000 puts took", alone, "alone, and", timePuts(), "beside the watches")

	common.Must(client.Put(ctx, "777/key", ""))
	response := common.Must(stream.Recv())
	common.Require(response.WatchId == 777 && len(response.Events) == 1, "unexpected response %v", response)
}
