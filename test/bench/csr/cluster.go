package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	authenticationv1 "k8s.io/api/authentication/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
)

const clusterConfig = `{trustDomain: cluster.local, listen: "127.0.0.1:0", metrics: "127.0.0.1:0",
  addrFile: server.addr, serverNames: [localhost], state: {sqlite: state.db}, auditLog: audit.jsonl, issuanceLog: log,
  clusters: [{name: Kubernetes, issuer: %q, audiences: [istio-ca], kubeconfig: %q, nodeAgents: [default/agent]}]}`

// runCluster compares Chancery with the floor and with istiod, on kept connections and on a new one for each call. The
// tokens are those of pods in a real API server. Each of the two runs takes half of the duration. A third run sets the
// batches of node agents beside istiod, which has no such call.
func runCluster(ctx context.Context, w io.Writer, c config, dir string) error {
	tools := cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
	api := parts.Must(apiserver.Launch(apiserver.Config{
		Dir: filepath.Join(dir, "api"), APIServer: tools + "/kube-apiserver", Etcd: tools + "/etcd",
	}))
	defer api.Stop()
	pods := createPods(ctx, api, max(c.tokens, podsPerNode))
	requests := parts.Must(newRequests(pods, c.csrs))
	batches := newBatches(pods, func(n int) parts.Workload {
		return parts.Must(createPod(ctx, api, fmt.Sprint("agent-", n), "agent", n))
	})
	keys := parts.Must(api.Client.RESTClient().Get().AbsPath("/openid/v1/jwks").DoRaw(ctx))
	parts.Check(os.WriteFile(filepath.Join(dir, jwksFile), keys, 0o600))
	floor := parts.Must(startFloor(ctx, dir, c.conns))
	defer floor.stop()
	istiod := parts.Must(startIstiod(ctx, tools+"/pilot-discovery", filepath.Join(dir, "istiod"), api, c.conns))
	defer istiod.stop()

	binary := parts.Must(parts.Binary(ctx, dir))
	path := filepath.Join(dir, "server.yaml")
	parts.Check(os.WriteFile(path, fmt.Appendf(nil, clusterConfig, api.Issuer, api.AdminKubeconfig), 0o600))
	parts.Check(parts.MakeAuthority(ctx, binary, path))
	server := parts.Must(runServer(ctx, binary, dir, path, c.conns))
	defer server.stop()
	native := *server
	native.name = "chancery-native"
	native.native = true

	for _, mode := range []struct {
		name          string
		fresh         bool
		floor, istiod float64 // targets
	}{{"kept", false, 1.5, 7}, {"new", true, 1, 2.5}} {
		all := []*target{new(*server), new(*floor), new(*istiod), new(native)} // copies without results
		l := &load{requests: requests, callers: c.callers, fresh: mode.fresh, api: api}
		unix.Sync() // so that the server's syncs do not wait for earlier writes
		if err := errors.Join(l.alternate(ctx, c.duration/2, all...), l.err()); err != nil {
			return err
		}
		for _, t := range all {
			reportTarget(w, mode.name, t)
			n := time.Duration(len(t.latencies))
			fmt.Fprintf(w, "cpu server=%s load=%dus apiserver=%dus\n", t.name,
				(t.loadCPU / n).Microseconds(), (t.apiCPU / n).Microseconds())
		}
		reportRatio(w, fmt.Sprintf("%s against=floor target=%g", mode.name, mode.floor), all[0], all[1], 0)
		reportRatio(w, fmt.Sprintf("%s against=istiod target=%g", mode.name, mode.istiod), all[0], all[2], 0)
		if c.profile != "" {
			l.profile(ctx, new(*server), filepath.Join(c.profile, mode.name+"-istio.pprof"))
			l.profile(ctx, new(native), filepath.Join(c.profile, mode.name+"-native.pprof"))
		}
	}
	batched := new(native)
	batched.load = &load{requests: batches, callers: len(batches)}
	return compareBatches(ctx, w, c.duration/4, &load{requests: requests, callers: c.callers, api: api}, batched, new(*istiod))
}

// compareBatches prints the rates and CPU times of certificates, not of calls.
func compareBatches(ctx context.Context, w io.Writer, duration time.Duration, l *load, batched, istiod *target) error {
	if err := errors.Join(l.alternate(ctx, duration, batched, istiod), l.err(), batched.load.err()); err != nil {
		return err
	}
	for _, t := range []*target{batched, istiod} {
		n := len(t.latencies) * cmp.Or(t.load, l).requests[0].certificates()
		fmt.Fprintf(w, "batch server=%s rate=%.0f/s certificate=%dus\n", t.name,
			float64(n)/t.elapsed.Seconds(), (t.cpu / time.Duration(n)).Microseconds())
	}
	return nil
}

// createPods creates n pods with a service account each, and returns their tokens.
func createPods(ctx context.Context, api *apiserver.Server, n int) []parts.Workload {
	all := make([]parts.Workload, n)
	var g errgroup.Group
	g.SetLimit(8)
	for i := range all {
		g.Go(func() (err error) {
			all[i], err = createPod(ctx, api, fmt.Sprint("app-", i), fmt.Sprint("app-", i), i/podsPerNode)
			return err
		})
	}
	parts.Check(g.Wait())
	return all
}

func createPod(ctx context.Context, api *apiserver.Server, name, account string, node int) (w parts.Workload, _ error) {
	p, err := api.CreatePod(ctx, apiserver.NewPod(name, account, fmt.Sprint("node-", node)))
	if err != nil {
		return w, err
	}
	w.ID = fmt.Sprintf("spiffe://%s/ns/%s/sa/%s", parts.TrustDomain, p.Namespace, account)
	w.PodUID = string(p.UID)
	w.Token, err = api.RequestToken(ctx, p.Namespace, account, authenticationv1.TokenRequestSpec{
		Audiences:      []string{parts.TokenAudience},
		BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: p.Name, UID: p.UID},
	})
	return w, err
}

// profile writes a CPU profile of a server under load.
func (l *load) profile(ctx context.Context, t *target, file string) {
	const seconds = 4
	var g errgroup.Group
	g.Go(func() error {
		_, err := l.slice(ctx, seconds*time.Second, t)
		return err
	})
	data, err := process.HTTPGet(http.DefaultClient, fmt.Sprint(t.metrics, "/debug/pprof/profile?seconds=", seconds))
	parts.Check(errors.Join(err, g.Wait()))
	parts.Check(os.WriteFile(file, data, 0o600))
}
