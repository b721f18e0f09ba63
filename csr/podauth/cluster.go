package podauth

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// Cluster verifies the tokens of one Kubernetes cluster. It implements [csr.Cluster] and is safe for concurrent use.
// Until Run is called, keys and pods are fetched from the API server on demand.
type Cluster struct {
	// Index has the watched pods and the Nodes. It is nil if pods are not watched.
	Index *PodIndex
	// Inspector describes the cluster to admins.
	Inspector *Inspector

	name    string
	mode    Mode
	unbound bool            // tokens without a pod are accepted
	agents  map[string]bool // the service accounts of node agents, by NAMESPACE/NAME

	tokens   *satoken.Verifier
	linkerd  *satoken.Verifier // like tokens, but for csr.LinkerdAudience
	ownToken ownTokenCheck

	client       *Client       // nil if the cluster has no API server for us
	lookup       *podLookup    // nil without client
	accounts     *accountWatch // nil if ServiceAccounts are not checked
	linkerdRoots *linkerdRoots // nil unless WatchLinkerd was called
	registrar    registrar     // nil unless SetRegistrar was called
	watches      []*kube.Watch // besides those of Index and Inspector
	connected    period        // ends when the replica is cut off

	metrics *metrics
	log     *slog.Logger
}

var _ csr.Cluster = (*Cluster)(nil)

// Bounds on what callers can make us ask of an API server at once, and on how long they wait for it.
const (
	maxReviews    = 64
	reviewTimeout = 5 * time.Second
	maxGets       = 16
	maxLists      = 4
	podTimeout    = 2 * time.Second
)

// How often keys are loaded.
const (
	filePoll = 2 * time.Second
	apiPoll  = 5 * time.Minute
)

// New checks the configuration and reads the key file, if there is one. Call Run to keep keys and pods up to date.
func New(cfg Config) (*Cluster, error) {
	c, err := build(cfg)
	if err != nil {
		return nil, fmt.Errorf("cluster %.80q: %w", cfg.Name, err)
	}
	return c, nil
}

func build(cfg Config) (*Cluster, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	log := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	c := &Cluster{
		name:    cfg.Name,
		mode:    cfg.TokenReview,
		unbound: cfg.AllowUnboundTokens || cfg.Client == nil,
		agents:  map[string]bool{},
		client:  cfg.Client,
		metrics: newMetrics(),
		log:     log.With("cluster", cfg.Name),
	}
	for _, a := range cfg.NodeAgents {
		c.agents[a] = true
	}
	if len(c.agents) > 0 && cfg.Client == nil {
		c.log.Warn("node agents are configured, but no pods are watched: their requests for other pods will be denied")
	}
	if cfg.Client != nil {
		c.watchPods(cfg)
	}
	c.Inspector = &Inspector{pods: c.Index, accounts: c.accounts, client: c.client, log: c.log}
	reviews := &reviewer{
		client: c.client, mode: c.mode, pods: c.Index, metrics: c.metrics,
		reviews: newCalls[satoken.Answer](maxReviews, reviewTimeout),
	}
	var err error
	c.tokens, err = satoken.New(tokensConfig(cfg, reviews, c.log))
	if err != nil {
		return nil, err
	}
	c.linkerd = c.tokens.For(csr.LinkerdAudience, reviews.forAudiences([]string{csr.LinkerdAudience}))
	c.ownToken = ownTokenCheck{tokens: c.tokens, log: c.log}
	if cfg.JWKSFile != "" {
		if err := c.tokens.Load(context.Background()); err != nil && !cfg.AwaitJWKSFile {
			return nil, fmt.Errorf("jwksFile: %w", err)
		}
	}
	if cfg.Metrics != nil {
		if err := c.metrics.register(cfg.Metrics, c.name, c.mode, c.tokens, c.Index); err != nil {
			return nil, fmt.Errorf("registering metrics: %w", err)
		}
	}
	return c, nil
}

// watchPods creates the parts that need an API server. They contact it only in Run, or on demand.
func (c *Cluster) watchPods(cfg Config) {
	c.Index = newPodIndex(cfg.Name, cfg.Client, c.log)
	c.Index.nodeAgents = c.agents
	c.Index.shared.Need(podwatch.Needs{Labels: len(c.agents) > 0})
	c.Index.maxOutage = cmp.Or(cfg.MaxOutage, DefaultMaxOutage)
	c.lookup = newPodLookup(cfg.Client, c.Index.podOf)
	if cfg.CheckAccounts {
		c.accounts = newAccountWatch(cfg.Client, c.Index, c.log)
		c.watches = append(c.watches, c.accounts.watch)
	}
}

// Run keeps the keys and the pods up to date. It blocks until ctx ends and returns nil then.
func (c *Cluster) Run(ctx context.Context) error {
	if c.Index != nil {
		go c.Index.watch.Run(ctx)
		go c.announceOutages(ctx)
		go c.announceConditions(ctx)
		go c.Index.shared.API().Watch(kube.Nodes, c.Index.nodeWatch).Run(ctx)
	}
	if c.client != nil && c.client.ownToken != "" && c.mode == Never {
		go c.ownToken.run(ctx, c.client.ownToken)
	}
	for _, w := range c.watches {
		go w.Run(ctx)
	}
	if n := c.Inspector.optedIn; n != nil {
		go n.watch.Run(ctx)
	}
	return c.tokens.Run(ctx)
}

// Ready returns nil if keys are loaded and, where pods are watched, the watch is synced; else what is missing.
func (c *Cluster) Ready() error {
	if err := c.tokens.Ready(); err != nil {
		return fmt.Errorf("cluster %s: no keys to verify tokens with: %w", c.name, err)
	}
	if c.Index != nil {
		if why := c.Index.missing(time.Now()); why != "" {
			return fmt.Errorf("cluster %s: pods: %s", c.name, why)
		}
	}
	return nil
}

// StaleKeys returns why the keys in use have missed several reloads from a file, or nil. One failed reload may only
// have met the file while it was written.
func (c *Cluster) StaleKeys() error { return c.tokens.Stale(5 * filePoll) }

// deny makes a denial. Its detail must not quote a token.
func deny(code codes.Code, reason, format string, args ...any) error {
	return &csr.Denial{Code: code, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// PodWatch returns the watch of the cluster's pods, for the server's other parts to follow. It is nil if pods are not
// watched.
func (c *Cluster) PodWatch() *podwatch.Watch {
	if c.Index == nil {
		return nil
	}
	return c.Index.shared
}

// LacksSigningKey reports whether the cluster signs tokens with a key that its key set lacks, as EKS does, while
// TokenReview is off. No pod can then authenticate. Only a server in the cluster can tell, from its own token.
func (c *Cluster) LacksSigningKey() bool { return c.ownToken.lacksSigningKey.Load() }

// OnTerminated registers a function that receives the csr.PodHash of each pod whose containers have all exited, and
// whether the pod had a hostPath volume. Call it before Run. It does nothing if pods are not watched.
func (c *Cluster) OnTerminated(f func(pod []byte, hostPath bool)) {
	if c.client != nil {
		c.watches = append(c.watches, newTerminatedWatch(c.name, c.client, c.log, f))
	}
}
