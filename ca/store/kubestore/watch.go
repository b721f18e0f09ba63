package kubestore

import (
	"context"
	"fmt"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/kube"
)

// Watch implements store.Store. Errors are logged once and retried, since even a missing permission may be granted
// later.
func (s *Store) Watch(ctx context.Context, changed func()) error {
	news := make(chan struct{}, 1) // one pending signal covers all changes
	tell := func() { notify.Wake(news) }
	done := make(chan error, 1)
	go func() { done <- s.WatchEach(ctx, tell, tell) }()
	for {
		select {
		case err := <-done:
			return err
		case <-news:
			changed()
		}
	}
}

// WatchEach watches the two Secrets, and calls document or records when one may have changed. It calls both at the
// start.
func (s *Store) WatchEach(ctx context.Context, document, records func()) error {
	ctx, cancel := context.WithCancel(ctx)
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	report := func(resource string) {
		s.reported.Store(resource)
		document()
	}
	report("")
	records()
	following.Go(func() { s.follow(ctx, s.documentSecret(), report) })
	following.Go(func() { s.follow(ctx, s.recordsSecret(), func(string) { records() }) })
	select {
	case <-s.life.Done():
		return fmt.Errorf("watching Secret %s/%s: %w", s.namespace, s.name, store.ErrClosed)
	case <-ctx.Done():
		return nil
	}
}

// written identifies a write of the document.
type written struct {
	resource string // the resourceVersion that it gave the Secret
	version  uint64
}

// OwnChange returns the document's version if the last change that the watch reported was this handle's own write,
// which it recognizes by the resourceVersion. Otherwise it returns 0.
func (s *Store) OwnChange() uint64 {
	if w := s.written.Load(); w != nil && w.resource != "" && s.reported.Load() == w.resource {
		return w.version
	}
	return 0
}

// follow calls changed whenever the object may have changed, until ctx is canceled. It passes the new resourceVersion,
// or "" if the object was deleted or events were missed.
func (s *Store) follow(ctx context.Context, o object, changed func(resource string)) {
	put := func(x runtime.Object) {
		resource := ""
		if m, ok := x.(metav1.Object); ok {
			resource = m.GetResourceVersion()
		}
		changed(resource)
	}
	w := &kube.Watch{
		Client: o.group, Scheme: s.scheme, Namespace: s.namespace, Resource: o.resource, Fields: "metadata.name=" + o.name,
		Put: put, Drop: func(runtime.Object) { changed("") }, Replace: func([]runtime.Object) { changed("") },
		Hint: s.hint, Logger: s.log.With("secret", s.namespace+"/"+o.name),
	}
	w.Run(ctx)
}
