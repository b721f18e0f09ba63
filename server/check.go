package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
)

// This file predicts whether a server would start with a config. A config.Check collects the results. Refuse records an
// error, Skip a part that cannot be checked, and Host runs a check that needs the service's own host.

// Check says whether a server would start with data as its config file. It changes nothing, and tries no PIN.
func Check(ctx context.Context, data []byte, file string) *config.Check {
	c := new(config.Check)
	if own := locate(data, file); own.State.Dir != "" {
		c.FindHost(filepath.Join(own.State.Dir, "state.mark"), own.State.SQLite, own.AuditLog)
	}
	s, err := parseConfig(data, file, func(config *Config) { config.omitUnseen(c) })
	if err != nil {
		return &config.Check{Err: err}
	}
	c.Err = s.check(ctx, c, nil)
	return c
}

// CheckText checks a config for another host, so it skips whatever depends on the host. The CA's document may be nil.
func CheckText(ctx context.Context, data []byte, name string, doc *document.Document) error {
	c := new(config.Check)
	s, err := parseConfig(data, name, func(config *Config) { config.omitUnseen(c) })
	if err != nil {
		return err
	}
	if doc != nil {
		c.Refuse(s.checkDocument(doc))
	}
	return s.check(ctx, c, nil)
}

// omitUnseen keeps parseConfig from failing on what this host may lack. Off the service's host it supplies a replica
// name, which defaults to the host's. It also removes the database's TLS files from the URL if they cannot be opened.
func (c *Config) omitUnseen(check *config.Check) {
	if !check.OnHost {
		config.SetDefault(&c.State.Replica, "server")
	}
	if c.State.Postgres == nil {
		return
	}
	base, parameters, _ := strings.Cut(c.State.Postgres.URL, "?")
	query, err := url.ParseQuery(parameters)
	names := []string{"sslrootcert", "sslcert", "sslkey"}
	unseen := func(name string) bool {
		path := query.Get(name)
		return path != "" && path != "system" && !check.Host("state.postgres.url", func() error {
			f, err := os.Open(path)
			f.Close()
			return err
		})
	}
	if err == nil && c.State.Postgres.Check() != nil && slices.ContainsFunc(names, unseen) {
		for _, name := range names {
			query.Del(name)
		}
		c.State.Postgres.URL = base + "?" + query.Encode()
		check.OnHost = false // the password must not go to a database that cannot be verified
	}
}

// check predicts the errors of Open and Listen. running is the server in this process that a restart would replace, or
// nil.
func (s *Settings) check(ctx context.Context, c *config.Check, running *core) error {
	s.clusters.Check(c, c.OnHost && s.hasServed(), running != nil)
	_, _, err := s.linkerdPolicies()
	c.Refuse(err)
	// A cluster is blind if the server has no access to its API server, and so cannot see its pods.
	blind := slices.ContainsFunc(s.Clusters, func(k clusters.Config) bool { return k.Kubeconfig == "" && !k.InCluster })
	c.Refuse(s.dnsNames.CheckClusters(len(s.Clusters) > 0 && !blind))
	s.checkAddresses(c, running)
	c.Host("auditLog", func() error { return s.explainAuditLog(config.CanAppend(s.AuditLog)) })
	s.checkState(ctx, c, running)
	c.Host("state.dir", func() error {
		return cmp.Or(config.CanReplace(s.stateStore.MarkFile()), config.CanServeSocket(s.AdminSocket()))
	})
	if s.AddrFile != "" {
		c.Host("addrFile", func() error { return config.CanReplace(s.AddrFile) })
	}
	if s.Policy != nil && s.Policy.MeshConfig != "" {
		c.Host("policy.meshConfig", func() error { return s.policies.CheckMeshConfig(s.PolicyObjects()) })
	}
	if s.parent != nil {
		c.Skip("parent", errors.New("the check does not call a parent CA"))
	}
	if why := s.shortening(s.lifetimes.Issuer); why != "" && s.Issuer == nil && s.parent == nil {
		c.Warnings = append(c.Warnings, "with lifetimes.issuer, SVIDs "+why)
	}
	s.checkSiblingFiles(c)
	c.See(s.readFiles()...)
	if c.Err != nil {
		return s.configError(c.Err)
	}
	return nil
}

// checkSiblingFiles warns of CRLs that the server could not use. It starts without them.
func (s *Settings) checkSiblingFiles(c *config.Check) {
	for i, sibling := range s.Siblings {
		key := fmt.Sprintf("siblings[%d].files", i)
		if err := sibling.CheckFiles(); errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
			c.Skip(key, err)
		} else if err != nil {
			c.Warnings = append(c.Warnings, fmt.Sprintf("the server cannot use %s: %v", key, err))
		}
	}
}

// address is a key with a TCP address to listen on.
type address struct{ key, host, port string }

// addresses returns every TCP address that the config names.
func (s *Settings) addresses() (all []address) {
	add := func(key, value string) {
		if host, port, err := net.SplitHostPort(value); err == nil {
			all = append(all, address{key, host, cmp.Or(port, "0")})
		}
	}
	add("listen", s.Listen)
	add("metrics", s.Metrics)
	add("adminListen", s.remote.Listen)
	add("linkerd.listen", s.linkerd.Listen)
	if s.BundleEndpoint != nil {
		add("bundleEndpoint.listen", s.BundleEndpoint.Listen)
	}
	if s.JWT != nil {
		add("jwt.discovery.listen", s.JWT.Discovery.Listen)
	}
	s.webhookAddresses(add)
	return all
}

// overlaps reports whether two addresses cannot both be listened on. Port 0 picks a free port, so it overlaps nothing.
func (a address) overlaps(b address) bool {
	isAny := func(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
	sameHost := a.host == b.host || isAny(a.host) || isAny(b.host)
	return sameHost && a.port == b.port && a.port != "0"
}

// checkAddresses checks that the addresses differ and can be listened on. A port that is in use is acceptable if it may
// be that of the server which a restart would replace.
func (s *Settings) checkAddresses(c *config.Check, running *core) {
	var own []address
	if running != nil {
		own = append(running.settings.addresses(), running.current().addresses()...)
	}
	all := s.addresses()
	for i, a := range all {
		if j := slices.IndexFunc(all[:i], a.overlaps); j >= 0 {
			c.Refuse(fmt.Errorf("%s and %s both use port %s; give each its own", all[j].key, a.key, a.port))
		}
		mayHavePort := func(b address) bool { return b.port == a.port || (b.port == "0" && b.key == a.key) }
		mayBeOwn := running == nil || slices.ContainsFunc(own, mayHavePort)
		if !slices.Contains(own, a) {
			c.Host(a.key, func() error { return config.CanListen(net.JoinHostPort(a.host, a.port), mayBeOwn) })
		}
	}
}
