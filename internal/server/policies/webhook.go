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

// webhook is the validating admission webhook. It is deployed with failurePolicy Ignore, because invalid objects deny
// anyway and an outage must not block a fix.
type webhook struct {
	controller *Controller
	bundle     *WebhookBundle
	handler    *kube.Webhook
	listener   net.Listener // set by Listen

	mu     sync.Mutex // guards failed
	failed failure    // updating caBundle
}

func (d *Controller) openHook() error {
	c := d.settings.webhook
	if c == nil {
		return nil
	}
	cfg, client, err := Connect(d.settings.clusters[d.settings.webhookOf].kubeconfig)
	if err != nil {
		return fmt.Errorf("policy.webhook: %w", err)
	}
	handler := &kube.Webhook{Options: d.istioOptions(), Check: d.check, Logger: d.env.Logger}
	if d.env.Linkerd != nil { // otherwise those objects are another controller's
		handler.Parse = func(data []byte, namespace string) (policy.Object, bool) {
			p := d.parse
			p.DefaultNamespace = namespace
			return parseKnown(p, data, "admission")
		}
	}
	d.hook = &webhook{controller: d, handler: handler}
	if d.hook.bundle, err = NewReader(cfg, client, c.Configuration); err != nil {
		return fmt.Errorf("policy.webhook: %w", err)
	}
	return nil
}

// check returns warnings about a valid object that depend on the mesh.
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
		d.hook.listener, err = process.Listen("policy.webhook.listen", d.settings.webhook.Listen)
	}
	return err
}

// Close closes the listener. It works on a nil Controller.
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
		g.Go(func() error {
			return ServeWebhook(ctx, h.listener, h.controller.env.Own, h.handler, h.controller.env.Logger)
		})
	}
	return g.Wait()
}

// keepEvery is how often caBundle is reconciled with the roots, also after an edit such as kubectl apply.
const keepEvery = 10 * time.Second

// keep reconciles caBundle while this server is the leader.
func (h *webhook) keep(ctx context.Context) {
	d := h.controller
	tick := time.NewTicker(keepEvery)
	defer tick.Stop()
	for {
		if d.env.Drives() {
			changed, err := h.keepOnce(ctx)
			if ctx.Err() != nil {
				return
			}
			if h.note(err); changed && err == nil {
				d.env.Logger.Info("policy webhook caBundle updated", "configuration", d.settings.webhook.Configuration)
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
	b, err := h.controller.env.Document().Bundle(h.controller.env.Domain)
	if err != nil {
		return false, err
	}
	return h.bundle.Keep(ctx, trust.EncodeCertificates(b.All()...))
}

func (h *webhook) note(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed.note(err, time.Now()) && err != nil {
		h.controller.env.Logger.Warn("cannot update the policy webhook configuration; retrying", "reason", err.Error())
	}
}

// unwritten returns the errors of cluster writes that have failed for at least long, or "".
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
