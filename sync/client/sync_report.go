package client

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/trust"
)

// This file builds the requests of a Sync stream, and decides when they are sent.

// wakeups are the events after which another request may be due.
type wakeups struct {
	served        <-chan struct{}  // the served SVIDs have changed
	consumers     <-chan struct{}  // the state of the consumers has changed
	subscriptions <-chan struct{}  // a resource type's subscriptions have changed
	amendment     <-chan struct{}  // a resource may have an amendment
	findings      <-chan struct{}  // the agent's own findings have changed
	wait          <-chan time.Time // a request that was held back may be sent
}

// sendRequest sends the agent's state if it has changed. Changes to consumers alone are sent at most once a second, but
// at once when the last consumer has done what a rotation waits for. It returns the events to wait for.
func (w *syncStream) sendRequest() (next wakeups, err error) {
	if w.servesMany() {
		if left := nodeReportInterval - time.Since(w.sentAt); left > 0 {
			return wakeups{wait: time.After(left)}, nil
		}
	}
	var served []*trust.Identity
	served, next.served = w.handler.Served()
	w.state.Served = servedOf(served)
	w.state.NotEnforcing = w.notices()
	w.state.DocumentMark = w.witness.highestMark()
	w.state.NearLimits = w.config.Metrics.nearLimits()
	next.findings = w.config.Metrics.addSelfReport(w.state)
	w.state.RecoveryKey = w.config.PinnedTrust.recoveryKey()
	w.state.Consumers, next.consumers = w.handler.Consumers()
	w.journaling.Store(w.state.Consumers.GetUnrecorded() > 0)
	w.unwatch()
	next.subscriptions, w.unwatch = subscribe(w.types, w.state)
	unknown, former := w.handler.Names()
	w.state.UnknownAuthorities = unknown[:min(len(unknown), maxNames)]
	w.state.FormerNames = former[:min(len(former), maxNames)]
	if w.sent != nil && proto.Equal(w.sent, w.state) {
		return next, nil
	}
	left := consumersInterval - time.Since(w.sentAt)
	// Hold back a report in which only the consumers have changed. While it waits, further changes of the consumers are
	// watched only if one of them could make it urgent.
	if w.sent != nil && left > 0 && !w.caughtUp() && w.onlyConsumersChanged() {
		switch {
		case !w.lacksRoots(w.sent) && !w.holdsOutgoing(w.sent): // no consumer lags, so no change can be urgent
			next.consumers = nil
		case w.servesMany(): // a report for each consumer's acknowledgment would cost too much
			next.consumers = nil
			left = min(left, nodeReportInterval)
		}
		next.wait = time.After(left)
		return next, nil
	}
	if err := w.stream.Send(w.state); err != nil {
		return wakeups{}, err
	}
	for _, r := range w.types {
		r.Sent(w.state)
	}
	w.sent = proto.CloneOf(w.state)
	w.sentAt = time.Now()
	return next, nil
}

// sendAmendments sends the amendments that are due. The channel is closed when there may be another.
func (w *syncStream) sendAmendments() (changed <-chan struct{}, err error) {
	for _, r := range w.types {
		m, next := r.Amendment(w.sent)
		changed = cmp.Or(changed, next)
		if m == nil {
			continue
		}
		if err := w.stream.Send(m); err != nil {
			return nil, err
		}
	}
	return changed, nil
}

// onlyConsumersChanged reports whether the next request equals the last one, apart from Consumers.
func (w *syncStream) onlyConsumersChanged() bool {
	before := w.sent.Consumers
	w.sent.Consumers = w.state.Consumers
	same := proto.Equal(w.sent, w.state)
	w.sent.Consumers = before
	return same
}

// caughtUp reports whether, since the last request, the consumers have all got the newest roots, or have all given up
// the SVIDs that the server wants replaced. A rotation waits for both.
func (w *syncStream) caughtUp() bool {
	gotRoots := w.lacksRoots(w.sent) && !w.lacksRoots(w.state)
	leftOutgoing := w.holdsOutgoing(w.sent) && !w.holdsOutgoing(w.state)
	return gotRoots || leftOutgoing
}

// lacksRoots reports whether a request has a consumer without the newest generation.
func (w *syncStream) lacksRoots(r *chanceryv1.SyncRequest) bool {
	return r.GetConsumers().GetGeneration() < w.newest
}

// holdsOutgoing reports whether a request has a consumer with an SVID that the server wants replaced.
func (w *syncStream) holdsOutgoing(r *chanceryv1.SyncRequest) bool {
	return slices.ContainsFunc(r.GetConsumers().GetHeld(), func(h *chanceryv1.HeldIssuer) bool {
		held := func(id []byte) bool { return bytes.Equal(id, h.GetIssuer()) }
		return slices.ContainsFunc(w.reissue.GetIssuers(), held)
	})
}

// servedOf describes the served SVIDs, in a stable order.
func servedOf(ids []*trust.Identity) []*chanceryv1.ServedSvid {
	var out []*chanceryv1.ServedSvid
	for _, id := range ids[:min(len(ids), syncwire.MaxServed)] {
		hash := sha256.Sum256(id.Leaf().Raw)
		out = append(out, &chanceryv1.ServedSvid{
			SpiffeId: id.ID.String(), Serial: id.Leaf().SerialNumber.Bytes(), CertificateHash: hash[:],
			NotAfter: timestamppb.New(id.NotAfter()), Issuer: id.Leaf().AuthorityKeyId, PodHash: podHashOf(id.Leaf()),
		})
	}
	slices.SortStableFunc(out, func(a, b *chanceryv1.ServedSvid) int {
		return cmp.Compare(a.GetSpiffeId(), b.GetSpiffeId())
	})
	return out
}
