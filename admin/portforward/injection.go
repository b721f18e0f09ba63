package portforward

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube/dataplane"
)

const (
	// probedWebhook is the chart's webhook for the pods that have the label themselves.
	probedWebhook = "pod.inject.chancery.dev"
	// A call can fail while a server stops. So a probe is repeated, at least once and for probeTime.
	probeTime, probePause = 4 * time.Second, time.Second
	// probeTimeout is longer than that of the webhook.
	probeTimeout = 15 * time.Second
)

// ErrInjection marks the API server's refusal of a pod that should have got a proxy.
var ErrInjection = errors.New("refuses pods that need a proxy")

// ProbeInjection has the API server admit a pod that opts in, as the user and in a dry run. It returns nil if the
// address reaches no release that injects. An error other than ErrInjection says why the webhook was not tried.
func ProbeInjection(ctx context.Context, address string) error {
	if !strings.HasPrefix(address, Scheme) {
		return nil
	}
	c, err := open(ctx, address)
	if err != nil || !c.cluster.injects {
		return err
	}
	started := time.Now()
	err = c.cluster.admitPod(ctx)
	for again := true; again && errors.Is(err, ErrInjection) && clock.Sleep(ctx, probePause); {
		err = c.cluster.admitPod(ctx)
		again = time.Since(started) < probeTime
	}
	return err
}

// admitPod creates a pod with the injection label in a dry run. The error wraps ErrInjection if the webhook failed.
func (c *cluster) admitPod(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			GenerateName: "chancery-probe-", Labels: map[string]string{dataplane.InjectLabel: "enabled"},
		},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Name: "probe", Image: "probe.invalid/none:0",
			SecurityContext: &corev1.SecurityContext{ // for the restricted Pod Security Standard
				RunAsNonRoot: new(true), AllowPrivilegeEscalation: new(false),
				Capabilities:   &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
				SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
			},
		}}},
	}
	err := c.create(ctx, pod, "/api/v1/namespaces/default/pods", metav1.DryRunAll)
	// The API server names a webhook that it cannot call only in its message.
	if apierrors.IsInternalError(err) && strings.Contains(err.Error(), probedWebhook) {
		return fmt.Errorf("%w: %w", ErrInjection, err)
	}
	return err
}
