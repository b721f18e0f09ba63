//go:build !noclientset

package podauth

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"
	authn "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// testVM checks renewals without a pod against a real API server.
func testVM(t *testing.T, api *apiserver.Server) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	accounts := api.Client.CoreV1().ServiceAccounts("default")
	create := func() string {
		vm := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "vm"}}
		a, err := accounts.Create(ctx, vm, metav1.CreateOptions{})
		check(err)
		return string(a.UID)
	}
	open := func(kubeconfig string, unbound bool) *Cluster {
		client, err := NewClient(kubeconfig)
		check(err)
		c, err := New(Config{
			Name: "k", Issuer: "https://other.test", Audiences: []string{"chancery"}, Client: client, TokenReview: Always,
			CheckAccounts: true, AllowUnboundTokens: unbound, Logger: slog.New(slog.DiscardHandler),
		})
		check(err)
		return c
	}
	uid := create()
	c := open(api.AdminKubeconfig, true)
	token, err := api.RequestToken(ctx, "default", "vm", authn.TokenRequestSpec{Audiences: []string{"chancery"}})
	check(err)
	if caller, err := c.Authenticate(ctx, token); err != nil || caller.ServiceAccountUID != uid {
		t.Fatalf("got %+v, %v; want UID %s", caller, err, uid)
	}
	watching, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() { defer close(stopped); c.accounts.watch.Run(watching) }()
	process.Eventually(t, process.Timeout, "accounts are listed", c.accounts.watch.Err)
	alive := func(c *Cluster, code codes.Code, reason string) {
		t.Helper()
		tokentest.WantDenial(t, c.AccountAlive(ctx, "default", "vm", uid), code, reason)
	}
	alive(c, 0, "")
	alive(open(api.AdminKubeconfig, false), codes.Unauthenticated, csr.ReasonTokenNoPod)

	limited := filepath.Join(t.TempDir(), "kubeconfig")
	token, err = api.RequestToken(ctx, "default", "vm", authn.TokenRequestSpec{})
	check(err)
	check(api.WriteKubeconfig(limited, &clientcmdapi.AuthInfo{Token: token}))
	alive(open(limited, true), codes.Unavailable, csr.ReasonPodUnknown)

	stop() // the index misses the deletion
	<-stopped
	check(accounts.Delete(ctx, "vm", metav1.DeleteOptions{}))
	alive(c, codes.Unauthenticated, csr.ReasonAccountGone)
	create()
	alive(c, codes.Unauthenticated, csr.ReasonAccountGone)
}
