package hub

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/rotate/evidence"
)

func withTable(release string, n int) *chanceryv1.SyncRequest {
	return &chanceryv1.SyncRequest{Release: release, Consumers: &chanceryv1.ConsumersState{
		Agent: fmt.Appendf(nil, "%016d", n), Generation: 9, Until: timestamppb.New(time.Now().Add(time.Hour)),
	}}
}

func unsupportedText(h *Hub) string { return strings.Join(h.Refusals.Names(), "; ") }

func TestAnAgentThatIsTooOldIsRefused(t *testing.T) {
	numbered := withTable("devel", 1)
	numbered.Protocol = syncwire.OldestProtocol - 1
	for name, request := range map[string]*chanceryv1.SyncRequest{
		"no release": withTable("", 1), "0.8.0": withTable("0.8.0", 1), "a low number": numbered,
	} {
		t.Run(name, func(t *testing.T) { expectUnsupported(t, request) })
	}
}

func expectUnsupported(t *testing.T, request *chanceryv1.SyncRequest) {
	h, dial := start(t)
	publish(t, h, crl("a"))
	s := dial("spiffe://td/web")
	request.Acknowledged = recv(t, s).GetVersion()
	if err := s.Send(request); err != nil {
		t.Fatal(err)
	}
	_, err := s.Recv()
	st := status.Convert(err)
	if st.Code() != codes.FailedPrecondition || !strings.Contains(st.Message(), "upgrade the agent to 0.9.0 or later") {
		t.Fatal(err)
	}
	if d := st.Details(); len(d) != 1 || d[0].(*errdetails.ErrorInfo).GetReason() != "AGENT_UNSUPPORTED" {
		t.Errorf("the details are %v", d) // a retry hint would delay the agent beyond unsupportedTime
	}
	agents, acknowledged := h.Counts()
	if _, consumers := h.Ledger().Goal(); agents+acknowledged+consumers != 0 {
		t.Errorf("it counts as %d agents, %d acknowledgments and %d consumers", agents, acknowledged, consumers)
	}
	if got := unsupportedText(h); got != "agent spiffe://td/web at 192.0.2.1:1" {
		t.Errorf("the finding is %q", got)
	}
}

func TestEveryOtherAgentIsAdmitted(t *testing.T) {
	h, dial := start(t)
	agents := []*chanceryv1.SyncRequest{
		{Release: "0.9.0"}, {Release: "devel"}, {Release: "\x1b"},
		{Protocol: syncwire.Protocol}, {Protocol: syncwire.Protocol + 1, Release: "0.8.0"},
	}
	for _, request := range agents {
		send(t, dial("a"), request)
	}
	until(t, "all are listed", func() bool { return len(h.Agents()) == len(agents) })
	if got := unsupportedText(h); got != "" {
		t.Error(got)
	}
}

func TestARefusedAgentIsNamedWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{})
		s := &stream{id: "a", quotaKey: "a here", origin: evidence.Origin{Cluster: "east", Node: "n1", NodeAgent: true}}
		try := func(s *stream, m *chanceryv1.SyncRequest) {
			t.Helper()
			if err := h.Refusals.admit(s, m); (err == nil) != (m.GetRelease() != "") {
				t.Fatalf("release %q: %v", m.GetRelease(), err)
			}
		}
		expect := func(when string, want int) {
			t.Helper()
			if got := unsupportedText(h); strings.Count(got, "agent of node east/n1") != want {
				t.Errorf("%s: %q", when, got)
			}
		}
		for range 3 {
			try(s, withTable("", 1))
			time.Sleep(90*time.Second + 20*time.Second) // the longest backoff, and a slow connection
			expect("between its attempts", 1)
		}
		try(s, withTable("devel", 2))
		try(&stream{id: "b"}, withTable("devel", 1))
		expect("after its neighbours have connected", 1)
		time.Sleep(10 * time.Second)
		expect("after it has stopped", 0)

		try(s, withTable("", 1))
		try(&stream{id: "a", quotaKey: "a in a new pod"}, withTable("0.9.0", 1))
		expect("after an upgrade that keeps its table", 0)
		try(s, new(chanceryv1.SyncRequest))
		expect("without a table", 1)
		try(s, &chanceryv1.SyncRequest{Release: "0.9.0"})
		expect("after an upgrade at its location", 0)
	})
}

func TestRefusedAgentsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{})
		s := &stream{id: strings.Repeat("a", 2000)}
		for n := range maxUnsupported + 1 {
			if h.Refusals.admit(s, withTable("", n)) == nil {
				t.Fatal("admitted")
			}
		}
		if n := len(h.Refusals.named); n != maxUnsupported || len(h.Refusals.Names()[0]) > 1000 {
			t.Errorf("%d agents are named, each in %d bytes", n, len(h.Refusals.Names()[0]))
		}
		for n := range maxUnsupported {
			if err := h.Refusals.admit(s, withTable("devel", n)); err != nil {
				t.Fatal(err)
			}
		}
		if got := unsupportedText(h); !strings.Contains(got, "too many to name") {
			t.Errorf("with one left that did not fit: %q", got)
		}
		time.Sleep(unsupportedTime)
		if got := unsupportedText(h); got != "" {
			t.Errorf("after it has stopped: %q", got)
		}
	})
}
