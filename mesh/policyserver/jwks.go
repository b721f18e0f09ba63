package policyserver

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxKeys limits the size of the JWKS cache file.
const maxKeys = 64 << 20

// keyCache fetches the keys that sign JWTs, and stores them. Stored keys apply until newer ones are fetched, so that a
// restart does not take keys away from agents.
type keyCache struct {
	fetcher  *fetch.Fetcher
	file     string
	logger   *slog.Logger
	rootsErr error  // why policy.jwks.roots could not be read, or nil
	stored   string // the last contents written to the file; owned by follow
}

// openKeyCache creates the fetcher, and loads the stored keys.
func openKeyCache(p *Settings, env Env) *keyCache {
	k := &keyCache{file: env.KeysFile, logger: env.Logger}
	jwks := p.config.JWKS
	c := fetch.Config{
		AllowHTTP: jwks.AllowHTTP, AllowAddresses: p.networks, Logger: env.Logger, Metrics: env.Metrics,
		UseProxy: jwks.UseProxy, ProxyHosts: jwks.ProxyHosts,
	}
	if jwks.Roots != "" {
		c.Roots, k.rootsErr = ReadJWKSRoots(jwks.Roots)
		if err := k.rootsErr; err != nil {
			k.logger.Error("cannot read policy.jwks.roots; no keys are fetched over HTTPS", "reason", err.Error())
		}
	}
	k.fetcher = fetch.New(c)
	state, err := strictjson.Read(k.file, maxKeys)
	if err == nil {
		err = k.fetcher.Restore(state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.logger.Warn("cannot load the JWKS cache; fetching the keys again", "file", k.file, "reason", err.Error())
	}
	return k
}

// ReadJWKSRoots reads the file policy.jwks.roots. After an error the pool is empty, and verifies no server.
func ReadJWKSRoots(file string) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	data, err := pki.ReadFile(file)
	if err != nil {
		return pool, err
	}
	if data, err = infile.UTF8(data); err != nil {
		return pool, fmt.Errorf("%s: %w", file, err)
	}
	if !pool.AppendCertsFromPEM(data) {
		return pool, fmt.Errorf("%s has no PEM certificate", file)
	}
	return pool, nil
}

// Delays between key updates, and before a failed write is retried.
const (
	keysPause = 100 * time.Millisecond
	keysAgain = time.Minute
)

// follow passes new keys to agents and caches them.
func (k *keyCache) follow(ctx context.Context, in *Intake) error {
	return task.Loop{
		Changed: task.Signals{k.fetcher.Changed}, Spacing: keysPause,
		Retry: backoff.Backoff{Initial: keysAgain, Max: keysAgain},
		Failure: &task.Failure{
			Logger:  k.logger,
			Message: "cannot store the JWKS cache; after a restart, tokens are rejected until the keys are fetched",
		},
	}.Run(ctx, func(context.Context) error {
		in.Refill()
		return k.store()
	})
}

// store writes the JWKS cache file, unless its contents are unchanged.
func (k *keyCache) store() error {
	state, err := k.fetcher.State()
	if err != nil || string(state) == k.stored {
		return err
	}
	if err := process.ReplaceFile(k.file, state, 0o600); err != nil {
		return err
	}
	k.stored = string(state)
	return nil
}

// missing describes the key sets that have never been fetched, each with the first policy that uses it.
func (k *keyCache) missing(in *Intake) (all []string) {
	missing := slices.DeleteFunc(k.fetcher.Status(), func(s fetch.Status) bool {
		return s.Error == "" || !s.Fetched.IsZero()
	})
	if len(missing) == 0 {
		return nil
	}
	usedBy := map[string]string{} // by jwksUri, or by issuer if the keys are discovered
	for _, o := range in.Objects() {
		if o.Request == nil {
			continue
		}
		for _, rule := range o.Request.Rules {
			if source := cmp.Or(rule.JWKSURI, rule.Issuer); rule.JWKS == "" && usedBy[source] == "" {
				usedBy[source] = ", used by " + o.Ref.String()
			}
		}
	}
	for _, s := range missing {
		all = append(all, fmt.Sprintf("keys of issuer %q%s: %s", s.Issuer+s.URI, usedBy[s.Issuer+s.URI], s.Error))
	}
	return all
}
