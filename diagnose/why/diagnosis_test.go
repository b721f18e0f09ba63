package why

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/rotate/restarts"
)

const web = "spiffe://example.org/ns/foo/sa/web"

func at(minutes int) *timestamppb.Timestamp {
	return timestamppb.New(time.Date(2030, 1, 1, 12, minutes, 0, 0, time.UTC))
}

// svid returns a certificate that was issued so many minutes before the answer.
func svid(serial byte, age int, via string) *certificate {
	return &certificate{
		SpiffeId: web, Serial: []byte{serial}, Issuer: []byte{0xab}, Issued: at(-age), NotAfter: at(60 - age), Via: via,
		Acknowledged: true,
	}
}

// podFacts has the parts of a healthy pod's facts, for a case to change.
type podFacts struct {
	Facts
	*answer
	agent *adminv1.InspectedAgent
	held  *adminv1.AgentIdentity
	proxy *adminv1.AgentConsumer
}

func healthy() *podFacts {
	s := &podFacts{
		held: &adminv1.AgentIdentity{Svid: svid(2, 5, ""), BundleGeneration: 3},
		proxy: &adminv1.AgentConsumer{
			Name: "envoy", Connected: true, Svids: []*certificate{svid(2, 5, "")}, HasRoots: true, BundleGeneration: 3,
		},
	}
	s.agent = &adminv1.InspectedAgent{
		Kind: KindNode, SpiffeId: "spiffe://example.org/ns/sys/sa/agent", Pod: "sys/agent-1",
		Report: &adminv1.AgentReport{
			Time: at(0), Identities: []*adminv1.AgentIdentity{s.held}, Consumers: []*adminv1.AgentConsumer{s.proxy},
		},
	}
	s.answer = &answer{
		Replica: "a", Time: at(0), SpiffeId: web, BundleGeneration: 3, Agents: []*adminv1.InspectedAgent{s.agent},
		Issued: []*certificate{svid(2, 5, KindNode)},
		Pod: &adminv1.InspectedPod{
			Cluster: "east", Watched: true, Found: true, InWatch: true, Live: true, Node: "n1", ServiceAccount: "web",
			Phase: "Running", NodeAgents: []string{"sys/agent"},
		},
	}
	s.Facts = Facts{Request: &adminv1.InspectWorkloadRequest{Namespace: "foo", Pod: "web-1"}, Answers: []*answer{s.answer}}
	return s
}

func (s *podFacts) noAgent() {
	s.Agents = nil
	s.Issued = nil
}

// replica adds a replica without agents.
func (s *podFacts) replica() *answer {
	b := proto.CloneOf(s.answer)
	b.Replica = "b"
	b.Agents = nil
	b.Issued = nil
	s.Answers = append([]*answer{b}, s.Answers...)
	return b
}

const shop = "spiffe://example.org/shop"

// register gives the pod an SVID from a ClusterSPIFFEID, which is the only one that its proxy uses.
func (s *podFacts) register(id string) *adminv1.AgentIdentity {
	c := svid(7, 1, KindNode)
	c.SpiffeId = id
	s.Pod.Ids = []*adminv1.PodID{{Object: "o", SpiffeId: id}}
	s.Issued = append(s.Issued, c)
	s.proxy.Svids = []*certificate{c}
	s.agent.Report.Registered = []*adminv1.AgentIdentity{{Name: "/" + pathOf(id), Svid: c, BundleGeneration: 3}}
	return s.agent.Report.Registered[0]
}

func refusal(caller, pod, reason string, age int) []*adminv1.RecentRefusal {
	return []*adminv1.RecentRefusal{{Caller: caller, Pod: pod, Reason: reason, Count: 2, Last: at(-age)}}
}

var cases = []struct {
	name    string
	change  func(*podFacts)
	verdict Verdict
	want    string // in the summary, or in "STATUS NAME: TEXT; FIX" of a check
}{
	{"healthy", func(*podFacts) {}, Healthy, "Server, agent and proxy agree"},
	{"no proxy", func(s *podFacts) { s.agent.Report.Consumers = nil }, Healthy, "Server and agent agree; no proxy"},
	{"crashing proxy", func(s *podFacts) {
		s.proxy.BundleGeneration-- // a consequence, which must not hide the cause
		s.Workloads, _ = proto.Marshal(&adminv1.WorkloadSurvey{Holders: []*adminv1.Holder{{
			Others: []*adminv1.WorkloadGroup{{
				State: adminv1.WorkloadState_WORKLOAD_STATE_CRASHING, Count: 1,
				Examples: []*adminv1.WorkloadExample{{Text: "OOMKilled"}},
			}},
		}}})
	}, Unhealthy, "but there is a problem: it cannot keep a proxy running: OOMKilled"},
	{"blocked restart", func(s *podFacts) { s.ProgramFailures = []string{restarts.BlockedPrefix + "a budget"} },
		Unhealthy, "problem reload: its restart is blocked: a budget"},
	{"refused agent", func(s *podFacts) { s.Agents = nil; s.Refusals = refusal("agent", "", "AGENT_UNSUPPORTED", 1) },
		Unhealthy, "has a problem: the server refuses its agent"},
	{"agent refused before its upgrade", func(s *podFacts) {
		s.replica().Refusals = refusal(s.agent.SpiffeId, "", "AGENT_UNSUPPORTED", 1)
	}, Incomplete, "may have been upgraded since"},
	{"outdated proxy", func(s *podFacts) {
		s.agent.Report.Refusals = refusal("", "foo/web-1", "proxy_outdated", 0)
		s.agent.Report.Refusals[0].Detail = "Envoy 1.36 is too old"
	}, Unhealthy, "refuses to configure the proxy of foo/web-1: Envoy 1.36 is too old"},
	{"agent on another replica", func(s *podFacts) { s.replica() }, Healthy, "on replica a"},
	{"agent's release", func(s *podFacts) { s.agent.Release = "0.9.0" }, Healthy, "; release 0.9.0"},
	{"agent's own finding", func(s *podFacts) {
		s.agent.Claims = []*adminv1.InspectedClaim{{Id: "token.ending", Text: "stale", Hurts: at(30)}}
	}, Unhealthy, `token.ending "stale" is reported by the agent, whose requests fail from 2030-01-01T12:30:00Z`},

	{"ID from an object", func(s *podFacts) { s.register(shop) }, Healthy, "ClusterSPIFFEID o gives it " + shop},
	{"account's ID from an object", func(s *podFacts) { s.register(web) }, Healthy, "and also the last"},
	{"object's ID without an SVID", func(s *podFacts) { s.register(shop).Svid = nil }, Unhealthy, "no SVID for registration /shop"},
	{"object's ID revoked", func(s *podFacts) { s.register(shop); s.Pod.Ids[0].Revoked = true }, Unhealthy, "o is revoked"},
	{"object's ID refused", func(s *podFacts) { s.Pod.Ids = []*adminv1.PodID{{Object: "o", Error: "reserved"}} },
		Unhealthy, "o cannot give it an ID: reserved"},
	{"object's ID not reported", func(s *podFacts) { s.Pod.Ids = []*adminv1.PodID{{SpiffeId: shop}} }, Incomplete, "report on " + shop},
	{"object's ID without a report", func(s *podFacts) {
		s.agent.Served = []*certificate{s.register(shop).Svid}
		s.agent.Report = nil
	}, Incomplete, "the agent holds, for " + shop},

	{"no such pod", func(s *podFacts) { s.Pod.Found = false }, Unhealthy, "no usable identity: there is no such pod"},
	{"terminated", func(s *podFacts) {
		s.Pod.Live = false
		s.Pod.Phase = "Failed"
	}, Unhealthy, "has terminated"},
	{"deletion overdue", func(s *podFacts) { s.Pod.Live = false }, Unhealthy, "has a problem: it is no longer issued"},
	{"not scheduled", func(s *podFacts) { s.Pod.Node = "" }, Unhealthy, "not scheduled"},
	{"watch down", func(s *podFacts) { s.Pod.WatchError = "broken" }, Unhealthy, "problem pod: the pod watch is down"},
	{"API server down", func(s *podFacts) {
		s.Pod.Found = false
		s.Pod.WatchError = "x"
		s.Pod.LookupError = "y"
	},
		Unhealthy, "has a problem: the server's pod watch is down"},
	{"not watched", func(s *podFacts) { s.Pod = &adminv1.InspectedPod{} }, Incomplete, "unknown pod: the server does not watch"},
	{"not watched, no agent", func(s *podFacts) { s.noAgent(); s.Pod = &adminv1.InspectedPod{} }, Incomplete, "cannot be checked"},

	{"account deleted", func(s *podFacts) { s.Pod.AccountDeleted = true }, Unhealthy, "web was deleted"},
	{"profile", func(s *podFacts) { s.IdentityError = "not this path" },
		Unhealthy, "problem identity: its identity cannot"},
	{"migration", func(s *podFacts) {
		s.Migration = "a to b"
		s.SpiffeId = "spiffe://b/ns/foo/sa/web"
	}, Healthy,
		"note svid: the agent's SVID is for " + web},
	{"revoked", func(s *podFacts) { s.Revoked = true }, Unhealthy, "no usable identity: " + web + " is revoked"},
	{"agent revoked", func(s *podFacts) { s.agent.Revoked = true }, Unhealthy, "own identity"},
	{"cannot issue", func(s *podFacts) { s.NotReady = "disk" }, Unhealthy, "problem server: the server cannot issue: disk"},
	{"one replica cannot issue", func(s *podFacts) { s.replica().NotReady = "disk" }, Healthy, "note server"},

	{"no agent on the node", (*podFacts).noAgent, Unhealthy, "no node agent (sys/agent) runs on node n1"},
	{"no node agents", func(s *podFacts) { s.noAgent(); s.Pod.NodeAgents = nil }, Unhealthy, "has no nodeAgents"},
	{"agent never connected", func(s *podFacts) { s.noAgent(); s.Pod.NodeAgentPods = []string{"sys/agent-1"} },
		Unhealthy, "sys/agent-1 on node n1 is not connected; no sidecar"},
	{"ztunnel never asked", func(s *podFacts) {
		s.noAgent()
		s.Pod.NodeAgents = []string{"istio/ztunnel"}
		s.Pod.NodeAgentPods = []string{"istio/ztunnel-1"}
	}, Unhealthy, "or is a ztunnel that has not requested"},
	{"agent disconnected", func(s *podFacts) { s.Agents = nil },
		Unhealthy, "has a problem: its node agent is not connected"},
	{"sidecar disconnected beside a node agent", func(s *podFacts) { s.Issued = append(s.Issued, svid(9, 1, KindSidecar)) },
		Unhealthy, "its sidecar agent is not connected"},
	{"unlisted", func(s *podFacts) {
		s.Issued = nil
		s.agent.Unlisted = true
	}, Unhealthy, "add sys/agent to the cluster's"},
	{"no agent, replica not asked", func(s *podFacts) { s.noAgent(); s.Unasked = []string{"b"} }, Incomplete,
		"unknown agent"},
	{"replica not asked", func(s *podFacts) { s.Unasked = []string{"b"} }, Incomplete, "replica b was not asked"},
	{"no answer", func(s *podFacts) { s.Answers = nil }, Incomplete, "no replica answered"},

	{"agent without a report", func(s *podFacts) {
		s.agent.Report = nil
		s.agent.Served = []*certificate{svid(2, 5, "")}
	}, Incomplete,
		"has the identity " + web + ", but not everything could be checked"},
	{"direct client", func(s *podFacts) {
		s.Agents = nil
		s.Issued[0].Via = "istio"
	}, Incomplete,
		"unknown proxy: an Istio proxy does not report"},
	{"direct client, revoked SVID",
		func(s *podFacts) {
			s.Agents = nil
			s.Issued[0].Via = "ztunnel"
			s.Issued[0].Revoked = true
		},
		Unhealthy, "which is revoked"},

	{"no SVID", func(s *podFacts) {
		s.held.Svid = nil
		s.held.Error = "BUSY"
	}, Unhealthy, "the agent has no SVID: BUSY"},
	{"pod unknown to the agent", func(s *podFacts) { s.agent.Report.Identities = nil }, Unhealthy, "does not know it yet"},
	{"renewal fails", func(s *podFacts) { s.held.Error = "timeout" }, Unhealthy, "last renewal failed: timeout"},
	{"expired", func(s *podFacts) { s.held.Svid.NotAfter = at(0) }, Unhealthy, "no usable identity: the agent holds 02"},
	{"revocations not loaded", func(s *podFacts) { s.held.Svid.RevocationUnknown = true }, Incomplete, "still loading"},
	{"newer SVID elsewhere", func(s *podFacts) { s.replica().Issued = []*certificate{svid(3, 1, KindNode)} }, Unhealthy,
		"but the server last issued 03"},
	{"older SVID elsewhere", func(s *podFacts) { s.replica().Issued = []*certificate{svid(1, 30, KindNode)} }, Healthy,
		"the last that the server issued"},
	{"server restarted, with a log", func(s *podFacts) { s.Issued[0].Via = "log" }, Healthy, "in the issuance log"},
	{"the log has only another", func(s *podFacts) { s.Issued = []*certificate{{Via: "log", Serial: []byte("other")}} },
		Incomplete, "unknown svid"},
	{"server restarted", func(s *podFacts) { s.Issued = nil }, Incomplete, "unknown svid"},

	{"old bundle", func(s *podFacts) { s.replica().BundleGeneration = 4 }, Unhealthy, "generation 4, but the agent has 3"},
	{"update rejected", func(s *podFacts) { s.agent.UpdateRejected = "bad CRL" }, Unhealthy, "roots and CRLs: bad CRL"},
	{"NACK", func(s *podFacts) {
		s.proxy.Rejections = []*adminv1.ProxyRejection{{Resource: "ROOTCA", Message: "a\x1b[2J\nb"}}
	},
		Unhealthy, "rejected ROOTCA: a [2J b"},
	{"failed reload", func(s *podFacts) {
		s.proxy.WorkloadApi = true
		s.proxy.Rejections = []*adminv1.ProxyRejection{{Resource: "workload_x509_svid", Message: "the reload failed"}}
	},
		Unhealthy, "could not put its SVID to use: the reload failed"},
	{"no ACK", func(s *podFacts) { s.proxy.Svids[0].Acknowledged = false }, Unhealthy, "has not acknowledged 02"},
	{"SVID withheld", func(s *podFacts) { s.proxy.Svids[0] = svid(1, 30, "") }, Unhealthy, "still has 01"},
	{"proxy has old roots", func(s *podFacts) { s.proxy.BundleGeneration = 2 }, Unhealthy, "bundle generation 2, but"},
	{"proxy has its own roots", func(s *podFacts) { s.proxy.HasRoots = false }, Incomplete, "roots elsewhere"},
	{"proxy has only roots", func(s *podFacts) { s.proxy.Svids = nil }, Healthy, "Server and agent agree"},
	{"wrong secret name", func(s *podFacts) { s.proxy.UnknownNames = []string{"typo"} }, Unhealthy, "requests typo"},
	{"proxy left", func(s *podFacts) {
		s.proxy.Connected = false
		s.proxy.Svids[0] = svid(1, 30, "")
	}, Incomplete,
		"may still use 01"},
	{"too many consumers", func(s *podFacts) { s.agent.Report.Omitted = 2 }, Incomplete, "2 more"},

	{"refused", func(s *podFacts) { s.Refusals = refusal(web, "foo/web-1", "BUSY", 1) }, Unhealthy, "problem refusals"},
	{"refused, then issued", func(s *podFacts) { s.Refusals = refusal(web, "foo/web-1", "BUSY", 6) }, Healthy,
		"note refusals"},
	{"deleted registration", func(s *podFacts) { s.Refusals = refusal(web, "foo/web-1", "REGISTRATION_UNKNOWN", 1) },
		Healthy, "note refusals"},
	{"token used twice", func(s *podFacts) { s.Refusals = refusal(web, "foo/web-1", "TOKEN_REPLAYED", 1) },
		Unhealthy, "a new token for each enrollment"},
	{"refusal at its address", func(s *podFacts) { s.Refusals = refusal("", "", "TOKEN_AUDIENCE", 1) }, Healthy,
		"note refusals"},
	{"its token is refused", func(s *podFacts) { s.noAgent(); s.Refusals = refusal("", "", "TOKEN_AUDIENCE", 1) },
		Unhealthy, "no usable identity: the server refused an unauthenticated caller"},
	{"attestation", func(s *podFacts) {
		s.agent.Report.Consumers = nil
		s.agent.Report.Refusals = refusal("", "uid", "uid_not_allowed", 1)
	}, Unhealthy, "allowUIDs"},

	{"machine not enrolled", func(s *podFacts) { s.Request.Machine = "vm" },
		Unhealthy, "Machine vm has no usable identity"},
	{"machine", func(s *podFacts) {
		s.Request.Machine = "vm"
		s.Pod = nil
		s.Machine = &adminv1.InspectedMachine{Enrolled: true}
		s.agent.Kind = KindMachine
		s.Issued[0].Via = KindMachine
	}, Healthy, "the agent holds, for " + web},
}

func TestDiagnose(t *testing.T) {
	for _, c := range cases {
		s := healthy()
		c.change(s)
		r := Diagnose(s.Facts, nil)
		lines := []string{r.Summary}
		for _, x := range r.Checks {
			lines = append(lines, string(x.Status)+" "+x.Name+": "+x.Text+"; "+x.Fix)
		}
		all := strings.Join(lines, "\n")
		if r.Verdict != c.verdict || !strings.Contains(all, c.want) || strings.Contains(all, "%!") {
			t.Errorf("%s: verdict %s; want %s and %q in\n%s", c.name, r.Verdict, c.verdict, c.want, all)
		}
		if strings.Contains(r.Summary, "agree") != (r.Verdict == Healthy) {
			t.Errorf("%s: verdict %s with summary %q", c.name, r.Verdict, r.Summary)
		}
		if slices.ContainsFunc(r.Checks, func(x Check) bool { return x.Status == Problem && x.Fix == "" }) {
			t.Errorf("%s: a problem does not say what to do:\n%s", c.name, all)
		}
	}
}

// markers is an extension that notes where it is called.
type markers struct{}

func (markers) CheckAgent(r *Report, _ *adminv1.InspectedAgent) { r.Add("of-agent", Note, "", "") }
func (markers) CheckSubject(r *Report, _ []*answer)             { r.Add("of-subject", Note, "", "") }

func TestExtensionsAddTheirChecksBeforeTheRefusals(t *testing.T) {
	s := healthy()
	s.agent.Report.Refusals = refusal("", "uid", "uid_not_allowed", 1)
	var names []string
	for _, c := range Diagnose(s.Facts, []Extension{markers{}}).Checks {
		if c.Name != "delivery" {
			names = append(names, c.Name)
		}
	}
	if got := strings.Join(names, " "); !strings.HasSuffix(got, " proxy of-agent attestation of-subject refusals") {
		t.Errorf("the checks are %s", got)
	}
}

func TestParseSubject(t *testing.T) {
	for _, bad := range [][2]string{{"", ""}, {"/web", ""}, {"foo/", ""}, {"a/b/c", ""}, {"web", "east"}} {
		if q, err := ParseSubject(bad[0], bad[1]); err == nil {
			t.Errorf("%q: %v", bad, q)
		}
	}
	if q, err := ParseSubject("foo/web ", "east"); err != nil || q.Cluster+q.Namespace+q.Pod+q.Machine != "eastfooweb" {
		t.Error(q, err)
	}
	if q, err := ParseSubject("vm", ""); err != nil || q.Machine != "vm" {
		t.Error(q, err)
	}
}
