package events

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube"
)

const requestTimeout = 10 * time.Second

// client creates Events in an API server.
type client struct{ core rest.Interface }

func newClient(cluster *kube.API) (*client, error) {
	cfg, httpClient := cluster.Client()
	cfg.ContentType = runtime.ContentTypeJSON
	cfg.AcceptContentTypes = runtime.ContentTypeJSON
	scheme := runtime.NewScheme()
	version := schema.GroupVersion{Version: "v1"}
	metav1.AddToGroupVersion(scheme, version)
	core, err := kube.Group(cfg, httpClient, scheme, version)
	return &client{core}, err
}

// Create creates one Event at once, for something that has happened.
func Create(ctx context.Context, cluster *kube.API, n Notice) error {
	c, err := newClient(cluster)
	if err != nil {
		return err
	}
	return c.create(ctx, n)
}

// create creates the Event for a notice.
func (c *client) create(ctx context.Context, n Notice) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if n.UID == "" {
		n.UID, err = c.uid(ctx, n)
		if err != nil || n.UID == "" {
			return err // nil if the object was deleted meanwhile
		}
	}
	kind := "Warning"
	if n.Reason == Restarted {
		kind = "Normal"
	}
	now := text.Time(time.Now())
	body, err := json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "Event",
		"metadata": map[string]string{"name": fmt.Sprintf("chancery.%x", n.digest())},
		"involvedObject": map[string]string{
			"apiVersion": n.APIVersion, "kind": n.Kind, "namespace": n.Namespace, "name": n.Name, "uid": n.UID,
		},
		"type": kind, "reason": n.Reason, "message": n.Message, "source": map[string]string{"component": "chancery"},
		"firstTimestamp": now, "lastTimestamp": now, "count": 1,
	})
	if err != nil {
		return err
	}
	// Kubernetes keeps the Events of cluster-scoped objects in the default namespace.
	return c.core.Post().Namespace(cmp.Or(n.Namespace, metav1.NamespaceDefault)).Resource("events").
		SetHeader("Content-Type", runtime.ContentTypeJSON).Body(body).Do(ctx).Error()
}

// uid returns the UID of a notice's object, or "" if it does not exist. It needs only the permission to list.
func (c *client) uid(ctx context.Context, n Notice) (string, error) {
	root := "/api"
	if strings.Contains(n.APIVersion, "/") {
		root = "/apis"
	}
	result := c.core.Get().AbsPath(root, n.APIVersion).Namespace(n.Namespace).Resource(n.Resource).
		Param("fieldSelector", "metadata.name="+n.Name).
		SetHeader("Accept", "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1").Do(ctx)
	data, err := result.Raw()
	if err != nil {
		return "", fmt.Errorf("listing %s: %w", n.Resource, err)
	}
	var list metav1.PartialObjectMetadataList
	if err := json.Unmarshal(data, &list); err != nil || len(list.Items) == 0 {
		return "", err
	}
	return string(list.Items[0].UID), nil
}
