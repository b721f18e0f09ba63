package kube

import (
	"context"
	"fmt"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/kube"
)

// Watch implements store.Store. Errors are logged once and retried, since even a missing permission may be granted
// later.
func (s *Store) Watch(ctx context.Context, changed func()) error {
	ctx, cancel := context.WithCancel(ctx)
	news := make(chan struct{}, 1) // one pending signal covers all changes
	tell := func() {
		select {
		case news <- struct{}{}:
		default:
		}
	}
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	for _, o := range []object{s.documentSecret(), s.notesSecret()} {
		following.Go(func() { s.follow(ctx, o, tell) })
	}
	for tell(); ; {
		select {
		case <-s.life.Done():
			return fmt.Errorf("watching Secret %s/%s: %w", s.namespace, s.name, store.ErrClosed)
		case <-ctx.Done():
			return nil
		case <-news:
			changed()
		}
	}
}

// follow calls changed whenever the object may have changed, until ctx is canceled.
func (s *Store) follow(ctx context.Context, o object, changed func()) {
	event := func(runtime.Object) { changed() }
	w := &kube.Watch{
		Client: o.group, Scheme: s.scheme, Namespace: s.namespace, Resource: o.resource, Fields: "metadata.name=" + o.name,
		Put: event, Drop: event, Replace: func([]runtime.Object) { changed() },
		Hint: s.hint, Logger: s.log.With("secret", s.namespace+"/"+o.name),
	}
	w.Run(ctx)
}
