package rotate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/forecast"
	"github.com/chancery-project/chancery/rotate/phases"
)

// This file asks the replicas which consumers (the proxies and programs that use SVIDs) a rotation waits for. A
// consumer lags, and is a laggard, until it has done what the current phase needs, such as loading the new root.

// laggingTimeout keeps an unreachable replica from delaying the answer of the others for long.
const laggingTimeout = 10 * time.Second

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

	who string // its name in text output
}

// String names the laggard and its reason.
func (l laggardJSON) String() string { return l.who + ": " + l.Why }

// fullStatus returns the status with every lagging consumer.
func (c *Caller) fullStatus(ctx context.Context) (statusJSON, error) {
	resp, err := c.status(ctx)
	if err != nil {
		return statusJSON{}, err
	}
	s := c.withConsumers(ctx, resp)
	for _, g := range resp.GetRotation().GetGates() {
		switch {
		case g.GetPassed():
		case g.GetName() == phases.GateConsumers:
			s.Lagging = s.listed.json(g.GetWant() - min(g.GetHave(), g.GetWant()))
		case g.GetName() == phases.GateVerifiers: // this gate counts processes, not agents
			s.Unverified = c.list(ctx, &adminv1.ListLaggingRequest{Limit: forecast.MaxListed, Verifiers: true}).json(0)
		}
	}
	return s, nil
}

// withConsumers converts a status, and adds the consumers that its rotation waits for. A replica's status record has
// room for only a few names, so this asks each replica.
func (c *Caller) withConsumers(ctx context.Context, resp *chanceryv1.RotationStatus) statusJSON {
	if resp.GetRotation() == nil {
		s := statusOf(resp)
		s.helmUpgrade = c.helmUpgrade(ctx)
		return s
	}
	return statusWith(resp, c.listAll(ctx, resp.GetRotation().GetFromRoot()))
}

// helmUpgrade returns the beginning of the command line that upgrades the servers' Helm release. It is "" if they have
// none.
func (c *Caller) helmUpgrade(ctx context.Context) string {
	address, _ := c.server.Path(ctx)
	if !strings.HasPrefix(address, portforward.Scheme) {
		return ""
	}
	name, namespace := portforward.ReleaseOf(ctx, address)
	if name == "" {
		return ""
	}
	return fmt.Sprintf("helm upgrade %s deploy/helm/chancery -n %s", process.Quote(name), process.Quote(namespace))
}

// listing is what the replicas that the address reaches say of their consumers.
type listing struct {
	forecast.Consumers
	answers []*adminv1.ListLaggingResponse
	errors  []string // of the replicas that did not answer
}

// listAll lists the consumers that lag now, and those that later phases will wait for. root is the root that the
// rotation replaces, or "" if it replaces only the issuer.
func (c *Caller) listAll(ctx context.Context, root string) listing {
	return c.list(ctx, &adminv1.ListLaggingRequest{Limit: forecast.MaxListed, Foresee: true, NewRoot: root != ""})
}

// list sends a request to every replica and joins the answers. Failures are in the result.
func (c *Caller) list(ctx context.Context, q *adminv1.ListLaggingRequest) listing {
	answers, silence, err := c.fetchLagging(ctx, q)
	l := listing{answers: client.Values(answers), errors: silence.All()}
	l.Consumers = forecast.Join(l.answers)
	if err != nil && len(l.errors) == 0 {
		l.errors = strings.Split(err.Error(), "\n")
	}
	return l
}

// fetchLagging returns the answers of the replicas that gave one, and describes the others.
func (c *Caller) fetchLagging(
	ctx context.Context, q *adminv1.ListLaggingRequest,
) (_ []client.Answer[*adminv1.ListLaggingResponse], silence client.Silence, _ error) {
	address, err := c.server.Path(ctx)
	if err != nil {
		return nil, silence, err
	}
	all, err := status.Surveyor{Timeout: laggingTimeout}.Dial(ctx, address)
	if err != nil {
		return nil, silence, err
	}
	defer all.Close()
	return client.CallAll(ctx, all, laggingTimeout,
		func(ctx context.Context, r *client.Replica) (*adminv1.ListLaggingResponse, error) {
			return adminv1.NewInspectionClient(r.Conn).ListLagging(ctx, q)
		})
}

// json returns the consumers that lag now. behind is how many agents and clients the gate counts.
func (l listing) json(behind uint64) *laggingJSON {
	out := &laggingJSON{Consumers: []laggardJSON{}, Unlisted: l.Unlisted(behind), Errors: l.errors}
	for _, x := range l.Now {
		out.Consumers = append(out.Consumers, laggardJSON{
			Name: x.GetName(), Node: x.GetNode(), Machine: x.GetMachine(), Pod: x.GetPod(), Process: x.GetProcess(),
			Why: x.GetWhy(), Connected: x.GetConnected(), Until: x.GetUntil().AsTime(), who: forecast.Who(x),
		})
	}
	return out
}

// waitsIn returns the waits of a phase; if gate is not empty, only those of that gate.
func (x *rotationJSON) waitsIn(phase, gate string) []forecast.Wait {
	return slices.DeleteFunc(slices.Clone(x.Waits), func(w forecast.Wait) bool {
		return w.Phase != phase || (gate != "" && w.Gate != gate)
	})
}

// waitsFor returns one line for each thing that a gate waits for.
func waitsFor(s *statusJSON, g *gateJSON) []string {
	all := collect.Map(s.Rotation.waitsIn(s.Rotation.Phase, g.Name), forecast.Wait.String)
	return append(all, moreAbout(s, g)...)
}

// moreAbout returns the lines that follow a gate's waits: for the gate verifiers, the full list of its consumers; for
// the gate consumers, a warning if the list is incomplete.
func moreAbout(s *statusJSON, g *gateJSON) (all []string) {
	// The waits of the gate verifiers name only a few consumers of each program, and count the others.
	if u := s.Unverified; g.Name == phases.GateVerifiers && u != nil && len(u.Consumers) > len(g.Waiting) {
		all = collect.Map(u.Consumers, laggardJSON.String)
	}
	lagging := s.Lagging
	if lagging == nil || g.Name != phases.GateConsumers || lagging.Unlisted == 0 || s.listed.Foreseen {
		return all
	}
	cause := ", which can be some seconds old"
	if len(lagging.Errors) > 0 {
		cause = ": " + strings.Join(lagging.Errors, "; ")
	}
	return []string{fmt.Sprintf("INCOMPLETE: %d of these may be known only from a replica's last report%s",
		lagging.Unlisted, cause)}
}

// filesAtRisk lists the files that a rotation would wait for if it were not urgent. It returns nil if there are none.
func (c *Caller) filesAtRisk(ctx context.Context, reason string, p *chanceryv1.RotationProspect) *laggingJSON {
	if !document.Reason(reason).Urgent() || p.GetPolling() == nil {
		return nil
	}
	return c.list(ctx, &adminv1.ListLaggingRequest{Files: true}).json(0)
}

// filesAtRiskLines names up to most of the files that an urgent rotation does not wait for. all may be nil.
func filesAtRiskLines(all *laggingJSON, most int) (l lines) {
	if all == nil {
		return nil
	}
	l.add("Files at risk: this pace does not wait for programs that poll their files, so these may fail until they do:")
	shown := all.Consumers[:min(len(all.Consumers), most)]
	for _, x := range shown {
		l.add("    - %s", x.who)
	}
	if more := uint64(len(all.Consumers)-len(shown)) + all.Unlisted; more > 0 {
		l.add("    - and %d more; `-o json` lists up to 1,000 from each replica", more)
	}
	if len(all.Errors) > 0 || len(shown) == 0 {
		l.add("    - others, whose replica or agent has not named them")
	}
	return l
}
