package dependents

import (
	"context"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"
)

// Names that every release of the chart uses.
const (
	nameLabel = "app.kubernetes.io/name"
	agentName = "chancery-agent"
	csiDriver = "csi.chancery.dev"

	// If spiffeDriver is the chart's and not SPIRE's, the annotation alsoServes of csiDriver names it.
	spiffeDriver = "csi.spiffe.io"
	alsoServes   = "chancery.dev/also-serves"
)

// cluster reads the cluster that has a release in a namespace.
type cluster struct {
	client    rest.Interface
	namespace string
}

// read decodes a response. The JSON path needs no scheme, so any client will do.
func read(ctx context.Context, request *rest.Request, into any) error {
	result := request.SetHeader("Accept", "application/json").Do(ctx)
	err := result.Error()
	if err == nil {
		body, _ := result.Raw()
		err = json.Unmarshal(body, into)
	}
	if err != nil {
		return fmt.Errorf("reading %s: %w", request.URL().Path, err)
	}
	return nil
}

// installed returns the release as the cluster's objects show it. version is a text that changes whenever the release
// does. It does not use Helm's records, because a chart that was rendered and applied has none. The result lacks the
// agents' node selector, affinity and tolerations.
func (c cluster) installed(ctx context.Context, agentNamespace string) (r Release, version string, err error) {
	// get returns an object, or nil if it is missing or an error has occurred. It decodes every kind as a ConfigMap,
	// which is enough for the metadata.
	get := func(path string) *corev1.ConfigMap {
		o := new(corev1.ConfigMap)
		if err != nil {
			return nil
		}
		if e := read(ctx, c.client.Get().AbsPath(path), o); e != nil {
			if !apierrors.IsNotFound(e) {
				err = e
			}
			return nil
		}
		version += string(o.UID) + " "
		return o
	}
	config := func(namespace, name, file string) (parsed map[string]any) {
		if o := get("/api/v1/namespaces/" + namespace + "/configmaps/" + name); o != nil {
			// A config that does not parse provides nothing, and must not prevent its own repair.
			_ = yaml.Unmarshal([]byte(o.Data[file]), &parsed)
			version += o.ResourceVersion + " "
		}
		return parsed
	}
	r.Server = config(c.namespace, "chancery", "server.yaml")
	r.External = get("/api/v1/namespaces/"+c.namespace+"/services/chancery-external") != nil
	r.Injects = get("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/chancery-inject") != nil
	if driver := get("/apis/storage.k8s.io/v1/csidrivers/" + csiDriver); driver != nil {
		r.Agent = &Agent{SPIFFEDriver: driver.Annotations[alsoServes] == spiffeDriver}
		if agentNamespace != "" {
			r.Agent.Config = config(agentNamespace, agentName, "agent.yaml")
		}
	}
	if r.Server == nil && err == nil {
		r.Certificates, err = c.hasCertificatesRole(ctx)
	}
	return r, version, err
}

// each visits the objects at a resource's path in all namespaces, and keeps only one page of them in memory.
func each[T any](ctx context.Context, c cluster, path, selector string, visit func(*T)) error {
	for next := ""; ; {
		var page struct {
			Metadata metav1.ListMeta
			Items    []T
		}
		request := c.client.Get().AbsPath(path).
			Param("limit", "250").Param("continue", next).Param("labelSelector", selector)
		if err := read(ctx, request, &page); err != nil {
			return err
		}
		for i := range page.Items {
			visit(&page.Items[i])
		}
		next = page.Metadata.Continue
		if next == "" {
			return nil
		}
	}
}

// pods visits the pods that have not finished. A terminating pod counts, because only the CSI driver can unmount its
// volume.
func (c cluster) pods(ctx context.Context, selector string, visit func(*pod)) error {
	return each(ctx, c, "/api/v1/pods", selector, func(p *corev1.Pod) {
		if p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed {
			visit(&pod{p, c.namespace})
		}
	})
}

// abandonedNodes returns the nodes that have an agent, and on which the target would start none.
func (c cluster) abandonedNodes(ctx context.Context, target *Agent) (map[string]bool, error) {
	excluded := map[string]bool{}
	abandoned := map[string]bool{}
	err := each(ctx, c, "/api/v1/nodes", "", func(n *corev1.Node) {
		if !target.runsOn(n) {
			excluded[n.Name] = true
		}
	})
	if err != nil || len(excluded) == 0 {
		return nil, err
	}
	return abandoned, c.pods(ctx, nameLabel+"="+agentName, func(p *pod) {
		if p.isAgent() && excluded[p.Spec.NodeName] {
			abandoned[p.Spec.NodeName] = true
		}
	})
}
