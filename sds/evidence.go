package sds

import (
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds/consumers"
)

// This file reports to the consumer table what each SDS stream has acknowledged. Rotations wait for that evidence.

// join registers a stream in its caller's consumer table. It returns nil if there is no table.
func (s *Server) join(sub *subscription) *consumers.Stream {
	table := s.cfg.Consumers
	if table == nil {
		return nil
	}
	stream := table.Join(consumers.ProcessOf(sub.peer), sub.peer.For, sub.api)
	if sub.pod != nil {
		stream.SetPod(sub.pod.Name, sub.peer.PodUID)
	}
	if sub.peer.Volume {
		stream.ServesVolume()
	}
	return stream
}

// leave removes a stream from the consumer table. While the agent is stopping, the stream does not count as closed by
// its client, so the table expects the client to reconnect.
func (s *Server) leave(sub *subscription) {
	sub.scheduleRetry(0)
	if sub.consumer == nil {
		return
	}
	select {
	case <-s.stopping:
	default:
		sub.consumer.Closed()
	}
	sub.consumer.Leave()
}

// addStream and removeStream maintain the index of SDS streams by process. mu is held.
func (s *Server) addStream(sub *subscription) {
	p := consumers.ProcessOf(sub.peer)
	s.processes[p] = collect.Put(s.processes[p], sub, struct{}{})
}

func (s *Server) removeStream(sub *subscription) {
	p := consumers.ProcessOf(sub.peer)
	collect.DeleteFrom(s.processes, p, sub)
}

// siblings returns the SDS streams of a stream's process, itself included.
func (s *Server) siblings(sub *subscription) []*subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.processes[consumers.ProcessOf(sub.peer)]))
}

// observe reports a stream's ACKs and NACKs to the consumer table. If its acknowledged roots changed, it wakes the
// other streams of the same process that are withholding an SVID.
func (s *Server) observe(sub *subscription, v *View) {
	sub.mu.Lock()
	observed := sub.answers(v)
	contexts := sub.ackedVersions(observed.Contexts)
	rootsChanged := contexts != sub.ackedContexts
	sub.ackedContexts = contexts
	sub.mu.Unlock()

	if sub.consumer != nil {
		sub.consumer.See(observed)
	}
	if !rootsChanged {
		return
	}
	for _, other := range s.siblings(sub) {
		if other != sub && other.isWithholding() {
			go other.pump.Wake()
		}
	}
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
			o.SVIDs[name] = e.acked.Version
		} else if isContext {
			o.Contexts[name] = e.ackedGeneration(v, name)
		}
		ackedLatest := e.Sent != nil && e.acked.Version == e.Sent.Version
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
	if e.trusts == nil || v.Narrowed(name) {
		return 0
	}
	return e.trusts.Generation()
}

// ackedVersions returns a text that changes when the proxy acknowledges another version of a context. mu is held.
func (sub *subscription) ackedVersions(contexts map[string]uint64) string {
	var lines []string
	for name := range contexts {
		lines = append(lines, name+" "+sub.Names[name].acked.Version)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// Undelivered returns the connected consumers that have long lacked an SVID of their view. It must be called regularly.
// It reads the views itself, and so also finds a stream that is blocked.
func (s *Server) Undelivered() []*chanceryv1.ReportedProgram {
	s.mu.Lock()
	subs := slices.Collect(maps.Keys(s.streams))
	s.mu.Unlock()
	byName := map[string]*chanceryv1.ReportedProgram{}
	for _, sub := range subs {
		v, _ := sub.pump.Source()
		if sub.consumer == nil || v.Withdrawn != "" {
			continue
		}
		var wanted []consumers.SVID
		if sub.api == APIX509SVID {
			wanted = workloadSVIDs(v)
		}
		for _, d := range sub.wantedSVIDs(s, v) {
			wanted = append(wanted, svidOf(d.name, d.version, d.id))
		}
		// An empty SVID stands for one that the agent does not have either.
		if len(v.Identities) == 0 && sub.asksForSVID() {
			wanted = append(wanted, consumers.SVID{})
		}
		// Of several streams of one consumer, one without any valid SVID (Unserved) is the one to report.
		if p := sub.consumer.Lacks(wanted); p != nil && byName[p.Name].GetFailure() != syncwire.Unserved {
			byName[p.Name] = p
		}
	}
	return slices.Collect(maps.Values(byName))
}

// asksForSVID reports whether a stream is for an SVID, whether or not the agent has one.
func (sub *subscription) asksForSVID() bool {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return sub.api == APIX509SVID || sub.Names[NameDefault] != nil
}
