package broker

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func uid(n int) string { return fmt.Sprintf("00000000-0000-0000-0000-%012d", n) }

func TestSecurityHeaderIsRequired(t *testing.T) {
	w := newEndpoint(t)
	ref, _ := w.pod(uid(1), "/web")
	for _, md := range []metadata.MD{
		nil, metadata.Pairs(SecurityHeader, "True"), metadata.Pairs("workload.spiffe.io", "true"),
	} {
		calls := open(metadata.NewOutgoingContext(t.Context(), md), w.api, ref)
		w.expect(fmt.Sprint(md), calls, codes.InvalidArgument, ReasonNoHeader)
	}
	w.expect("with the header", open(w.ctx, w.api, ref), codes.OK, "")
}

func TestMutualTLSIsRequired(t *testing.T) {
	w := newEndpoint(t)
	ref, _ := w.pod(uid(1), "/web")
	spire := pkitest.New(t, "spire", nil)
	following := *w.own
	following.Bundle = must(w.bundle.WithFollowed([]*x509.Certificate{spire.Cert}))
	w.mu.Lock()
	w.own = &following
	w.mu.Unlock()
	plaintext := must(grpc.NewClient("unix://"+w.socket, grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer plaintext.Close()
	for name, conn := range map[string]*grpc.ClientConn{
		"plaintext": plaintext, "no certificate": w.dial(nil), "a followed root": w.dial(issue(spire, "/proxy")),
		"an unknown root": w.dial(issue(pkitest.New(t, "other", nil), "/proxy")),
	} {
		w.expect(name, open(w.ctx, brokerpb.NewAPIClient(conn), ref), codes.Unavailable, "")
	}
	old := w.dial(issue(w.ca, "/proxy"),
		func(c *tls.Config) {
			c.MinVersion = tls.VersionTLS12
			c.MaxVersion = tls.VersionTLS12
		})
	w.expect("TLS 1.2", open(w.ctx, brokerpb.NewAPIClient(old), ref), codes.OK, "")
}

func TestOnlyListedBrokersOfThisHostAreAdmitted(t *testing.T) {
	w := newEndpoint(t)
	ref, _ := w.pod(uid(1), "/web")
	w.self.set(w.view("/proxy", "/web"))
	as := func(path string) []func() error {
		return open(w.ctx, brokerpb.NewAPIClient(w.dial(issue(w.ca, path))), ref)
	}
	w.expect("an identity that is not listed", as("/web"), codes.PermissionDenied, ReasonNotListed)
	w.expect("another host's broker", as("/elsewhere"), codes.PermissionDenied, ReasonNotAttested)
	w.expect("a broker", as("/proxy"), codes.OK, "")
	w.expect("on its first connection", open(w.ctx, w.api, ref), codes.OK, "")
	w.mu.Lock()
	w.own = nil
	w.mu.Unlock()
	w.expect("an agent without an SVID", open(w.ctx, w.api, ref), codes.Unavailable, ReasonNotReady)
}

// revoking returns a view of the broker in which a certificate is revoked.
func (w *endpoint) revoking(v *sds.View, leaf *x509.Certificate) *sds.View {
	crl := must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), NextUpdate: time.Now().Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{
			{SerialNumber: leaf.SerialNumber, RevocationTime: time.Now()},
		},
	}, w.ca.Cert, w.ca.Key))
	v.Identities[0].Bundle = w.bundle.WithCRLs(must(trust.NewCRLs(w.bundle, [][]byte{crl}, nil, time.Now())))
	return v
}

func TestStreamsEndWithTheBrokersAccess(t *testing.T) {
	for name, c := range map[string]struct {
		next   func(w *endpoint, presented *x509.Certificate) *sds.View
		code   codes.Code
		reason string
	}{
		"withdrawn": {func(*endpoint, *x509.Certificate) *sds.View { return &sds.View{Withdrawn: "gone"} },
			codes.PermissionDenied, ReasonNotAttested},
		"its SVID is pending": {func(w *endpoint, _ *x509.Certificate) *sds.View { return w.view() },
			codes.Unavailable, ReasonNotReady},
		"its identity is revoked": {func(w *endpoint, _ *x509.Certificate) *sds.View {
			v := w.view("/proxy")
			return w.revoking(v, v.Identities[0].Leaf())
		}, codes.PermissionDenied, ReasonRevoked},
		"its former certificate is revoked": {func(w *endpoint, presented *x509.Certificate) *sds.View {
			return w.revoking(w.view("/proxy"), presented)
		}, codes.Unauthenticated, ReasonUnauthenticated},
	} {
		t.Run(name, func(t *testing.T) {
			w := newEndpoint(t)
			ref, web := w.pod(uid(1), "/web")
			calls := open(w.ctx, w.api, ref)
			w.expect("at first", calls, codes.OK, "")
			w.self.set(c.next(w, w.self.view.Identities[0].Leaf()))
			web.set(w.view("/web")) // must not be sent
			w.expect(name, calls, c.code, c.reason)
		})
	}
}

func TestRefusalsAreLoggedAndCounted(t *testing.T) {
	w := newEndpoint(t)
	ref, _ := w.pod(uid(1), "/web")
	agent, _ := w.pod(uid(2), "/agent")
	fetch := func(ctx context.Context, api brokerpb.APIClient, ref *brokerpb.WorkloadReference, audience ...string) {
		q := &brokerpb.FetchJWTSVIDRequest{Reference: ref, Audience: audience}
		if _, err := api.FetchJWTSVID(ctx, q); err == nil {
			t.Error("a call was not refused")
		}
	}
	fetch(t.Context(), w.api, ref, "a")
	fetch(w.ctx, brokerpb.NewAPIClient(w.dial(nil)), ref, "a")
	fetch(w.ctx, brokerpb.NewAPIClient(w.dial(issue(w.ca, "/web"))), ref, "a")
	fetch(w.ctx, brokerpb.NewAPIClient(w.dial(issue(w.ca, "/elsewhere"))), ref, "a")
	fetch(w.ctx, w.api, nil, "a")
	fetch(w.ctx, w.api, byPID(1<<30), "a")
	fetch(w.ctx, w.api, agent, "a")
	fetch(w.ctx, w.api, ref)
	for _, reason := range []string{
		ReasonNoHeader, ReasonUnauthenticated, ReasonNotListed, ReasonNotAttested, ReasonInvalidReference,
		ReasonNotFound, ReasonNotEntitled, ReasonInvalidRequest,
	} {
		process.Eventually(t, process.Timeout, reason+" is recorded", func() error {
			log := string(must(os.ReadFile(w.logFile)))
			n := testutil.ToFloat64(w.server.refusals.WithLabelValues(reason))
			if n == 0 || !strings.Contains(log, fmt.Sprintf("pid=%d reason=%s ", os.Getpid(), reason)) {
				return fmt.Errorf("counted %v, and logged:\n%s", n, log)
			}
			return nil
		})
	}
}

func TestOnlyTheStandardServiceIsServed(t *testing.T) {
	w := newEndpoint(t)
	stream := must(reflectionv1.NewServerReflectionClient(w.dial(issue(w.ca, "/proxy"))).ServerReflectionInfo(w.ctx))
	stream.Send(&reflectionv1.ServerReflectionRequest{
		MessageRequest: new(reflectionv1.ServerReflectionRequest_ListServices),
	})
	var names []string
	for _, s := range must(stream.Recv()).GetListServicesResponse().GetService() {
		if !strings.HasPrefix(s.GetName(), "grpc.reflection.") {
			names = append(names, s.GetName())
		}
	}
	if !slices.Equal(names, []string{"spiffe.broker.API"}) {
		t.Errorf("services: %q", names)
	}
}

func TestInvalidReferences(t *testing.T) {
	w := newEndpoint(t)
	w.pod(uid(1), "/web")
	type object = brokerpb.KubernetesObjectReference
	type key = brokerpb.KubernetesObjectKey
	type kind = brokerpb.KubernetesObjectType
	malformed := byPID(1)
	malformed.Reference.Value = []byte{0xff}
	for name, ref := range map[string]*brokerpb.WorkloadReference{
		"none": nil, "empty": {}, "malformed": malformed, "PID 0": byPID(0), "a negative PID": byPID(-1),
		"an unknown type":      {Reference: &anypb.Any{TypeUrl: "type.googleapis.com/example.Reference"}},
		"no object type":       reference(&object{Uid: uid(1)}),
		"no group":             reference(&object{Type: &kind{Plural: "pods"}, Uid: uid(1)}),
		"another kind":         reference(&object{Type: &kind{Plural: "deployments", Group: "apps"}, Uid: uid(1)}),
		"neither key nor UID":  reference(&object{Type: pods}),
		"no namespace":         reference(&object{Type: pods, Key: &key{Name: "web"}, Uid: uid(1)}),
		"no name":              reference(&object{Type: pods, Key: &key{Namespace: "a"}, Uid: uid(1)}),
		"a UID of other shape": reference(&object{Type: pods, Uid: "web"}),
	} {
		w.expect(name, open(w.ctx, w.api, ref), codes.InvalidArgument, ReasonInvalidReference)
	}
}

func TestWorkloadMustExistAndBeEntitled(t *testing.T) {
	w := newEndpoint(t)
	unregistered, _ := w.process()
	agent, _ := w.process("/agent")
	unknown := reference(&brokerpb.KubernetesObjectReference{Type: pods, Uid: uid(9)})
	w.expect("no such pod", open(w.ctx, w.api, unknown), codes.NotFound, ReasonNotFound)
	w.expect("no such process", open(w.ctx, w.api, byPID(1<<30)), codes.NotFound, ReasonNotFound)
	for _, task := range must(os.ReadDir("/proc/self/task")) {
		var id int
		if fmt.Sscan(task.Name(), &id); id != os.Getpid() {
			w.expect("a thread", open(w.ctx, w.api, byPID(id)), codes.NotFound, ReasonNotFound)
			break
		}
	}
	w.expect("no identity", open(w.ctx, w.api, byPID(unregistered.Pid)), codes.PermissionDenied, ReasonNotEntitled)
	w.expect("the agent's identity", open(w.ctx, w.api, byPID(agent.Pid)), codes.PermissionDenied, ReasonNotEntitled)
	root, _ := w.process("/web", "/agent")
	if got := must(w.svids(byPID(root.Pid)).Recv()).GetSvids(); len(got) != 1 ||
		got[0].GetSpiffeId() != idOf("/web").String() {
		t.Errorf("%d SVIDs for a process that also has the agent's identity", len(got))
	}
}

func TestPIDsOfAnotherNamespaceAreRefused(t *testing.T) {
	w := newEndpoint(t)
	cmd := exec.Command("sleep", "600")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	if err := cmd.Start(); errors.Is(err, syscall.EPERM) {
		testenv.Missing(t, "creating a PID namespace needs root")
	} else if err != nil {
		t.Fatal(err)
	}
	defer func() { cmd.Process.Kill(); cmd.Wait() }()
	contained := &caller{peer: must(socket.PeerOfProcess(int32(cmd.Process.Pid)))}
	_, err := New(Config{Host: w}).resolve(t.Context(), contained, byPID(os.Getpid()))
	w.expect("from a container", []func() error{func() error { return err }},
		codes.InvalidArgument, ReasonInvalidReference)
}

func TestEachX509ResponseHasTheFullStateOfItsWorkload(t *testing.T) {
	w := newEndpoint(t)
	p, web := w.process("/web", "/admin", "/batch")
	other, _ := w.pod(uid(1), "/db")
	partner := must(trust.NewBundle(must(trust.ParseDomain("partner.example")), 1,
		[]*x509.Certificate{pkitest.New(t, "partner", nil).Cert}))
	web.view.Hints = []string{"a", "b", "a"}
	web.view.Bundles = append(web.view.Bundles, partner)
	stream := w.svids(byPID(p.Pid))
	bundles := must(w.api.SubscribeToX509Bundles(w.ctx,
		&brokerpb.SubscribeToX509BundlesRequest{Reference: byPID(p.Pid)}))
	expect := func(stream brokerpb.API_SubscribeToX509SVIDClient, federated int, want ...string) {
		t.Helper()
		response := must(stream.Recv())
		var got []string
		for _, svid := range response.GetSvids() {
			leaf := must(x509.ParseCertificates(svid.GetX509Svid()))[0]
			key := must(x509.ParsePKCS8PrivateKey(svid.GetX509SvidKey())).(crypto.Signer)
			if leaf.URIs[0].String() != svid.GetSpiffeId() || !trust.SameKey(leaf.PublicKey, key.Public()) ||
				!bytes.Equal(svid.GetBundle(), w.bundle.DER()) {
				t.Errorf("the fields of %s do not fit together", svid.GetSpiffeId())
			}
			got = append(got, leaf.URIs[0].Path+"="+svid.GetHint())
		}
		if !slices.Equal(got, want) || len(response.GetFederatedBundles()) != federated {
			t.Errorf("got %q and %d federated bundles, want %q", got, len(response.GetFederatedBundles()), want)
		}
	}
	expect(stream, 1, "/web=a", "/admin=b", "/batch=")
	expect(w.svids(other), 0, "/db=")
	if got := must(bundles.Recv()).GetBundles(); !bytes.Equal(got[domain.URI()], w.bundle.DER()) ||
		!bytes.Equal(got["spiffe://partner.example"], partner.DER()) {
		t.Errorf("%d bundles", len(got))
	}

	redacted := w.view("/web", "/batch")
	redacted.Bundles[0] = w.revoking(w.view("/gone"), w.own.Leaf()).Identities[0].Bundle
	web.set(redacted)
	expect(stream, 0, "/web=", "/batch=")
	if got := must(bundles.Recv()); len(got.GetBundles()) != 1 || len(got.GetCrl()) != 1 {
		t.Errorf("%d bundles and %d CRLs", len(got.GetBundles()), len(got.GetCrl()))
	}
}

func TestJWTProfile(t *testing.T) {
	w := newEndpoint(t)
	ref, web := w.pod(uid(1), "/web", "/admin", "/batch")
	web.view.Hints = []string{"a", "b", "a"}
	fetch := func(id string, audiences ...string) (got []string, _ error) {
		response, err := w.api.FetchJWTSVID(w.ctx,
			&brokerpb.FetchJWTSVIDRequest{Reference: ref, Audience: audiences, SpiffeId: id})
		for _, svid := range response.GetSvids() {
			got = append(got,
				strings.ReplaceAll(svid.GetSpiffeId()+" "+svid.GetSvid()+" "+svid.GetHint(), domain.URI(), ""))
		}
		return got, err
	}
	if got := must(fetch("", "x", "y")); !slices.Equal(got,
		[]string{"/web /web x,y a", "/admin /admin x,y b", "/batch /batch x,y "}) {
		t.Errorf("all identities: %q", got)
	}
	if got := must(fetch(idOf("/admin").String(), "x")); !slices.Equal(got, []string{"/admin /admin x b"}) {
		t.Errorf("one identity: %q", got)
	}
	w.expect("no audience", []func() error{func() error { _, err := fetch(""); return err }},
		codes.InvalidArgument, ReasonInvalidRequest)
	w.expect("the broker's own identity", []func() error{func() error {
		_, err := fetch(idOf("/proxy").String(), "x")
		return err
	}}, codes.PermissionDenied, ReasonNotEntitled)
	stream := must(w.api.SubscribeToJWTBundles(w.ctx, &brokerpb.SubscribeToJWTBundlesRequest{Reference: ref}))
	if got := must(stream.Recv()).GetBundles(); len(got) != 1 || string(got[domain.URI()]) != keySet {
		t.Errorf("JWT bundles: %q", got)
	}
}

func TestStreamsEndWithTheirWorkloadOnly(t *testing.T) {
	w := newEndpoint(t)
	p, exiting := w.process("/a")
	deletedRef, deleted := w.pod(uid(1), "/b")
	withdrawnRef, withdrawn := w.pod(uid(2), "/c")
	stayingRef, staying := w.pod(uid(3), "/d")
	var calls [][]func() error
	for _, ref := range []*brokerpb.WorkloadReference{byPID(p.Pid), deletedRef, withdrawnRef, stayingRef} {
		calls = append(calls, open(w.ctx, w.api, ref))
		w.expect("at first", calls[len(calls)-1], codes.OK, "")
	}
	peer := must(socket.PeerOfProcess(int32(p.Pid)))
	p.Kill() // it stays a zombie
	process.Eventually(t, process.Timeout, "the process exits", func() error {
		if peer.Running() {
			return errors.New("it runs")
		}
		return nil
	})
	close(deleted.gone)
	exiting.set(w.view("/a")) // neither must be sent
	deleted.set(w.view("/b"))
	withdrawn.set(&sds.View{Withdrawn: "identity_withdrawn"})
	w.expect("an exited process", calls[0], codes.NotFound, ReasonNotFound)
	w.expect("a deleted pod", calls[1], codes.NotFound, ReasonNotFound)
	w.expect("a withdrawn identity", calls[2], codes.PermissionDenied, ReasonNotEntitled)
	staying.set(w.view("/d"))
	w.expect("another workload", calls[3][:1], codes.OK, "")
	if left := w.table.Consumers(""); len(left) != 0 {
		t.Errorf("the exited process still counts: %+v", left)
	}
}

// A consumer has at most 64 SVIDs, and a node more pods.
func TestEvidenceCoversEachWorkloadOfABroker(t *testing.T) {
	w := newEndpoint(t)
	ctx, disconnect := context.WithCancel(w.ctx)
	defer disconnect()
	var streams []brokerpb.API_SubscribeToX509SVIDClient
	for n := range 70 {
		ref, _ := w.pod(uid(n), fmt.Sprint("/app", n))
		streams = append(streams,
			must(w.api.SubscribeToX509SVID(ctx, &brokerpb.SubscribeToX509SVIDRequest{Reference: ref})))
	}
	for _, stream := range streams {
		must(stream.Recv())
	}
	disconnect()
	process.Eventually(t, process.Timeout, "the streams close", func() error {
		if n := len(w.table.DisconnectedPods()); n != 70 {
			return fmt.Errorf("%d have", n)
		}
		return nil
	})
	rows := w.table.Consumers(uid(7))
	if want := fmt.Sprint("pod shop/app7, broker pid ", os.Getpid()); len(rows) != 1 || rows[0].Name != want ||
		len(rows[0].SVIDs) != 1 || rows[0].Generation != 1 || w.table.State(1).Consumers != 70 {
		t.Errorf("%d consumers; of one pod: %+v", w.table.State(1).Consumers, rows)
	}
}

func TestBounds(t *testing.T) {
	w := newEndpoint(t)
	ref, _ := w.pod(uid(1), "/web")
	large := &brokerpb.WorkloadReference{Reference: &anypb.Any{Value: make([]byte, maxJWTMessage)}}
	w.expect("a large request", open(w.ctx, w.api, large), codes.ResourceExhausted, "")
	stranger := brokerpb.NewAPIClient(w.dial(issue(w.ca, "/web")))
	w.expect("is not read for a stranger", open(w.ctx, stranger, large), codes.PermissionDenied, ReasonNotListed)
	q := &brokerpb.SubscribeToJWTBundlesRequest{Reference: ref}
	for n := 0; ; n++ {
		err := receiver(w.api.SubscribeToJWTBundles(w.ctx, q))()
		if err == nil && n < maxCalls {
			continue
		}
		if status.Code(err) != codes.ResourceExhausted || n < maxCalls-8 { // the calls above may still be ending
			t.Errorf("stream %d: %v", n, err)
		}
		return
	}
}
