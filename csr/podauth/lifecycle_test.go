//go:build !noclientset

package podauth

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	codes "google.golang.org/grpc/codes"
	authn "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/wait"
)

func TestLifecycleOnARealAPIServer(t *testing.T) {
	api := apiserver.Start(t, "")
	ctx := t.Context()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	client, err := NewClient(api.AdminKubeconfig)
	check(err)
	c, err := New(Config{Name: "k", Issuer: api.Issuer, Audiences: []string{"chancery"}, Client: client, CheckAccounts: true})
	check(err)
	terminated := make(chan []byte, 10)
	c.OnTerminated(func(pod []byte, _ bool) { terminated <- pod })
	go c.Run(ctx)
	process.Eventually(t, process.Timeout, "ready", func() error { return errors.Join(c.Ready(), c.watches[0].Err(), c.watches[1].Err()) })

	pods := api.Client.CoreV1().Pods("default")
	finish := func(name string, phase corev1.PodPhase, state corev1.ContainerState) []byte {
		p, err := api.CreatePod(ctx, apiserver.NewPod(name, "job", "n"))
		check(err)
		p.Status.Phase = phase
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: p.Spec.Containers[0].Name, State: state}}
		_, err = pods.UpdateStatus(ctx, p, metav1.UpdateOptions{})
		check(errors.Join(err, pods.Delete(ctx, name, *metav1.NewDeleteOptions(0))))
		return csr.PodHash("k", string(p.UID))
	}
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	finish("force-deleted", corev1.PodRunning, running)
	finish("node-lost", corev1.PodFailed, running)
	want := finish("exited", corev1.PodSucceeded, corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}})
	select {
	case got := <-terminated:
		if !bytes.Equal(got, want) {
			t.Error("a pod that may still run was reported as terminated")
		}
	case <-time.After(wait.Limit):
		t.Error("the terminated pod was not reported")
	}

	p, err := api.CreatePod(ctx, apiserver.NewPod("web", "web", "n"))
	check(err)
	token, err := api.PodToken(ctx, p)
	check(err)
	_, err = c.Authenticate(ctx, token)
	check(err)
	check(api.Client.CoreV1().ServiceAccounts("default").Delete(ctx, "web", metav1.DeleteOptions{}))
	process.Within(t, time.Minute, "the deleted account's token is refused", func() error {
		if _, err = c.Authenticate(ctx, token); err == nil {
			return errors.New("accepted")
		}
		return nil
	})
	tokentest.WantDenial(t, err, codes.Unauthenticated, csr.ReasonAccountGone)
	tokentest.WantDenial(t, c.Alive(ctx, "default", "web", "n", csr.PodHash("k", string(p.UID))), codes.Unauthenticated, csr.ReasonAccountGone)
	_, err = api.Client.CoreV1().ServiceAccounts("default").Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "web"}}, metav1.CreateOptions{})
	check(err)
	_, err = c.Authenticate(ctx, token)
	tokentest.WantDenial(t, err, codes.Unauthenticated, csr.ReasonAccountGone)

	// A server that may not read the accounts accepts none.
	limited := filepath.Join(t.TempDir(), "kubeconfig")
	token, err = api.RequestToken(ctx, "default", "job", authn.TokenRequestSpec{})
	check(errors.Join(err, api.WriteKubeconfig(limited, &clientcmdapi.AuthInfo{Token: token})))
	client, err = NewClient(limited)
	check(err)
	err = newAccountWatch(client, c.Index, c.log).checkExists(ctx, "default", "web", "")
	tokentest.WantDenial(t, err, codes.Unavailable, csr.ReasonPodUnknown)
	if !strings.Contains(err.Error(), "permission to get, list and watch serviceaccounts") {
		t.Errorf("the denial names no remedy: %v", err)
	}

	t.Run("VM", func(t *testing.T) { testVM(t, api) })
}
