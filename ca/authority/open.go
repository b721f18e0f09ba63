package authority

import (
	"context"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
)

// Open loads the document, registers this server in it, and opens the active issuer. If the document is missing, the
// error names the command to run. An issuer that is expired or not yet valid is left for Run to replace.
func Open(ctx context.Context, c Config) (*Manager, error) {
	a, err := load(ctx, c)
	if err != nil {
		return nil, err
	}
	if c.Plugged != nil && c.Plugged.ForgetKey { // even if the start fails
		a.SavedKeys.save()
	}
	if err := a.openActive(ctx, a.Files.open()); err != nil {
		return nil, err
	}
	a.SavedKeys.save()
	return a, nil
}

// load opens the document without opening an issuer.
func load(ctx context.Context, c Config) (*Manager, error) {
	r, err := replica.Open(ctx, replica.Config{
		Name: c.name(), Domain: c.Domain, Store: c.Store, Sealer: c.Sealer, Logger: c.Logger, Log: c.Log,
		MarkFile: c.MarkFile, Issuance: c.IssuanceLog, MaxTTL: MaxTTL(c.Profiles), Idle: c.Idle,
	})
	if err != nil {
		return nil, err
	}
	c.Domain = r.Domain()
	a := newManager(c, r)
	r.OnTake(a.take)
	r.OnWrite(a.deleter.afterWrite)
	r.Election.SetLeaderCheck(a.checkCanLead)
	return a, nil
}

// newManager builds the parts, each after those that it uses.
func newManager(c Config, r *replica.Replica) *Manager {
	a := &Manager{Replica: r, config: c, wake: make(chan struct{}, 1)}
	cache := &Issuers{logID: r.LogID, maySign: r.MaySign, config: IssuersConfig{
		Domain: c.Domain, Sealer: c.Sealer, Keys: c.Keys, Log: c.Log, Profiles: c.Profiles,
	}}
	a.cache = cache
	a.deleter = &keyDeleter{store: c.Keys, replica: r, logger: c.Logger}
	a.results = &renewalLog{logger: c.Logger}

	a.Signing = &Signing{config: c, replica: r, cache: cache, used: func() {}}
	a.Downstream = &DownstreamSigner{domain: c.Domain, replica: r, cache: cache}
	a.CRLs = &CRLs{config: c, replica: r, cache: cache}
	a.Revoker = &Revoker{domain: c.Domain, replica: r, log: c.Log}

	a.SavedKeys = &SavedKeys{config: c, replica: r, cache: cache}
	a.Files = &Files{config: c, replica: r, cache: cache, saved: a.SavedKeys, accepted: a.wake}
	cache.lacksKey = a.Files.lacksKey
	a.KeptKeys = &KeptKeys{config: c, replica: r, cache: cache, files: a.Files}
	a.Sources = &Sources{config: c, replica: r, files: a.Files}

	a.Generator = &Generator{config: c, replica: r, cache: cache}
	a.CrossSigner = &CrossSigner{config: c, cache: cache}
	a.Successors = &Successors{
		config: c, replica: r, cache: cache, generator: a.Generator, crossSigner: a.CrossSigner, deleter: a.deleter,
	}
	a.Activator = &Activator{
		domain: c.Domain, profiles: c.Profiles, logger: c.Logger, replica: r, cache: cache, signing: a.Signing,
		downstream: a.Downstream, announce: func(context.Context) error { return nil },
	}
	a.Requests = &Requests{config: c, replica: r, sources: a.Sources, generator: a.Generator}
	a.Importer = &Importer{
		config: c, replica: r, cache: cache, signing: a.Signing, sources: a.Sources, activator: a.Activator,
	}
	a.Renewer = &Renewer{
		config: c, replica: r, cache: cache, signing: a.Signing, files: a.Files, generator: a.Generator,
		activator: a.Activator, deleter: a.deleter, results: a.results,
		adopter: &filesAdopter{
			config: c, replica: r, signing: a.Signing, files: a.Files, kept: a.KeptKeys, activator: a.Activator,
		},
	}
	a.secondRenewer = &secondRenewer{
		config: c, replica: r, cache: cache, signing: a.Signing, files: a.Files, generator: a.Generator,
		activator: a.Activator, deleter: a.deleter, results: a.results,
	}
	a.SecretRenewer = &SecretRenewer{
		config: c, replica: r, cache: cache, activator: a.Activator, deleter: a.deleter,
		maker:  &secretIssuerMaker{config: c, files: a.Files, generator: a.Generator, deleter: a.deleter},
		failed: map[string]*failedAttempt{},
	}
	a.Secrets = &Secrets{config: c, replica: r, cache: cache, signing: a.Signing, renewer: a.SecretRenewer}
	return a
}

// openActive opens the active issuer. The server starts without one if a source or a rotation can still supply one.
// rejected is why the plugged-in files cannot be used, which matters only if they must have the key.
func (a *Manager) openActive(ctx context.Context, rejected error) error {
	c := a.config
	doc := a.Document()
	now := time.Now()
	external := rootIsExternal(doc, c.Domain)
	issuer, err := doc.Active(c.Domain, document.KindIssuer)
	switch {
	case err != nil && external && (c.Parented || doc.Rotating(c.Domain) != nil):
		return nil
	case err != nil && external:
		return fmt.Errorf("%w: %w", err, ErrOffline)
	case err != nil:
		return err
	}
	// In the switch below, a case without a body starts the server without an issuer.
	use, err := a.Signing.activeOf(ctx, doc)
	switch {
	case err == nil:
		a.Signing.swap(ctx, use)
		return nil
	case a.Signing.expiredRoots(now) != nil: // only a running server can replace them
	case !issuer.HasKey() && rejected != nil:
		return rejected
	case !issuer.HasKey(): // another replica may store the key, or a rotation replaces it
	// no source can supply an issuer, so an admin must import one first
	case issuer.Expired(now) && external && !c.Parented && c.Plugged == nil && doc.OrEmpty(c.Domain).Rotation == nil:
		return fmt.Errorf("%w: %w", err, ErrOffline)
	// A valid issuer that does not open is a fault. An invalid one is tolerated, because its root may still renew it,
	// or the clock may be corrected.
	case !outsideValidity(issuer, now):
		return err
	}
	a.Signing.noIssuer.Store(&err)
	return nil
}
