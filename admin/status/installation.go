package status

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
)

// Answer is what one replica reported.
type Answer struct {
	Replica   *client.Replica // nil unless a Surveyor has asked it
	State     *health.State
	JWTKeys   *adminv1.JWTKeyList
	Agents    *adminv1.SurveyAgentsResponse // nil if AgentsErr is set
	AgentsErr error

	Clusters    []*adminv1.DownstreamCluster
	Parent      *adminv1.ParentConnection // nil unless the CA follows one
	ClustersErr error

	Secrets    *adminv1.SecretSurvey // nil if it was not asked, or SecretsErr is set
	SecretsErr error

	Workloads *WorkloadsAnswer
	Findings  []health.Finding // the replica's own
}

// Name returns the replica's name.
func (a *Answer) Name() string { return a.State.Store.Replica }

// Installation summarizes all replicas and their agents. Its JSON is part of the output of `chancery status`.
type Installation struct {
	Replicas []ReplicaSummary `json:"replicas"`
	Agents   AgentSummary     `json:"agents"`
	Releases Releases         `json:"releases"`
	Requests *health.Requests `json:"requests,omitempty"` // the sum of the replicas that answered
	Clusters []Cluster        `json:"clusters,omitempty"` // downstream ones; see AssessClusters
	Parent   *Parent          `json:"parent,omitempty"`   // nil unless the CA follows one

	Workloads *Workloads `json:"workloads,omitempty"` // see AssessWorkloads
	Secrets   *Secrets   `json:"secrets,omitempty"`   // nil without certManager

	Presence       map[string]Presence `json:"presence,omitempty"`       // of each kind that exists
	AbsentMachines []AbsentMachine     `json:"absentMachines,omitempty"` // by name

	// Period is the time that the hourly counts of Requests cover.
	Period string `json:"-"`
	// Findings are those that no single replica's state shows.
	Findings []health.Finding `json:"-"`
	// Unknown describes what was not checked, or has not settled.
	Unknown []string `json:"-"`
	// Roster has the agents that Agents counts.
	Roster Roster `json:"-"`
}

// The kinds of Installation.Presence.
const (
	Replicas = "replicas"
	Nodes    = "nodes"
	Machines = "machines"
	Clusters = "clusters"
	Peers    = "peers"
)

// Presence compares what answers with what should exist.
type Presence struct {
	Answering int `json:"answering"`
	Expected  int `json:"expected"`
}

// String returns a phrase such as "1 of 3".
func (p Presence) String() string { return fmt.Sprintf("%d of %d", p.Answering, p.Expected) }

// count sets the Presence of a kind, unless nothing of that kind is expected.
func (in *Installation) count(kind string, answering, expected int) {
	if in.Presence == nil {
		in.Presence = map[string]Presence{}
	}
	if expected > 0 {
		in.Presence[kind] = Presence{answering, expected}
	}
}

// ReplicaSummary is a replica that has not been declared dead.
type ReplicaSummary struct {
	Name     string `json:"name"`
	Answered bool   `json:"answered"`
	NotReady string `json:"notReady,omitempty"`
	Agents   *int   `json:"agents,omitempty"` // nil if unknown
	Release  string `json:"release"`          // "unknown" if it did not answer
}

// Assess joins the answers, of which there is at least one and at most one from each replica. failures are the errors
// of the servers that were asked and did not answer.
func Assess(answers []*Answer, failures []error) *Installation {
	in := new(Installation)
	for _, a := range answers {
		r := ReplicaSummary{Name: a.Name(), Answered: true, NotReady: a.State.NotReady, Release: a.State.Release}
		if a.Agents != nil {
			r.Agents = new(len(a.Agents.GetAgents()))
		} else if c := a.State.CRLs; c != nil {
			r.Agents = new(int(c.Agents))
		}
		in.Replicas = append(in.Replicas, r)
		in.addRequests(a.State.Requests)
	}
	in.Period = Period(collect.Map(answers, func(a *Answer) *health.State { return a.State })...)
	in.addUnanswered(answers, failures)
	for _, a := range answers {
		prefix := ""
		if len(in.Replicas) > 1 {
			prefix = "replica " + a.Name() + ": "
		}
		for _, what := range health.Pending(a.State) {
			in.Unknown = append(in.Unknown, prefix+what)
		}
		if s := a.State; s.Starting() && len(in.Replicas) > 1 { // a crash loop looks like this
			in.unknown("replica %s started only %s ago", a.Name(), health.Span(s.Time.Sub(*s.Started)))
		}
	}
	in.count(Replicas, len(answers), len(in.Replicas))
	in.assessAgents(answers)
	in.count(Nodes, in.Agents.NodesConnected, in.Agents.Nodes)
	in.assessMachines(answers)
	in.assessPeers(answers)
	slices.SortFunc(in.Replicas, func(a, b ReplicaSummary) int { return strings.Compare(a.Name, b.Name) })
	return in
}

// assessPeers counts the federated trust domains with an endpoint, by the latest fetch of any replica.
func (in *Installation) assessPeers(answers []*Answer) {
	latest := map[string]health.Federated{}
	for _, a := range answers {
		for _, f := range a.State.Federation {
			other := latest[f.TrustDomain].LastTry
			if newer := other == nil || (f.LastTry != nil && f.LastTry.After(*other)); newer && f.URL != "" {
				latest[f.TrustDomain] = f
			}
		}
	}
	answering := 0
	for _, name := range slices.Sorted(maps.Keys(latest)) {
		if f := latest[name]; f.LastTry != nil && f.Error == "" {
			answering++
		} else if f.LastTry == nil && f.Since != nil { // health.Pending has the other cases
			in.unknown("whether the endpoint of %s answers: no replica that was asked has tried it yet", name)
		}
	}
	in.count(Peers, answering, len(latest))
}

func (in *Installation) addRequests(r *health.Requests) {
	if r == nil {
		return
	}
	if in.Requests == nil {
		in.Requests = &health.Requests{Reasons: map[string]health.Count{}}
	}
	in.Requests.Add("ok", r.Issued)
	for reason, n := range r.Reasons {
		in.Requests.Add(reason, n)
	}
}

// unknown adds a line to Unknown.
func (in *Installation) unknown(format string, args ...any) {
	in.Unknown = append(in.Unknown, health.OneLine(fmt.Sprintf(format, args...)))
}

// addUnanswered adds the replicas that are known only from their status records. One with a current heartbeat may be
// restarting, or only behind a firewall, so it is unknown.
func (in *Installation) addUnanswered(answers []*Answer, failures []error) {
	silence := map[string]time.Duration{} // by the latest record that any replica has read
	for _, a := range answers {
		for _, r := range a.State.Store.Replicas {
			answered := slices.ContainsFunc(answers, func(x *Answer) bool { return x.Name() == r.Name })
			if answered || r.Own || r.DeclaredDead != nil {
				continue
			}
			age := never
			if r.Seen != nil {
				age = max(0, a.State.Time.Sub(*r.Seen))
			}
			if other, known := silence[r.Name]; !known || age < other {
				silence[r.Name] = age
			}
		}
	}
	var unreachable []string
	for _, name := range slices.Sorted(maps.Keys(silence)) {
		in.Replicas = append(in.Replicas, ReplicaSummary{Name: name, Release: syncwire.UnknownRelease})
		age := silence[name]
		record := "last reported " + health.Span(age) + " ago"
		if age == never {
			record = "has never reported"
		}
		in.unknown("the health and the agents of replica %s, which %s", name, record)
		// A replica that is gone has the finding replica.gone. A second finding helps only if there is an error to
		// show.
		gone := age > health.Grace("replica.gone")
		if age > health.Grace("replica.unreachable") && age != never && (!gone || len(failures) > 0) {
			unreachable = append(unreachable, name)
		}
	}
	why := cmp.Or(errors.Join(failures...), errors.New("its heartbeat has stopped too"))
	switch {
	case len(unreachable) > 0:
		in.Findings = append(in.Findings, health.Found("replica.unreachable", health.Warning,
			"replica "+strings.Join(unreachable, ", "), "did not answer: %v", why))
	case len(failures) == 0: // every server that was asked has answered
	// Every registered replica has answered, so the server that failed is none of them.
	case len(silence) == 0 && timeToJoin(answers, why) >= health.Grace("replica.unregistered"):
		in.Findings = append(in.Findings, health.Found("replica.unregistered", health.Warning, "a server",
			"does not answer, and is none of the registered replicas: %v", why))
	default:
		in.unknown("a server did not answer, and may be restarting: %v", why)
	}
}

// timeToJoin returns how long a failing server has had to register. That is the age of its pod, or the shortest uptime
// of a replica if that is less, because a recent start suggests an installation or a rollout.
func timeToJoin(answers []*Answer, failure error) time.Duration {
	shortest := never
	pod, isPod := errors.AsType[*client.PodError](failure)
	for _, a := range answers {
		s := a.State
		shortest = min(shortest, s.Time.Sub(*cmp.Or(s.Started, &s.Time)))
		if isPod {
			shortest = min(shortest, s.Time.Sub(pod.Created))
		}
	}
	return shortest
}

// never is the age of a status record that does not exist.
const never = time.Duration(math.MaxInt64)

// WholeHour is the Period of replicas that have all run for an hour.
const WholeHour = "in the last hour"

// Period names the time that the replicas' hourly counts cover. A restart resets them.
func Period(states ...*health.State) string {
	shortest := time.Hour
	for _, s := range states {
		if s.Started != nil {
			shortest = min(shortest, max(0, s.Time.Sub(*s.Started)))
		}
	}
	switch {
	case shortest == time.Hour:
		return WholeHour
	case len(states) == 1:
		return "since the start " + health.Span(shortest) + " ago"
	}
	return WholeHour + " (one replica started " + health.Span(shortest) + " ago)"
}
