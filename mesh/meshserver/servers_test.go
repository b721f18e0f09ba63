package meshserver

import (
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const leafTTL = 4 * time.Minute

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

// inWorld runs a test on simulated time.
func inWorld(t *testing.T, test func(*testing.T, *world.World)) {
	world.Run(t, func(w *world.World) { test(w.T, w) })
}

// spy is the mesh's extension, and keeps what a server gives it.
type spy struct {
	*layer
	endorse  endorsement.Func
	services *server.Services
}

type spiedConfig struct {
	Config
	spy *spy
}

type spiedSettings struct {
	*Settings
	spy *spy
}

func (s *spy) NewConfig() server.ExtensionConfig { return &spiedConfig{spy: s} }

func (c *spiedConfig) Parse(env server.ParseEnv, n *server.Needs) (server.ExtensionSettings, error) {
	s, err := c.Config.Parse(env, n)
	if err != nil {
		return nil, err
	}
	return spiedSettings{s.(*Settings), c.spy}, nil
}

func (s spiedSettings) Open(env server.OpenEnv, h *server.Hooks) error {
	s.spy.layer = &layer{settings: s.Settings, env: env}
	h.Serve = append(h.Serve, func(env server.ServeEnv, out *server.Services) error {
		s.spy.endorse, s.spy.services = env.Endorse, out
		return nil
	})
	return s.spy.open(h)
}

// own returns the server's certificate.
func (s *spy) own() *trust.Identity { return s.env.Certificate.Current() }

// meshCA is a CA of package world whose servers have the mesh. Tests administer it through its admin socket.
type meshCA struct {
	*world.World
	*world.CA
	servers []*spy // the latest of each replica
	ready   []chan struct{}
	pod     *world.Agent
	visitor *world.Host // the host of one-shot clients
	parent  *meshCA
}

// newCA adds a CA without a state.
func newCA(w *world.World, name string, replicas int) *meshCA {
	s := &meshCA{
		World: w, CA: w.NewCA(name, "cluster.local", replicas),
		servers: make([]*spy, replicas), ready: make([]chan struct{}, replicas),
	}
	s.visitor = w.NewHost(s.Site, name+"-visitor")
	s.configure("issuanceLog: log", fmt.Sprintf("profile: {defaultTTL: %s, maxTTL: %[1]s}", leafTTL))
	serveOthers := w.Serve
	w.Serve = func(ctx context.Context, r *world.Replica, listening func()) error {
		if r.CA != s.CA {
			return serveOthers(ctx, r, listening)
		}
		return s.serve(ctx, slices.Index(s.Replicas, r), listening)
	}
	return s
}

func (s *meshCA) serve(ctx context.Context, i int, listening func()) error {
	x := new(spy)
	settings, err := server.Load(s.Replicas[i].ConfigFile(), []server.Extension{x})
	if err != nil {
		return err
	}
	running, err := server.Open(ctx, settings, s.Replicas[i].Logger)
	if err != nil {
		return err
	}
	defer running.Close()
	if _, _, err := running.Listen(); err != nil {
		return err
	}
	ready := make(chan struct{})
	s.servers[i], s.ready[i] = x, ready
	listening()
	return running.Run(ctx, func() { close(ready) })
}

// configure sets keys of the config, for the next start.
func (s *meshCA) configure(lines ...string) {
	for _, line := range lines {
		key, value, _ := strings.Cut(line, ": ")
		s.Config[key] = value
	}
}

// create runs `authority init`.
func (s *meshCA) create(roots ...*x509.Certificate) {
	settings := must(server.Load(s.Replicas[0].WriteConfig(), []server.Extension{Extension{}}))
	var err error
	s.Replicas[0].Do(func() { err = server.InitWithRoots(s.T.Context(), settings, roots, io.Discard) })
	s.Check(err)
}

// startReplica starts or restarts a replica, and waits until it is ready.
func (s *meshCA) startReplica(i int) {
	s.T.Helper()
	s.Check(s.Replicas[i].Start())
	select {
	case <-s.ready[i]:
	case <-time.After(2 * time.Minute):
		s.T.Fatalf("replica %d of %s is not ready", i, s.Name)
	}
}

// startReplicas starts each replica once the one before is ready, so that the first one leads.
func (s *meshCA) startReplicas() {
	for i := range s.servers {
		s.startReplica(i)
	}
}

func (s *meshCA) stopReplicas() {
	for _, r := range s.Replicas {
		r.Stop()
	}
}

// roll restarts the replicas in turn, from the last to the first.
func (s *meshCA) roll() {
	for i := range slices.Backward(s.servers) {
		s.startReplica(i)
	}
}

// run starts the servers and a pod, and waits for the pod's SVID.
func (s *meshCA) run() {
	s.startReplicas()
	s.pod = s.NewPod(s.Name+"-pod", "foo/"+s.Name)
	s.pod.Start()
	s.Within(time.Minute, func() error { return world.AcceptEachOther(s.pod.Workloads...) })
}

func (s *meshCA) svid() *world.X509View { return s.pod.Workloads[0].X509() }

// ask calls an RPC on the admin socket of the first replica. It returns the server's error unchanged.
func ask[Client, Request, Response any](
	s *meshCA, newClient func(grpc.ClientConnInterface) Client,
	method func(Client, context.Context, Request, ...grpc.CallOption) (Response, error), request Request,
) (response Response, err error) {
	s.Replicas[0].Do(func() {
		var conn *client.Conn
		if conn, err = client.Dial(s.T.Context(), s.Replicas[0].AdminSocket()); err == nil {
			defer conn.Close()
			response, err = method(newClient(conn), s.T.Context(), request)
		}
	})
	return response, err
}

func (s *meshCA) status() *health.State {
	return must(status.StateOf(must(ask(s, chanceryv1.NewAdminClient, chanceryv1.AdminClient.GetStatus, nil))))
}

// findings returns what `status` reports about the first replica, as "ID SUBJECT: PROBLEM". Prefixes select the IDs.
func (s *meshCA) findings(prefixes ...string) (all []string) {
	for _, f := range health.Judge(s.status()) {
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(f.ID, prefix) }) {
			all = append(all, f.ID+" "+f.Subject+": "+f.Problem)
		}
	}
	return all
}

func (s *meshCA) document() *document.Document { return s.servers[0].env.Authority.Document() }
func (s *meshCA) state() *document.DomainState { return s.document().Of(s.servers[0].env.Domain) }
func (s *meshCA) pin() string                  { return s.document().ServerPin(s.servers[0].env.Domain) }

func (s *meshCA) activeRoot() string {
	return must(s.document().Active(s.servers[0].env.Domain, document.KindRoot)).ID
}

// rotate starts a rotation of the root.
func (s *meshCA) rotate(q *chanceryv1.StartRotationRequest) {
	q.Kind = string(document.KindRoot)
	must(ask(s, chanceryv1.NewAdminClient, chanceryv1.AdminClient.StartRotation, q))
}

func (s *meshCA) rotateBundleKey() {
	must(ask(s, adminv1.NewBundleKeysClient, adminv1.BundleKeysClient.RotateBundleKey, nil))
}

// revoke revokes what a predicate selects, and waits as the command does.
func (s *meshCA) revoke(p *chanceryv1.Predicate) {
	must(ask(s, chanceryv1.NewAdminClient, chanceryv1.AdminClient.Revoke,
		&chanceryv1.RevokeRequest{Predicate: p, Wait: durationpb.New(10 * time.Second)}))
}

// add runs `downstream add`.
func (s *meshCA) add(name string, replace bool) *adminv1.AddDownstreamResponse {
	return must(ask(s, adminv1.NewDownstreamClient, adminv1.DownstreamClient.AddDownstream, &adminv1.AddDownstreamRequest{
		Name: name, Replace: replace, TokenLifetime: durationpb.New(time.Hour), IssuerLifetime: durationpb.New(24 * time.Hour),
	}))
}

func (s *meshCA) forget(name string) {
	must(ask(s, adminv1.NewDownstreamClient, adminv1.DownstreamClient.ForgetDownstream,
		&adminv1.ChangeDownstreamRequest{Name: name}))
}

// install adds a cluster to this parent, and creates its CA. That does not run yet.
func (s *meshCA) install(name string, replicas int) *meshCA {
	added := s.add(name, false)
	d := newCA(s.World, name, replicas)
	d.parent = s
	d.Config["parent"] = fmt.Sprintf(
		"{lifetime: 168h, chancery: {server: %q, cluster: %s, joinTokenFile: %q, serverRoots: %q, bundleKey: %q}}",
		s.Server(), name, d.Write("join-token", added.GetJoinToken()+"\n"), s.RootsFile(), added.GetPin())
	d.create(must(x509.ParseCertificate(added.GetRoot())))
	return d
}

// isCurrent holds if the parent knows that this server has applied everything.
func (s *meshCA) isCurrent() error {
	all := must(ask(s.parent, adminv1.NewDownstreamClient, adminv1.DownstreamClient.ListDownstream, nil)).GetClusters()
	for _, c := range all {
		if c.GetName() == s.Name && c.GetCurrent() && c.GetSigningRoot() != "" {
			return nil
		}
	}
	return fmt.Errorf("%s is not up to date: %v", s.Name, all)
}

// replaced holds if no CA rotates or has the old root, and their workloads have one new root and accept each other.
func replaced(old string, all ...*meshCA) func() error {
	return func() error {
		root := all[0].activeRoot()
		var workloads []*world.Workload
		for _, s := range all {
			if s.state().Rotation != nil || s.state().Authorities.Get(document.KindRoot, old) != nil || s.activeRoot() != root {
				return fmt.Errorf("%s has not replaced root %s: %+v", s.Name, old, s.state().Rotation)
			}
			for _, roots := range s.svid().Roots {
				if len(roots) != 1 || pki.ID(roots[0]) != root {
					return fmt.Errorf("the workload of %s does not have only root %s", s.Name, root)
				}
			}
			workloads = append(workloads, s.pod.Workloads...)
		}
		return world.AcceptEachOther(workloads...)
	}
}
