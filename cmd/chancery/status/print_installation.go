package status

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file prints the rows that describe the whole installation instead of one server: all replicas, their agents, and
// the parent or the downstream clusters.

// replicas says how many replicas answered, and whose state the other rows show.
func (w summary) replicas(s *health.State) {
	if answers := w.answers(); answers != "" && s.Store != nil {
		w.row("replicas", "%s; keys, logs and disks below are those of %s", answers, s.Store.Replica)
	}
}

// answers counts the replicas that answered and that are ready. It is empty unless there are several replicas.
func (w summary) answers() string {
	if w.all == nil || len(w.all.Replicas) < 2 {
		return ""
	}
	answered := collect.Count(w.all.Replicas, func(r status.ReplicaSummary) bool { return r.Answered })
	ready := collect.Count(w.all.Replicas, func(r status.ReplicaSummary) bool { return r.Answered && r.NotReady == "" })
	return fmt.Sprintf("%d of %d answered, %d ready%s", answered, len(w.all.Replicas), ready,
		releaseClause(w.all.Releases.Servers.String()))
}

// requests returns the requests of all replicas that answered, and a clause that names the others.
func (w summary) requests(s *health.State) (_ *health.Requests, without string) {
	if w.all == nil || w.all.Requests == nil {
		return s.Requests, ""
	}
	var silent []string
	for _, r := range w.all.Replicas {
		if !r.Answered {
			silent = append(silent, r.Name)
		}
	}
	if len(silent) > 0 {
		without = "; without replica " + strings.Join(silent, ", ")
	}
	return w.all.Requests, without
}

// answerOf returns what a replica's own answer adds to its status record.
func (w summary) answerOf(r *health.Replica) (more string) {
	if w.all == nil || r.DeclaredDead != nil {
		return ""
	}
	for _, x := range w.all.Replicas {
		switch {
		case x.Name != r.Name:
		case !x.Answered:
			return ", health unknown" + releaseClause(x.Release)
		case x.NotReady != "":
			return ", NOT READY" + releaseClause(x.Release)
		case x.Agents != nil:
			return ", ready, " + text.Count(*x.Agents, "agent") + releaseClause(x.Release)
		}
	}
	return ""
}

// hierarchy prints a cluster's parent, and a parent's clusters, at most limit of them.
func (w summary) hierarchy(s *health.State, limit int) {
	if w.all != nil && w.all.Parent != nil {
		w.row("parent", "%s", w.all.Parent.Summary(s.Time))
	}
	if w.all == nil || len(w.all.Clusters) == 0 {
		return
	}
	counts := status.CountClusters(w.all.Clusters)
	if p, ok := w.all.Presence[status.Clusters]; ok {
		counts += "; " + p.String() + " in contact"
	}
	w.row("downstream", "%s: %s", text.Count(len(w.all.Clusters), "cluster"), counts)
	fmt.Fprintln(w.out)
	for _, line := range status.ClusterTable(w.all.Clusters, limit, s.Time) {
		_ = cli.PrintWrapped(w.out, line, 4)
	}
}

func (w summary) agents(s *health.State) {
	if w.all == nil {
		if c := s.CRLs; c != nil {
			w.row("agents", "%d connected, %d with the latest roots and CRLs", c.Agents, c.Acknowledged)
		}
		return
	}
	a := w.all.Agents
	note := ""
	if a.Failing > 0 {
		note = fmt.Sprintf(", %d FAILING", a.Failing)
	}
	partial := ""
	if !a.Complete {
		partial = "; not all replicas reported theirs"
	}
	w.row("agents", "%d connected, %d with the latest roots and CRLs%s%s%s", a.Connected, a.UpToDate, note, partial,
		releaseClause(w.all.Releases.Agents.String()))
	for _, kind := range []string{status.Nodes, status.Machines} {
		if p, ok := w.all.Presence[kind]; ok {
			w.row(kind, "%s connected%s", p, partial)
		}
	}
	if p, ok := w.all.Presence[status.Peers]; ok {
		w.row("federated peers", "%s answered", p)
	}
}

// absentMachines lists every absent machine, whereas a finding names only some.
func (w summary) absentMachines() {
	if w.all == nil {
		return
	}
	for _, m := range w.all.AbsentMachines {
		note := ""
		if m.MissedRecovery {
			note = ", NOT SINCE THE RECOVERY"
		} else if m.Transient {
			note = ", may come and go"
		}
		w.row("absent machine", "%s%s", m, note)
	}
}
