package main

import (
	"encoding/hex"
	"os"
	"strconv"
	"strings"

	"go.etcd.io/etcd/tests/v3/robustness/model"

	. "raftline/etcdclients/common"
)

const (
	reservedPrefix = "__raftline/"
	leasePrefix    = reservedPrefix + "lease/"
	summaryKey     = reservedPrefix + "summary"
)

type record struct {
	key, value  string
	isTombstone bool
	headers     map[string]string
}

// parseRecord reads a line of the form KEY|VALUE_LENGTH|HEADERS|VALUE, whose key and value are hexadecimal.
func parseRecord(line string) record {
	fields := strings.Split(line, "|")
	Require(len(fields) == 4, "malformed line in the topic dump: %q", line)
	r := record{key: string(Must(hex.DecodeString(fields[0]))), isTombstone: fields[1] == "-1", headers: map[string]string{}}
	if !r.isTombstone {
		r.value = string(Must(hex.DecodeString(fields[3])))
	}
	for _, header := range strings.Split(fields[2], ",") {
		name, value, _ := strings.Cut(header, "=")
		r.headers[name] = value
	}
	return r
}

// number returns a decimal header, or 0 if the record lacks it.
func (r record) number(name string) int64 {
	if r.headers[name] == "" {
		return 0
	}
	return Must(strconv.ParseInt(r.headers[name], 10, 64))
}

type keyState struct{ createRevision, version, lease int64 }

// history converts records to requests. The topic holds results, so each revision becomes an unconditional transaction.
type history struct {
	requests            []model.EtcdRequest
	revision, compacted int64
	// The records of the latest revision. They are not yet reflected in requests and keys.
	pending []record
	keys    map[string]keyState
	leases  map[int64]bool
}

// requestsInTopic returns requests that have the same effects as the topic's records. It also checks the records' headers.
func requestsInTopic(path string) []model.EtcdRequest {
	h := history{revision: 1, keys: map[string]keyState{}, leases: map[int64]bool{}}
	for line := range strings.Lines(string(Must(os.ReadFile(path)))) {
		switch r := parseRecord(strings.TrimSuffix(line, "\n")); {
		case r.key == summaryKey:
			h.addSummary(r)
		case strings.HasPrefix(r.key, leasePrefix):
			h.addLease(r)
		default:
			Require(!strings.HasPrefix(r.key, reservedPrefix), "unknown bookkeeping record %+v", r)
			h.addChange(r)
		}
	}
	Require(len(h.pending) == 0, "the topic does not end with a summary")
	return h.requests
}

func (h *history) addChange(r record) {
	if revision := r.number("revision"); revision != h.revision || len(h.pending) == 0 {
		Require(revision == h.revision+1, "revision %d follows revision %d in the topic", revision, h.revision)
		h.flush()
		h.revision = revision
	}
	h.pending = append(h.pending, r)
}

func (h *history) addSummary(r record) {
	h.flush()
	Require(r.number("revision") == h.revision, "the summary %v follows revision %d", r.headers, h.revision)
	if compacted := r.number("compacted"); compacted > h.compacted {
		h.compacted = compacted
		h.requests = append(h.requests, model.EtcdRequest{Type: model.Compact, Compact: &model.CompactRequest{Revision: compacted}})
	}
}

func (h *history) addLease(r record) {
	id := int64(Must(strconv.ParseUint(strings.TrimPrefix(r.key, leasePrefix), 16, 64)))
	if !r.isTombstone {
		h.flush()
		// A later record of a known lease only updates its remaining time.
		if !h.leases[id] {
			h.leases[id] = true
			h.requests = append(h.requests, model.EtcdRequest{Type: model.LeaseGrant, LeaseGrant: &model.LeaseGrantRequest{LeaseID: id}})
		}
		return
	}
	// If the latest revision only deleted keys of this lease, it belongs to the revocation and is not a request of its own.
	isRevocation := true
	for _, change := range h.pending {
		isRevocation = isRevocation && change.isTombstone && h.keys[change.key].lease == id
	}
	if isRevocation {
		for _, change := range h.pending {
			delete(h.keys, change.key)
		}
		h.pending = nil
	}
	h.flush()
	for key, state := range h.keys {
		Require(state.lease != id, "lease %x ended without a tombstone for its key %q", id, key)
	}
	delete(h.leases, id)
	h.requests = append(h.requests, model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: id}})
}

// flush turns the pending records into one transaction.
func (h *history) flush() {
	if len(h.pending) == 0 {
		return
	}
	var operations []model.EtcdOperation
	for _, r := range h.pending {
		before, exists := h.keys[r.key]
		if r.isTombstone {
			Require(exists, "revision %d deletes the missing key %q", h.revision, r.key)
			delete(h.keys, r.key)
			operations = append(operations, model.EtcdOperation{Type: model.DeleteOperation, Delete: model.DeleteOptions{Key: r.key}})
			continue
		}
		if !exists {
			before.createRevision = h.revision
		}
		after := keyState{r.number("create_revision"), r.number("version"), r.number("lease")}
		Require(after.createRevision == before.createRevision && after.version == before.version+1,
			"key %q has the headers %v after the state %+v", r.key, r.headers, before)
		h.keys[r.key] = after
		put := model.PutOptions{Key: r.key, Value: model.ToValueOrHash(r.value), LeaseID: after.lease}
		operations = append(operations, model.EtcdOperation{Type: model.PutOperation, Put: put})
	}
	h.pending = nil
	h.requests = append(h.requests, model.EtcdRequest{Type: model.Txn, Txn: &model.TxnRequest{OperationsOnSuccess: operations}})
}
