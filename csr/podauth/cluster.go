package podauth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
)

// Mode says when a token goes to the API server's TokenReview.
type Mode int

const (
	// Never verifies tokens with the cluster's keys alone.
	Never Mode = iota
	// Fallback asks the API server about tokens whose key ID or algorithm the cluster's keys do not have, such as
	// those of a signer that publishes no keys, and about tokens of an issuer that is not configured. It never asks
	// about a bad signature, audience or expiry.
	Fallback
	// Always asks the API server about each token on each call and uses no keys. It relies on an earlier answer only
	// during an outage.
	Always
)

// ParseMode reads "never" (also ""), "fallback" or "always".
func ParseMode(s string) (Mode, error) {
	switch s {
	case "", "never":
		return Never, nil
	case "fallback":
		return Fallback, nil
	case "always":
		return Always, nil
	}
	return Never, fmt.Errorf("tokenReview is %.40q; expected never, fallback or always", s)
}

// String returns the mode as configs spell it.
func (m Mode) String() string {
	return [...]string{"never", "fallback", "always"}[m]
}

// Config says what a cluster is and how to ask it.
type Config struct {
	// Name is the cluster's name, as callers send it in the clusterid header.
	Name string
	// Issuer is the exact "iss" of the cluster's tokens, and a token needs one of Audiences.
	Issuer    string
	Audiences []string
	// AdditionalIssuers are accepted besides Issuer. With Discovery each has its own keys; otherwise they share the
	// cluster's.
	AdditionalIssuers []string
	// OtherIssuers are the issuers of other clusters, whose tokens are never sent to this cluster's API server.
	OtherIssuers []string
	// JWKSFile holds the cluster's public keys, a JSON Web Key Set. It is read again every 2 s; a bad one leaves the
	// last good keys in force. If it is empty, the keys come from Client. Whoever can change the file can impersonate
	// any workload of the cluster.
	JWKSFile string
	// AwaitJWKSFile lets New succeed although JWKSFile is invalid. The cluster is then not ready until it is corrected.
	AwaitJWKSFile bool

	// Discovery fetches the keys from Issuer by OpenID Connect discovery instead. DiscoveryCAFile holds the roots that
	// verify its server; if it is empty, the system's roots do.
	Discovery       bool
	DiscoveryCAFile string

	// CheckAccounts refuses identities whose ServiceAccount was deleted. It has no effect without Client.
	CheckAccounts bool
	// Client talks to the cluster's API server; see NewClient. With it pods are watched. If it is nil, nothing is
	// watched, and a token is good until it expires, whatever became of its pod. It is trusted like JWKSFile.
	Client *Client
	// TokenReview says when the API server is asked about a token. Fallback and Always need Client.
	TokenReview Mode
	// NodeAgents lists the service accounts, as "namespace/name", that may request the identities of other pods on
	// their node. It has no effect without Client, because the pods of a node are then unknown.
	NodeAgents []string
	// AllowUnboundTokens accepts tokens that are bound to no pod, though pods are watched. Such a token outlives
	// whatever it was made for. Without Client they are accepted anyway.
	AllowUnboundTokens bool
	// MaxOutage is how long after the pod watch broke its pods are still served, even with tokens that have expired
	// since. Zero means DefaultMaxOutage. It has no effect without Client.
	MaxOutage time.Duration
	// Logger is for what happens apart from calls. Nil: nothing is logged.
	Logger *slog.Logger
	// Metrics is where the metrics are registered, each with the label cluster. Nil: nowhere.
	Metrics prometheus.Registerer
}

// Cluster verifies the tokens of one Kubernetes cluster. It implements [csr.Cluster] and is safe for concurrent use.
// Until Run is called, keys and pods are fetched from the API server on demand.
type Cluster struct {
	registrar registrar // may be nil

	name      string
	audiences []string
	mode      Mode
	unbound   bool            // tokens without a pod are accepted
	agents    map[string]bool // the service accounts of node agents, by NAMESPACE/NAME

	tokens   *satoken.Verifier
	linkerd  *satoken.Verifier  // like tokens, but for csr.LinkerdAudience
	client   *Client            // nil if the cluster has no API server for us
	pods     *podWatch          // nil if pods are not watched
	accounts *accountWatch      // nil if ServiceAccounts are not checked
	optedIn  *optedInNamespaces // nil unless WatchInjection was called
	watches  []*kube.Watch      // besides those of live pods and Nodes
	// These limit the direct requests to the API server: TokenReviews, gets of a pod, and lists of pods.
	reviews calls[satoken.Answer]
	gets    calls[*pod]
	lists   calls[podList]

	connected   period // ends when the replica is cut off
	pastReviews pastReviews
	reviewHung  atomic.Int64 // when a TokenReview last timed out during an outage, in Unix nanoseconds

	lacksSigningKey atomic.Bool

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
		name:      cfg.Name,
		audiences: slices.Clone(cfg.Audiences),
		mode:      cfg.TokenReview,
		unbound:   cfg.AllowUnboundTokens || cfg.Client == nil,
		agents:    map[string]bool{},
		client:    cfg.Client,
		reviews:   newCalls[satoken.Answer](maxReviews, reviewTimeout),
		gets:      newCalls[*pod](maxGets, podTimeout),
		lists:     newCalls[podList](maxLists, podTimeout),
		log:       log.With("cluster", cfg.Name),
	}
	for _, a := range cfg.NodeAgents {
		c.agents[a] = true
	}
	if len(c.agents) > 0 && cfg.Client == nil {
		c.log.Warn("node agents are configured, but no pods are watched: their requests for other pods will be denied")
	}
	var err error
	c.tokens, err = satoken.New(c.tokensConfig(cfg))
	if err != nil {
		return nil, err
	}
	c.linkerd = c.tokens.For(csr.LinkerdAudience, c.reviewer([]string{csr.LinkerdAudience}))
	if cfg.JWKSFile != "" {
		if err := c.tokens.Load(context.Background()); err != nil && !cfg.AwaitJWKSFile {
			return nil, fmt.Errorf("jwksFile: %w", err)
		}
	}
	if cfg.Client != nil {
		c.pods = newPodWatch(cfg.Name, cfg.Client, c.log)
		c.pods.nodeAgents = c.agents
		c.pods.shared.Need(podwatch.Needs{Labels: len(c.agents) > 0})
		c.pods.maxOutage = cmp.Or(cfg.MaxOutage, DefaultMaxOutage)
		if cfg.CheckAccounts {
			c.accounts = newAccountWatch(cfg.Client, c.pods, c.log)
			c.watches = append(c.watches, c.accounts.watch)
		}
	}
	c.metrics, err = newMetrics(cfg.Metrics, c)
	if err != nil {
		return nil, fmt.Errorf("registering metrics: %w", err)
	}
	return c, nil
}

// tokensConfig says where the keys come from and who is asked about a token.
func (c *Cluster) tokensConfig(cfg Config) satoken.Config {
	out := satoken.Config{Issuer: cfg.Issuer, Audiences: cfg.Audiences, Logger: c.log, OtherIssuers: cfg.OtherIssuers}
	for _, name := range cfg.AdditionalIssuers {
		issuer := satoken.Issuer{Name: name}
		if cfg.Discovery {
			issuer.Keys = discovery{name, cfg.DiscoveryCAFile}.keySet
		}
		out.Additional = append(out.Additional, issuer)
	}
	switch {
	case c.mode == Always: // no keys are used
	case cfg.Discovery:
		out.Poll = apiPoll
		out.Keys = discovery{cfg.Issuer, cfg.DiscoveryCAFile}.keySet
	case cfg.JWKSFile != "":
		out.Poll = filePoll
		out.Keys = func(context.Context) (io.ReadCloser, error) { return infile.Open(cfg.JWKSFile) }
	default:
		out.Poll = apiPoll
		out.Keys = c.client.keySet
	}
	if c.mode != Never {
		out.Review = c.reviewer(c.audiences)
	}
	return out
}

func (cfg *Config) check() error {
	switch {
	case cfg.Name == "":
		return errors.New("name is empty; set it to the clusterid that callers send, such as Kubernetes")
	case len(cfg.Name) > 253 || strings.ContainsFunc(cfg.Name, func(r rune) bool { return r <= ' ' || r > '~' }):
		return errors.New("name must be at most 253 printable ASCII characters without spaces")
	case cfg.TokenReview < Never || cfg.TokenReview > Always:
		return errors.New("tokenReview must be never, fallback or always")
	case cfg.Discovery && (cfg.JWKSFile != "" || cfg.TokenReview == Always):
		return errors.New("discovery cannot be combined with jwksFile or tokenReview always")
	case cfg.Discovery && !strings.HasPrefix(cfg.Issuer, "https://"):
		return fmt.Errorf("discovery needs an issuer that is an https URL, not %.200q", cfg.Issuer)
	case cfg.MaxOutage != 0 && cfg.MaxOutage < MinMaxOutage:
		return fmt.Errorf("maxOutage is %s; the minimum is %s",
			text.FlagValue(cfg.MaxOutage), text.FlagValue(MinMaxOutage))
	case cfg.DiscoveryCAFile != "" && !cfg.Discovery:
		return errors.New("discoveryCAFile needs discovery: true")
	case cfg.JWKSFile == "" && cfg.Client == nil && !cfg.Discovery:
		return errors.New("neither jwksFile nor kubeconfig is given, and discovery is off; one is needed to verify tokens")
	case cfg.TokenReview != Never && cfg.Client == nil:
		return fmt.Errorf("tokenReview %s needs kubeconfig", cfg.TokenReview)
	case cfg.TokenReview == Always && cfg.JWKSFile != "":
		return errors.New("jwksFile is never used with tokenReview always; remove one of them")
	}
	for _, issuer := range cfg.AdditionalIssuers {
		if cfg.Discovery && !strings.HasPrefix(issuer, "https://") {
			return fmt.Errorf("additionalIssuers: discovery needs an https URL, not %.200q", issuer)
		}
	}
	for _, a := range cfg.NodeAgents {
		ns, sa, _ := strings.Cut(a, "/")
		if err := satoken.CheckAccount(ns, sa); err != nil {
			return fmt.Errorf("nodeAgents: %.80q must be namespace/serviceaccount, such as istio-system/ztunnel: %w",
				a, err)
		}
	}
	return nil
}

// Run keeps the keys and the pods up to date. It blocks until ctx ends and returns nil then.
func (c *Cluster) Run(ctx context.Context) error {
	if c.pods != nil {
		go c.pods.watch.Run(ctx)
		go c.announceOutages(ctx)
		go c.announceConditions(ctx)
		go c.pods.shared.API().Watch(kube.Nodes, c.pods.nodeWatch).Run(ctx)
	}
	if c.client != nil && c.client.ownToken != "" && c.mode == Never {
		go c.checkOwnToken(ctx, c.client.ownToken)
	}
	for _, w := range c.watches {
		go w.Run(ctx)
	}
	return c.tokens.Run(ctx)
}

// Ready returns nil if keys are loaded and, where pods are watched, the watch is synced; else what is missing.
func (c *Cluster) Ready() error {
	if err := c.tokens.Ready(); err != nil {
		return fmt.Errorf("cluster %s: no keys to verify tokens with: %w", c.name, err)
	}
	if c.pods != nil {
		if why := c.pods.missing(time.Now()); why != "" {
			return fmt.Errorf("cluster %s: pods: %s", c.name, why)
		}
	}
	return nil
}

// StaleKeys returns why the keys in use have missed several reloads from a file, or nil. One failed reload may only
// have met the file while it was written.
func (c *Cluster) StaleKeys() error { return c.tokens.Stale(5 * filePoll) }

// Authenticate verifies a token and, where pods are watched, that its pod lives.
func (c *Cluster) Authenticate(ctx context.Context, token string) (csr.Caller, error) {
	caller, err := c.authenticate(ctx, c.tokens, token)
	c.metrics.verified(err)
	return caller, err
}

// AuthenticateLinkerd is like Authenticate, but accepts only tokens for csr.LinkerdAudience.
func (c *Cluster) AuthenticateLinkerd(ctx context.Context, token string) (csr.Caller, error) {
	caller, err := c.authenticate(ctx, c.linkerd, token)
	c.metrics.verified(err)
	return caller, err
}

// authenticate verifies a token with tokens, and checks that its pod and its ServiceAccount still exist.
func (c *Cluster) authenticate(ctx context.Context, tokens *satoken.Verifier, token string) (csr.Caller, error) {
	now := time.Now()
	caller, err := c.verify(ctx, tokens, token, now)
	if err != nil {
		return csr.Caller{}, err
	}
	if err := c.checkPod(ctx, &caller, now); err != nil {
		return csr.Caller{}, err
	}
	if err := c.accounts.check(ctx, caller.Namespace, caller.ServiceAccount, caller.ServiceAccountUID); err != nil {
		return csr.Caller{}, err
	}
	if caller.TokenExpired {
		c.metrics.expired.Inc()
	}
	caller.AttestedAt = now
	return caller, nil
}

// deny makes a denial. Its detail must not quote a token.
func deny(code codes.Code, reason, format string, args ...any) error {
	return &csr.Denial{Code: code, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}
