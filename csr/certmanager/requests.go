package certmanager

import (
	"context"
	"sync/atomic"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/certmanager"
)

// requests is the signer.Kind of CertificateRequests.
type requests struct {
	watch   *certmanager.Watch
	decider *decider
	// unwritable is set while status updates fail, as they do while cert-manager's webhook is down.
	unwritable atomic.Bool
}

// Resource implements signer.Kind.
func (*requests) Resource() string { return "certificaterequests" }

// Watch implements signer.Kind.
func (k *requests) Watch(queue kube.Reader[signer.Request]) signer.Source {
	return source{k.watch, kube.Reader[*certmanager.Request]{
		Put:     func(r *certmanager.Request) { queue.Put(queued(r)) },
		Drop:    func(r *certmanager.Request) { queue.Drop(queued(r)) },
		Replace: func(all []*certmanager.Request) { queue.Replace(collect.Map(all, queued)) },
	}}
}

func queued(r *certmanager.Request) signer.Request {
	q := signer.Request{Namespace: r.Namespace, Name: r.Name, UID: r.UID, Group: r.Namespace, Member: r.Certificate}
	if r.Spec != nil {
		q.Object = r
	}
	return q
}

// source feeds a queue from the replica's watch.
type source struct {
	watch  *certmanager.Watch
	reader kube.Reader[*certmanager.Request]
}

// Run implements signer.Source.
func (s source) Run(ctx context.Context) { s.watch.FollowRequests(ctx, s.reader) }

// Err implements signer.Source.
func (s source) Err() error { return s.watch.Err() }

// Decide implements signer.Kind. It signs nothing while no answer can be written, because each retry would add a
// certificate that nobody gets.
func (k *requests) Decide(ctx context.Context, object any) (*signer.Signed, *signer.Refusal) {
	r := object.(*certmanager.Request)
	if k.unwritable.Load() {
		if err := k.watch.CanAnswer(ctx, r); err != nil {
			return nil, signer.Transient(csr.ReasonNotReady, "the status cannot be written: %v", err)
		}
		k.unwritable.Store(false)
	}
	return k.decider.decide(ctx, r)
}

// Write implements signer.Kind.
func (k *requests) Write(ctx context.Context, object any, s *signer.Signed, r *signer.Refusal) error {
	var a certmanager.Answer
	if s != nil {
		a = certmanager.Answer{Chain: s.Chain, Roots: s.Roots, Message: s.Message}
	} else {
		a = certmanager.Answer{Failed: r.Final, Message: r.Error()}
	}
	err := k.watch.Answer(ctx, object.(*certmanager.Request), a)
	if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
		k.unwritable.Store(true)
	}
	return err
}
