package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/status"

	. "raftline/etcdclients/common"
)

func session(client *clientv3.Client) *concurrency.Session {
	return Must(concurrency.NewSession(client, concurrency.WithTTL(600)))
}

func longLease() int64 { return int64(Must(first.Grant(ctx, 600)).ID) }

// inParallel runs the work twice for each server, all at once.
func inParallel(work func(*clientv3.Client)) {
	var workers sync.WaitGroup
	for _, client := range []*clientv3.Client{first, second, third, first, second, third} {
		workers.Go(func() { work(client) })
	}
	workers.Wait()
}

type outcome[T any] struct {
	value T
	err   error
}

func inBackground[T any](call func() (T, error)) chan outcome[T] {
	done := make(chan outcome[T], 1)
	go func() {
		value, err := call()
		done <- outcome[T]{value, err}
	}()
	return done
}

func mutex() {
	put("mutex-counter", "0")
	var lastToken atomic.Int64
	inParallel(func(client *clientv3.Client) {
		lock := concurrency.NewMutex(session(client), "mutex")
		for range 10 {
			Check(lock.Lock(ctx))
			token := Must(client.Get(ctx, lock.Key())).Kvs[0].CreateRevision
			Require(lastToken.Swap(token) < token, "the fencing token %d is not the highest so far", token)
			count := Must(strconv.Atoi(get(client, "mutex-counter")))
			Must(client.Put(ctx, "mutex-counter", strconv.Itoa(count+1)))
			Check(lock.Unlock(ctx))
		}
	})
	Require(get(third, "mutex-counter") == "60", "increments under the mutex were lost")

	owner, other := session(first), concurrency.NewMutex(session(second), "mutex")
	Check(concurrency.NewMutex(owner, "mutex").TryLock(ctx))
	Require(errors.Is(other.TryLock(ctx), concurrency.ErrLocked), "TryLock did not report a held mutex")
	Check(owner.Close())
	Check(other.TryLock(ctx))
}

func election() {
	leader, candidate := concurrency.NewElection(session(first), "election"), concurrency.NewElection(session(second), "election")
	observer := concurrency.NewElection(session(third), "election")
	_, err := observer.Leader(ctx)
	Require(errors.Is(err, concurrency.ErrElectionNoLeader), "an election without candidates returned %v", err)
	Check(leader.Campaign(ctx, "one"))
	observed := observer.Observe(ctx)
	expect := func(value string) {
		response, ok := <-observed
		Require(ok && string(response.Kvs[0].Value) == value, "observed %v instead of %s", response, value)
	}
	expect("one")
	elected := inBackground(func() (any, error) { return nil, candidate.Campaign(ctx, "two") })
	awaitKeys("election/", 2)
	Check(leader.Proclaim(ctx, "one again"))
	expect("one again")
	Require(len(elected) == 0, "the second candidate won while the first one led")
	Check(leader.Resign(ctx))
	Check((<-elected).err)
	expect("two")
}

// transfers moves units between accounts in concurrent STM transactions, and checks that none is lost.
func transfers() {
	for _, isolation := range []concurrency.Isolation{concurrency.SerializableSnapshot, concurrency.Serializable, concurrency.RepeatableReads} {
		put("stm/from", "100")
		put("stm/to", "0")
		inParallel(func(client *clientv3.Client) {
			for range 5 {
				Must(concurrency.NewSTM(client, func(stm concurrency.STM) error {
					stm.Put("stm/from", strconv.Itoa(Must(strconv.Atoi(stm.Get("stm/from")))-1))
					stm.Put("stm/to", strconv.Itoa(Must(strconv.Atoi(stm.Get("stm/to")))+1))
					return nil
				}, concurrency.WithIsolation(isolation), concurrency.WithAbortContext(ctx)))
			}
		})
		from, to := get(second, "stm/from"), get(third, "stm/to")
		Require(from == "70" && to == "30", "the accounts hold %s and %s at isolation level %d", from, to, isolation)
	}
}

func lock(ctx context.Context, client *clientv3.Client, name string, lease int64) chan outcome[*v3lockpb.LockResponse] {
	return inBackground(func() (*v3lockpb.LockResponse, error) {
		return v3lockpb.NewLockClient(client.ActiveConnection()).Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: lease})
	})
}

func unlock(held outcome[*v3lockpb.LockResponse]) {
	Check(held.err)
	Must(v3lockpb.NewLockClient(third.ActiveConnection()).Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.value.Key}))
}

func lockService() {
	lease := longLease()
	held := <-lock(ctx, first, "lock", lease)
	Check(held.err)
	Require(string(held.value.Key) == fmt.Sprintf("lock/%x", lease), "the lock's key is %q", held.value.Key)
	recipe := concurrency.NewMutex(session(second), "lock")
	Require(errors.Is(recipe.TryLock(ctx), concurrency.ErrLocked), "the client's mutex ignored the service's lock")

	// A waiter that gives up leaves the queue.
	impatient, giveUp := context.WithCancel(ctx)
	lock(impatient, second, "lock", longLease())
	awaitKeys("lock/", 2)
	giveUp()
	awaitKeys("lock/", 1)

	next := lock(ctx, second, "lock", longLease())
	awaitKeys("lock/", 2)
	last := lock(ctx, third, "lock", longLease())
	awaitKeys("lock/", 3)
	Require(len(next) == 0 && len(last) == 0, "a waiter got a held lock")
	unlock(held)
	held = <-next
	awaitKeys("lock/", 2)
	Require(len(last) == 0, "two waiters got the lock")
	unlock(held)
	unlock(<-last)
	Require((<-lock(ctx, first, "lock", 12345)).err != nil, "got a lock with an unknown lease")
}

func expiredLockWaiter() {
	held := <-lock(ctx, first, "expiring-lock", longLease())
	waiter := lock(ctx, second, "expiring-lock", int64(Must(second.Grant(ctx, 3)).ID))
	awaitKeys("expiring-lock/", 2)
	next := lock(ctx, third, "expiring-lock", longLease())
	awaitKeys("expiring-lock/", 3)
	awaitKeys("expiring-lock/", 2)
	Require(len(next) == 0, "a waiter got a held lock when the lease of the waiter before it expired")
	unlock(held)
	Require((<-waiter).err != nil && ctx.Err() == nil, "the waiter whose lease had expired got the lock, or no answer")
	unlock(<-next)
}

func elections(client *clientv3.Client) v3electionpb.ElectionClient {
	return v3electionpb.NewElectionClient(client.ActiveConnection())
}

func campaign(client *clientv3.Client, name, value string, lease int64) chan outcome[*v3electionpb.CampaignResponse] {
	return inBackground(func() (*v3electionpb.CampaignResponse, error) {
		return elections(client).Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Value: []byte(value), Lease: lease})
	})
}

func electionService() {
	name := &v3electionpb.LeaderRequest{Name: []byte("vote")}
	_, err := elections(third).Leader(ctx, name)
	Require(hasMessage(err, concurrency.ErrElectionNoLeader), "an election without candidates returned %v", err)
	won := <-campaign(first, "vote", "one", longLease())
	Check(won.err)
	observed := Must(elections(third).Observe(ctx, name))
	expect := func(value string) {
		for _, response := range []*v3electionpb.LeaderResponse{Must(observed.Recv()), Must(elections(second).Leader(ctx, name))} {
			Require(string(response.Kv.Value) == value, "the leader's value is %q instead of %q", response.Kv.Value, value)
		}
	}
	expect("one")
	waiting := campaign(second, "vote", "two", longLease())
	awaitKeys("vote/", 2)
	proclamation := &v3electionpb.ProclaimRequest{Leader: won.value.Leader, Value: []byte("one again")}
	Must(elections(second).Proclaim(ctx, proclamation))
	expect("one again")
	Require(len(waiting) == 0, "the second candidate won while the first one led")
	Must(elections(third).Resign(ctx, &v3electionpb.ResignRequest{Leader: won.value.Leader}))
	Check((<-waiting).err)
	expect("two")
	_, err = elections(first).Proclaim(ctx, proclamation)
	Require(hasMessage(err, concurrency.ErrElectionNotLeader), "a former leader's proclamation returned %v", err)
}

func hasMessage(err, wanted error) bool {
	return err != nil && status.Convert(err).Message() == wanted.Error()
}

func expiredCandidate() {
	won := <-campaign(first, "expiring-vote", "one", longLease())
	Check(won.err)
	waiting := campaign(second, "expiring-vote", "two", int64(Must(second.Grant(ctx, 2)).ID))
	awaitKeys("expiring-vote/", 2)
	awaitKeys("expiring-vote/", 1)
	Must(elections(first).Resign(ctx, &v3electionpb.ResignRequest{Leader: won.value.Leader}))
	Require((<-waiting).err != nil && ctx.Err() == nil, "the candidate whose lease had expired won, or got no answer")
}

// holder is the child process of pausedHolder. It takes the lock, and attempts one fenced write for each line of input.
func holder() {
	lock := concurrency.NewMutex(Must(concurrency.NewSession(second, concurrency.WithTTL(2))), "fenced-lock")
	Check(lock.Lock(ctx))
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fmt.Println(Must(second.Txn(ctx).If(lock.IsOwner()).Then(clientv3.OpPut("fenced-value", input.Text())).Commit()).Succeeded)
	}
}

func pausedHolder() {
	child := exec.Command(Must(os.Executable()), append([]string{"holder"}, endpoints...)...)
	child.Stderr = os.Stderr
	// A failed check must not leave a stopped process behind.
	child.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	input, output := Must(child.StdinPipe()), bufio.NewReader(Must(child.StdoutPipe()))
	Check(child.Start())
	write := func(value string) string {
		Must(fmt.Fprintln(input, value))
		return Must(output.ReadString('\n'))
	}
	Require(write("before the pause") == "true\n", "the holder's fenced write was rejected")

	Check(child.Process.Signal(syscall.SIGSTOP))
	successor := concurrency.NewMutex(session(third), "fenced-lock")
	Check(successor.Lock(ctx))
	written := Must(third.Txn(ctx).If(successor.IsOwner()).Then(clientv3.OpPut("fenced-value", "successor")).Commit())
	Require(written.Succeeded, "the successor's fenced write was rejected")
	Check(child.Process.Signal(syscall.SIGCONT))

	Require(write("after the pause") == "false\n", "the fenced write of the paused holder was accepted")
	Require(get(first, "fenced-value") == "successor", "the paused holder overwrote the value")
	Check(input.Close())
	Check(child.Wait())
}
