//go:build !noclientset

package signer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/test/process"
)

// Each permission of the shipped role is needed, and the error names a missing one. This API server streams the initial
// objects in the watch; list is for those that do not.
func TestMissingPermissionsAreNamed(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		resource string
		keep     []string // verbs
		asks     bool
	}{
		{"podcertificaterequests", []string{"list"}, false}, {"podcertificaterequests/status", nil, true}, {"signers", nil, true},
		{"certificatesigningrequests", []string{"list"}, false},
	} {
		t.Run(fmt.Sprintf("%s %v", tc.resource, tc.keep), func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, func(w *fixture, c *ControllerConfig, _ *SignerConfig) {
				role := w.role()
				var rules []rbacv1.PolicyRule
				for _, r := range role.Rules {
					if r.Resources[0] == tc.resource {
						r.Verbs = tc.keep
					}
					if len(r.Verbs) > 0 {
						rules = append(rules, r)
					}
				}
				role.Rules = rules
				c.Cluster = must(kube.Connect(account(w.t, w.Server, w.namespace, role)))
			})
			var asked *certificatesv1.PodCertificateRequest
			if tc.asks {
				asked = w.request(w.pod("web-1"), stub(newKey()))
			}
			process.Eventually(t, process.Timeout, "what lacks is named", func() error {
				for _, l := range w.controller.queues {
					l.mu.Lock()
					errs := []error{}
					for _, r := range l.requests {
						errs = append(errs, r.err)
					}
					l.mu.Unlock()
					if !tc.asks {
						errs = append(errs, l.watch.Err())
					}
					if err := errors.Join(errs...); (err != nil && strings.Contains(err.Error(), "needs permission to list and watch "+strings.TrimSuffix(tc.resource, "/status"))) ||
						(err != nil && tc.resource == "signers" && strings.Contains(err.Error(), "the verb sign on signers "+w.podSigner)) {
						return nil
					}
				}
				return errors.New("not named")
			})
			if asked != nil {
				if got := w.get(asked); len(got.Status.Conditions) > 0 {
					t.Errorf("its status is %+v", got.Status)
				}
				// It is signed once, although the write is retried.
				if n := w.auditLines("intent", "PodCertificateRequest"); n != 1 {
					t.Errorf("%d certificates were signed for a status that cannot be written", n)
				}
			}
		})
	}
}

// A replica that is not the leader neither watches nor signs. It signs the pending requests when it becomes the leader.
func TestOnlyTheLeaderSigns(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.resign()
	p := w.pod("web-1")
	asked := w.request(p, stub(newKey()))
	before := w.polls.Load()
	process.Eventually(t, process.Timeout, "it has acted on two more checks of its leadership", func() error {
		if n := w.polls.Load() - before; n < 3 {
			return fmt.Errorf("it has begun %d", n)
		}
		return nil
	})
	if got := w.get(asked); len(got.Status.Conditions) > 0 || w.auditLines("intent", "PodCertificateRequest") > 0 {
		t.Errorf("it was signed: %+v", got.Status)
	}
	for _, l := range w.controller.queues {
		if l.watch.Err() == nil {
			t.Error("it follows requests")
		}
	}
	w.leader.Store(true)
	w.settled(asked, "Issued")
	w.resign()
}

// If a leader stops between signing and writing the status, the next one signs exactly once more.
func TestSignedAndNotWritten(t *testing.T) {
	t.Parallel()
	w := newFixture(t, func(w *fixture, c *ControllerConfig, _ *SignerConfig) {
		role := w.role()
		role.Rules = slices.DeleteFunc(role.Rules, func(r rbacv1.PolicyRule) bool { return r.Resources[0] == "podcertificaterequests/status" })
		role.Name = "crash-" + w.namespace
		c.Cluster = must(kube.Connect(account(w.t, w.Server, w.namespace, role)))
	})
	asked := w.request(w.pod("web-1"), stub(newKey()))
	process.Eventually(t, process.Timeout, "it is signed", func() error {
		if w.auditLines("issued", "") == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	w.resign()
	before := w.auditLines("intent", "PodCertificateRequest")
	roles := w.Client.RbacV1().ClusterRoles()
	for _, r := range must(roles.List(t.Context(), metav1.ListOptions{})).Items {
		if strings.HasPrefix(r.Name, "crash-"+w.namespace) {
			r.Rules = w.role().Rules
			must(roles.Update(t.Context(), &r, metav1.UpdateOptions{}))
		}
	}
	w.leader.Store(true)
	w.chain([]byte(w.settled(asked, "Issued").Status.CertificateChain))
	if n := w.auditLines("intent", "PodCertificateRequest"); n != before+1 {
		t.Errorf("%d certificates were signed by the first, %d in all", before, n)
	}
}

// resign gives up leadership, and waits until the watches have stopped.
func (w *fixture) resign() {
	w.t.Helper()
	for _, l := range w.controller.queues { // a watch that has not started yet would look stopped
		process.Eventually(w.t, process.Timeout, "it follows requests", l.watch.Err)
	}
	w.leader.Store(false)
	process.Eventually(w.t, process.Timeout, "it lets go", func() error {
		for _, l := range w.controller.queues {
			if l.watch.Err() == nil {
				return errors.New("it follows requests")
			}
		}
		return nil
	})
}

// Each pod certificate is a separate consumer until it expires, whatever its pod requests later. There is no evidence
// of which certificate or roots the pod's processes use.
func TestD3PodCertificatesCountUntilTheyExpire(t *testing.T) {
	t.Parallel()
	b := catest.New(t).StatusRecords("a")
	b.Own(func(n *statusrecord.Record) { n.LogID = ca.MinLogID + 1 })
	l := evidence.New(evidence.Config{StatusRecords: b, Lifetime: ca.DefaultTTL, MaxLifetime: ca.DefaultMaxTTL})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = b.Run(ctx) })
	wg.Go(func() { _ = l.Run(ctx) })
	t.Cleanup(func() { cancel(); wg.Wait() })
	w := newFixture(t, func(_ *fixture, _ *ControllerConfig, c *SignerConfig) { c.Agents = hub.New(hub.Config{Ledger: l}) })
	p := w.pod("web-1")
	hour := int32(3600)
	ends := map[int64]bool{}
	for range 3 {
		got := w.settled(w.request(p, stub(newKey()), func(r *certificatesv1.PodCertificateRequest) { r.Spec.MaxExpirationSeconds = &hour }), "Issued")
		ends[got.Status.NotAfter.Unix()] = true
	}
	for version, goal := range map[uint64]document.Goal{5: {Generation: 2}, 6: {Leave: []string{w.issuer.Load().SKI()}}} {
		if err := l.Acknowledge(t.Context(), version, version, goal); err != nil {
			t.Fatal(err)
		}
		behind := b.Mine().Evidence.Behind
		if len(behind) != 3 {
			t.Errorf("%+v: %d are behind, want each certificate", goal, len(behind))
		}
		for _, x := range behind {
			if !ends[x.Until.Unix()] {
				t.Errorf("%+v: one counts until %s; the certificates end at %v", goal, x.Until, ends)
			}
		}
	}
	if ahead := b.Mine().Evidence.MaxNotAfter; ahead.Before(time.Now().Add(time.Hour - 5*time.Minute)) {
		t.Errorf("announced is %s only", ahead)
	}
}

// A restarted kubelet requests certificates for all of its pods at once. Each request is signed exactly once.
func TestBurstOfANode(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	p := w.pod("web-1")
	w.resign()
	const many = 110
	var asked []*certificatesv1.PodCertificateRequest
	for range many {
		asked = append(asked, w.request(p, stub(newKey())))
	}
	w.leader.Store(true)
	process.Eventually(t, process.Timeout, "some are met", func() error {
		if w.auditLines("issued", "") < 10 {
			return errors.New("not yet")
		}
		return nil
	})
	for _, a := range asked {
		w.settled(a, "Issued")
	}
	if n := w.auditLines("intent", "PodCertificateRequest "+w.namespace); n != many {
		t.Errorf("%d certificates were signed for %d requests", n, many)
	}
}
