package certmanager

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/kube"
)

// This file has what the issuer reads in order to decide on a request.

// FollowRequests passes all requests to a reader, and then each change, until ctx is canceled. The reader needs no
// Parse, and must not call the watch. Only one call may run at a time.
func (w *Watch) FollowRequests(ctx context.Context, r kube.Reader[*Request]) {
	w.mu.Lock()
	w.follower = &r
	r.Replace(slices.Collect(maps.Values(w.index.requests)))
	w.mu.Unlock()
	<-ctx.Done()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.follower = nil
}

// The errors of Owner that a retry cannot mend.
var (
	ErrNoCertificate = errors.New("no Certificate is waiting for this request")
	ErrDuplicate     = errors.New("its Certificate has another request for the same revision")
	ErrQuota         = errors.New("the namespace is over its quota")
)

// Owner returns the Certificate that waits for a request, if that is among the first quota of its namespace. Each
// Certificate thus has at most one request that can be signed.
func (w *Watch) Owner(ctx context.Context, r *Request, quota int) (*Certificate, error) {
	if err := errors.Join(kindErr(&w.certificates), kindErr(&w.requests)); err != nil {
		return nil, err
	}
	w.mu.Lock()
	record := w.index.ownerOf(r)
	w.mu.Unlock()
	if !record.awaits(r) { // the watch of Certificates may be behind that of requests
		var err error
		if record, err = w.readOwner(ctx, r); err != nil {
			return nil, err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.index.ownerOf(r) == nil { // the watch may then lack older Certificates too, which count for the quota
		return nil, errors.New("its Certificate has not been seen yet")
	}
	now := time.Now()
	c := w.index.describe(record, now)
	if first := w.index.first(revision{r.owner, r.revision}); first != nil && first.UID != r.UID {
		return nil, ErrDuplicate
	}
	if !w.index.withinQuota(c, quota, now) {
		return nil, ErrQuota
	}
	return c, nil
}

// readOwner gets the Certificate that waits for a request from the API server.
func (w *Watch) readOwner(ctx context.Context, r *Request) (*certificateRecord, error) {
	if validation.IsDNS1123Subdomain(r.Certificate) != nil {
		return nil, ErrNoCertificate
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	data, err := w.client.Get().Namespace(r.Namespace).Resource(certificateKind.Resource).Name(r.Certificate).
		Do(ctx).Raw()
	var o certificateObject
	if err == nil {
		err = json.Unmarshal(data, &o)
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("reading its Certificate: %w", hint(err))
	}
	if record := parseCertificate(&o); record.awaits(r) {
		return record, nil
	}
	return nil, ErrNoCertificate
}

// WebhookHosts returns the hosts of cert-manager's own webhook.
func (w *Watch) WebhookHosts() (hosts []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, bundles := range w.bundles["ValidatingWebhookConfiguration"] {
		for _, b := range bundles {
			if b.Webhook == ownWebhook {
				hosts = append(hosts, b.Host)
			}
		}
	}
	return hosts
}
