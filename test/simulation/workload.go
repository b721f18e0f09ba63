package simulation

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"os"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/test/simulation/world"
)

const (
	// machineUser is the user ID of a machine's workload.
	machineUser = 6000

	// tokenInterval is how often a workload asks for a JWT-SVID.
	tokenInterval = 15 * time.Second
)

// workload is the one workload of an agent, with what the operator has done to it. It has its agent's name.
type workload struct {
	*world.Workload
	site  *site
	token atomic.Pointer[world.JWT] // the last that it got

	enrollment   string               // the UID of a machine that is enrolled
	joined       string               // the UID whose key its agent has, even after an eviction
	registration string               // the ID of its registration on such a machine
	exclusions   map[*site]*exclusion // by the site that imposed them
	revoking     int                  // running commands that revoke its SVID, which it may lose before they return
	admitted     time.Time            // since when it may get SVIDs
	restored     time.Time            // when a revocation of its identity was last lifted
	agentStarted time.Time
	captured     bool // by a rival, directly or through its CA

	program *program // nil without one
	poller  *poller  // likewise
	moved   move
	lease   lease
}

// exclusion is a revocation of a workload's identity, or the eviction of its machine.
type exclusion struct {
	since     time.Time
	confirmed bool      // the command exited with 0
	suspended time.Time // until when the workload was with a rival, or frozen
}

func (w *workload) String() string { return w.Agent.Name }

func (w *workload) isMachine() bool { return w.Agent.Account == "" }

// honest reports whether the workload is entitled to an SVID.
func (w *workload) honest() bool {
	unregistered := w.isMachine() && (w.enrollment == "" || w.registration == "")
	return len(w.exclusions) == 0 && w.revoking == 0 && !unregistered && !w.site.gone && !w.captured
}

// id returns the workload's SPIFFE ID, in the trust domain of its SVID.
func (w *workload) id() string {
	if v := w.X509(); v != nil {
		return v.ID().String()
	}
	return "spiffe://" + w.site.Domain + w.Path
}

// workloadOn returns the workload of an agent, or nil. That of a replaced cluster counts until its name is used again.
func (s *sim) workloadOn(agent string) (found *workload) {
	for _, w := range s.workloads {
		if w.Agent.Name == agent {
			found = w
		}
	}
	return found
}

func (s *sim) addWorkload(c *site, of *world.Workload) *workload {
	w := &workload{Workload: of, site: c, exclusions: map[*site]*exclusion{}, admitted: time.Now()}
	for _, other := range s.workloads {
		if b := other.exclusions[c.parent]; b != nil && other.Path == w.Path {
			w.exclusions[c.parent] = &exclusion{since: time.Now()}
		}
	}
	s.workloads = append(s.workloads, w)
	c.agents = append(c.agents, w.Agent)
	s.Background(func(ctx context.Context) error {
		for ok := true; ok; ok = clock.Sleep(ctx, tokenInterval) {
			if err := w.fetchToken(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	return w
}

// fetchToken keeps the last token if the agent gives none. Only a malformed token is an error.
func (w *workload) fetchToken(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, tokenInterval)
	defer cancel()
	text, err := w.FetchJWT(ctx)
	if err != nil {
		return nil
	}
	token, err := world.ParseJWT(text)
	if err == nil {
		w.token.Store(token)
	}
	return err
}

func (s *sim) addPod(c *site, account string) {
	pod := c.NewPod(c.Name+"-pod", account)
	s.addWorkload(c, pod.Workloads[0])
	s.start(c, pod.Host)
}

func (s *sim) addMachine(c *site, path string) {
	w := s.addWorkload(c, c.NewMachine(c.Name+"-vm").NewWorkload(path, machineUser))
	if s.layout.Writers {
		w.Acknowledge()
	}
	if s.layout.Pollers {
		w.WriteFiles()
		w.poller = new(poller)
	}
	if s.layout.Programs {
		w.program = &program{Program: w.Listen()}
	}
	s.enroll(w)
}

// idOf returns the ID by which commands name a CA certificate.
func idOf(c *x509.Certificate) string { return hex.EncodeToString(c.SubjectKeyId) }

func (s *sim) read(path string) string {
	data, err := os.ReadFile(path)
	s.Check(err)
	return string(data)
}
