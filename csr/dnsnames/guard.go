package dnsnames

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/kube/podwatch"
)

const (
	// maxLag is how long a watch may be broken, outside an API server outage, before no more names are issued.
	maxLag = time.Minute
	// firstListWait is how long an admin's call waits for watches that have just started.
	firstListWait = 20 * time.Second
)

// Env is what a Guard needs from the server.
type Env struct {
	ServerNames []string
	HistoryFile string            // keeps former ServerNames
	Others      map[string]string // more reserved hosts, and who they are reserved for
	Clusters    []Cluster
	Logger      *slog.Logger
}

// Cluster is a cluster whose tokens the server accepts.
type Cluster struct {
	Name string
	Pods *podwatch.Watch // nil if its API server cannot be reached
	// Pod returns the pod with a csr.PodHash, or nil.
	Pod func(hash []byte) *podwatch.Pod
	// MaxOutage is how long after the pod watch broke the cluster's last state is still used.
	MaxOutage time.Duration
}

// Guard decides which names workloads may have. It implements csr.Names.
type Guard struct {
	settings         Settings
	serverNames      reserved // the names of the servers, and Env.Others
	apiServers       reserved // their hosts
	historyErr       error    // why the servers' former names cannot be read; no name is issued then
	clusters         []*cluster
	withoutAPIServer string // a cluster without API server access, if any

	needed  chan struct{} // closed to start the watches
	need    func()        // closes needed, once
	changed notify.Signal
}

// Open returns a guard. Call it before the pod watches run.
func (s Settings) Open(env Env) (*Guard, error) {
	g := &Guard{settings: s, serverNames: reserved{}, apiServers: reserved{}, needed: make(chan struct{})}
	g.need = sync.OnceFunc(func() { close(g.needed) })
	if s.configured {
		g.need()
	}
	var former []string
	former, g.historyErr = rememberNames(env.HistoryFile, env.ServerNames, env.Logger)
	for _, name := range former {
		g.serverNames.addOwn(name, "a server that had this name, as "+env.HistoryFile+" records")
	}
	for name, owner := range env.Others {
		g.serverNames.addOwn(name, owner)
	}
	for _, name := range env.ServerNames {
		g.serverNames.addOwn(name, "Chancery's servers")
	}
	for _, c := range env.Clusters {
		if c.Pods == nil {
			g.withoutAPIServer = c.Name
			continue
		}
		watched := newCluster(c, s.services, g.changed.Notify, env.Logger.With("cluster", c.Name))
		if len(env.Clusters) > 1 {
			watched.restore(env.HistoryFile+"."+url.PathEscape(c.Name), env.Logger)
		}
		g.apiServers.add(watched.apiServer, "the API server of cluster "+c.Name)
		g.clusters = append(g.clusters, watched)
	}
	if err := s.CheckClusters(g.withoutAPIServer == "" && len(g.clusters) > 0); err != nil {
		return nil, err
	}
	return g, nil
}

// CheckClusters returns an error if pods are to get the names of their Services, but watched is false. watched says
// that the server has clusters, and can reach the API server of each.
func (s Settings) CheckClusters(watched bool) error {
	if s.services && !watched {
		return errors.New("dnsNames.services needs clusters, each with kubeconfig or inCluster")
	}
	return nil
}

// Run watches the clusters until ctx is canceled. Without the group dnsNames it begins only when a name is requested,
// so that a server that issues none needs no permissions for it.
func (g *Guard) Run(ctx context.Context) error {
	if !clock.Await(ctx, g.needed) {
		return nil
	}
	var running sync.WaitGroup
	for _, c := range g.clusters {
		running.Go(func() { c.run(ctx) })
	}
	<-ctx.Done()
	running.Wait()
	return nil
}

// Await starts the watches, and waits briefly until each has listed its objects or has failed.
func (g *Guard) Await(ctx context.Context) {
	g.need()
	ctx, cancel := context.WithTimeout(ctx, firstListWait)
	defer cancel()
	for ctx.Err() == nil && slices.ContainsFunc(g.clusters, (*cluster).starting) {
		time.Sleep(20 * time.Millisecond)
	}
}

// cluster returns the watched cluster with a name, or nil.
func (g *Guard) cluster(name string) *cluster {
	return collect.Find(g.clusters, func(c *cluster) bool { return c.Name == name })
}

// Check returns a denial unless a workload may have these names now. commonName may be empty. A name that is known to
// be reserved is refused finally, even while other reserved names are unknown.
func (g *Guard) Check(dns []string, commonName string) *csr.Denial {
	// Check the watches first, so that the names are compared with a state that is at least as new as that check.
	unavailable := g.available(time.Now(), nil)
	for _, name := range append(slices.Clip(dns), commonName) {
		if name == "" {
			continue
		}
		if d := g.refuses(normalize(name)); d != nil {
			return d
		}
	}
	return unavailable
}

// available returns a denial unless all reserved names are known. own is the cluster of the pod that the names are for,
// or nil for a registration. For a pod, the stored names of another cluster that cannot be reached are good enough.
func (g *Guard) available(now time.Time, own *cluster) *csr.Denial {
	g.need()
	err := g.historyErr
	for _, c := range g.clusters {
		if own == nil || own == c || !c.lostButKnown(now) {
			err = cmp.Or(err, c.current(now))
		}
	}
	if err != nil {
		return unavailable(err)
	}
	return nil
}

func unavailable(err error) *csr.Denial {
	return &csr.Denial{
		Code: codes.Unavailable, Reason: csr.ReasonNamesUnavailable, RetryAfter: time.Second,
		Detail: "no DNS name or common name is issued while the reserved ones are not known: " + err.Error(),
	}
}

// refuses applies all rules to a normalized name.
func (g *Guard) refuses(name string) *csr.Denial {
	owner := cmp.Or(g.serverNames.owner(name), builtIn(name), g.calledBy(name))
	if owner == "" && g.withoutAPIServer != "" && isServiceName(name) {
		return deny(csr.ReasonNameReserved, name,
			"may name a webhook in cluster "+g.withoutAPIServer+", which the server cannot read")
	}
	return g.refusesFor(owner, name)
}

// calledBy returns the API server that has a name, or the object because of which it calls that name, or "".
func (g *Guard) calledBy(name string) (owner string) {
	for _, c := range g.clusters {
		owner = cmp.Or(owner, c.owner(name))
	}
	return owner
}

// refusesFor denies a name if it is reserved for an owner, or if the config excludes it.
func (g *Guard) refusesFor(owner, name string) *csr.Denial {
	switch {
	case owner != "" && strings.HasPrefix(name, "*."):
		return deny(csr.ReasonNameReserved, name, "covers a name that is reserved for "+owner)
	case owner != "":
		return deny(csr.ReasonNameReserved, name, "is reserved for "+owner)
	case g.settings.denies(name):
		return deny(csr.ReasonNameReserved, name, "is reserved by dnsNames.deny in the server's config")
	case !g.settings.allows(name):
		return deny(csr.ReasonNameNotAllowed, name, "matches no pattern of dnsNames.allow in the server's config")
	}
	return nil
}

func deny(reason, name, why string) *csr.Denial {
	return &csr.Denial{Code: codes.PermissionDenied, Reason: reason, Detail: fmt.Sprintf("%q %s", name, why)}
}
