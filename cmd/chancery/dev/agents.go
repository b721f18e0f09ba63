package dev

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/mesh/meshagent"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/server"
)

// agents runs an agent in sidecar mode for each Unix user that connects.
type agents struct {
	*dev
	server  *server.Server
	address string // of the server
	tokens  *tokens
	owner   uint32 // the user of this process
}

// run serves the agents' socket until ctx is canceled. It prints the banner once the owner has an SVID.
func (a *agents) run(ctx context.Context) error {
	path, err := socket.Listen(a.path(socketName))
	if err != nil {
		return err
	}
	defer path.Close()
	g, ctx := errgroup.WithContext(ctx)
	start := func(uid uint32, connections net.Listener) error {
		one, err := a.openAgent(uid)
		if err != nil {
			return fmt.Errorf("starting the agent of uid %d: %w", uid, err)
		}
		g.Go(func() error { return one.Serve(ctx, connections) })
		g.Go(func() error { a.printSVIDs(ctx, one, uid); return nil })
		return nil
	}
	u := &users{socket: path, start: start, logger: a.logger, agents: map[uint32]*handoff{}}
	if _, err := u.agentOf(a.owner); err != nil {
		return err
	}
	refusals := prometheus.NewRegistry()
	a.export(refusals, "(refused)")
	g.Go(func() error { return u.run(ctx, sds.NewMetrics(refusals)) })
	g.Go(func() error { return a.tokens.keepFile(ctx, a.path("token"), accountOf(a.owner), a.logger) })
	return g.Wait()
}

// openAgent creates the agent of one Unix user. Its identity is that user's service account in the namespace dev.
func (a *agents) openAgent(uid uint32) (*agent.Embedded, error) {
	account := accountOf(uid)
	file := func(kind string) string { return a.path(fmt.Sprintf("%s.%s.%d", socketName, kind, uid)) }
	config := agent.Config{
		Server: a.address, ServerRoots: a.path("roots.pem"), Cluster: clusterName, TokenFile: a.path("token"),
		Socket: a.path(socketName), Bundle: file("bundle"), Consumers: file("consumers"),
		Identity:  fmt.Sprintf("spiffe://%s/ns/%s/sa/%s", domainName, namespace, account),
		AllowUIDs: []uint32{uid},
		Extensions: []agent.ExtensionConfig{
			&meshagent.Config{Labels: map[string]string{"app": account}, DenialsNamePolicies: true},
		},
	}
	credentials := agent.Credentials{
		Roots: a.roots,
		Token: func(context.Context) (string, error) { return a.tokens.token(account) },
	}
	if uid == a.owner {
		return agent.Embed(config, credentials, a.server.Registry(), a.logger)
	}
	registry := prometheus.NewRegistry()
	one, err := agent.Embed(config, credentials, registry, a.logger.With("user", account))
	if err == nil {
		a.export(registry, account)
	}
	return one, err
}

// roots returns the roots of the server in this process, without depending on roots.pem.
func (a *agents) roots() ([]*x509.Certificate, error) {
	bundle, err := a.server.Bundle()
	if err != nil {
		return nil, err
	}
	return bundle.Roots(), nil
}

// export adds the metrics of a user other than the owner to those of the server, with the label "user".
func (a *agents) export(metrics *prometheus.Registry, user string) {
	labeled := prometheus.WrapCollectorWith(prometheus.Labels{"user": user}, metrics)
	a.server.Registry().MustRegister(unchecked{labeled})
}

// unchecked is a collector whose metrics may have the names of others, with more labels.
type unchecked struct{ prometheus.Collector }

// Describe describes no metrics, which makes the registry skip its check for conflicting ones.
func (unchecked) Describe(chan<- *prometheus.Desc) {}

// printSVIDs prints each new SVID of a user until ctx is canceled.
func (a *agents) printSVIDs(ctx context.Context, one *agent.Embedded, uid uint32) {
	for last := ""; ; { // an update may change only the roots or CRLs
		id, changed := one.Current()
		if id != nil && id.Serial() != last {
			a.say("SVID of %s: serial %s, expires %s.", id.ID, id.Serial(), id.NotAfter().Local().Format(time.TimeOnly))
			if last == "" && uid == a.owner {
				a.printBanner()
			}
			last = id.Serial()
		}
		if !clock.Await(ctx, changed) {
			return
		}
	}
}
