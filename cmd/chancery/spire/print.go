package spire

import (
	"crypto/x509"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/spire/spireapi"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxListed limits each list in text. JSON has all entries.
const maxListed = 50

type statusJSON struct {
	TrustDomain  string     `json:"trustDomain"`
	Following    bool       `json:"following"`
	Sequence     uint64     `json:"sequence"`
	Since        time.Time  `json:"since,omitzero"`
	From         string     `json:"from,omitempty"`
	URL          string     `json:"url,omitempty"`
	LastFetch    time.Time  `json:"lastFetch,omitzero"`
	Roots        []rootJSON `json:"roots"`
	JWTKeys      []string   `json:"jwtKeys"`
	Problems     []string   `json:"problems"`
	AgentsBehind uint32     `json:"agentsBehind"`
}

type rootJSON struct {
	ID       string    `json:"id"`
	Subject  string    `json:"subject"`
	NotAfter time.Time `json:"notAfter"`
}

type dropJSON struct {
	statusJSON
	Breaks  *spireapi.Usage `json:"breaks,omitempty"` // absent if SPIRE was not asked
	Dropped bool            `json:"dropped"`
}

func toJSON(st *adminv1.FollowedStatus) statusJSON {
	x := statusJSON{
		TrustDomain: st.GetTrustDomain(), Following: st.GetFollowing(), Sequence: st.GetSequence(), From: st.GetActor(),
		URL: st.GetEndpoint().GetUrl(), Roots: []rootJSON{}, JWTKeys: append([]string{}, st.GetJwtKeys()...),
		Problems: append([]string{}, st.GetProblems()...), AgentsBehind: st.GetAgentsBehind(),
		Since: rpc.Time(st.GetSince()), LastFetch: rpc.Time(st.GetLastSuccess()),
	}
	for _, der := range st.GetRoots() {
		if root, err := x509.ParseCertificate(der); err == nil { // the server has parsed it
			x.Roots = append(x.Roots, rootJSON{pki.ID(root), root.Subject.String(), root.NotAfter.UTC()})
		}
	}
	return x
}

// lines is text for people.
type lines struct{ strings.Builder }

func (l *lines) add(format string, args ...any) { cli.Line(l, format, args...) }

func (l *lines) list(label string, items ...string) {
	for _, item := range items[:min(len(items), maxListed)] {
		l.add("  %-9s %s", label, health.OneLine(item))
	}
	if n := len(items) - maxListed; n > 0 {
		l.add("  %-9s and %d more; -o json lists all", label, n)
	}
}

func (l *lines) authorities(x statusJSON) {
	roots := collect.Map(x.Roots, func(r rootJSON) string {
		return fmt.Sprintf("%s, %s, expires %s", r.ID, r.Subject, text.Time(r.NotAfter))
	})
	if len(roots) == 0 {
		roots = []string{"none of its own; it signs under a root of this CA"}
	}
	l.list("root", roots...)
	l.list("JWT key", x.JWTKeys...)
	if len(x.JWTKeys) == 0 {
		l.list("JWT key", "none, so SPIRE's JWT-SVIDs are rejected")
	}
}

func printStatus(out io.Writer, format string, st *adminv1.FollowedStatus) error {
	x := toJSON(st)
	if !x.Following {
		return cli.Printf(out, format, x, "SPIRE's bundle is not followed in %s.\n", process.Printable(x.TrustDomain))
	}
	var l lines
	l.add("Following SPIRE's bundle in %s: sequence %d, accepted at %s from %s.",
		x.TrustDomain, x.Sequence, text.Time(x.Since), x.From)
	l.authorities(x)
	switch {
	case x.URL == "":
		l.list("endpoint", "none; `spire share` or `spire follow FILE` must bring each of SPIRE's rotations")
	case x.LastFetch.IsZero():
		l.list("endpoint", x.URL+", polled by the leader")
	default:
		l.list("endpoint", x.URL+", last polled at "+text.Time(x.LastFetch))
	}
	if x.AgentsBehind > 0 {
		l.list("agents", fmt.Sprintf("%d have not acknowledged the current roots yet", x.AgentsBehind))
	}
	for _, p := range x.Problems {
		l.add("Problem: %s.", p)
	}
	return cli.Printf(out, format, x, "%s", &l)
}

func printDrop(out io.Writer, format string, r dropJSON) error {
	var l lines
	if r.Dropped {
		l.add("Dropped SPIRE's bundle. Workloads of this CA now reject all SVIDs signed under:")
	} else {
		l.add("Without SPIRE's bundle, workloads of this CA would reject all SVIDs signed under:")
	}
	l.authorities(r.statusJSON)
	switch {
	case r.Breaks == nil:
		l.add("It is not known which workloads still have such SVIDs.")
	case len(r.Breaks.Agents) == 0:
		l.add("SPIRE has no live agent. Only SVIDs that were minted, or have outlived their agent, can remain.")
	default:
		l.add("SPIRE still serves:")
		var agents []string
		for _, a := range r.Breaks.Agents {
			agents = append(agents, a.ID+", attested until "+text.Time(a.Expires))
		}
		l.list("agent", agents...)
		l.list("identity", r.Breaks.Identities...)
	}
	return cli.Printf(out, format, r, "%s", &l)
}
