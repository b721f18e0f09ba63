package podauth

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken"
)

// Authenticate verifies a token and, where pods are watched, that its pod lives.
func (c *Cluster) Authenticate(ctx context.Context, token string) (csr.Caller, error) {
	caller, err := c.authenticate(ctx, c.tokens, token)
	c.metrics.verified(err)
	return caller, err
}

// AuthenticateLinkerd is like Authenticate, but accepts only tokens for csr.LinkerdAudience.
func (c *Cluster) AuthenticateLinkerd(ctx context.Context, token string) (csr.Caller, error) {
	caller, err := c.authenticate(ctx, c.linkerd, token)
	c.metrics.verified(err)
	return caller, err
}

// authenticate verifies a token with tokens, and checks that its pod and its ServiceAccount still exist.
func (c *Cluster) authenticate(ctx context.Context, tokens *satoken.Verifier, token string) (csr.Caller, error) {
	now := time.Now()
	caller, err := c.verify(ctx, tokens, token, now)
	if err != nil {
		return csr.Caller{}, err
	}
	if err := c.checkPod(ctx, &caller, now); err != nil {
		return csr.Caller{}, err
	}
	if err := c.checkAccount(ctx, caller.Namespace, caller.ServiceAccount, caller.ServiceAccountUID); err != nil {
		return csr.Caller{}, err
	}
	if caller.TokenExpired {
		c.metrics.expired.Inc()
	}
	caller.AttestedAt = now
	return caller, nil
}

// verify verifies a token. During an outage the kubelet cannot refresh tokens, so one that was valid when the outage
// began is accepted after it expires, but only for a pod in the index. The caller still has to check that pod.
func (c *Cluster) verify(ctx context.Context, tokens *satoken.Verifier, token string,
	now time.Time) (csr.Caller, error) {
	var began time.Time
	outage := false
	if c.Index != nil {
		began, outage = c.Index.outage(now)
	}
	if !outage {
		return tokens.Verify(ctx, token, now)
	}
	caller, err := tokens.VerifySince(ctx, token, began, now)
	if err != nil || now.Before(caller.Expiry) {
		return caller, err
	}
	if caller.PodUID == "" {
		return csr.Caller{}, satoken.Expired(caller.Expiry)
	}
	if p, _ := c.Index.named(podName{caller.Namespace, caller.PodName}, caller.PodUID, now); p == nil || p.Node == "" {
		return csr.Caller{}, satoken.Expired(caller.Expiry)
	}
	caller.TokenExpired = true
	caller.Expiry = now.Add(min(expiredLease, began.Add(c.Index.maxOutage).Sub(now)))
	return caller, nil
}

// checkPod checks that the pod of a token lives, and fills in its node.
func (c *Cluster) checkPod(ctx context.Context, caller *csr.Caller, now time.Time) error {
	if caller.PodUID == "" {
		if c.unbound {
			return nil
		}
		return deny(codes.Unauthenticated, csr.ReasonTokenNoPod, "the token is not bound to a pod")
	}
	if c.Index == nil {
		return nil
	}
	name := podName{caller.Namespace, caller.PodName}
	p, gone := c.Index.named(name, caller.PodUID, now)
	if gone {
		return podGone("pod %s/%s with the token's UID no longer exists", name.namespace, name.name)
	}
	if p == nil || p.Node == "" { // not seen, or seen before it had a node
		var err error
		if p, err = c.lookup.getPod(ctx, name); err != nil {
			return err
		}
	}
	if p.UID != caller.PodUID {
		return podGone("pod %s/%s has a different UID than the token", name.namespace, name.name)
	}
	if err := p.checkLive(caller.ServiceAccount, caller.Node, now); err != nil {
		return err
	}
	caller.Node = p.Node
	c.Index.recordCaller(p.Node)
	return nil
}

// checkAccount returns a denial if a ServiceAccount was deleted, where those are watched; see accountWatch.
func (c *Cluster) checkAccount(ctx context.Context, namespace, name, uid string) error {
	if c.accounts == nil {
		return nil
	}
	return c.accounts.checkExists(ctx, namespace, name, uid)
}
