package rotate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
	"github.com/chancery-project/chancery/rotate/stages"
)

const (
	maxLagging = 100_000
	// laggingTimeout keeps an unreachable replica from delaying the answer of the others for long.
	laggingTimeout = 10 * time.Second
)

// laggingJSON lists the consumers that the gate consumers or verifiers waits for.
type laggingJSON struct {
	Consumers []laggardJSON `json:"consumers"`
	// Unlisted counts the lagging agents, clients and consumers that the responses may not describe.
	Unlisted uint64   `json:"unlisted"`
	Errors   []string `json:"errors,omitempty"` // of the replicas that did not answer
}

// laggardJSON is a client, an agent, or one consumer of an agent.
type laggardJSON struct {
	Name      string    `json:"name"`
	Node      string    `json:"node,omitempty"`
	Machine   string    `json:"machine,omitempty"`
	Pod       string    `json:"pod,omitempty"`
	Process   string    `json:"process,omitempty"`
	Why       string    `json:"why"`
	Connected bool      `json:"agentConnected"`
	Until     time.Time `json:"until"`
}

// String names the laggard by node and pod, or by machine.
func (l laggardJSON) String() string {
	var names []string
	switch {
	case l.Process == "":
		names = append(names, l.Name)
		if l.Pod != "" && !strings.Contains(l.Name, l.Pod) {
			names = append(names, "pod "+l.Pod)
		}
	case l.Node != "" && l.Pod != "" && strings.HasPrefix(l.Process, "pod "+l.Pod):
		names = append(names, "node "+l.Node, l.Process)
	default:
		names = append(names, l.Name, l.Process)
	}
	return strings.Join(names, ", ") + ": " + l.Why
}

// fullStatus returns the status with every lagging consumer. A status record has room for only a few names, so this
// asks each replica that the address reaches.
func (c *Asker) fullStatus(ctx context.Context) (statusJSON, error) {
	resp, err := c.status(ctx)
	if err != nil {
		return statusJSON{}, err
	}
	s := statusOf(resp)
	gates := resp.GetRotation().GetGates()
	for _, g := range gates {
		verifiers := g.GetName() == stages.GateVerifiers
		if g.GetPassed() || !verifiers && g.GetName() != stages.GateConsumers {
			continue
		}
		address, err := c.server.Path(ctx)
		if err != nil {
			return s, err
		}
		answers, err := askLagging(ctx, address,
			&inspectionv1.ListLaggingRequest{Limit: maxLagging, Verifiers: verifiers})
		list := &s.Lagging
		counted := g.GetWant() - min(g.GetHave(), g.GetWant())
		if verifiers { // this gate counts processes, not agents
			list = &s.Unverified
			counted = 0
		}
		if *list = mergeLagging(answers, counted); err != nil {
			(*list).Errors = strings.Split(err.Error(), "\n")
		}
	}
	return s, nil
}

// askLagging returns the answers of the replicas that gave one, and an error for the others.
func askLagging(
	ctx context.Context, address string, q *inspectionv1.ListLaggingRequest,
) ([]*inspectionv1.ListLaggingResponse, error) {
	dialing, cancel := context.WithTimeout(ctx, laggingTimeout)
	defer cancel()
	conns, dialErr := adminclient.DialAll(dialing, address)
	ask := func(ctx context.Context, conn *adminclient.Conn) (*inspectionv1.ListLaggingResponse, error) {
		defer conn.Close()
		answer, err := inspectionv1.NewInspectionClient(conn).ListLagging(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", conn.Name, adminclient.Explain(address, err))
		}
		lacksAssurance := q.GetAssurance() && answer.GetAssurance() == nil
		if lacksAssurance || answer.GetVerifiers() != q.GetVerifiers() {
			return nil, fmt.Errorf("%s: its version does not report programs", conn.Name)
		}
		return answer, nil
	}
	answers, errs := adminclient.Parallel(ctx, conns, laggingTimeout, ask)
	return answers, errors.Join(append(errs, dialErr)...)
}

// mergeLagging joins the replicas' lists. behind is how many agents and clients the gate counts. An agent that several
// replicas list is described by the one that it is connected to, or else by the one that heard from it last.
func mergeLagging(answers []*inspectionv1.ListLaggingResponse, behind uint64) *laggingJSON {
	out := &laggingJSON{Consumers: []laggardJSON{}}
	best := map[uint64][]*inspectionv1.Laggard{}
	for _, a := range answers {
		out.Unlisted += a.GetOmitted()
		listed := map[uint64][]*inspectionv1.Laggard{}
		for _, l := range a.GetLaggards() {
			listed[l.GetConsumer()] = append(listed[l.GetConsumer()], l)
		}
		for consumer, all := range listed {
			if known := best[consumer]; known == nil || moreInformative(all[0], known[0]) {
				best[consumer] = all
			}
		}
	}
	certain := uint64(0)
	complete := allAnswered(answers)
	for _, all := range best {
		if complete || all[0].GetConnected() { // otherwise it may have moved to a replica that was not asked
			certain++
		}
		for _, l := range all {
			out.Consumers = append(out.Consumers, laggardJSON{
				Name: l.GetName(), Node: l.GetNode(), Machine: l.GetMachine(), Pod: l.GetPod(), Process: l.GetProcess(),
				Why: l.GetWhy(), Connected: l.GetConnected(), Until: l.GetUntil().AsTime(),
			})
		}
	}
	out.Unlisted = max(out.Unlisted, behind-min(behind, certain))
	slices.SortFunc(out.Consumers, func(a, b laggardJSON) int {
		return cmp.Or(cmp.Compare(a.Machine, b.Machine), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Pod, b.Pod),
			cmp.Compare(a.Name, b.Name), cmp.Compare(a.Process, b.Process))
	})
	return out
}

// allAnswered reports whether every live replica is among the answers.
func allAnswered(answers []*inspectionv1.ListLaggingResponse) bool {
	for _, a := range answers {
		for _, name := range a.GetLiveReplicas() {
			if !slices.ContainsFunc(answers,
				func(o *inspectionv1.ListLaggingResponse) bool { return o.GetReplica() == name }) {
				return false
			}
		}
	}
	return true
}

func moreInformative(a, b *inspectionv1.Laggard) bool {
	switch {
	case a.GetConnected() != b.GetConnected():
		return a.GetConnected()
	case (a.GetProcess() == "") != (b.GetProcess() == ""):
		return a.GetProcess() != ""
	}
	return a.GetUntil().AsTime().After(b.GetUntil().AsTime())
}

// waitsFor returns one line for each thing that a gate waits for.
func waitsFor(s *statusJSON, g *gateJSON) (all []string) {
	// The gate's own lines name a few consumers of each program, and count the others.
	if g.Name == stages.GateVerifiers && s.Unverified != nil &&
		strings.Contains(strings.Join(g.Waiting, ""), ", such as ") {
		all = slices.Clone(g.Waiting)
		for _, l := range s.Unverified.Consumers {
			all = append(all, l.String())
		}
		return all
	}
	lagging := s.Lagging
	if lagging == nil || g.Name != stages.GateConsumers {
		return g.Waiting
	}
	var sample []string // the consumers that the status records name
	for _, line := range g.Waiting {
		describes := func(l laggardJSON) bool {
			return l.Connected && strings.HasPrefix(line, l.Name+":") || strings.HasPrefix(line, l.String())
		}
		if strings.HasPrefix(line, "replica ") {
			all = append(all, line)
		} else if !slices.ContainsFunc(lagging.Consumers, describes) {
			sample = append(sample, line)
		}
	}
	for _, l := range lagging.Consumers {
		all = append(all, l.String())
	}
	if lagging.Unlisted == 0 {
		return all
	}
	all = append(all, sample...)
	if len(lagging.Errors) == 0 {
		return append(all, fmt.Sprintf("INCOMPLETE: %d of these may be known only from a replica's last report, "+
			"which can be some seconds old. If the CA has further replicas, give --admin the address of each",
			lagging.Unlisted))
	}
	return append(all, fmt.Sprintf("INCOMPLETE: %d of these may be known only from a replica's last report: %s",
		lagging.Unlisted, strings.Join(lagging.Errors, "; ")))
}
