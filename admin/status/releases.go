package status

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
)

// maxReleases limits the releases that are counted by name, because agents can report any.
const maxReleases = 8

// Releases counts the servers and the connected agents by release.
type Releases struct {
	Servers ReleaseCounts `json:"servers"`
	Agents  ReleaseCounts `json:"agents"`
}

// ReleaseCounts has a count for each release, and for "unknown" and "other".
type ReleaseCounts map[string]int

// byCount returns the releases, the most common first.
func (c ReleaseCounts) byCount() []string {
	return slices.SortedFunc(maps.Keys(c), func(a, b string) int { return cmp.Or(c[b]-c[a], cmp.Compare(a, b)) })
}

// bounded returns a copy in which the rarest releases count as "other".
func (c ReleaseCounts) bounded() ReleaseCounts {
	out := ReleaseCounts{}
	for i, release := range c.byCount() {
		name := release
		if i >= maxReleases && release != syncwire.UnknownRelease {
			name = syncwire.OtherRelease
		}
		out[name] += c[release]
	}
	return out
}

// String returns the only release, or a list such as "1.2.0 (3), unknown (1)".
func (c ReleaseCounts) String() string {
	c = c.bounded()
	all := c.byCount()
	if len(all) > 1 {
		for i, release := range all {
			all[i] = fmt.Sprintf("%s (%d)", release, c[release])
		}
	}
	return strings.Join(all, ", ")
}

// AddNode counts the agents of a node or a machine.
func (c ReleaseCounts) AddNode(n *adminv1.SurveyedNode) {
	for release, count := range n.GetReleases() {
		c[release] += int(count)
	}
	if len(n.GetReleases()) == 0 {
		c[syncwire.UnknownRelease] += len(n.GetAgents()) + len(n.GetSidecars())
	}
}

func (in *Installation) countReleases(agents []*adminv1.SurveyedAgent) {
	servers := ReleaseCounts{}
	for _, r := range in.Replicas {
		servers[cmp.Or(r.Release, syncwire.UnknownRelease)]++
	}
	connected := ReleaseCounts{}
	for _, a := range agents {
		connected[cmp.Or(a.GetRelease(), syncwire.UnknownRelease)]++
	}
	if unlisted := in.Agents.Connected - len(agents); unlisted > 0 {
		connected[syncwire.UnknownRelease] += unlisted
	}
	in.Releases = Releases{Servers: servers, Agents: connected.bounded()}
}

// excuseUpgrade turns the finding config.unapplied into an unknown during a rolling upgrade. A replica that has not
// been replaced yet already sees the new release's config. The sign of that is a replica whose release is not this
// program's, while the servers' releases differ or one is unknown because it is restarting.
func (in *Installation) excuseUpgrade(answers []*Answer) {
	unapplied := func(f health.Finding) bool { return f.ID == "config.unapplied" }
	for _, a := range answers {
		awaitsUpgrade := len(in.Releases.Servers) > 1 && a.State.Release != process.Release()
		if awaitsUpgrade && slices.ContainsFunc(a.Findings, unapplied) {
			a.Findings = slices.DeleteFunc(a.Findings, unapplied)
			in.unknown("whether replica %s, which still runs %s, will apply its changed config", a.Name(), a.State.Release)
		}
	}
}

// ReplicaReleases returns the release of each replica that answers, by name.
func ReplicaReleases(ctx context.Context, address string) map[string]string {
	all, err := client.DialReplicas(ctx, address)
	if err != nil {
		return nil
	}
	defer all.Close()
	releases := map[string]string{}
	for _, r := range all.Reached {
		if !r.GetScoped() {
			releases[r.GetReplica()] = r.GetRelease()
		}
	}
	return releases
}

// MachineReleases returns the release of each machine's agent that is connected to a replica that answers, by name.
func MachineReleases(ctx context.Context, address string) map[string]string {
	all, err := client.DialReplicas(ctx, address)
	if err != nil {
		return nil
	}
	defer all.Close()
	answers, _, _ := client.CallAll(ctx, all, callTimeout,
		func(ctx context.Context, r *client.Replica) (*adminv1.SurveyAgentsResponse, error) {
			if r.GetScoped() { // a refusal would be in the audit log
				return nil, nil
			}
			return FetchAgents(ctx, r.Conn, &adminv1.SurveyAgentsRequest{Summarize: true, ByNode: true}, largeResponse)
		})
	releases := map[string]string{}
	for _, a := range answers {
		for _, n := range a.Value.GetSummary().GetNodes() {
			for release := range n.GetReleases() {
				if n.GetMachine() { // it can have two streams while it restarts
					releases[n.GetName()] = max(releases[n.GetName()], release)
				}
			}
		}
	}
	return releases
}
