package distribute

import (
	"encoding/hex"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/test/wait"
)

// syncing serves a distributor's streams on loopback.
type syncing struct {
	chanceryv1.UnimplementedIssuanceServer
	hub *hub.Hub
}

func (s syncing) Sync(g grpc.BidiStreamingServer[chanceryv1.SyncRequest, chanceryv1.SyncUpdate]) error {
	return s.hub.Serve(&hub.Caller{ID: "spiffe://cluster.local/ns/foo/sa/web", Remote: "192.0.2.1:1", Location: "node"}, g)
}

// agent opens a stream to a server.
func agent(t *testing.T, s *server) chanceryv1.Issuance_SyncClient {
	t.Helper()
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	g := grpc.NewServer(grpc.ForceServerCodecV2(hub.NewCodec()))
	chanceryv1.RegisterIssuanceServer(g, syncing{hub: s.hub})
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := g.Serve(l); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { g.Stop(); wg.Wait() })
	conn := must(grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials())))
	t.Cleanup(func() { conn.Close() })
	return must(chanceryv1.NewIssuanceClient(conn).Sync(t.Context()))
}

// rotate puts a rotation into the document, as the leader would.
func rotate(t *testing.T, s *server, phase document.Phase, reason document.Reason) (issuer string) {
	t.Helper()
	err := s.authority.Change(t.Context(), func(d *document.Document) error {
		state := d.Domains[td.String()]
		active, err := d.Active(td, document.KindIssuer)
		if err != nil {
			return err
		}
		issuer = active.ID
		if phase == document.PhaseDistribute {
			state.Generation++
		}
		state.Rotation = &document.Rotation{
			ID: "0102030405060708", Kind: document.KindRoot, Reason: reason, Actor: "test", FromIssuer: active.ID, FromRoot: active.RootID(),
			Started: time.Now(), Since: time.Now(), Phase: phase, Version: d.Version, Generation: state.Generation,
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return issuer
}

// TestD4EvidenceIsOfTheVersionThatIsAcknowledged checks that a status record that acknowledges a document version has
// consumer evidence for that version's goal, and is updated as consumers report.
func TestD4EvidenceIsOfTheVersionThatIsAcknowledged(t *testing.T) {
	a := start(newCA(t), "a")
	record := func(what string, ok func(statusrecord.Record) bool) statusrecord.Record {
		t.Helper()
		for deadline := time.Now().Add(wait.Limit); ; time.Sleep(5 * time.Millisecond) {
			all := a.config.StatusRecords.All()
			for _, n := range all { // must be true of every record written
				if doc := a.authority.Document(); n.Acknowledged == doc.Version && !n.Evidence.Goal.Equal(doc.Domains[td.String()].Succession().Goal()) {
					t.Fatalf("version %d is acknowledged with evidence for %+v", n.Acknowledged, n.Evidence.Goal)
				}
				if ok(n) {
					return n
				}
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: %+v", what, all)
			}
		}
	}
	id := []byte("sixteen bytes ID")
	consumer := evidence.Agent("spiffe://cluster.local/ns/foo/sa/web", id)
	a.Consumers().Recorder.ToAgent("spiffe://cluster.local/ns/foo/sa/web", id, evidence.Leaf{Issuer: "aa", NotAfter: time.Now().Add(time.Hour)})
	record("the first note", func(n statusrecord.Record) bool { return n.Acknowledged > 0 })
	rotate(t, a, document.PhaseDistribute, document.ReasonRequested)
	version := a.authority.Document().Version
	generation := a.authority.Document().Domains[td.String()].Generation
	n := record("the phase is acknowledged", func(n statusrecord.Record) bool { return n.Acknowledged >= version })
	if n.Evidence.Goal.Generation != generation || len(n.Evidence.Behind) != 1 || n.Evidence.Behind[0].Consumer != consumer || n.Evidence.MaxNotAfter.Before(time.Now().Add(time.Hour)) {
		t.Errorf("acknowledged with %+v", n.Evidence)
	}
	s := agent(t, a)
	for {
		u, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if u.GetReissue() != nil {
			t.Errorf("an update has %v", u.GetReissue())
		}
		if u.GetBundle().GetGeneration() == generation {
			break // a change of the generation alone is published, too
		}
	}
	m := &chanceryv1.ConsumersState{Agent: id, Generation: generation, Until: timestamppb.New(time.Now().Add(time.Hour))}
	if err := s.Send(&chanceryv1.SyncRequest{Release: "devel", Consumers: m}); err != nil {
		t.Fatal(err)
	}
	record("the agent has it", func(n statusrecord.Record) bool {
		return n.Evidence.Goal.Generation == generation && len(n.Evidence.Behind) == 0
	})
}

// TestD6AgentsHearWhichIssuersToLeave checks that agents are told to replace an issuer's certificates only once it has
// a successor, and only if a key may be compromised.
func TestD6AgentsHearWhichIssuersToLeave(t *testing.T) {
	a := start(newCA(t), "a")
	s := agent(t, a)
	next := func() *chanceryv1.SyncUpdate {
		t.Helper()
		u, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return u
	}
	next()
	rotate(t, a, document.PhaseReissue, document.ReasonRequested)
	issuer := rotate(t, a, document.PhaseReissue, document.ReasonCompromised)
	for {
		r := next().GetReissue()
		if r == nil {
			continue
		}
		if len(r.GetIssuers()) != 1 || hex.EncodeToString(r.GetIssuers()[0]) != issuer ||
			r.GetWithin().AsDuration() != 0 {
			t.Errorf("got %v; the issuer is %s", r, issuer)
		}
		break
	}
	if err := a.authority.Change(t.Context(), func(d *document.Document) error { d.Domains[td.String()].Rotation = nil; return nil }); err != nil {
		t.Fatal(err)
	}
	for next().GetReissue() != nil {
	}
}
