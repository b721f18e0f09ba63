package policyserver

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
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

// openKeys creates the JWKS fetcher. Cached keys apply until newer ones are fetched, so that a restart does not take
// keys away from agents.
func (d *Controller) openKeys() {
	c := fetch.Config{
		AllowHTTP: d.settings.config.JWKS.AllowHTTP, AllowAddresses: d.settings.networks, Logger: d.env.Logger,
		Metrics: d.env.Metrics, UseProxy: d.settings.config.JWKS.UseProxy, ProxyHosts: d.settings.config.JWKS.ProxyHosts,
	}
	if file := d.settings.config.JWKS.Roots; file != "" {
		c.Roots, d.rootsErr = ReadJWKSRoots(file)
		if err := d.rootsErr; err != nil {
			d.env.Logger.Error("cannot read policy.jwks.roots; no keys are fetched over HTTPS", "reason", err.Error())
		}
	}
	d.fetcher = fetch.New(c)
	state, err := strictjson.Read(d.env.KeysFile, maxKeys)
	if err == nil {
		err = d.fetcher.Restore(state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.env.Logger.Warn("cannot load the JWKS cache; fetching the keys again",
			"file", d.env.KeysFile, "reason", err.Error())
	}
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

// RootsError returns why policy.jwks.roots could not be read at the start, or nil. d may be nil.
func (d *Controller) RootsError() error {
	if d == nil {
		return nil
	}
	return d.rootsErr
}

// Delays between key updates, and before a failed write is retried.
const (
	keysPause = 100 * time.Millisecond
	keysAgain = time.Minute
)

// followKeys passes new keys to agents and caches them.
func (d *Controller) followKeys(ctx context.Context) error {
	return task.Loop{
		Changed: task.Signals{d.fetcher.Changed}, Spacing: keysPause,
		Retry: backoff.Backoff{Initial: keysAgain, Max: keysAgain},
		Failure: &task.Failure{
			Logger:  d.env.Logger,
			Message: "cannot store the JWKS cache; after a restart, tokens are rejected until the keys are fetched",
		},
	}.Run(ctx, func(context.Context) error {
		d.intake.Refill()
		return d.storeKeys()
	})
}

// storeKeys writes the JWKS cache file, unless its contents are unchanged.
func (d *Controller) storeKeys() error {
	state, err := d.fetcher.State()
	if err != nil || string(state) == d.stored {
		return err
	}
	if err := process.ReplaceFile(d.env.KeysFile, state, 0o600); err != nil {
		return err
	}
	d.stored = string(state)
	return nil
}

// missingKeys describes the key sets that have never been fetched, each with the first policy that uses it.
func (d *Controller) missingKeys() (all []string) {
	missing := slices.DeleteFunc(d.fetcher.Status(), func(k fetch.Status) bool {
		return k.Error == "" || !k.Fetched.IsZero()
	})
	if len(missing) == 0 {
		return nil
	}
	usedBy := map[string]string{} // by jwksUri, or by issuer if the keys are discovered
	for _, o := range d.intake.Objects() {
		if o.Request == nil {
			continue
		}
		for _, rule := range o.Request.Rules {
			if source := cmp.Or(rule.JWKSURI, rule.Issuer); rule.JWKS == "" && usedBy[source] == "" {
				usedBy[source] = ", used by " + o.Ref.String()
			}
		}
	}
	for _, k := range missing {
		all = append(all, fmt.Sprintf("keys of issuer %q%s: %s", k.Issuer+k.URI, usedBy[k.Issuer+k.URI], k.Error))
	}
	return all
}
