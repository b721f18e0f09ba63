package distribute

import (
	"bytes"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// connect opens a Sync stream to a distributor, over gRPC.
func (s *server) connect(t *testing.T) chanceryv1.Issuance_SyncClient {
	t.Helper()
	g := grpc.NewServer(grpc.ForceServerCodecV2(hub.NewCodec()))
	g.RegisterService(&grpc.ServiceDesc{ServiceName: chanceryv1.Issuance_ServiceDesc.ServiceName, HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{{
		StreamName: "Sync", ServerStreams: true, ClientStreams: true,
		Handler: func(_ any, stream grpc.ServerStream) error {
			return s.Agents().Serve(&hub.Caller{ID: "spiffe://cluster.local/ns/foo/sa/web"}, stream)
		},
	}}}, nil)
	l := bufconn.Listen(64 << 10)
	served := make(chan error, 1)
	go func() { served <- g.Serve(l) }()
	t.Cleanup(func() {
		g.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	conn := must(grpc.NewClient("passthrough:///server", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) })))
	t.Cleanup(func() { conn.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return must(chanceryv1.NewIssuanceClient(conn).Sync(ctx))
}

// TestD6AgentsAreSentSignedBundles checks that bundles are signed with the document's bundle key, and signed again for
// each generation and whenever the key changes.
func TestD6AgentsAreSentSignedBundles(t *testing.T) {
	synctest.Test(t, testD6AgentsAreSentSignedBundles)
}

func testD6AgentsAreSentSignedBundles(t *testing.T) {
	c := newCA(t)
	a := start(c, "a")
	stream := a.connect(t)
	update := func(want string, ok func(u *chanceryv1.SyncUpdate, signed *chanceryv1.Bundle) bool) *chanceryv1.SyncUpdate {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
			u := must(stream.Recv())
			m := u.GetSignedBundle()
			b := new(chanceryv1.Bundle)
			if m == nil {
				continue
			}
			if err := (trust.SignedBundle{Bundle: m.GetBundle(), Signature: m.GetSignature(), Key: m.GetKey()}).Verify(nil); err != nil {
				t.Fatal(err)
			}
			same := proto.CloneOf(u.GetBundle())
			same.ServersEndorsed = true // set only in the signed bundle
			if err := proto.Unmarshal(m.GetBundle(), b); err != nil || !proto.Equal(b, same) {
				t.Fatalf("signed is %v beside %v, %v", b, u.GetBundle(), err)
			}
			if ok(u, b) {
				return u
			}
		}
		t.Fatalf("no update comes with %s", want)
		return nil
	}
	change := func(f func(*document.Document)) {
		t.Helper()
		if err := a.authority.Change(t.Context(), func(next *document.Document) error { f(next); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	pinned := a.authority.Document().State(td).BundleKey.Public
	update("the key that init made", func(u *chanceryv1.SyncUpdate, _ *chanceryv1.Bundle) bool {
		return bytes.Equal(u.GetSignedBundle().GetKey(), pinned) && u.GetDocumentMark().GetTainted() == 0
	})
	change(func(next *document.Document) {
		now := time.Now().UTC()
		must(next.Active(td, document.KindRoot)).Tainted = &now
	})
	tainted := a.authority.Document().Version
	change(func(next *document.Document) { next.State(td).Generation++ })
	update("another generation", func(u *chanceryv1.SyncUpdate, b *chanceryv1.Bundle) bool {
		return b.GetGeneration() == 2 && bytes.Equal(u.GetSignedBundle().GetKey(), pinned) && u.GetDocumentMark().GetTainted() == tainted
	})
	if root := must(a.Source.Bundle()).Roots()[0]; !a.Tainted(root) {
		t.Error("the root is not tainted")
	}
	change(func(next *document.Document) {
		next.State(td).BundleKey = nil
		must(document.MakeBundleKey(next, td, c.Sealer))
	})
	update("a key that was made since", func(u *chanceryv1.SyncUpdate, b *chanceryv1.Bundle) bool {
		return b.GetGeneration() == 2 && !bytes.Equal(u.GetSignedBundle().GetKey(), pinned)
	})
	time.Sleep(2 * time.Second) // the CRLs follow the changes
	synctest.Wait()
	sent := a.Agents().Published()
	time.Sleep(time.Second) // so that another update would have a later time
	for range 10 {
		a.sender.resend()
	}
	if !a.Agents().Published().Equal(sent) {
		t.Error("the same is sent again")
	}
}
