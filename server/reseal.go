package server

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/server/sources"
)

// resealer moves the state to a new sealing key.
type resealer struct {
	keyFile       string
	sealer        *keys.Sealer           // as loaded at the start
	keyStores     []*sources.KeySettings // those in Kubernetes Secrets
	authority     *authority.Manager
	statusRecords *statusrecord.Store
	logger        *slog.Logger
}

// newResealer returns the resealer of a replica.
func newResealer(s *replicaState) *resealer {
	r := &resealer{
		keyFile: s.settings.State.SealingKey, sealer: s.sealer, authority: s.authority, statusRecords: s.statusRecords,
		logger: s.logger,
	}
	for _, k := range []*sources.KeySettings{s.settings.Sources.keys, s.settings.Sources.previousKeys} {
		if k != nil && k.InSecrets() {
			r.keyStores = append(r.keyStores, k)
		}
	}
	return r
}

// reseal seals the state again with the first key of the sealing key file. It returns the references of the keys
// that still need another line of that file: keys in Kubernetes Secrets are immutable, and only a rotation replaces
// them.
func (r *resealer) reseal(ctx context.Context) (remaining []string, err error) {
	file := r.keyFile
	onDisk, err := keys.LoadSealer(file)
	if err != nil {
		return nil, err
	}
	if !onDisk.Primary().CheckMAC(nil, r.sealer.MAC(nil)) {
		return nil, fmt.Errorf("the first key in %s has changed since this server started; restart it first", file)
	}
	live := collect.Map(r.authority.Document().Live(), func(l document.LogState) string { return l.Replica })
	if err := r.statusRecords.Reseal(ctx, live); err != nil {
		return nil, err
	}
	if err := r.authority.Change(ctx, func(d *document.Document) error { return d.Reseal(r.sealer) }); err != nil {
		return nil, err
	}
	if err := r.awaitResealed(ctx, live); err != nil {
		return nil, err
	}
	stale, err := r.staleKeys(ctx)
	if err != nil {
		return nil, fmt.Errorf("the state is resealed, but keep the old key: checking the key store: %w", err)
	}
	return stale, nil
}

// awaitResealed waits until the named replicas have adopted the current document, which rewrites their state.mark.
func (r *resealer) awaitResealed(ctx context.Context, names []string) error {
	version := r.authority.Document().Version
	for tick := time.Tick(100 * time.Millisecond); len(names) > 0; {
		if !clock.Await(ctx, tick) {
			return fmt.Errorf("replicas %v have not adopted the resealed state; keep the old key and try again", names)
		}
		for _, n := range r.statusRecords.All() {
			names = slices.DeleteFunc(names, func(name string) bool {
				return name == n.Replica && n.Acknowledged >= version
			})
		}
	}
	return nil
}

// staleKeys returns the keys in Kubernetes Secrets that do not open with the first sealing key alone.
func (r *resealer) staleKeys(ctx context.Context) (refs []string, err error) {
	var stores []sources.KeyStore
	for _, settings := range r.keyStores {
		store, err := settings.Open(ctx, r.sealer.Primary(), r.logger)
		if err != nil {
			return nil, err
		}
		defer store.Close()
		stores = append(stores, store)
	}
	for _, ref := range slices.Sorted(maps.Keys(r.authority.Document().KeyRefs())) {
		opens := func(store sources.KeyStore) bool {
			_, err := store.Open(ctx, ref)
			return err == nil
		}
		if len(stores) > 0 && strings.HasPrefix(ref, "secret:") && !slices.ContainsFunc(stores, opens) {
			refs = append(refs, ref)
		}
	}
	return refs, nil
}
