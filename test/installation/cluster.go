//go:build !noclientset

package installation

import (
	"slices"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// Cluster is an installation with a real API server. It has no nodes, so a process stands in for each pod.
type Cluster struct {
	Installation
	*apiserver.Server
}

// NewCluster starts an API server for an empty installation.
func NewCluster(t testing.TB) Cluster {
	t.Helper()
	api := apiserver.Start(t, "")
	return Cluster{Installation: New(t), Server: api}
}

// Kubectl returns a command of the cluster's admin.
func (c Cluster) Kubectl(t testing.TB, args ...string) process.Command {
	t.Helper()
	return process.NewCommand(t, process.Tool(t, "kubernetes/bin/kubectl"),
		slices.Concat(args, []string{"--kubeconfig", c.AdminKubeconfig, "--cache-dir", c.Path("kubectl")})...)
}

// Apply applies manifests, and returns what kubectl prints, including warnings.
func (c Cluster) Apply(t testing.TB, manifests string) string {
	t.Helper()
	return c.Kubectl(t, "apply", "-f", "-").WithInput(manifests).Must()
}

// Create is like Apply, but the objects must be new.
func (c Cluster) Create(t testing.TB, manifests string) string {
	t.Helper()
	return c.Kubectl(t, "create", "-f", "-").WithInput(manifests).Must()
}

// WriteServerKubeconfig writes the file "kubeconfig" for the chart's service account, and returns its path.
func (c Cluster) WriteServerKubeconfig(t testing.TB, namespace string) string {
	t.Helper()
	token, err := c.RequestToken(t.Context(), namespace, "chancery", authenticationv1.TokenRequestSpec{})
	check(t, err)
	check(t, c.WriteKubeconfig(c.Path("kubeconfig"), &clientcmdapi.AuthInfo{Token: token}))
	return c.Path("kubeconfig")
}

// WritePodToken creates a pod, writes its token to a file, and returns the file's path.
func (c Cluster) WritePodToken(t testing.TB, name string, pod *corev1.Pod) string {
	t.Helper()
	pod, err := c.CreatePod(t.Context(), pod)
	check(t, err)
	token, err := c.PodToken(t.Context(), pod)
	check(t, err)
	return c.Write(t, name, token)
}
