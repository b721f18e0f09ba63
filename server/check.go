package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
)

// This file predicts whether a server would start with a config. A config.Check collects the results. Refuse records an
// error, Skip a part that cannot be checked, and Host runs a check that needs the service's own host.

// Check says whether a server would start with data as its config file. It changes nothing, and tries no PIN.
func Check(ctx context.Context, data []byte, file string, extensions []Extension) *config.Check {
	c := new(config.Check)
	if own := locate(data, file); own.State.Dir != "" {
		c.FindHost(filepath.Join(own.State.Dir, "state.mark"), own.State.SQLite, own.AuditLog)
	}
	s, err := parseConfig(data, file, extensions, func(config *Config) { config.omitUnseen(c) })
	if err != nil {
		return &config.Check{Err: err}
	}
	c.Err = checkStart(ctx, s, c, nil)
	return c
}

// CheckText checks a config for another host, so it skips whatever depends on the host. The CA's document may be nil.
func CheckText(ctx context.Context, data []byte, name string, doc *document.Document, extensions []Extension) error {
	c := new(config.Check)
	s, err := parseConfig(data, name, extensions, func(config *Config) { config.omitUnseen(c) })
	if err != nil {
		return err
	}
	if doc != nil {
		c.Refuse(s.checkDocument(doc))
	}
	return checkStart(ctx, s, c, nil)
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

// runningServer is the server in this process that a restart would replace.
type runningServer struct {
	started, current *Settings // as at its start, and as of its last reload
	sealer           *keys.Sealer
	keys             keys.Store
	document         func() *document.Document
}

// checkStart predicts the errors of Open and Listen. running may be nil.
func checkStart(ctx context.Context, s *Settings, c *config.Check, running *runningServer) error {
	s.clusters.Check(c, c.OnHost && s.Storage.hasServed(), running != nil)
	c.Refuse(s.Needs.Unstartable)
	// A cluster is blind if the server has no access to its API server, and so cannot see its pods.
	blind := slices.ContainsFunc(s.Clusters, func(k clusters.Config) bool { return k.Kubeconfig == "" && !k.InCluster })
	c.Refuse(s.dnsNames.CheckClusters(len(s.Clusters) > 0 && !blind))
	checkAddresses(s, c, running)
	c.Host("auditLog", func() error { return s.Storage.explainAuditLog(config.CanAppend(s.AuditLog)) })
	checkState(ctx, s, c, running)
	c.Host("state.dir", func() error {
		return cmp.Or(config.CanReplace(s.Storage.store.MarkFile()), config.CanServeSocket(s.Storage.AdminSocket()))
	})
	if s.AddrFile != "" {
		c.Host("addrFile", func() error { return config.CanReplace(s.AddrFile) })
	}
	for _, x := range s.Extended {
		x.Check(c)
	}
	if s.Sources.parent != nil {
		c.Skip("parent", errors.New("the check does not call a parent CA"))
	}
	if why := s.shortening(s.lifetimes.Issuer); why != "" && s.Issuer == nil && s.Sources.parent == nil {
		c.Warnings = append(c.Warnings, "with lifetimes.issuer, SVIDs "+why)
	}
	checkSiblingFiles(s.Siblings, c)
	c.See(s.readFiles()...)
	if c.Err != nil {
		return s.configError(c.Err)
	}
	return nil
}

// checkSiblingFiles warns of CRLs that the server could not use. It starts without them.
func checkSiblingFiles(all []siblings.Config, c *config.Check) {
	for i, sibling := range all {
		key := fmt.Sprintf("siblings[%d].files", i)
		if err := sibling.CheckFiles(); errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
			c.Skip(key, err)
		} else if err != nil {
			c.Warnings = append(c.Warnings, fmt.Sprintf("the server cannot use %s: %v", key, err))
		}
	}
}
