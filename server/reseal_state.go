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

// resealEnv holds the parts of a server that resealState needs.
type resealEnv struct {
	KeyFile       string       // the sealing key file
	Sealer        *keys.Sealer // from that file, as it was at the server's start
	Authority     *authority.Manager
	StatusRecords *statusrecord.Store
	KeyStores     []*sources.KeySettings // any of them may be nil
	Logger        *slog.Logger
}

// resealState seals the state again with the first key of the sealing key file. It returns the references of the keys
// that still need another line of that file: keys in Kubernetes Secrets are immutable, and only a rotation replaces
// them.
func resealState(ctx context.Context, e resealEnv) (remaining []string, err error) {
	onDisk, err := keys.LoadSealer(e.KeyFile)
	if err != nil {
		return nil, err
	}
	if !onDisk.Primary().CheckMAC(nil, e.Sealer.MAC(nil)) {
		return nil, fmt.Errorf("the first key in %s has changed since this server started; restart it first",
			e.KeyFile)
	}
	live := collect.Map(e.Authority.Document().Live(), func(l document.LogState) string { return l.Replica })
	if err := e.StatusRecords.Reseal(ctx, live); err != nil {
		return nil, err
	}
	if err := e.Authority.Change(ctx, func(d *document.Document) error { return d.Reseal(e.Sealer) }); err != nil {
		return nil, err
	}
	if err := e.awaitReplicas(ctx, live); err != nil {
		return nil, err
	}
	stale, err := e.staleKeys(ctx)
	if err != nil {
		return nil, fmt.Errorf("the state is resealed, but keep the old key: checking the key store: %w", err)
	}
	return stale, nil
}

// awaitReplicas waits until the named replicas have adopted the current document, which rewrites their state.mark.
func (e resealEnv) awaitReplicas(ctx context.Context, names []string) error {
	version := e.Authority.Document().Version
	for tick := time.Tick(100 * time.Millisecond); len(names) > 0; {
		if !clock.Await(ctx, tick) {
			return fmt.Errorf("replicas %v have not adopted the resealed state; keep the old key and try again", names)
		}
		for _, n := range e.StatusRecords.All() {
			names = slices.DeleteFunc(names, func(name string) bool {
				return name == n.Replica &&
					n.Acknowledged >= version
			})
		}
	}
	return nil
}

// staleKeys returns the keys in Kubernetes Secrets that do not open with the first sealing key alone.
func (e resealEnv) staleKeys(ctx context.Context) (refs []string, err error) {
	var stores []sources.KeyStore
	for _, settings := range e.KeyStores {
		if !settings.InSecrets() {
			continue
		}
		store, err := settings.Open(ctx, e.Sealer.Primary(), e.Logger)
		if err != nil {
			return nil, err
		}
		defer store.Close()
		stores = append(stores, store)
	}
	for _, ref := range slices.Sorted(maps.Keys(e.Authority.Document().KeyRefs())) {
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
