package hub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Caller is the agent that opened a stream.
type Caller struct {
	ID       string // authenticated identity
	Remote   string
	Location string // its node, pod or address; with ID, the key of its quotas
	Pod      string // the bytes of its pod's hash; empty if unknown
	// Expiry is the expiry of the credential that opened the stream, or zero if unknown.
	Expiry time.Time
	// MaxAge is the maximum age of the connection; the stream closes somewhat earlier. 0 = DefaultMaxAge.
	MaxAge time.Duration
	// Node is used if the caller requests the pods of its node. Optional.
	Node Node
	// Machine is set if the caller is an enrolled machine.
	Machine Machine
	// Origin is for Hub.Agents. Optional.
	Origin evidence.Origin
	// Access is consulted for as long as the stream is open. Optional.
	Access Access
	// PodNames is set if the caller's pods can have DNS names.
	PodNames PodNames
}

// ErrBusy means that there are too many streams.
var ErrBusy = errors.New("too many Sync streams")

// Serve serves one stream until it closes, at the latest shortly after the caller's credential expires.
//
// Keep its frame small, and those of its callers. The collector shrinks the stack of a waiting stream to 8 KiB only if
// its frames, with gRPC's, take less than 3,296 bytes.
func (h *Hub) Serve(c *Caller, g grpc.ServerStream) error {
	s, maxAge := newStream(c)
	defer s.timer.Stop()
	defer maxAge.Stop()
	if err := h.join(s); err != nil {
		return err
	}
	defer h.leave(s)
	ctx, cancel := context.WithCancelCause(g.Context())
	defer cancel(nil)
	h.watchAccess(s, cancel)
	go h.startReceiving(s, g, cancel)
	for {
		changed, err := h.sendDue(ctx, s, g)
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			if err := context.Cause(ctx); !errors.Is(err, io.EOF) && !errors.Is(err, context.Canceled) {
				return err
			}
			return nil
		case <-h.closing:
			return &moved{"the server is stopping", stopSpread}
		case <-maxAge.C:
			return &moved{"the stream reached its maximum age; reconnect", moveSpread}
		case <-changed:
		case <-s.timer.C:
		case <-s.pods.changed: // it stays closed, so sendDue notices it
		case <-s.pods.timer.C:
			s.pods.refresh()
		}
	}
}

// newStream returns a caller's stream, and a timer that fires when the stream has reached its maximum age.
func newStream(c *Caller) (s *stream, maxAge *time.Timer) {
	s = &stream{
		id: c.ID, remote: c.Remote, quotaKey: c.ID + " " + c.Location, origin: c.Origin, pod: c.Pod,
		node: c.Node, machine: c.Machine, podNames: c.PodNames, access: c.Access,
		timer: time.NewTimer(time.Hour), // reset whenever something is due
	}
	return s, time.NewTimer(c.lifetime(time.Now()))
}

// sendDue sends messages until none is due or ctx is canceled. It returns a channel that is closed at the next update.
func (h *Hub) sendDue(ctx context.Context, s *stream, g grpc.ServerStream) (<-chan struct{}, error) {
	for {
		s.pods.refreshIfDue()
		n, changed, _ := h.next(s, time.Now())
		if changed != nil || ctx.Err() != nil {
			return changed, nil
		}
		m, err := h.encode(s, n)
		if err != nil {
			return nil, err
		}
		// Everything that was pending is withheld from a revoked caller, so there is nothing to send.
		if len(m.parts) == 0 && s.withheld.Load() {
			continue
		}
		if err := g.SendMsg(m); err != nil {
			return nil, err
		}
	}
}

// encode builds a stream's next message.
func (h *Hub) encode(s *stream, n message) (*encoded, error) {
	m := new(encoded)
	if n.update != nil {
		own, err := proto.Marshal(&chanceryv1.SyncUpdate{
			Version: n.update.version, Checkpoints: h.config.History.Checkpoints(),
			DocumentMark: h.config.History.HighWaterMark(), Reissue: n.reissue, Protocol: syncwire.Protocol,
		})
		if err != nil {
			return nil, fmt.Errorf("encoding an update: %w", err)
		}
		m.parts = mem.BufferSlice{mem.SliceBuffer(n.update.shared), mem.SliceBuffer(own)}
	}
	if number := s.journaled.Swap(0); number > 0 {
		own, _ := proto.Marshal(&chanceryv1.SyncUpdate{Journaled: number}) // only a number
		m.parts = append(m.parts, mem.SliceBuffer(own))
	}
	if !n.resources {
		m.parts = append(m.parts, s.pods.Parts()...) // the one type that does not wait for resourceInterval
		return m, nil
	}
	revoked := s.revoked()
	if revoked {
		s.withheld.Store(true)
	}
	for _, sub := range s.subscribers {
		var parts mem.BufferSlice
		if revoked {
			parts = sub.PartsForRevoked()
		} else {
			parts = sub.Parts()
		}
		if m.parts == nil {
			m.parts = parts
		} else {
			m.parts = append(m.parts, parts...)
		}
	}
	return m, nil
}

// join adds a stream and opens its subscribers, unless there are too many streams.
func (h *Hub) join(s *stream) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.slots.Available(s.quotaKey) < 1 {
		return ErrBusy
	}
	wake := func() { h.wake(s) }
	for _, t := range h.types {
		s.subscribers = append(s.subscribers, t.open(s, wake))
	}
	h.streams[s] = struct{}{}
	h.slots.Add(s.quotaKey, 1)
	return nil
}

// leave reverses join, and releases what the stream holds of the quotas.
func (h *Hub) leave(s *stream) {
	for _, sub := range s.subscribers {
		sub.Close()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.streams, s)
	h.dequeue(s)
	h.keep(s, nil, servedList{})
	h.keepFormer(s, nil)
	h.slots.Add(s.quotaKey, -1)
}

// take validates a request and records the agent's report. The subscribers get the request afterwards.
func (h *Hub) take(s *stream, m *chanceryv1.SyncRequest) error {
	if n := len(m.GetServed()); n > syncwire.MaxServed {
		return status.Errorf(codes.InvalidArgument, "%d served SVIDs reported; the limit is %d", n, syncwire.MaxServed)
	}
	for _, x := range m.GetServed() {
		if len(x.GetSpiffeId()) > 2048 || len(x.GetSerial()) > 20 || len(x.GetCertificateHash()) > 32 {
			return status.Errorf(codes.InvalidArgument,
				"reported SVID is too large: ID %d bytes, serial %d, hash %d; the limits are 2048, 20 and 32",
				len(x.GetSpiffeId()), len(x.GetSerial()), len(x.GetCertificateHash()))
		}
		if len(x.GetIssuer()) > 64 || len(x.GetPodHash()) > 32 {
			return status.Errorf(codes.InvalidArgument,
				"reported SVID is too large: issuer key ID %d bytes, pod hash %d; the limits are 64 and 32",
				len(x.GetIssuer()), len(x.GetPodHash()))
		}
	}
	if n := len(m.GetDocumentMark().GetMac()); n > syncwire.MaxMarkMAC {
		return status.Errorf(codes.InvalidArgument, "high-water mark MAC is %d bytes long; the limit is %d",
			n, syncwire.MaxMarkMAC)
	}
	if err := evidence.Check(m.GetConsumers(), time.Now()); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	for _, t := range h.types {
		if err := t.check(m); err != nil {
			return err
		}
	}
	if err := checkDomains(m); err != nil {
		return err
	}
	lines := m.GetNotEnforcing()
	lines = lines[:min(len(lines), maxNotEnforcing)]
	for i := range lines {
		lines[i] = text.Shorten(lines[i], maxText)
	}
	list := newServedList(m.GetServed())
	recoveryKey, _ := endorsement.ParsePin(m.GetRecoveryKey()) // empty if it is invalid
	release := validRelease(m.GetRelease())
	findings := validFindings(m.GetFindings())
	h.mu.Lock()
	defer h.mu.Unlock()
	// The stream may have closed while this request was validated. Its quota is then released already.
	if _, open := h.streams[s]; !open {
		return nil
	}
	// Only a version that this process has sent on this stream counts. Versions begin at the process's start time.
	if n := m.GetAcknowledged(); n >= uint64(h.start.UnixMicro()) && n <= s.sent && n > s.acknowledged {
		s.acknowledged = n
	}
	if m.GetRefused() != "" && s.refused == "" && h.rejected != nil {
		h.rejected.Inc()
	}
	s.refused = text.Shorten(m.GetRefused(), maxText)
	s.notEnforcing = lines
	s.heard = time.Now()
	if !s.reported {
		s.opened = s.heard
	}
	s.reported = true
	s.nodeMode = m.GetNode()
	s.nearLimits = validLimits(m.GetNearLimits())
	s.recoveryKey = recoveryKey
	s.release = release
	s.findings = findings
	h.keep(s, m.GetServed(), list)
	h.keepFormer(s, m.GetFormerNames())
	if h.enqueue(s) { // only now is it known what the agent has to replace
		h.grantReissue()
	}
	return nil
}

// sizeOf estimates the memory of a reported SVID.
func sizeOf(x *chanceryv1.ServedSvid) int {
	return 120 + len(x.GetSpiffeId()) + len(x.GetSerial()) + len(x.GetCertificateHash()) +
		len(x.GetIssuer()) + len(x.GetPodHash())
}

// keep replaces a stream's reported SVIDs with as many of served as the limits allow, and counts the rest as omitted.
// list is the encoding of all of served, made outside the lock. The caller holds mu.
func (h *Hub) keep(s *stream, served []*chanceryv1.ServedSvid, list servedList) {
	h.kept -= s.served.n
	h.reportBytes.Add(s.quotaKey, -s.bytes)
	room := h.reportBytes.Available(s.quotaKey)
	n := 0
	for s.bytes = 0; n < len(served) && h.kept+n < maxReported && s.bytes+sizeOf(served[n]) <= room; n++ {
		s.bytes += sizeOf(served[n])
	}
	s.served = list
	s.omitted = uint64(len(served) - n)
	if n < len(served) {
		s.served = newServedList(served[:n])
	}
	h.kept += n
	h.reportBytes.Add(s.quotaKey, s.bytes)
}

// API names for Issued.
const (
	Istio   = "istio"
	Linkerd = "linkerd"
	Native  = "native"
)

// maxNotEnforcingLines limits the result of NotEnforcing.
const maxNotEnforcingLines = 100

// NotEnforcing describes the consumers that, as far as this server knows, do not enforce CRLs.
func (h *Hub) NotEnforcing(now time.Time) []string {
	out, reported := h.behind()
	for _, name := range h.Unsupported() {
		out = append(out, name+" is refused and gets no CRLs; "+upgradeAgent)
	}
	var istio, linkerd, native []string
	h.issuedMu.Lock()
	for who, last := range h.issued {
		switch {
		case now.After(last.notAfter):
			delete(h.issued, who)
		case who.api == Istio:
			istio = append(istio, last.id)
		case who.api == Linkerd:
			linkerd = append(linkerd, last.id)
		case !reported[last.id]:
			native = append(native, last.id)
		}
	}
	h.issuedMu.Unlock()
	out = append(out, h.istioNotEnforcing(istio, now)...)
	if len(linkerd) > 0 {
		out = append(out, some(linkerd, "runs", "run")+" Linkerd proxies, which do not check CRLs")
	}
	if len(native) > 0 {
		out = append(out, some(native, "has a certificate", "have certificates")+
			" that no agent connected to this server reports serving")
	}
	return text.First(out, maxNotEnforcingLines)
}

// behind describes the agents that lack the latest update and the consumers that agents report as not enforcing. It
// also returns the IDs that agents serve.
func (h *Hub) behind() (out []string, reported map[string]bool) {
	reported = map[string]bool{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.streams {
		who := s.name()
		switch {
		case s.refused != "":
			out = append(out, who+" refused the last update: "+s.refused)
		case h.current != nil && s.acknowledged < h.current.content:
			out = append(out, who+" has not acknowledged the last update yet")
		}
		for _, w := range s.notEnforcing {
			if !strings.HasPrefix(w, syncwire.NoticeFallback) { // those do not concern CRLs
				out = append(out, who+": "+w)
			}
		}
		for id := range s.served.values(fieldServedID) {
			if !reported[string(id)] { // only the assignment copies it
				reported[string(id)] = true
			}
		}
	}
	slices.Sort(out)
	return out, reported
}

// some lists the first five identities, followed by the verb that agrees with their number, as in "a, b run".
func some(ids []string, singular, plural string) string {
	slices.Sort(ids)
	if len(ids) == 1 {
		return ids[0] + " " + singular
	}
	return text.List(ids, 5) + " " + plural
}
