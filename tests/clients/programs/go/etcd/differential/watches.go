package main

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	. "raftline/etcdclients/common"
)

// watchStream is a watch stream to one server. It collects the events of each watch, because servers may batch them differently.
type watchStream struct {
	name      string
	stream    pb.Watch_WatchClient
	close     context.CancelFunc
	responses chan answer
	events    map[int64][]*mvccpb.Event
	// The revision of the latest progress notification.
	progress int64
}

func openWatchStream(name string, server *grpc.ClientConn) *watchStream {
	ctx, cancel := context.WithCancel(context.Background())
	w := &watchStream{
		name:      name,
		stream:    Must(pb.NewWatchClient(server).Watch(ctx)),
		close:     cancel,
		responses: make(chan answer),
		events:    map[int64][]*mvccpb.Event{},
	}
	go func() {
		for {
			response, err := w.stream.Recv()
			select {
			case w.responses <- answer{response, err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	return w
}

// take records events and progress. It returns the response if that creates or cancels a watch, and nil otherwise.
func (w *watchStream) take(received answer) *pb.WatchResponse {
	Require(received.err == nil, "the watch stream of %s failed: %v", w.name, received)
	response := received.response.(*pb.WatchResponse)
	normalize(nil, response)
	switch earlier := w.events[response.WatchId]; {
	case response.Created || response.Canceled:
		return response
	case len(response.Events) == 0:
		w.progress = response.Header.Revision
	default:
		Require(len(earlier) == 0 || earlier[len(earlier)-1].Kv.ModRevision < response.Events[0].Kv.ModRevision,
			"%s split or repeated a revision: %s", w.name, describe(response))
		w.events[response.WatchId] = append(earlier, response.Events...)
	}
	return nil
}

// control waits for the next response that creates or cancels a watch.
func (w *watchStream) control() answer {
	for timeout := time.After(callTimeout); ; {
		select {
		case received := <-w.responses:
			if response := w.take(received); response != nil {
				return answer{response: response}
			}
		case <-timeout:
			Require(false, "%s did not answer a watch request", w.name)
		}
	}
}

func (w *watchStream) ask(request *pb.WatchRequest) answer {
	Check(w.stream.Send(request))
	return w.control()
}

// catchUp waits until every watch has received its events through the revision.
func (w *watchStream) catchUp(revision int64) {
	// etcd ignores a progress request while a watch is behind, so the request is repeated.
	repeat := time.NewTicker(20 * time.Millisecond)
	defer repeat.Stop()
	for timeout := time.After(callTimeout); w.progress < revision; {
		select {
		case <-repeat.C:
			Check(w.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}))
		case received := <-w.responses:
			response := w.take(received)
			Require(response == nil, "%s sent an unexpected watch response: %v", w.name, response)
		case <-timeout:
			Require(false, "%s did not report progress through revision %d", w.name, revision)
		}
	}
}
