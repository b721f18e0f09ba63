package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// BriefClusters is how many clusters a summary lists.
const BriefClusters = 20

// Limits on the cells that a cluster fills, so that one cluster cannot widen the table for all.
const (
	maxCell, maxFindingCell = 24, 32
	shortRoot, maxRoots     = 12, 3
)

// ClusterTable returns a header and one line for each cluster. Beyond limit, a last line counts the others.
func ClusterTable(all []Cluster, limit int, now time.Time) (lines []string) {
	shown := all[:min(len(all), limit)]
	rows := [][]string{{"CLUSTER", "STATE", "LAST CONTACT", "VERSION", "ISSUER LEFT", "ROOTS", "PHASE", "FINDINGS"}}
	for _, c := range shown {
		rows = append(rows, c.cells(now))
	}
	if !slices.ContainsFunc(shown, func(c Cluster) bool { return c.Reports() && c.Phase != "" }) {
		phase := slices.Index(rows[0], "PHASE")
		for i := range rows {
			rows[i] = slices.Delete(rows[i], phase, phase+1)
		}
	}
	printable := func(cell string) string { return process.Printable(cmp.Or(strings.TrimSpace(cell), "-")) }
	var table strings.Builder
	w := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(w, strings.Join(collect.Map(row, printable), "\t"))
	}
	w.Flush()
	lines = strings.Split(strings.TrimSuffix(table.String(), "\n"), "\n")
	if rest := all[len(shown):]; len(rest) > 0 {
		lines = append(lines, fmt.Sprintf("and %s; `chancery downstream list` shows all", CountClusters(rest)))
	}
	return lines
}

// cells returns a cluster's row, in the order of ClusterTable's header.
func (c Cluster) cells(now time.Time) []string {
	contact := ""
	issuer := ""
	expiry := c.IssuerExpiry
	if !c.LastContact.IsZero() {
		contact = health.Span(max(0, now.Sub(c.LastContact)).Truncate(time.Second)) + " ago"
	} else if c.Follows {
		contact = "never"
	}
	if !c.Follows {
		expiry = c.CountsUntil
	}
	if now.Before(expiry) {
		if issuer = health.Span(expiry.Sub(now)); !c.Follows { // CountsUntil has a margin
			issuer = "at most " + issuer
		}
	} else if !expiry.IsZero() {
		issuer = "EXPIRED"
	}
	if !c.Reports() {
		return []string{c.Name, c.State, contact, "", issuer, "", "", ""}
	}
	shown := c.Roots[:min(len(c.Roots), maxRoots)]
	roots := collect.Map(shown, func(id string) string { return text.Clip(id, shortRoot) })
	// The cell names the worst finding and counts the others. A lag is a finding in addition to the cluster's own.
	finding := ""
	others := len(c.Findings) + c.MoreFindings()
	switch lags := c.Lag.Problem != ""; {
	case lags && (c.Lag.Critical || len(c.Findings) == 0):
		finding = "downstream.lagging"
	case lags:
		finding = text.Shorten(c.Findings[0].ID, maxFindingCell)
	case len(c.Findings) > 0:
		finding = text.Shorten(c.Findings[0].ID, maxFindingCell)
		others--
	}
	return []string{
		c.Name, c.State, contact, text.Shorten(c.Version, maxCell), issuer,
		strings.Join(roots, " ") + plus(len(c.Roots)-len(roots)), text.Shorten(c.Phase, maxCell), finding + plus(others),
	}
}

func plus(n int) string {
	if n <= 0 {
		return ""
	}
	return fmt.Sprintf(" +%d", n)
}

// Details returns the sentences that the table has no room for. Each starts with the cluster's name.
func (c Cluster) Details() (lines []string) {
	add := func(format string, args ...any) {
		lines = append(lines, process.Printable(c.Name+": "+fmt.Sprintf(format, args...)))
	}
	if !c.Reports() {
		return nil
	}
	if problem, _ := c.silence(time.Time{}); problem != "" { // the table shows an expired issuer
		add("%s", problem)
	} else if c.State == ClusterUnknown {
		add("no replica that answered is in contact with it")
	} else if c.State == ClusterBehind && c.Lag.Problem == "" {
		add("has not confirmed the newest roots, revocations and CRLs yet")
	}
	if c.Lag.Problem != "" {
		add("%s downstream.lagging: %s", c.Lag.Severity(), c.Lag.Problem)
	}
	for _, f := range c.Findings {
		add("%s %s: %s %s", f.Severity, f.ID, f.Subject, f.Problem)
	}
	if more := c.MoreFindings(); more > 0 {
		add("and %d more, which `chancery status` shows in that cluster", more)
	}
	if c.RefusedCRL != "" {
		add("CRL refused: %s", c.RefusedCRL)
	}
	for _, line := range c.Waiting {
		add("waits for %s", line)
	}
	return lines
}
