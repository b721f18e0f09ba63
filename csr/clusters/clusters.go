package clusters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// StartupWait is how long a starting server waits for a cluster before it serves the others without it.
const StartupWait = 10 * time.Second

// Cluster tracks a cluster's readiness. A server is unready until one cluster has been ready, so that a bad rollout
// stops. A later failure does not count: all replicas may be cut off, and must then keep serving the pods they knew.
type Cluster struct {
	Name  string
	Ready func() error // nil if keys are loaded and pods are synced
	Run   func(context.Context) error
	// Failures describes the failures that have not made the cluster unready yet.
	Failures func() []string
	// LacksSigningKey reports whether the key set is known to lack the key that signs pods' tokens.
	LacksSigningKey func() bool
	// StaleKeys returns why the keys in use can no longer be loaded from jwksFile, or nil.
	StaleKeys func() error
	// OnTerminated registers, before Run, a function to call for each terminated pod.
	OnTerminated func(func(pod []byte, hostPath bool))
	// Pods is the watch of the cluster's pods, which all parts of the server share. It is nil if pods are not watched.
	Pods   *podwatch.Watch
	seen   atomic.Bool // was ready once
	opened time.Time
	lost   bool // logged as unavailable; owned by the caller of LogHealth
}

// Open makes the clusters. It changes nothing outside the process.
func (cs *Clusters) Open(
	logger *slog.Logger, reg prometheus.Registerer,
) ([]*Cluster, map[string]csr.ClusterConfig, error) {
	var all []*Cluster
	byName := map[string]csr.ClusterConfig{}
	for i, c := range cs.configs {
		k, err := cs.open(i, logger, reg)
		if err != nil {
			return nil, nil, fmt.Errorf("clusters[%d]: %w", i, err)
		}
		one := &Cluster{
			Name: c.Name, Ready: k.Ready, Run: k.Run, OnTerminated: k.OnTerminated, Failures: k.Failures,
			LacksSigningKey: k.LacksSigningKey, StaleKeys: k.StaleKeys, Pods: k.PodWatch(), opened: time.Now(),
		}
		reg.MustRegister(one.gauge())
		all = append(all, one)
		issuing := csr.ClusterConfig{
			Cluster: k, MaxRenewalAge: cs.renewalAges[i], DownstreamAccount: c.DownstreamAccount,
		}
		if k.Index != nil {
			issuing.Pods = k.Index
		}
		byName[c.Name] = issuing
	}
	return all, byName, nil
}

// SurviveFiles makes an invalid jwksFile or kubeconfig stop only its cluster, as it does in a running server.
func (cs *Clusters) SurviveFiles() { cs.survives = true }

// Check reports the errors that Open would return, without calling an API server. survives says whether the server will
// call SurviveFiles, and inServer is set in a server's process.
func (cs *Clusters) Check(check *config.Check, survives, inServer bool) {
	for i, c := range cs.configs {
		key := fmt.Sprintf("clusters[%d]", i)
		cfg := cs.authConfig(i, nil, nil)
		cfg.AwaitJWKSFile = true
		if c.readable() {
			cfg.Client = new(podauth.Client)
			check.Skip(key, errors.New("the check does not call an API server"))
		}
		if c.InCluster {
			cfg.Issuer = cmp.Or(cfg.Issuer, "https://kubernetes.default.svc")
		}
		if _, err := podauth.New(cfg); err != nil {
			check.Refuse(fmt.Errorf("%s: %w", key, err))
		}
		check.Host(key, func() error {
			_, err := cs.open(i, nil, nil)
			outsidePod := c.InCluster && os.Getenv("KUBERNETES_SERVICE_HOST") == ""
			// A failure here does not show that the server will fail if the check lacks the pod that the server will
			// have, or if the server survives an invalid file.
			if (outsidePod && !inServer) || (!outsidePod && survives) {
				return config.Inconclusive(err)
			}
			return err
		})
	}
}

// authConfig translates the config of the ith cluster. It does not set the Client.
func (cs *Clusters) authConfig(i int, logger *slog.Logger, reg prometheus.Registerer) podauth.Config {
	c := cs.configs[i]
	return podauth.Config{
		Name: c.Name, Issuer: c.Issuer, Audiences: c.Audiences, JWKSFile: c.JWKSFile, TokenReview: cs.reviews[i],
		NodeAgents: c.NodeAgents, MaxOutage: cs.outages[i],
		AllowUnboundTokens: c.AllowUnboundTokens, Logger: logger, Metrics: reg,
		Discovery: c.Discovery, DiscoveryCAFile: c.DiscoveryCAFile, CheckAccounts: true,
		AdditionalIssuers: c.AdditionalIssuers, OtherIssuers: cs.issuers(), AwaitJWKSFile: cs.survives,
	}
}

func (cs *Clusters) open(i int, logger *slog.Logger, reg prometheus.Registerer) (*podauth.Cluster, error) {
	c := cs.configs[i]
	cfg := cs.authConfig(i, logger, reg)
	if c.Kubeconfig != "" && cs.survives {
		kube.Tolerate(c.Kubeconfig)
	}
	if c.Kubeconfig != "" || c.InCluster {
		client, err := podauth.NewClient(c.Kubeconfig)
		if err != nil {
			return nil, err
		}
		cfg.Client = client
	}
	if cfg.Issuer == "" && c.InCluster {
		var err error
		cfg.Issuer, err = kube.OwnIssuer()
		if err != nil {
			return nil, fmt.Errorf("issuer is not set and has no default: %w", err)
		}
	}
	return podauth.New(cfg)
}

// PodWatches looks up the pod watches of some clusters by name.
func PodWatches(all []*Cluster) podwatch.Shared {
	return func(name string) *podwatch.Watch {
		for _, c := range all {
			if c.Name == name {
				return c.Pods
			}
		}
		return nil
	}
}

// WasReady reports whether the cluster has been ready at some time since the server started.
func (c *Cluster) WasReady() bool { return c.seen.Load() }

func (c *Cluster) gauge() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "chancery_server_cluster_ready",
		Help:        "1 if the cluster's tokens can be verified and its pods are synced, else 0.",
		ConstLabels: prometheus.Labels{"cluster": c.Name},
	}, func() float64 {
		if c.Ready() != nil {
			return 0
		}
		return 1
	})
}

// Blocking returns what keeps a server with these clusters from being ready, or nil. A cluster that has never been
// ready blocks the server. Once another cluster has been ready, it blocks only during StartupWait, or while needed
// returns a reason why the server cannot do without it.
func Blocking(all []*Cluster, needed func(cluster string) error) (first error) {
	anyReady := false
	for _, c := range all {
		anyReady = c.Blocks() == nil || anyReady // Blocks comes first, because it records each cluster's readiness
	}
	for _, c := range all {
		err := c.Blocks()
		if err != nil && anyReady && time.Since(c.opened) >= StartupWait {
			why := needed(c.Name)
			if why == nil {
				continue
			}
			err = fmt.Errorf("%w; %w", err, why)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// Blocks returns why the cluster has never been ready, or nil. It records a ready cluster for WasReady.
func (c *Cluster) Blocks() error {
	err := c.Ready()
	if err == nil {
		c.seen.Store(true)
	}
	if c.seen.Load() {
		return nil
	}
	return err
}

// LogHealth logs when a ready cluster fails, and when it recovers.
func (c *Cluster) LogHealth(logger *slog.Logger) {
	err := c.Ready()
	switch lost := err != nil && c.seen.Load(); {
	case lost && !c.lost:
		logger.Warn("cluster unavailable; only known pods are served, and agents prefer other replicas",
			"cluster", c.Name, "reason", err.Error())
		c.lost = true
	case err == nil && c.lost:
		logger.Info("cluster recovered", "cluster", c.Name)
		c.lost = false
	}
}
