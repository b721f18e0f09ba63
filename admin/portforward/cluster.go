package portforward

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/trust"
)

// The names that the chart and the plain manifests share.
const (
	statefulSet      = "chancery"
	portName         = "admin"
	defaultNamespace = "chancery"
	defaultRoots     = "chancery-roots"
	// Annotations of the viewer's ClusterRole, which can be found without knowing a namespace.
	namespaceAnnotation = "chancery.dev/namespace"
	rootsAnnotation     = "chancery.dev/roots"
	injectsAnnotation   = "chancery.dev/injects"
	releaseAnnotation   = "meta.helm.sh/release-name"
)

// cluster makes requests to the API server as the user.
type cluster struct {
	config    *rest.Config
	client    *rest.RESTClient
	namespace string
	rootsMap  string // the name of the ConfigMap with the published roots
	release   string // the name of the Helm release; empty if Helm did not install it
	injects   bool   // the release has the injection webhook
}

// openCluster loads the kubeconfig as kubectl does, and finds the release.
func openCluster(ctx context.Context, a Address) (*cluster, error) {
	config, client, err := kube.UserClient(a.Kubeconfig, a.Context, 0)
	if err != nil {
		return nil, err
	}
	c := &cluster{config: config, client: client}
	var role metav1.PartialObjectMetadata
	err = c.get(ctx, &role, "/apis/rbac.authorization.k8s.io/v1/clusterroles", roles.ViewerClusterRole)
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err) {
		return nil, c.explain("finding Chancery", err)
	}
	c.namespace = cmp.Or(a.Namespace, role.Annotations[namespaceAnnotation], defaultNamespace)
	c.rootsMap = cmp.Or(role.Annotations[rootsAnnotation], defaultRoots)
	c.release = role.Annotations[releaseAnnotation]
	c.injects = role.Annotations[injectsAnnotation] == "true"
	return c, nil
}

func (c *cluster) get(ctx context.Context, into any, path ...string) error {
	return decode(c.client.Get().AbsPath(path...).Do(ctx), into)
}

// create posts an object, and overwrites it with the API server's response.
func (c *cluster) create(ctx context.Context, object any, path string, dryRun ...string) error {
	body, err := json.Marshal(object)
	if err != nil {
		return err
	}
	r := c.client.Post().AbsPath(path).SetHeader("Content-Type", "application/json").Body(body)
	for _, stage := range dryRun {
		r.Param("dryRun", stage)
	}
	return decode(r.Do(ctx), object)
}

func decode(r rest.Result, into any) error {
	if err := r.Error(); err != nil {
		return err
	}
	body, _ := r.Raw()
	return json.Unmarshal(body, into)
}

// explain adds the remedy to an API error. The message of a refusal already names the user and the permission.
func (c *cluster) explain(doing string, err error) error {
	switch {
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%s: %w; a ClusterRoleBinding to %s or %s grants this", doing, err,
			roles.ViewerClusterRole, roles.AdminClusterRole)
	case apierrors.IsUnauthorized(err):
		return fmt.Errorf("%s: the API server %s rejected the kubeconfig's credentials; log in again", doing,
			c.config.Host)
	}
	return fmt.Errorf("%s: %w", doing, err)
}

// roots reads the published roots. It fails if all have expired.
func (c *cluster) roots(ctx context.Context) ([]*x509.Certificate, error) {
	var published corev1.ConfigMap
	doing := fmt.Sprintf("reading the roots in ConfigMap %s/%s", c.namespace, c.rootsMap)
	err := c.get(ctx, &published, "/api/v1/namespaces", c.namespace, "configmaps", c.rootsMap)
	if apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("%s: it does not exist; a server must have started, with publishing.configMaps "+
			"selecting this namespace", doing)
	} else if err != nil {
		return nil, c.explain(doing, err)
	}
	roots, err := trust.ParseCertificates([]byte(published.Data["roots.pem"]))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", doing, err)
	}
	return roots, advice.ExpiredRoots(roots, time.Now())
}

// podNames returns the names of the servers' pods. They are not listed: RBAC cannot limit a list to some names.
func (c *cluster) podNames(ctx context.Context) ([]string, error) {
	var set appsv1.StatefulSet
	err := c.get(ctx, &set, "/apis/apps/v1/namespaces", c.namespace, "statefulsets", statefulSet)
	if apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("namespace %s of the cluster %s has no StatefulSet %s; check the context, or use "+
			"--admin %sNAMESPACE", c.namespace, c.config.Host, statefulSet, Scheme)
	} else if err != nil {
		return nil, c.explain("finding the servers", err)
	}
	var names []string
	for i := int32(0); set.Spec.Replicas != nil && i < *set.Spec.Replicas; i++ {
		names = append(names, fmt.Sprintf("%s-%d", statefulSet, i))
	}
	if len(names) == 0 {
		return nil, client.Unreachable(fmt.Errorf("StatefulSet %s/%s is scaled to zero", c.namespace, statefulSet))
	}
	return names, nil
}

// pod is what the API server says about a server's pod.
type pod struct {
	name    string
	node    string
	port    int32
	ready   bool
	created time.Time
	err     error // why it cannot be dialed
}

// pods reads the named pods, and returns the ready ones first.
func (c *cluster) pods(ctx context.Context, names []string) []pod {
	pods, _ := client.Each(names, func(name string) (pod, error) { return c.pod(ctx, name), nil })
	ready := collect.Filter(pods, func(p pod) bool { return p.ready })
	return append(ready, slices.DeleteFunc(pods, func(p pod) bool { return p.ready })...)
}

// pod reads one server's pod. Any failure is in the result's err.
func (c *cluster) pod(ctx context.Context, name string) pod {
	var object corev1.Pod
	if err := c.get(ctx, &object, "/api/v1/namespaces", c.namespace, "pods", name); apierrors.IsNotFound(err) {
		return pod{name: name, err: client.Unreachable(c.explain("reading the pod", err))}
	} else if err != nil {
		return pod{name: name, err: c.explain("reading the pod", err)}
	}
	p := pod{name: name, node: object.Spec.NodeName, created: object.CreationTimestamp.Time}
	for _, container := range object.Spec.Containers {
		for _, port := range container.Ports {
			if port.Name == portName {
				p.port = port.ContainerPort
			}
		}
	}
	switch {
	case p.port == 0:
		p.err = fmt.Errorf("it has no port named %s; upgrade the chart, with admin.enabled=true", portName)
	case object.Status.Phase != corev1.PodRunning:
		p.err = client.Unreachable(fmt.Errorf("it is %s, not Running", object.Status.Phase))
	}
	p.ready = object.DeletionTimestamp == nil && slices.ContainsFunc(object.Status.Conditions,
		func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue })
	return p
}
