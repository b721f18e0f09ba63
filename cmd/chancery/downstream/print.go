package downstream

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/api/downstreamv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// clusterJSON is a downstream server in -o json.
type clusterJSON struct {
	Name         string        `json:"name"`
	Identity     string        `json:"identity"`
	Follows      bool          `json:"follows"`
	Current      bool          `json:"current"`
	LastContact  time.Time     `json:"lastContact,omitzero"`
	CountsUntil  time.Time     `json:"countsUntil,omitzero"`
	Forgotten    time.Time     `json:"forgotten,omitzero"`
	RefusedCRL   string        `json:"refusedCRL,omitempty"`
	Version      string        `json:"version,omitempty"`
	TrustDomain  string        `json:"trustDomain,omitempty"`
	IssuerExpiry time.Time     `json:"issuerExpiry,omitzero"`
	Roots        []string      `json:"roots,omitempty"`
	SigningRoot  string        `json:"signingRoot,omitempty"`
	Phase        string        `json:"phase,omitempty"`
	Waiting      []string      `json:"waiting,omitempty"`
	Findings     []findingJSON `json:"findings,omitempty"`
	AllFindings  uint32        `json:"allFindings"`
}

type findingJSON struct {
	ID       string           `json:"id"`
	Severity checkup.Severity `json:"severity"`
	Subject  string           `json:"subject"`
	Problem  string           `json:"problem"`
}

func timeOf(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

func clusterOf(c *downstreamv1.DownstreamCluster) clusterJSON {
	out := clusterJSON{
		Name: c.GetName(), Identity: c.GetIdentity(), Follows: c.GetFollows(), Current: c.GetCurrent(),
		LastContact: timeOf(c.GetLastContact()), CountsUntil: timeOf(c.GetCountsUntil()),
		Forgotten: timeOf(c.GetForgotten()), RefusedCRL: c.GetRefusedCrl(), Version: c.GetVersion(),
		TrustDomain: c.GetTrustDomain(), IssuerExpiry: timeOf(c.GetIssuerExpiry()), Roots: c.GetRoots(),
		SigningRoot: c.GetSigningRoot(), Phase: c.GetPhase(), Waiting: c.GetWaiting(), AllFindings: c.GetAllFindings(),
	}
	for _, f := range c.GetFindings() {
		x := checkup.Reported(f.GetId(), f.GetCritical(), f.GetSubject(), f.GetProblem())
		out.Findings = append(out.Findings, findingJSON{x.ID, x.Severity, x.Subject, x.Problem})
	}
	return out
}

func printList(out io.Writer, format string, all []*downstreamv1.DownstreamCluster, now time.Time) error {
	clusters := []clusterJSON{}
	for _, c := range all {
		clusters = append(clusters, clusterOf(c))
	}
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"clusters": clusters})
	}
	if len(clusters) == 0 {
		fmt.Fprintln(out, "No downstream server has an issuer from this CA.")
	}
	for _, c := range clusters {
		for _, line := range c.lines(now) {
			fmt.Fprintln(out, process.Printable(line))
		}
	}
	return nil
}

func (c clusterJSON) lines(now time.Time) []string {
	switch {
	case !c.Follows:
		return []string{fmt.Sprintf("%s: does not follow this CA; counts until %s", c.Name, text.Time(c.CountsUntil))}
	case !c.Forgotten.IsZero():
		return []string{fmt.Sprintf("%s: forgotten at %s", c.Name, text.Time(c.Forgotten))}
	case c.LastContact.IsZero():
		return []string{c.Name + ": has not reported yet"}
	}
	state, issuer := "up to date", "no issuer yet"
	if !c.Current {
		state = "behind"
	}
	if !c.IssuerExpiry.IsZero() {
		issuer = fmt.Sprintf("issuer until %s, under root %s", text.Time(c.IssuerExpiry), c.SigningRoot)
	}
	lines := []string{
		fmt.Sprintf("%s: %s; reported %s ago; version %s", c.Name, state, checkup.Span(max(0, now.Sub(c.LastContact))),
			cmp.Or(c.Version, "unknown")),
		"  " + issuer,
		fmt.Sprintf("  roots of %s: %s", c.TrustDomain, strings.Join(c.Roots, ", ")),
	}
	if c.Phase != "" {
		lines = append(lines, "  rotation in phase "+c.Phase)
	}
	for _, line := range c.Waiting {
		lines = append(lines, "    "+line)
	}
	if c.RefusedCRL != "" {
		lines = append(lines, "  CRL refused: "+c.RefusedCRL)
	}
	for _, f := range c.Findings {
		lines = append(lines, fmt.Sprintf("  %s %s: %s %s", f.Severity, f.ID, f.Subject, f.Problem))
	}
	if more := int(c.AllFindings) - len(c.Findings); more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more, which `chancery status` shows in that cluster", more))
	}
	return lines
}
