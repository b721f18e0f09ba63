package consumers

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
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
	c.awaitsAck = false
	c.unsignaled = c.dir.Volume && r.GetUnsignaled()
	p := program{Identity: pathOf(r.GetSpiffeId()), Unconfirmed: text.Clip(r.GetUnconfirmed(), maxMessage)}
	if !slices.ContainsFunc(c.SVIDs, func(h handed) bool { return pathOf(h.Name) == p.Identity }) {
		return
	}
	probes, _ := tlsprobe.Canonical(r.GetProbes()...) // the writer has reported an invalid one
	p.Probes = strings.Join(probes, ",")
	started := c.dir.Identity == ""
	if c.dir.program != p {
		c.dir.program = p
		t.modified()
	}
	if _, open := c.streams[s]; open {
		t.succeed(c, started)
	}
}

// ExpectsSignal records that the stream is for a volume whose pod asks for a signal. Its files do not count as
// unconfirmed before the first acknowledgment, or each new pod would make a rotation wait for readers.
func (s *Stream) ExpectsSignal() {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.of.awaitsAck = s.of.dir.Identity == ""
}

// Unsignaled returns the connected volumes whose pod cannot get its signal. Message says why.
func (t *Table) Unsignaled() (all []Failing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.rows.live {
		if c.unsignaled && len(c.streams) > 0 {
			all = append(all, Failing{Name: c.name(), Pod: c.Pod, Message: c.dir.Unconfirmed, Writer: true})
		}
	}
	return all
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
	for _, c := range t.rows.withSVIDs() {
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
	for _, c := range t.rows.live {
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
	t.probes = probed
	t.signal()
}

// usesSDS reports whether the consumer has an SVID that it got over SDS.
func (r *row) usesSDS() bool {
	return slices.ContainsFunc(r.SVIDs, func(h handed) bool { return !strings.HasPrefix(h.Name, workloadAPI) })
}

// CRLGaps returns the connected writers whose program has been reading a crl.pem with a gap for at least grace. Message
// names the CAs that the file lacks.
func (t *Table) CRLGaps(grace time.Duration) (all []Failing) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.rows.live {
		if g := c.crlGap; g.cas != "" && len(c.streams) > 0 && time.Since(g.since) >= grace {
			all = append(all, Failing{Name: c.name(), Pod: c.Pod, Message: g.cas, Writer: true})
		}
	}
	return all
}

// InFiles returns the identities that writers have put into files. The keys have no Probes.
func (t *Table) InFiles() map[Listeners]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[Listeners]bool{}
	for _, c := range t.rows.withSVIDs() {
		if c.dir.Path != "" && c.dir.Identity != "" {
			all[Listeners{PodUID: c.PodUID, Path: c.dir.Identity}] = true
		}
	}
	return all
}

// Reloading records that a writer has written its files, and may take this long to reload its program.
func (t *Table) Reloading(p Process, timeout time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.rows.live[p]; c != nil {
		c.reloading = time.Now().Add(timeout + settleTime)
	}
}
