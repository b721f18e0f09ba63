package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
)

// The states of a downstream cluster.
const (
	ClusterCritical     = "critical" // it reports a critical finding, has an expired issuer, or keeps a stolen root
	ClusterSilent       = "silent"   // it has not reported for document.SilentAfter
	ClusterWarning      = "warning"  // it reports findings, or one of its CRLs was refused
	ClusterUnknown      = "unknown"  // no replica that was asked is in contact with it
	ClusterBehind       = "behind"   // it has not confirmed the parent's roots, phase, revocations or CRLs
	ClusterHealthy      = "healthy"
	ClusterNotFollowing = "not following"
	ClusterForgotten    = "forgotten"
)

// clusterStates has the states in the order in which clusters are listed.
var clusterStates = []string{
	ClusterCritical, ClusterSilent, ClusterWarning, ClusterUnknown, ClusterBehind, ClusterHealthy, ClusterNotFollowing,
	ClusterForgotten,
}

// maxContactAge is the silence after which a cluster's state is unknown: three of its heartbeat intervals.
const maxContactAge = 90 * time.Second

// Cluster is a downstream server, as its parent knows it. Its JSON is part of the output of status, rotate status and
// downstream list. The fields from Version on are the cluster's own claims, and may be any text.
type Cluster struct {
	Name        string    `json:"name"`
	State       string    `json:"state"`
	Identity    string    `json:"identity"`
	Follows     bool      `json:"follows"`
	Current     bool      `json:"current"`
	LastContact time.Time `json:"lastContact,omitzero"`
	CountsUntil time.Time `json:"countsUntil,omitzero"`
	Forgotten   time.Time `json:"forgotten,omitzero"`
	RefusedCRL  string    `json:"refusedCRL,omitempty"`
	Lag         Lag       `json:"lag,omitzero"`

	SharesJWTKeys  bool   `json:"sharesJWTKeys,omitempty"`
	IssuerLifetime string `json:"issuerLifetime,omitempty"` // empty if the parent's config has it

	Version      string           `json:"version,omitempty"`
	TrustDomain  string           `json:"trustDomain,omitempty"`
	IssuerExpiry time.Time        `json:"issuerExpiry,omitzero"`
	Roots        []string         `json:"roots,omitempty"` // SigningRoot first
	SigningRoot  string           `json:"signingRoot,omitempty"`
	Phase        string           `json:"phase,omitempty"`
	Waiting      []string         `json:"waiting,omitempty"`
	Findings     []ClusterFinding `json:"findings,omitempty"` // the worst first
	AllFindings  uint32           `json:"allFindings"`
}

// ClusterFinding is a finding that a cluster has about itself.
type ClusterFinding struct {
	ID       string          `json:"id"`
	Severity health.Severity `json:"severity"`
	Subject  string          `json:"subject"`
	Problem  string          `json:"problem"`
}

// MoreFindings counts the findings that the cluster has not sent.
func (c Cluster) MoreFindings() int { return max(0, int(c.AllFindings)-len(c.Findings)) }

// Reports reports whether the parent expects reports from the cluster.
func (c Cluster) Reports() bool { return c.Follows && c.Forgotten.IsZero() }

func (c Cluster) isCritical() bool {
	return len(c.Findings) > 0 && c.Findings[0].Severity == health.Critical
}

func (c Cluster) expired(now time.Time) bool {
	return !c.IssuerExpiry.IsZero() && now.After(c.IssuerExpiry)
}

// clusterOf converts a cluster. gone is set if it is known to have no stream to any replica.
func clusterOf(x *adminv1.DownstreamCluster, gone bool, now time.Time) Cluster {
	c := Cluster{
		Name: x.GetName(), Identity: x.GetIdentity(), Follows: x.GetFollows(), Current: x.GetCurrent(),
		LastContact: rpc.Time(x.GetLastContact()), CountsUntil: rpc.Time(x.GetCountsUntil()),
		Forgotten: rpc.Time(x.GetForgotten()), RefusedCRL: x.GetRefusedCrl(), Version: x.GetVersion(),
		TrustDomain: x.GetTrustDomain(), IssuerExpiry: rpc.Time(x.GetIssuerExpiry()),
		Roots: slices.Clone(x.GetRoots()), SigningRoot: x.GetSigningRoot(), Phase: x.GetPhase(),
		Waiting: x.GetWaiting(), AllFindings: x.GetAllFindings(),
		Lag: Lag{x.GetLag(), x.GetLagCritical()}, SharesJWTKeys: x.GetSharesJwtKeys(),
	}
	if d := x.GetIssuerLifetime(); d != nil {
		c.IssuerLifetime = text.FlagValue(d.AsDuration())
	}
	if i := slices.Index(c.Roots, c.SigningRoot); i > 0 {
		c.Roots[0], c.Roots[i] = c.Roots[i], c.Roots[0]
	}
	for _, severity := range []health.Severity{health.Critical, health.Warning} {
		for _, f := range x.GetFindings() {
			if f.GetCritical() == (severity == health.Critical) {
				c.Findings = append(c.Findings, ClusterFinding{f.GetId(), severity, f.GetSubject(), f.GetProblem()})
			}
		}
	}
	switch age := now.Sub(c.LastContact); {
	case !c.Follows:
		c.State = ClusterNotFollowing
	case !c.Forgotten.IsZero():
		c.State = ClusterForgotten
	case age > document.SilentAfter:
		c.State = ClusterSilent
	case c.isCritical() || c.expired(now) || c.Lag.Critical:
		c.State = ClusterCritical
	case len(c.Findings)+c.MoreFindings() > 0 || c.RefusedCRL != "":
		c.State = ClusterWarning
	case gone || age > maxContactAge:
		c.State = ClusterUnknown
	case !c.Current || c.Lag.Problem != "":
		c.State = ClusterBehind
	default:
		c.State = ClusterHealthy
	}
	return c
}

// MergeClusters joins the lists of a parent's replicas, and sorts the clusters by state and name. Only the replica that
// has a cluster's stream knows its last contact. complete is set if every replica gave a list.
func MergeClusters(lists [][]*adminv1.DownstreamCluster, complete bool, now time.Time) []Cluster {
	newest := map[string]*adminv1.DownstreamCluster{}
	connected := map[string]bool{}
	for _, x := range slices.Concat(lists...) {
		name := x.GetName()
		if have := newest[name]; have == nil || isNewer(x, have) {
			newest[name] = x
		}
		connected[name] = connected[name] || x.GetConnected()
	}
	var all []Cluster
	for name, x := range newest {
		all = append(all, clusterOf(x, complete && !connected[name], now))
	}
	slices.SortFunc(all, func(a, b Cluster) int {
		return cmp.Or(slices.Index(clusterStates, a.State)-slices.Index(clusterStates, b.State),
			strings.Compare(a.Name, b.Name))
	})
	return all
}

// isNewer reports whether x is the more recent of two replicas' entries for a cluster. Normally the later contact wins.
// But a replica that is cut off from the store may have the last contact, and not know that the cluster has since been
// forgotten or allowed again. If the entries differ on that, the higher document version wins.
func isNewer(x, than *adminv1.DownstreamCluster) bool {
	disagree := (x.GetForgotten() == nil) != (than.GetForgotten() == nil)
	if disagree && x.GetDocumentVersion() != than.GetDocumentVersion() {
		return x.GetDocumentVersion() > than.GetDocumentVersion()
	}
	return x.GetLastContact().AsTime().After(than.GetLastContact().AsTime())
}

// FetchClusters adds the parent and the downstream clusters that a replica knows to its answer.
func (a *Answer) FetchClusters(ctx context.Context, conn grpc.ClientConnInterface) {
	resp, err := fetchHierarchy(ctx, conn)
	a.Clusters = resp.GetClusters()
	a.Parent = resp.GetParent()
	a.ClustersErr = err
}

// fetchHierarchy returns what one replica knows of the CAs below and above it.
func fetchHierarchy(ctx context.Context, conn grpc.ClientConnInterface) (*adminv1.ListDownstreamResponse, error) {
	return adminv1.NewDownstreamClient(conn).ListDownstream(ctx, new(adminv1.ListDownstreamRequest), largeResponse)
}

// SurveyClusters asks every replica that an address reaches for its downstream clusters. It fails only if none answers.
func SurveyClusters(ctx context.Context, address string, now time.Time) ([]Cluster, error) {
	all, err := Surveyor{Timeout: callTimeout}.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	defer all.Close()
	answers, _, err := client.CallAll(ctx, all, callTimeout,
		func(ctx context.Context, r *client.Replica) (*adminv1.ListDownstreamResponse, error) {
			return fetchHierarchy(ctx, r.Conn)
		})
	return mergeAnswers(client.Values(answers), now), err
}

// mergeAnswers is MergeClusters for responses, which tell whether every replica has answered. Some may be nil.
func mergeAnswers(answers []*adminv1.ListDownstreamResponse, now time.Time) []Cluster {
	var lists [][]*adminv1.DownstreamCluster
	answered := map[uint32]bool{} // two addresses may reach one replica
	replicas := 0
	for _, a := range answers {
		if a != nil {
			lists = append(lists, a.GetClusters())
			answered[a.GetReplica()] = true
			replicas = max(replicas, int(a.GetReplicas()))
		}
	}
	return MergeClusters(lists, len(answered) >= replicas, now)
}

// AssessClusters adds the parent and the downstream clusters of the answers that were given to Assess, and what is
// unknown about them. Their findings are part of each replica's state.
func (in *Installation) AssessClusters(answers []*Answer) {
	var lists [][]*adminv1.DownstreamCluster
	lagging := false
	for _, a := range answers {
		if a.ClustersErr != nil {
			in.unknown("the downstream clusters of replica %s: %v", a.Name(), a.ClustersErr)
			continue
		}
		lists = append(lists, a.Clusters)
		in.Parent = mergeParent(in.Parent, a.Parent)
		lagging = lagging || slices.ContainsFunc(a.State.Reported, func(f health.Finding) bool {
			return f.ID == "downstream.lagging"
		})
	}
	in.Clusters = MergeClusters(lists, len(lists) == len(in.Replicas), answers[0].State.Time)
	answering := collect.Count(in.Clusters, func(c Cluster) bool {
		return c.Reports() && c.State != ClusterUnknown && answers[0].State.Time.Sub(c.LastContact) <= maxContactAge
	})
	in.count(Clusters, answering, collect.Count(in.Clusters, Cluster.Reports))
	if some := inState(in.Clusters, ClusterUnknown); len(some) > 0 {
		in.unknown("the health of %s: no replica that answered is in contact", clusterNames(some))
	}
	if some := inState(in.Clusters, ClusterBehind); len(some) > 0 && !lagging {
		in.unknown("the newest roots, revocations and CRLs are not confirmed yet by %s", clusterNames(some))
	}
}

func inState(all []Cluster, state string) []Cluster {
	return collect.Filter(all, func(c Cluster) bool { return c.State == state })
}

// CountClusters returns how many clusters are in each state, such as "2 silent, 98 healthy".
func CountClusters(all []Cluster) string {
	var parts []string
	for _, state := range clusterStates {
		if n := len(inState(all, state)); n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", state))
		}
	}
	return strings.Join(parts, ", ")
}

// clusterNames names the first of some clusters, and counts the others.
func clusterNames(all []Cluster) string {
	names := collect.Map(all[:min(len(all), maxNamed)], func(c Cluster) string { return c.Name })
	switch last := len(names) - 1; {
	case last == 0:
		return "cluster " + names[0]
	case len(all) > maxNamed:
		return "clusters " + text.Sample(names, len(all))
	default:
		return "clusters " + strings.Join(names[:last], ", ") + " and " + names[last]
	}
}
