package broker

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"math/big"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	brokerpb "github.com/spiffe/go-spiffe/v2/exp/proto/spiffe/broker"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

var domain = must(trust.ParseDomain("example.org"))

func idOf(path string) trust.ID { return must(trust.ParseID(domain.URI() + path)) }

// endpoint is an endpoint on a real socket. The test's process is the broker, and its children are the workloads.
type endpoint struct {
	*testing.T
	ca     *pkitest.CA
	bundle *trust.Bundle
	socket string
	table  *consumers.Table
	self   *fake // the broker
	api    brokerpb.APIClient
	ctx    context.Context // with the security header

	server  *Server
	logFile string

	mu        sync.Mutex
	own       *trust.Identity
	processes map[int32]*fake
	pods      map[string]*fake // by UID
}

// fake is a workload whose view the test sets.
type fake struct {
	gone    chan struct{}
	changed notify.Signal

	mu   sync.Mutex
	view *sds.View
}

func (f *fake) current() (*sds.View, <-chan struct{}) {
	changed := f.changed.Next()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.view, changed
}

func (f *fake) set(v *sds.View) {
	f.mu.Lock()
	f.view = v
	f.mu.Unlock()
	f.changed.Notify()
}

func (w *endpoint) Own() *trust.Identity {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.own
}

func (w *endpoint) Process(_ context.Context, p socket.Peer) (*Workload, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if f := w.processes[p.PID]; f != nil && int(p.UID) == os.Geteuid() {
		return &Workload{Views: f.current}, nil
	}
	return nil, &sds.Refused{Reason: "not_registered"}
}

func (w *endpoint) Pod(_ context.Context, _, _, uid string) (*Workload, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if f := w.pods[uid]; f != nil {
		return &Workload{Views: f.current, PodUID: uid, Gone: f.gone}, nil
	}
	return nil, refuse(ReasonNotFound, "no such pod")
}

// tokens signs nothing: a token is its subject and its audiences.
type tokens struct{}

const keySet = `{"keys":[{"use":"jwt-svid"}]}`

func (tokens) Token(_ context.Context, id *trust.Identity, audiences []string) (trust.ID, string, error) {
	return id.ID, id.ID.String() + " " + strings.Join(audiences, ","), nil
}
func (tokens) Domain() trust.Domain { return domain }
func (tokens) Bundles(context.Context) (map[trust.Domain][]byte, <-chan struct{}) {
	return map[trust.Domain][]byte{domain: []byte(keySet)}, nil
}
func (tokens) Validate(context.Context, string, string) (trust.ID, map[string]any, error) {
	panic("the Broker API validates no tokens")
}

func issue(by *pkitest.CA, path string) *trust.Identity {
	key := pkitest.NewKey()
	der := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: must(rand.Int(rand.Reader, big.NewInt(1<<62))), NotAfter: time.Now().Add(time.Hour),
		URIs: []*url.URL{idOf(path).URL()},
	}, by.Cert, key.Public(), by.Key))
	bundle := must(trust.NewBundle(domain, 1, []*x509.Certificate{by.Cert}))
	return must(trust.NewIdentity(idOf(path), must(x509.ParseCertificates(der)), key, bundle, time.Now()))
}

func (w *endpoint) view(paths ...string) *sds.View {
	v := &sds.View{Bundles: []*trust.Bundle{w.bundle}, JWTKeys: tokens{}}
	for _, path := range paths {
		v.Identities = append(v.Identities, issue(w.ca, path))
		v.JWT = append(v.JWT, tokens{})
	}
	return v
}

func newEndpoint(t *testing.T) *endpoint {
	t.Parallel()
	dir := must(os.MkdirTemp("", "broker")) // short enough for a socket
	t.Cleanup(func() { os.RemoveAll(dir) })
	w := &endpoint{T: t, ca: pkitest.New(t, "root", nil), socket: filepath.Join(dir, "s"), pods: map[string]*fake{}}
	w.own = issue(w.ca, "/agent")
	w.bundle = w.own.Bundle
	w.self = &fake{view: w.view("/proxy")}
	w.processes = map[int32]*fake{int32(os.Getpid()): w.self}
	w.table = must(consumers.Open(consumers.Config{File: filepath.Join(dir, "consumers")}))
	w.logFile = filepath.Join(dir, "log")
	log := must(os.Create(w.logFile))
	t.Cleanup(func() { log.Close() })
	server := New(Config{
		IDs: []trust.ID{idOf("/proxy"), idOf("/elsewhere")}, Host: w, Consumers: w.table,
		Logger: slog.New(slog.NewTextHandler(log, nil)),
		Workloads: must(sds.NewServer(sds.Config{
			Attest:    func(context.Context, socket.Peer) (sds.Source, error) { panic("the broker has no socket there") },
			Consumers: w.table,
		})),
	})
	w.server = server
	l := must(socket.Listen(w.socket))
	var running sync.WaitGroup
	running.Go(func() {
		if err := server.Run(t.Context(), l); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { running.Wait(); w.table.Close() })
	w.api = brokerpb.NewAPIClient(w.dial(w.self.view.Identities[0]))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	w.ctx = metadata.AppendToOutgoingContext(ctx, SecurityHeader, "true")
	return w
}

// dial connects with an SVID, which may be nil, and verifies the agent's.
func (w *endpoint) dial(as *trust.Identity, change ...func(*tls.Config)) *grpc.ClientConn {
	config := trust.ClientTLS(idOf("/agent"), trust.Only(w.bundle), func() *trust.Identity { return as })
	for _, f := range change {
		f(config)
	}
	conn := must(grpc.NewClient("unix://"+w.socket, grpc.WithTransportCredentials(credentials.NewTLS(config))))
	w.Cleanup(func() { conn.Close() })
	return conn
}

func reference(m proto.Message) *brokerpb.WorkloadReference {
	return &brokerpb.WorkloadReference{Reference: must(anypb.New(m))}
}

func byPID(pid int) *brokerpb.WorkloadReference {
	return reference(&brokerpb.WorkloadPIDReference{Pid: int32(pid)})
}

var pods = &brokerpb.KubernetesObjectType{Plural: "pods", Group: "core"}

// process starts a workload. Without paths it has no identity.
func (w *endpoint) process(paths ...string) (*os.Process, *fake) {
	cmd := exec.Command("sleep", "600")
	if err := cmd.Start(); err != nil {
		w.Fatal(err)
	}
	w.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
	f := &fake{view: w.view(paths...)}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(paths) > 0 {
		w.processes[int32(cmd.Process.Pid)] = f
	}
	return cmd.Process, f
}

func (w *endpoint) pod(uid string, paths ...string) (*brokerpb.WorkloadReference, *fake) {
	f := &fake{view: w.view(paths...), gone: make(chan struct{})}
	f.view.Pod = &sds.Pod{Name: "shop" + paths[0]}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pods[uid] = f
	return reference(&brokerpb.KubernetesObjectReference{Type: pods, Uid: uid}), f
}

func (w *endpoint) svids(ref *brokerpb.WorkloadReference) brokerpb.API_SubscribeToX509SVIDClient {
	return must(w.api.SubscribeToX509SVID(w.ctx, &brokerpb.SubscribeToX509SVIDRequest{Reference: ref}))
}

func receiver[T any](stream grpc.ServerStreamingClient[T], err error) func() error {
	return func() error {
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	}
}

// open starts each RPC, and returns functions that wait for its next response. The unary one is last.
func open(ctx context.Context, api brokerpb.APIClient, ref *brokerpb.WorkloadReference) []func() error {
	return []func() error{
		receiver(api.SubscribeToX509SVID(ctx, &brokerpb.SubscribeToX509SVIDRequest{Reference: ref})),
		receiver(api.SubscribeToX509Bundles(ctx, &brokerpb.SubscribeToX509BundlesRequest{Reference: ref})),
		receiver(api.SubscribeToJWTBundles(ctx, &brokerpb.SubscribeToJWTBundlesRequest{Reference: ref})),
		func() error {
			_, err := api.FetchJWTSVID(ctx, &brokerpb.FetchJWTSVIDRequest{Reference: ref, Audience: []string{"a"}})
			return err
		},
	}
}

// expect checks the next result of each RPC. The reasons of the standard must have its domain.
func (w *endpoint) expect(what string, calls []func() error, code codes.Code, reason string) {
	w.Helper()
	for i, next := range calls {
		st := status.Convert(next())
		got := ""
		for _, detail := range st.Details() {
			if info, ok := detail.(*errdetails.ErrorInfo); ok &&
				strings.HasPrefix(info.GetReason(), "WORKLOAD_") == (info.GetDomain() == "spiffe.io") {
				got = info.GetReason()
			}
		}
		if st.Code() != code || got != reason {
			w.Errorf("%s, RPC %d: got %v with reason %q, want %v with %q", what, i, st.Err(), got, code, reason)
		}
	}
}
