package policies

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio/kube"
	"github.com/chancery-project/chancery/trust"
)

// webhook answers an API server.
type webhook struct {
	desk     *Controller
	bundle   *WebhookBundle
	handler  *kube.Webhook
	listener net.Listener // set by Listen

	mu     sync.Mutex // guards failed
	failed failure    // keeping caBundle right
}

func (d *Controller) openHook() error {
	c := d.place.webhook
	if c == nil {
		return nil
	}
	cfg, client, err := Connect(d.place.clusters[d.place.webhookOf].kubeconfig)
	if err != nil {
		return fmt.Errorf("policy.webhook: %w", err)
	}
	d.hook = &webhook{desk: d, handler: &kube.Webhook{Options: d.parse, Check: d.check, Logger: d.env.Logger}}
	if d.hook.bundle, err = NewReader(cfg, client, c.Configuration); err != nil {
		return fmt.Errorf("policy.webhook: %w", err)
	}
	return nil
}

// check says what to know of an object that is valid by itself.
func (d *Controller) check(o policy.Object) (errors, warnings []policy.Problem) {
	a := o.Authorization
	if a == nil || a.Action != policy.Custom {
		return nil, nil
	}
	switch p, is := d.meshNow().Providers[a.Provider]; {
	case !is:
		warnings = append(warnings, policy.Problem{Field: "spec.provider.name", Message: fmt.Sprintf(
			"provider %q does not exist: requests that match the policy are denied until it does", a.Provider)})
	case p.Invalid != "":
		warnings = append(warnings, policy.Problem{Field: "spec.provider.name", Message: fmt.Sprintf(
			"provider %q is unusable, so requests that match the policy are denied: %s", a.Provider, p.Invalid)})
	}
	return nil, warnings
}

// Listen opens the webhook's address, so that one in use is an error before anything runs.
func (d *Controller) Listen() (err error) {
	if d != nil && d.hook != nil {
		d.hook.listener, err = process.Listen("policy.webhook.listen", d.place.webhook.Listen)
	}
	return err
}

// Close ends what Listen opened. It works on a desk that was never made.
func (d *Controller) Close() {
	if d != nil && d.hook != nil && d.hook.listener != nil {
		d.hook.listener.Close()
	}
}

// AddrLine is the webhook's line of the address file; empty without one.
func (d *Controller) AddrLine() string {
	if d == nil || d.hook == nil || d.hook.listener == nil {
		return ""
	}
	return "policyWebhook=" + d.hook.listener.Addr().String() + "\n"
}

func (h *webhook) run(ctx context.Context) error {
	if h == nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { h.keep(ctx); return nil })
	if h.listener != nil {
		g.Go(func() error { return ServeWebhook(ctx, h.listener, h.desk.env.Own, h.handler, h.desk.env.Logger) })
	}
	return g.Wait()
}

// keepEvery is how soon caBundle follows the roots, and how soon it is put right if somebody else has changed it, such as with kubectl apply.
const keepEvery = 10 * time.Second

// keep has the API server verify us by the roots of the moment, while this server has the lease.
func (h *webhook) keep(ctx context.Context) {
	d := h.desk
	tick := time.NewTicker(keepEvery)
	defer tick.Stop()
	for {
		if d.env.Drives() {
			changed, err := h.keepOnce(ctx)
			if ctx.Err() != nil {
				return
			}
			if h.note(err); changed && err == nil {
				d.env.Logger.Info("policy webhook caBundle updated", "configuration", d.place.webhook.Configuration)
			}
		} else {
			h.note(nil)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (h *webhook) keepOnce(ctx context.Context) (bool, error) {
	b, err := h.desk.env.Document().Bundle(h.desk.env.Domain)
	if err != nil {
		return false, err
	}
	return h.bundle.Keep(ctx, trust.EncodeCertificates(b.All()...))
}

func (h *webhook) note(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed.note(err, time.Now()) && err != nil {
		h.desk.env.Logger.Warn("cannot update the policy webhook configuration; retrying", "reason", err.Error())
	}
}

// unwritten says what cannot be written in clusters, and could not for long; empty if all is.
func (d *Controller) unwritten(long time.Duration) string {
	var all []string
	for _, r := range d.readers {
		if why := r.unwritten(long); why != "" {
			all = append(all, why)
		}
	}
	if h := d.hook; h != nil {
		h.mu.Lock()
		if h.failed.err != nil && time.Since(h.failed.since) >= long {
			all = append(all, h.failed.err.Error())
		}
		h.mu.Unlock()
	}
	return strings.Join(all, "; ")
}
