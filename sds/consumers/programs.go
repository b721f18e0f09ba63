package consumers

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/tlsprobe"
)

// This file has what the table knows about the programs behind its consumers, for the agent's probes and health. A
// writer is a consumer that writes its SVID to files, which another program reads. A probe tests that program's TLS
// listener.

// program is what a writer says about the program that reads its files.
type program struct {
	Identity    string `json:"identity,omitempty"`    // the path of the SVID in the files
	Probes      string `json:"probes,omitempty"`      // separated by commas
	Unconfirmed string `json:"unconfirmed,omitempty"` // why the writer cannot confirm that the program uses the files
}

// Feeds records what an acknowledgment says about its client's program. It ignores an identity that the client lacks.
func (s *Stream) Feeds(r *delivery.AcknowledgeRequest) {
	t := s.table
	c := s.of
	t.mu.Lock()
	defer t.mu.Unlock()
	c.reloading = time.Time{}
	c.crlGap.set(text.Clip(r.GetCrlGap(), maxMessage))
	p := program{Identity: pathOf(r.GetSpiffeId()), Unconfirmed: text.Clip(r.GetUnconfirmed(), maxMessage)}
	if !slices.ContainsFunc(c.SVIDs, func(h handed) bool { return pathOf(h.Name) == p.Identity }) {
		return
	}
	probes, _ := tlsprobe.Canonical(r.GetProbes()...) // the writer has reported an invalid one
	p.Probes = strings.Join(probes, ",")
	if c.dir.program != p {
		c.dir.program = p
		t.dirty = true
		t.signal()
	}
}

// Listeners are the probes of one identity, in one pod or outside any.
type Listeners struct {
	PodUID string
	Path   string // of the SPIFFE ID, without its first slash
	Probes string // separated by commas
}

// Failing is a connected consumer with an outstanding NACK.
type Failing struct {
	Name, Pod, Message string
	Writer             bool // its program's reload failed
	Worked             bool // it has acknowledged an SVID
}

// Programs returns the listeners that writers have declared, and the consumers that fail.
func (t *Table) Programs() (declared []Listeners, failing []Failing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.rows() {
		if c.dir.Probes != "" {
			declared = append(declared, Listeners{c.PodUID, c.dir.Identity, c.dir.Probes})
		}
		if len(c.Rejected) > 0 && len(c.streams) > 0 {
			failing = append(failing, Failing{
				Name: c.name(), Pod: c.Pod, Message: c.Rejected[0].Message, Writer: c.dir.Path != "",
				Worked: slices.ContainsFunc(c.SVIDs, func(h handed) bool { return h.Acked }),
			})
		}
	}
	return declared, failing
}

// Serves reports whether a connected consumer was sent an identity, even if that SVID has expired.
func (t *Table) Serves(podUID, path string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.live {
		for s := range c.streams {
			for name := range s.seen.SVIDs {
				byDefault := !strings.Contains(name, "spiffe://")
				if c.PodUID == podUID && (byDefault || pathOf(name) == path) {
					return true
				}
			}
		}
	}
	return false
}

// SetProbed records the result of the probes of each entry: "" if they prove that the program has the roots, and
// otherwise why not. It also signals a change. An entry without Probes stands for those of a registration or a pod. The
// table keeps the map.
func (t *Table) SetProbed(probed map[Listeners]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.probed = probed
	t.signal()
}

// assurance returns what shows that a consumer uses the roots that it was sent. mu is held.
func (t *Table) assurance(c *consumer) string {
	// Use the result of the writer's own probes. A consumer that names no identity for its files may have probes from
	// its registration or pod.
	unproven, probed := t.probed[Listeners{c.PodUID, c.dir.Identity, c.dir.Probes}]
	for i := 0; c.dir.Identity == "" && !probed && i < len(c.SVIDs); i++ {
		unproven, probed = t.probed[Listeners{c.PodUID, pathOf(c.SVIDs[i].Name), ""}]
	}
	failsProbe, _ := syncwire.OldRoots(unproven)
	_, unread := syncwire.OldRoots(c.dir.Unconfirmed)
	switch {
	case unread && !failsProbe: // a probe tests only the program's listener
		return syncwire.Delivered + ": " + c.dir.Unconfirmed
	case probed && unproven == "":
		return syncwire.ProvenWithControl
	case probed: // whoever declared the probe doubts the acknowledgment
		return syncwire.Delivered + ": " + text.Clip(unproven, maxMessage)
	case c.usesSDS():
		return syncwire.AcknowledgedByProxy
	case c.dir.Identity != "" && c.dir.Unconfirmed == "":
		return syncwire.Acknowledged
	case c.dir.Unconfirmed != "":
		return syncwire.Delivered + ": " + c.dir.Unconfirmed
	}
	return syncwire.Delivered
}

// usesSDS reports whether the consumer has an SVID that it got over SDS.
func (r *row) usesSDS() bool {
	return slices.ContainsFunc(r.SVIDs, func(h handed) bool { return !strings.HasPrefix(h.Name, workloadAPI) })
}
