package sds

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/lib/pki"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/internal/lib/xds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// Two rules govern sending an SVID. It is recorded in the consumer table first, so that rotations know who may still
// present it. And a proxy gets an SVID under a new root only after it has acknowledged that root.

const (
	// retryAfter is how soon a stream retries an SVID that was withheld.
	retryAfter = time.Second
	// rootACKTimeout is how long a proxy may take to acknowledge new roots before a warning is logged.
	rootACKTimeout = 5 * time.Second
)

// join registers a stream in its caller's consumer table. It returns nil if there is no table.
func (s *Server) join(sub *subscription) *consumers.Stream {
	if s.cfg.Consumers == nil {
		return nil
	}
	table := s.cfg.Consumers(sub.peer)
	if table == nil {
		return nil
	}
	stream := table.JoinFor(consumers.ProcessOf(sub.peer), sub.peer.For, sub.api)
	if sub.pod != nil {
		stream.SetPod(sub.pod.Name, sub.peer.PodUID)
	}
	return stream
}

func (s *Server) leave(sub *subscription) {
	sub.scheduleRetry(0)
	if sub.consumer != nil {
		sub.consumer.Leave()
	}
}

// addStream and removeStream maintain the index of SDS streams by process. mu is held.
func (s *Server) addStream(sub *subscription) {
	p := consumers.ProcessOf(sub.peer)
	if s.processes[p] == nil {
		s.processes[p] = map[*subscription]struct{}{}
	}
	s.processes[p][sub] = struct{}{}
}

func (s *Server) removeStream(sub *subscription) {
	p := consumers.ProcessOf(sub.peer)
	delete(s.processes[p], sub)
	if len(s.processes[p]) == 0 {
		delete(s.processes, p)
	}
}

// siblings returns the SDS streams of a stream's process, itself included.
func (s *Server) siblings(sub *subscription) []*subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []*subscription
	for o := range s.processes[consumers.ProcessOf(sub.peer)] {
		out = append(out, o)
	}
	return out
}

// wantedSVID is an identity that a stream subscribes to.
type wantedSVID struct {
	name, version string
	id            *trust.Identity
	has           string              // the version that the client has; empty if none
	chain         []*x509.Certificate // the chain of that version, if known
}

// wantedSVIDs returns the identities that a stream should have.
func (sub *subscription) wantedSVIDs(s *Server, v *View) []wantedSVID {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	var out []wantedSVID
	add := func(name string) {
		a := v.Answer(s.files, name)
		if a.Identity == nil {
			return
		}
		d := wantedSVID{name: name, version: a.Version, id: a.Identity}
		if e := sub.Names[name]; e != nil && e.Sent != nil {
			d.has = e.Sent.Version
			d.chain = e.chain
		}
		out = append(out, d)
	}
	for name := range sub.Names {
		add(name)
	}
	if sub.Wildcard() {
		names := []string{NameDefault}
		for _, id := range v.Identities {
			names = append(names, id.ID.String())
		}
		for _, name := range names {
			if sub.Names[name] == nil {
				add(name)
			}
		}
	}
	return out
}

// prepare decides which SVIDs a stream may be sent now: the proxy must have acknowledged their roots, and the consumer
// table must have recorded them. The others are withheld, and a retry is scheduled.
func (s *Server) prepare(sub *subscription, v *View) {
	withheld := map[string]bool{}
	again := time.Duration(0)
	var entries []consumers.SVID
	var fresh []string // names with a new version
	for _, d := range sub.wantedSVIDs(s, v) {
		if d.has != "" && d.has != d.version && s.mustWithhold(sub, v, d) {
			withheld[d.name] = true
			again = retryAfter
			continue
		}
		if d.has != d.version {
			fresh = append(fresh, d.name)
		}
		entries = append(entries, svidOf(d.name, d.version, d.id))
	}
	if sub.consumer != nil && len(entries) > 0 {
		if err := sub.consumer.Hand(context.Background(), entries); err != nil {
			again = retryAfter
			for _, name := range fresh {
				withheld[name] = true
				s.cfg.Metrics.kept.WithLabelValues("disk").Inc()
			}
			s.cfg.Logger.Debug("SVID not served; the proxy keeps its current one",
				"node", sub.nodeID(), "uid", sub.peer.UID, "reason", err.Error())
		}
	}
	sub.mu.Lock()
	sub.withheld = withheld
	sub.mu.Unlock()
	sub.scheduleRetry(again)
}

// scheduleRetry wakes the stream after a delay. Zero cancels the retry.
func (sub *subscription) scheduleRetry(after time.Duration) {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	if sub.retry != nil {
		sub.retry.Stop()
		sub.retry = nil
	}
	if after > 0 && sub.pump != nil {
		sub.retry = time.AfterFunc(after, sub.pump.Wake)
	}
}

func svidOf(name, version string, id *trust.Identity) consumers.SVID {
	return consumers.SVID{
		Name: name, Version: version, Issuer: id.Leaf().AuthorityKeyId, Serial: id.Serial(), NotAfter: id.NotAfter(),
	}
}

// mustWithhold reports whether a new SVID must wait until the proxy has acknowledged its root. It waits for as long as
// the current SVID works, with no timeout, because a working identity must not be replaced by one that the proxy's own
// roots do not verify. Once the current SVID is about to expire, is revoked, or has lost its root, the new one is sent
// regardless: peers accept nothing else.
func (s *Server) mustWithhold(sub *subscription, v *View, d wantedSVID) bool {
	var roots []*x509.Certificate
	if own := v.Own(); own != nil {
		roots = own.All()
	}
	root := pki.NearestRoot(d.id.Chain, roots)
	now := time.Now()
	lacks := false
	// An ordinary renewal keeps the root and is never withheld.
	sameRoot := len(d.chain) > 0 && bytes.Equal(pki.NearestRoot(d.chain, roots), root)
	if !sameRoot && HasRoot(v.Own(), root) {
		for _, o := range s.siblings(sub) {
			lacks = lacks || o.lacksRoot(v, root)
		}
	}
	sub.mu.Lock()
	defer sub.mu.Unlock()
	e := sub.Names[d.name]
	if e == nil {
		return false
	}
	if !lacks {
		e.since = time.Time{}
		e.warned = false
		return false
	}
	if e.since.IsZero() {
		e.since = now
		s.cfg.Metrics.kept.WithLabelValues("order").Inc()
	}
	waited := now.Sub(e.since)
	works := waited < rootACKTimeout // the chain is unknown if it was sent on an earlier stream
	if d.chain != nil {
		works = StillWorks(d.chain, v.Own(), now)
	}
	args := []any{"node", sub.Node, "uid", sub.peer.UID, "resource", text.Clip(d.name, maxLoggedName),
		"root", fmt.Sprintf("%x", root)}
	switch {
	case !works:
		s.logger(sub.peer).Warn(
			"sending a new SVID although the proxy has not acknowledged its root: the current SVID is no longer "+
				"usable", args...)
		e.since = time.Time{}
		e.warned = false
	case waited >= rootACKTimeout && !e.warned:
		e.warned = true
		s.logger(sub.peer).Warn(
			"proxy has not acknowledged the new roots; it keeps its current SVID while that remains usable", args...)
	}
	return works
}

// lacksRoot reports whether the stream's acknowledged version of a local validation context lacks a root.
func (sub *subscription) lacksRoot(v *View, root []byte) bool {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	for name, e := range sub.Names {
		if v.TrustsOwn(name) && e.Sent != nil && e.acked.Version != "" && !HasRoot(e.trusts, root) {
			return true
		}
	}
	return false
}

// observe reports a stream's ACKs and NACKs to the consumer table. If its acknowledged roots changed, it wakes the
// other streams of the same process that are withholding an SVID.
func (s *Server) observe(sub *subscription, v *View) {
	o := consumers.Observed{SVIDs: map[string]string{}, Contexts: map[string]uint64{}, Rejected: map[string]string{}}
	var acked []string
	sub.mu.Lock()
	o.Node = sub.Node
	for name, e := range sub.Names {
		k := KindOf(name)
		narrowed := v.Narrowed(name) // its earlier ACK remains on record, so the consumer lags
		svid := k == KindDefault || k == KindIdentity
		context := v.TrustsOwn(name) || narrowed
		switch {
		case !svid && !context:
			continue
		case e.rejected != "":
			o.Rejected[name] = e.rejected
		case e.Sent != nil && e.acked.Version == e.Sent.Version:
			o.Taken = append(o.Taken, name)
		}
		switch {
		case svid && e.Sent != nil:
			o.SVIDs[name] = e.acked.Version
		case context:
			o.Contexts[name] = 0
			if e.trusts != nil && !narrowed {
				o.Contexts[name] = e.trusts.Generation()
			}
			acked = append(acked, name+" "+e.acked.Version)
		}
	}
	slices.Sort(acked)
	trusts := strings.Join(acked, "\n")
	changed := trusts != sub.ackedContexts
	sub.ackedContexts = trusts
	sub.mu.Unlock()
	if sub.consumer != nil {
		sub.consumer.See(o)
	}
	if !changed {
		return
	}
	for _, o := range s.siblings(sub) {
		if o != sub && o.isWithholding() {
			go o.pump.Wake()
		}
	}
}

func (sub *subscription) isWithholding() bool {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return len(sub.withheld) > 0
}

// recordSVIDs records a view's SVIDs in the consumer table before a Workload API stream is sent them. If that fails, it
// schedules a retry and returns false.
func (s *Server) recordSVIDs(sub *subscription, v *View) bool {
	sub.mu.Lock()
	sub.retryAt = nil
	sub.mu.Unlock()
	if sub.consumer == nil {
		return true
	}
	var all []consumers.SVID
	for _, id := range v.Identities {
		all = append(all, svidOf(WorkloadName(id), WorkloadVersion(id), id))
	}
	err := sub.consumer.Hand(context.Background(), all)
	if err == nil {
		return true
	}
	s.cfg.Metrics.kept.WithLabelValues("disk").Inc()
	s.cfg.Logger.Debug("SVID not served; the workload keeps its current one",
		"uid", sub.peer.UID, "reason", err.Error())
	sub.mu.Lock()
	sub.retryAt = time.After(retryAfter)
	sub.mu.Unlock()
	return false
}

// retryTimer fires when a Workload API stream should retry. It is nil if no retry is scheduled.
func (sub *subscription) retryTimer() <-chan time.Time {
	sub.mu.Lock()
	defer sub.mu.Unlock()
	return sub.retryAt
}

// recordDelivery records what a Workload API stream was sent. That API has no ACKs, so delivery counts as one,
// unless the client acknowledges responses itself.
func (s *Server) recordDelivery(sub *subscription, version string, v *View) {
	sub.mu.Lock()
	e := sub.Names[sub.api]
	if e == nil || e.Sent.Version != version {
		e = &entry{Entry: xds.Entry{Sent: &Secret{Name: sub.api, Version: version}}}
		sub.Names[sub.api] = e
	}
	e.current = v.Generation
	sub.mu.Unlock()
	if sub.consumer == nil {
		return
	}
	o := consumers.Observed{Contexts: map[string]uint64{sub.api: 0}, SVIDs: map[string]string{}}
	if v.Own() != nil {
		o.Contexts[sub.api] = v.Own().Generation()
	}
	if sub.api == APIX509SVID {
		for _, id := range v.Identities {
			o.SVIDs[WorkloadName(id)] = WorkloadVersion(id)
		}
	}
	if sub.acks != nil {
		sub.acks.delivered(o)
		return
	}
	sub.consumer.See(o)
}
