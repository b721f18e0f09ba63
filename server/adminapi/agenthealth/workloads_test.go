package agenthealth

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// onePod is a replica with one pod, shop/web on the node n1.
type onePod struct {
	*testing.T
	*Workloads
	pod              *podwatch.Pod // nil if it is gone
	state            document.DomainState
	logs             []document.LogState
	unserved         podauth.Unserved // without its pod
	refusal          *adminv1.RecentRefusal
	accountDeleted   bool
	unsynced         bool
	revokedID        string
	revoked, expects bool
}

const webID = "spiffe://example.org/ns/shop/sa/web"

var webHash = delivered.HashPod("k", "uid")

func (s *onePod) PodsKnown() (watched, synced bool) { return true, !s.unsynced }
func (s *onePod) LivePod([16]byte) *podwatch.Pod    { return s.pod }
func (s *onePod) LivePodsOn(string) []*podwatch.Pod {
	if s.pod == nil {
		return nil
	}
	return []*podwatch.Pod{s.pod}
}

func (s *onePod) Last(_, _ string) *adminv1.RecentRefusal { return s.refusal }
func (s *onePod) AccountDeleted(_, _ string) bool         { return s.accountDeleted }
func (s *onePod) UnservedPods() map[string][]podauth.Unserved {
	s.unserved.Pod = s.pod
	if s.pod == nil || (s.pod.Wait == nil && !s.pod.Frozen && !s.unserved.LacksProxy) {
		return nil
	}
	return map[string][]podauth.Unserved{"n1": {s.unserved}}
}

func inSite(t *testing.T, test func(*onePod)) {
	synctest.Test(t, func(t *testing.T) {
		s := &onePod{T: t, expects: true, pod: &podwatch.Pod{
			Template: &podwatch.Template{Namespace: "shop", Account: "web"}, Name: "web", Node: "n1", Hash: webHash,
		}}
		s.state.Authorities = []document.Authority{
			{Kind: document.KindRoot, ID: "aa"}, {Kind: document.KindIssuer, ID: "bb", Root: "aa"},
		}
		domain := pkitest.Must(trust.ParseDomain("example.org"))
		s.Workloads = NewWorkloads(WorkloadsConfig{
			Ledger: evidence.New(evidence.Config{}), Clusters: map[string]PodIndex{"k": s}, Domain: domain, Refusals: s,
			Profile: pkitest.Must(ca.NewProfile("test", ca.ProfileConfig{})),
			Document: func() *document.Document {
				domains := map[string]*document.DomainState{"example.org": &s.state}
				return &document.Document{Logs: s.logs, Domains: domains}
			},
			Revoked:        func(id string) bool { return s.revoked || id == s.revokedID },
			ExpectsMachine: func(_, _ string) bool { return s.expects },
		})
		test(s)
	})
}

// call records a certificate for an hour.
func (s *onePod) call(api, caller string) {
	s.config.Ledger.Recorder.ToClient(evidence.Client{
		Cluster: "k", Pod: webHash[:], Identity: webID, Caller: caller, API: api, Renews: true,
	}, evidence.Leaf{Issuer: "bb", NotAfter: time.Now().Add(time.Hour)})
}

// report opens the stream of an agent, whose one workload has an SVID for an hour.
func (s *onePod) report(o evidence.Origin) *evidence.Stream {
	stream := s.config.Ledger.Recorder.Open(webID, "")
	stream.From(o)
	pkitest.Must(0, stream.Report(&chanceryv1.ConsumersState{
		Agent: make([]byte, 16), Workloads: &chanceryv1.WorkloadsState{Listed: []*chanceryv1.ReportedWorkload{{
			PodUid: "uid", Path: "/billing", Issuer: []byte{0xbb},
			Overdue: time.Now().Unix() + 3000, Expires: time.Now().Unix() + 3600,
		}}},
	}))
	return stream
}

// expect checks the states of all workloads. It returns their examples.
func (s *onePod) expect(when, want string) (examples string) {
	s.Helper()
	v := s.newPass()
	v.describe = true
	var got []string
	for _, h := range v.run(func(*delivered.Holder) bool { return true }).GetHolders() {
		for range h.GetCurrent() {
			got = append(got, "CURRENT")
		}
		for _, g := range h.GetOthers() {
			got = append(got, strings.TrimPrefix(g.GetState().String(), "WORKLOAD_STATE_"))
			for _, x := range g.GetExamples() {
				examples += x.GetText() + "; restart " + x.GetRestart()
			}
		}
	}
	if strings.Join(got, " ") != want {
		s.Errorf("%s: the workloads are %q, want %q: %s", when, got, want, examples)
	}
	return examples
}

// holders start each kind of workload that is judged, and say what to restart.
var holders = map[string]func(*onePod){
	"pod shop/web": func(s *onePod) { s.call("linkerd", webID) },
	"the ztunnel pod on node n1": func(s *onePod) {
		s.pod.Ambient = true
		s.call("istio", "spiffe://example.org/ns/istio-system/sa/ztunnel")
	},
	"the agent's pod on node n1": func(s *onePod) {
		s.report(evidence.Origin{Cluster: "k", Node: "n1", NodeAgent: true}).Close()
	},
}

func TestAPodsSVIDIsJudgedByItsAgeAndItsIssuer(t *testing.T) {
	for restart, start := range holders {
		inSite(t, func(s *onePod) {
			start(s)
			time.Sleep(49 * time.Minute)
			s.expect("after Linkerd's renewal is due", "CURRENT")
			s.state.Authorities[0].Tainted = new(time.Now())
			s.expect("with a tainted root", "INVALID")
			authorities := s.state.Authorities
			s.state.Authorities = nil
			s.expect("without its root", "INVALID")
			s.state.Authorities = authorities
			s.state.Authorities[0].Tainted = nil

			time.Sleep(2 * time.Minute)
			if restart == "pod shop/web" {
				time.Sleep(4 * time.Minute)
				s.expect("when Linkerd repeats a failed renewal", "CURRENT")
				time.Sleep(2 * time.Minute)
			}
			s.expect("when its renewal is late", "OVERDUE")
			s.started = time.Now()
			s.expect("after a restart", "OVERDUE")
			s.started = time.Now().Add(-time.Hour)
			time.Sleep(48 * time.Hour)
			s.config.Ledger.Inventory.ForgetHolders(s.newPass().isGone)
			if got := s.expect("long expired", "INVALID"); !strings.HasSuffix(got, "restart "+restart) {
				t.Errorf("the example is %q", got)
			}
		})
	}
}

func TestExpiredSVIDsThatAreNoFinding(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*onePod)
		want   string
	}{
		"gone":     {func(s *onePod) { s.pod = nil }, ""},
		"starting": {func(s *onePod) { s.pod.Pending = true }, ""},
		"revoked":  {func(s *onePod) { s.revoked = true }, ""},
		"unlisted": {func(s *onePod) { s.pod, s.unsynced = nil, true }, "UNKNOWN"},
	} {
		for restart, start := range holders {
			inSite(t, func(s *onePod) {
				start(s)
				time.Sleep(2 * time.Hour)
				c.change(s)
				s.config.Ledger.Inventory.ForgetHolders(s.newPass().isGone)
				s.expect(name+", "+restart, c.want)
			})
		}
	}
}

func TestOnlySidecarsAmongIstiosClientsAreJudged(t *testing.T) {
	inSite(t, func(s *onePod) {
		s.call("istio", webID)
		s.expect("a gateway", "UNOBSERVED")
		time.Sleep(2 * time.Hour)
		s.expect("an idle gateway", "")
		s.pod.Sidecar = true
		s.expect("a sidecar", "INVALID")
		s.pod.OnDemand = names.RenewsOnDemand(map[string]string{names.RenewsAnnotation: "false"})
		s.expect("a sidecar that has no use for mutual TLS", "")
		s.pod.OnDemand = names.RenewsOnDemand(nil)
		s.pod.Choices.TTL = "1day"
		if got := s.expect("with a mistyped annotation", "OVERDUE"); !strings.Contains(got, `svid-ttl is "1day"`) {
			t.Errorf("the example is %q", got)
		}
	})
}

func TestARenewalThatARestartDelaysIsUnknown(t *testing.T) {
	inSite(t, func(s *onePod) {
		s.call("linkerd", webID)
		time.Sleep(time.Hour*12/13 + 2*time.Second)
		s.started = time.Now()
		s.expect("at the start", "UNKNOWN")
		time.Sleep(restartTime)
		s.expect("later", "OVERDUE")
	})
}

func TestTheWorkloadsOfAMachine(t *testing.T) {
	inSite(t, func(s *onePod) {
		origin := evidence.Origin{Cluster: "machines", Node: "vm1", Machine: "vm1", MachineUID: "1"}
		stream := s.report(origin)
		time.Sleep(50*time.Minute + reportTime - time.Second)
		s.expect("a report may be on its way", "CURRENT")
		time.Sleep(time.Hour)
		s.expect("its agent hangs", "INVALID")
		stream.Close()
		s.config.Ledger.Recorder.ToAgentFrom(webID, make([]byte, 16), nil, origin,
			evidence.Leaf{Issuer: "bb", NotAfter: time.Now().Add(time.Hour)})
		s.expect("its agent renews without a stream", "UNKNOWN")
		time.Sleep(time.Hour)
		s.expect("its agent is absent", "INVALID")
		if got := fmt.Sprint(s.OfMachine("vm2").GetHolders(), len(s.OfMachine("vm1").GetHolders())); got != "[] 1" {
			t.Errorf("the surveys of two machines have %s", got)
		}
		s.revokedID = "spiffe://example.org/billing"
		s.expect("its workload's identity is revoked", "")
		s.revokedID = ""
		s.expects = false
		s.expect("it may come and go", "")
	})
}

func TestAnAgentThatIsCutOffJustAfterARenewal(t *testing.T) {
	inSite(t, func(s *onePod) {
		origin := evidence.Origin{Cluster: "machines", Node: "vm1", Machine: "vm1", MachineUID: "1"}
		stream := s.report(origin)
		time.Sleep(30 * time.Minute)
		s.config.Ledger.Recorder.ToAgentFrom(webID, make([]byte, 16), nil, origin,
			evidence.Leaf{Issuer: "bb", NotAfter: time.Now().Add(time.Hour)})
		stream.Close()
		time.Sleep(40 * time.Minute)
		s.expect("the SVID that it reported has expired", "UNKNOWN")
		time.Sleep(20 * time.Minute)
		s.expect("so has the next", "INVALID")
	})
}

func TestARemovedReplicaMayHaveRenewed(t *testing.T) {
	inSite(t, func(s *onePod) {
		service := New(Config{Workloads: s.Workloads})
		before := func() *adminv1.WorkloadSurvey { return pkitest.Must(service.SurveyWorkloads(t.Context(), nil)) }
		if d := before().GetUnrecordedBefore(); d != nil {
			t.Errorf("records are missing before %v", d)
		}
		s.logs = []document.LogState{{}, {DeclaredDead: new(time.Now().Add(-time.Minute))}}
		if d := before().GetUnrecordedBefore().AsDuration(); d != time.Minute {
			t.Errorf("records are missing before %v", d)
		}
	})
}
