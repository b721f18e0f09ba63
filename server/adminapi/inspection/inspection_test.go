package inspection

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// podList is a watch with fixed pods. The e2e tests use a real API server.
type podList []podauth.PodRef

func (l podList) Pods() []podauth.PodRef { return slices.Clone(l) }

func (l podList) PodByHash(hash []byte) (podauth.PodRef, bool) {
	for _, p := range l {
		if string(p.Hash[:]) == string(hash) {
			return p, true
		}
	}
	return podauth.PodRef{}, false
}

func (l podList) Running(hash []byte, _, _ string) (running, known bool) {
	_, running = l.PodByHash(hash)
	return running, len(hash) > 0
}

func (podList) InspectPod(context.Context, string, string) podauth.PodState {
	return podauth.PodState{}
}

// newService watches the pods foo/web-N, whose UID is N. All but the first are on node n1.
func newService(pods int) *Service {
	s := New(Config{Agents: hub.New(hub.Config{}), Revocations: new(csrtest.Distributor), Refusals: new(Refusals)})
	var list podList
	for i := range pods {
		list = append(list, podauth.PodRef{
			Namespace: "foo", Name: fmt.Sprint("web-", i), Node: fmt.Sprint("n", min(i, 1)), Hash: [16]byte(hashOf(i)),
		})
	}
	s.clusters["east"] = list
	return s
}

func hashOf(pod int) []byte { return csr.PodHash("east", fmt.Sprint(pod)) }

func callerOf(t *testing.T, account string) csr.Caller {
	id, err := trust.ParseID("spiffe://example.org/ns/foo/sa/" + account)
	if err != nil {
		t.Fatal(err)
	}
	return csr.Caller{ID: id, Cluster: "east", Node: "n1"}
}

func refusalsOf(t *testing.T, s *Service) []*adminv1.RecentRefusal {
	resp, err := s.ListRefusals(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp.GetRefusals()
}

func TestFloodsDoNotPushOutOtherRefusals(t *testing.T) {
	s := newService(0)
	denial := &csr.Denial{Reason: csr.ReasonRevoked, Detail: strings.Repeat("\xff long", 1000)}
	for range 3 {
		s.Refused(csr.RefusedRequest{Caller: callerOf(t, "web"), Remote: "10.0.0.1:1", Denial: denial})
	}
	for i := range 2 * maxAuthenticated {
		s.Refused(csr.RefusedRequest{Remote: fmt.Sprintf("10.1.%d.%d:1", i/256, i%256), Denial: denial})
		s.Refused(csr.RefusedRequest{
			Caller: callerOf(t, "noisy"), Requested: fmt.Sprint("spiffe://example.org/", i), Denial: denial,
		})
	}
	all := refusalsOf(t, s)
	if want := 1 + maxAnonymous + maxPerCaller + 1; len(all) != want {
		t.Errorf("%d rows; want %d", len(all), want)
	}
	oldest := all[len(all)-1]
	if oldest.GetCaller() != "spiffe://example.org/ns/foo/sa/web" || oldest.GetCount() != 3 ||
		len(oldest.GetDetail()) > maxDetail+3 {
		t.Errorf("oldest row: %v", oldest)
	}
}

func TestRefusalsNameOnlyWhatTheCallerMayName(t *testing.T) {
	denial := &csr.Denial{Reason: csr.ReasonRevoked}
	agent := callerOf(t, "agent")
	const id = "spiffe://example.org/ns/foo/sa/web"
	for name, c := range map[string]struct {
		request        csr.RefusedRequest
		pod, requested string
	}{
		"pod of its node": {csr.RefusedRequest{Caller: agent, PodHash: hashOf(1), Requested: id}, "foo/web-1", id},
		"pod elsewhere":   {csr.RefusedRequest{Caller: agent, PodHash: hashOf(0), Requested: id}, "", id},
		"token as name":   {csr.RefusedRequest{Caller: agent, Requested: "eyJhbGciOi.secret.sig"}, "", ""},
		"unauthenticated": {csr.RefusedRequest{PodHash: hashOf(1), Requested: id}, "", ""},
	} {
		s := newService(2)
		c.request.Denial = denial
		s.Refused(c.request)
		if got := refusalsOf(t, s)[0]; got.GetPod() != c.pod || got.GetRequested() != c.requested {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func issueToClient(s *Service, pod int, serial string, lifetime time.Duration) {
	id := fmt.Sprint("spiffe://example.org/ns/foo/sa/web-", pod)
	s.config.Agents.Ledger().Recorder.ToClient(evidence.Client{
		Cluster: "east", Pod: hashOf(pod), Identity: id, Caller: id, Location: "east/n1", API: hub.Istio, Renews: true,
	}, evidence.Leaf{Issuer: "0a0b", Serial: serial, Generation: 1, NotAfter: time.Now().Add(lifetime)})
}

func TestListIdentitiesHasTheLastCertificateOfEachClient(t *testing.T) {
	s := newService(3)
	issueToClient(s, 1, "01", time.Hour)
	issueToClient(s, 1, "02", time.Hour)
	issueToClient(s, 2, "03", -time.Second)
	resp, err := s.ListIdentities(t.Context(), nil)
	if err != nil || len(resp.GetIdentities()) != 1 {
		t.Fatal(resp, err)
	}
	x := resp.GetIdentities()[0]
	got := fmt.Sprintf("%s %s %s %x %x", x.Pod, x.Node, x.Via, x.Serial, x.Issuer)
	if got != "foo/web-1 n1 istio 02 0a0b" {
		t.Error(got)
	}
}

func TestListsAreSearchedAndPaged(t *testing.T) {
	s := newService(30)
	for i := range 30 {
		issueToClient(s, i, fmt.Sprintf("%04x", i), time.Hour)
		s.Refused(csr.RefusedRequest{Remote: fmt.Sprintf("10.0.0.%d:1", i), Denial: new(csr.Denial)})
	}
	query := &adminv1.IdentityQuery{Search: "FOO/WEB-1", Limit: 2}
	resp, err := s.ListIdentities(t.Context(), &adminv1.ListIdentitiesRequest{Query: query})
	if rows, c := resp.GetIdentities(), resp.GetCounts(); err != nil || len(rows) != 2 || rows[0].Pod != "foo/web-1" ||
		rows[1].Pod != "foo/web-10" || c.GetInUse() != 30 || c.GetMatching() != 11 {
		t.Error(resp, err)
	}
	refusals, err := s.ListRefusals(t.Context(), &adminv1.ListRefusalsRequest{Search: "10.0.0.2", Limit: 3})
	if rows := refusals.GetRefusals(); err != nil || len(rows) != 3 || rows[0].Remote != "10.0.0.29:1" ||
		refusals.GetOmitted() != 8 {
		t.Error(refusals, err)
	}
	for _, invalid := range []*adminv1.IdentityQuery{
		{Search: strings.Repeat("a ", 513)}, {Limit: 1001}, {ExpiryBounds: []int64{2, 1}}, {ExpiryBounds: make([]int64, 1001)},
	} {
		_, err := s.ListIdentities(t.Context(), &adminv1.ListIdentitiesRequest{Query: invalid})
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("query %.80v: %v", invalid, err)
		}
	}
}

func BenchmarkListIdentities(b *testing.B) {
	const n = 10_000
	s := newService(n)
	for i := range n {
		issueToClient(s, i, fmt.Sprintf("%032x", i+1), time.Hour)
	}
	for b.Loop() {
		if resp, err := s.ListIdentities(b.Context(), nil); err != nil || len(resp.GetIdentities()) != n {
			b.Fatal(len(resp.GetIdentities()), err)
		}
	}
}

func TestZtunnelIsAClientOnlyOfThePodsThatItServes(t *testing.T) {
	s := newService(0)
	const ztunnel = "spiffe://example.org/ns/istio-system/sa/ztunnel"
	w := &subject{cluster: "east", node: "n1", hash: string(hashOf(1)), id: callerOf(t, "web").ID}
	s.config.Agents.Ledger().Recorder.ToClient(evidence.Client{
		Cluster: "east", Pod: hashOf(2), Identity: w.id.String(), Caller: ztunnel, Location: "east/n1", API: hub.Istio,
	}, evidence.Leaf{Issuer: "0a0b", Serial: "01", Generation: 1, NotAfter: time.Now().Add(time.Hour)})
	for account, want := range map[string]int{"istio-system/ztunnel": 1, "chancery/agent": 0} {
		w.nodeAgents = []string{account}
		if got := s.clientsOf(w); len(got) != want {
			t.Errorf("a pod that %s may serve has the clients %v", account, got)
		}
	}
}
