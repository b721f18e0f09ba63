// Package agenthealth serves chancery.v1.Fleet: the health of one replica's agents, and the agents that it expects but does
// not see. It only collects facts. admin/status joins those of all replicas and judges them.
package agenthealth

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// sampleInterval is the precision of the times for which agents have been absent or have rejected an update.
const sampleInterval = 5 * time.Second

// Cluster is the part of a *podauth.PodIndex that describes nodes and pods.
type Cluster interface {
	NodesNeedingAgents() (nodes []podauth.NodeWithPods, synced bool)
	Running(hash []byte, namespace, account string) (running, known bool)
	NodeGivenUp(name string) bool
}

// Authority is the part of an *authority.Manager that the service reads.
type Authority interface {
	Document() *document.Document
	CurrentDomain() trust.Domain
}

// Records knows the agents that were connected earlier. *distribute.Distributor implements it.
type Records interface {
	// AbsentAgents returns the absent agents that may be missing a revocation.
	AbsentAgents(state *document.DomainState, maxTTL time.Duration) []evidence.AbsentAgent
	// RecordedAgents returns all absent agents.
	RecordedAgents() []evidence.AbsentAgent
}

// Config connects a Service to the server's components.
type Config struct {
	Agents      *hub.Hub
	Clusters    map[string]csr.ClusterConfig
	Revocations revocation.Source
	Authority   Authority
	Domain      trust.Domain // names the CA in the document
	Profile     *ca.Profile
	Records     Records           // optional
	Machines    *machine.Registry // optional
	// SeenFile keeps the time at which an agent was last connected. Optional.
	SeenFile string
	// Workloads answers SurveyWorkloads.
	Workloads *Workloads
}

// Service implements adminv1.FleetServer. It is safe for concurrent use.
type Service struct {
	adminv1.UnimplementedFleetServer
	config     Config
	started    time.Time
	clusters   map[string]Cluster
	handshakes handshakeTable
	lastSize   atomic.Int64 // the number of agents in the last summary, to allocate the next at once
	hadAgents  bool         // an earlier run of the server had agents
	reached    atomic.Bool  // an agent has connected since the start

	mu        sync.Mutex           // guards the maps below, whose keys are those of appendKey
	nodes     map[string]*expected // nodes with pods
	sidecars  map[string]*expected // running pods whose agent has been connected
	rejecting map[string]time.Time // since when an agent has rejected updates
}

// expected is an agent that should be connected to some replica.
type expected struct {
	name     string
	since    time.Time // when it was last connected, or first expected
	agentPod string    // the name of a node's agent pod

	cluster, node string
	pod, id       string // a sidecar's pod hash and SPIFFE ID; empty for a node
}

// New returns a service that has observed nothing yet.
func New(c Config) *Service {
	s := &Service{config: c, started: time.Now(), clusters: map[string]Cluster{}, sidecars: map[string]*expected{}}
	for name, one := range c.Clusters {
		if cluster, ok := one.Cluster.(*podauth.Cluster); ok && cluster.Index != nil {
			s.clusters[name] = cluster.Index
		}
	}
	s.hadAgents = c.hadAgents()
	return s
}

// Run samples the agents until ctx is canceled, so that a survey can tell a reconnecting agent from a missing one.
func (s *Service) Run(ctx context.Context) error {
	var noted time.Time
	for now := range clock.Ticks(ctx, sampleInterval) {
		all := s.config.Agents.AgentsWithoutSVIDs()
		s.sample(all)
		if len(all) > 0 && now.Sub(noted) > recordEvery && s.config.recordAgents(now) {
			noted = now
		}
	}
	return nil
}

// SurveyAgents returns this replica's connected agents with their problems, and the agents that it expects. With
// Summarize, it describes only the agents that may have a problem, and returns fingerprints of all.
func (s *Service) SurveyAgents(
	ctx context.Context, q *adminv1.SurveyAgentsRequest,
) (*adminv1.SurveyAgentsResponse, error) {
	out := &adminv1.SurveyAgentsResponse{Rejecting: s.handshakes.list()}
	var connected []hub.Agent
	if q.GetSummarize() {
		out.Summary, connected = s.summarize(q.GetByNode()) // Run samples the others
	} else {
		connected = s.config.Agents.Agents()
	}
	if records := s.config.Records; records != nil {
		state := s.config.Authority.Document().Of(s.config.Domain)
		out.Absent = s.describeAbsent(records.AbsentAgents(state, s.config.Profile.MaxTTL()))
		if time.Since(s.started) < restartTime {
			out.Returning = s.describeAbsent(records.RecordedAgents())
		}
	}
	out.Absent = append(out.Absent, s.describeRefused()...)
	out.UnsyncedClusters = s.sample(connected)
	out.Unreached = s.unreached()
	listed := make(map[string]bool, len(connected))
	s.mu.Lock()
	for _, a := range connected {
		key, name := s.identify(a)
		listed[key] = true
		one := &adminv1.SurveyedAgent{
			Key: key, Name: name, Host: limits.Host(a.Remote), Pending: a.Pending, Rejection: a.Rejected,
			LastingEnrollment: a.LastingEnrollment(), Release: a.Release,
		}
		for _, c := range s.claimsOf(a) {
			one.Claims = append(one.Claims, &adminv1.AgentClaim{Id: c.ID, Text: c.Text, Hurts: c.Hurts})
		}
		if since, ok := s.rejecting[key]; ok {
			one.RejectingFor = durationpb.New(time.Since(since))
		}
		out.Agents = append(out.Agents, one)
	}
	for _, table := range []map[string]*expected{s.nodes, s.sidecars} {
		for key, e := range table {
			// A connected sidecar need not be listed as expected.
			if e.pod != "" && isConnected(out.Summary, key) {
				continue
			}
			out.Expected = append(out.Expected, &adminv1.ExpectedAgent{
				Key: key, Name: e.name, Node: e.pod == "", AgentPod: e.agentPod,
				AbsentFor: durationpb.New(time.Since(e.since)), Cluster: e.cluster, NodeName: e.node,
			})
		}
	}
	s.mu.Unlock()
	if s.config.Machines != nil {
		out.Machines = s.config.Machines.Survey(ctx, func(name string) bool {
			return listed["machine "+name] || isConnected(out.Summary, "machine "+name)
		})
	}
	s.checkRenewals(ctx, connected, out.Agents)
	return out, nil
}

// describeAbsent returns the absent agents that another replica's survey could identify.
func (s *Service) describeAbsent(agents []evidence.AbsentAgent) (all []*adminv1.SurveyedAgent) {
	for _, a := range agents {
		one := new(adminv1.SurveyedAgent)
		switch o := a.Origin; {
		case a == evidence.AbsentAgent{}: // the zero value stands for all agents whose records were lost
			one.Key = "lost"
			one.Name = "any agent from before the record of consumers was lost"
		case o.Machine != "":
			one.Key = "machine " + o.Machine
			one.Name = "machine " + o.Machine
		case o.NodeAgent && o.Node != "":
			one.Key = string(appendNodeKey(nil, o.Cluster, o.Node))
			one.Name = s.nodeName(o.Cluster, o.Node)
		case a.PodKey != 0:
			one.Key = fmt.Sprintf("pod %016x", a.PodKey)
			one.Name = "pod " + cmp.Or(o.PodName, "of unknown name") + s.ofCluster(o.Cluster)
		default:
			continue
		}
		all = append(all, one)
	}
	return all
}

// describeRefused returns the agents that are refused as too old. A rejection tells them from other absent agents.
func (s *Service) describeRefused() (all []*adminv1.SurveyedAgent) {
	s.config.Agents.Refusals.Matching(func(a hub.Agent) bool {
		key, name := s.identify(a)
		all = append(all, &adminv1.SurveyedAgent{Key: key, Name: name, Rejection: hub.ReasonUnsupported})
		return false
	})
	return all
}

// sample updates which agents are expected, when each was last connected, and which reject updates. It returns the
// clusters whose nodes are unknown.
func (s *Service) sample(connected []hub.Agent) (unsynced []string) {
	if len(connected) > 0 {
		s.reached.Store(true)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	nodes := map[string]*expected{}
	rejecting := map[string]time.Time{}
	for cluster, c := range s.clusters {
		list, synced := c.NodesNeedingAgents()
		if !synced {
			unsynced = append(unsynced, cluster)
		}
		for _, n := range list {
			key := string(appendNodeKey(nil, cluster, n.Name))
			name := s.nodeName(cluster, n.Name)
			e := &expected{name: name, since: now, agentPod: n.AgentPod, cluster: cluster, node: n.Name}
			if old := s.nodes[key]; old != nil && old.agentPod == e.agentPod { // a new agent pod gets time to start
				e.since = old.since
			}
			nodes[key] = e
		}
	}
	for _, a := range connected {
		key, name := s.identify(a)
		if a.Rejected != "" {
			rejecting[key] = cmp.Or(s.rejecting[key], now)
		}
		if e := nodes[key]; e != nil {
			e.since = now
		} else if !a.NodeMode && a.Pod != "" {
			s.sidecars[key] = &expected{
				name: name, since: now, cluster: a.Origin.Cluster, node: a.Origin.Node, pod: a.Pod, id: a.ID,
			}
		}
	}
	// Stop expecting a sidecar once its pod no longer runs, its identity is revoked, or its node is given up.
	for key, e := range s.sidecars {
		id, err := trust.ParseID(e.id)
		if err != nil || !s.needsSVID(e.cluster, []byte(e.pod), id) || s.clusters[e.cluster].NodeGivenUp(e.node) {
			delete(s.sidecars, key)
		}
	}
	s.nodes = nodes
	s.rejecting = rejecting
	return unsynced
}

// needsSVID reports whether a pod is known to run, and its identity is not revoked.
func (s *Service) needsSVID(cluster string, pod []byte, id trust.ID) bool {
	namespace, account, ok := id.Workload()
	if !ok || s.clusters[cluster] == nil {
		return false
	}
	running, _ := s.clusters[cluster].Running(pod, namespace, account)
	return running && !s.config.Revocations.Revoked().Identity(id.String())
}

// identify returns an agent's key and its name for people.
func (s *Service) identify(a hub.Agent) (key, name string) {
	key = string(appendKey(make([]byte, 0, 128), a))
	switch o := a.Origin; {
	case o.Machine != "":
		return key, key
	case a.NodeMode && o.Node != "":
		return key, s.nodeName(o.Cluster, o.Node)
	case a.Pod != "" && o.PodName != "": // an SVID, unlike a token, does not name the pod
		return key, "pod " + o.PodName + s.ofCluster(o.Cluster)
	}
	return key, a.ID + " at " + limits.Host(a.Remote)
}

// appendKey appends the key by which all replicas know an agent: "machine NAME", "node CLUSTER NODE", "pod HASH" with
// the hash in hex, or else its identity and address.
func appendKey(to []byte, a hub.Agent) []byte {
	switch o := a.Origin; {
	case o.Machine != "":
		return append(append(to, "machine "...), o.Node...)
	case a.NodeMode && o.Node != "":
		return appendNodeKey(to, o.Cluster, o.Node)
	case a.Pod != "":
		return hex.AppendEncode(append(to, "pod "...), []byte(a.Pod))
	}
	return append(to, a.ID+" "+a.Remote...)
}

func appendNodeKey(to []byte, cluster, node string) []byte {
	return append(to, "node "+cluster+" "+node...)
}

func (s *Service) nodeName(cluster, node string) string { return "node " + node + s.ofCluster(cluster) }

func (s *Service) ofCluster(name string) string { return ofCluster(name, len(s.config.Clusters)) }
