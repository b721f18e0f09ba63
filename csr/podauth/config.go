package podauth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/csr/satoken"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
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

// tokensConfig says where the keys come from and who is asked about a token.
func tokensConfig(cfg Config, reviews *reviewer, log *slog.Logger) satoken.Config {
	out := satoken.Config{Issuer: cfg.Issuer, Audiences: cfg.Audiences, Logger: log, OtherIssuers: cfg.OtherIssuers}
	for _, name := range cfg.AdditionalIssuers {
		issuer := satoken.Issuer{Name: name}
		if cfg.Discovery {
			issuer.Keys = discovery{name, cfg.DiscoveryCAFile}.keySet
		}
		out.Additional = append(out.Additional, issuer)
	}
	switch {
	case cfg.TokenReview == Always: // no keys are used
	case cfg.Discovery:
		out.Poll = apiPoll
		out.Keys = discovery{cfg.Issuer, cfg.DiscoveryCAFile}.keySet
	case cfg.JWKSFile != "":
		out.Poll = filePoll
		out.Keys = func(context.Context) (io.ReadCloser, error) { return infile.Open(cfg.JWKSFile) }
	default:
		out.Poll = apiPoll
		out.Keys = cfg.Client.keySet
	}
	if cfg.TokenReview != Never {
		out.Review = reviews.forAudiences(slices.Clone(cfg.Audiences))
	}
	return out
}
