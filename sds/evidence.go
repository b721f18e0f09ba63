package sds

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/sds/consumers"
)

// This file reports to the consumer table what each SDS stream has acknowledged. Rotations wait for that evidence.

// join registers the stream in the consumer table, if there is one.
func (sub *subscription) join() {
	table := sub.shared.consumers
	if table == nil {
		return
	}
	sub.consumer = table.Join(consumers.ProcessOf(sub.peer), sub.peer.For, sub.api)
	if sub.pod != nil {
		sub.consumer.SetPod(sub.pod.Name, sub.peer.PodUID)
	}
	if sub.peer.Volume {
		sub.consumer.ServesVolume()
	}
}

// leave removes the stream from the consumer table. Once stopping is closed, the stream does not count as closed by
// its client, so the table expects the client to reconnect.
func (sub *subscription) leave(stopping <-chan struct{}) {
	sub.scheduleRetry(0)
	if sub.consumer == nil {
		return
	}
	select {
	case <-stopping:
	default:
		sub.consumer.Closed()
	}
	sub.consumer.Leave()
}

// answers returns the proxy's ACKs and NACKs of its SVIDs, and of its validation contexts with this CA's roots. mu is
// held.
func (sub *subscription) answers(v *View) consumers.Observed {
	o := consumers.Observed{
		Node: sub.Node, SVIDs: map[string]string{}, Contexts: map[string]uint64{}, Rejected: map[string]string{},
	}
	for name, e := range sub.Names {
		kind := KindOf(name)
		isSVID := kind == KindDefault || kind == KindIdentity
		isContext := v.TrustsOwn(name) || v.Narrowed(name)
		if !isSVID && !isContext {
			continue
		}
		if isSVID && e.Sent != nil {
			o.SVIDs[name] = e.acknowledged.version
		} else if isContext {
			o.Contexts[name] = e.ackedGeneration(v, name)
		}
		ackedLatest := e.Sent != nil && e.acknowledged.version == e.Sent.Version
		if e.rejected != "" {
			o.Rejected[name] = e.rejected
		} else if ackedLatest {
			o.Taken = append(o.Taken, name)
		}
	}
	return o
}

// ackedGeneration returns the bundle generation that the proxy has acknowledged in a validation context, or 0 for none.
// The ACK of a narrowed context proves none: the earlier one remains on record, so the consumer lags.
func (e *entry) ackedGeneration(v *View, name string) uint64 {
	if e.acknowledged.roots == nil || v.Narrowed(name) {
		return 0
	}
	return e.acknowledged.roots.Generation()
}

// ackedVersions returns a text that changes when the proxy acknowledges another version of a context. mu is held.
func (sub *subscription) ackedVersions(contexts map[string]uint64) string {
	var lines []string
	for name := range contexts {
		lines = append(lines, name+" "+sub.Names[name].acknowledged.version)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// asksForSVID reports whether a stream is for an SVID, whether or not the agent has one.
func (sub *subscription) asksForSVID() bool {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return sub.api == APIX509SVID || sub.Names[NameDefault] != nil
}
