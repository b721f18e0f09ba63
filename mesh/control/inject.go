package control

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/kube/webhook"
	"github.com/chancery-project/chancery/mesh/inject"
)

// InjectionConfig configures the webhook that adds proxies to pods.
type InjectionConfig struct {
	// Listen is the webhook's HTTPS address, such as 0.0.0.0:9445. Its Service's name must be in `serverNames`.
	// Required.
	Listen string `json:"listen"`
	// Configuration is the MutatingWebhookConfiguration whose caBundle the leader maintains. Default chancery-inject.
	Configuration string `json:"configuration,omitempty"`
	// Cluster is the entry of `clusters` that has the configuration. Default: the only one with API server access.
	Cluster string `json:"cluster,omitempty"`
	// OtherClusters are further entries of `clusters` with such a configuration. Their API servers call the path
	// /inject/NAME, at an address that is in `serverNames`.
	OtherClusters []string `json:"otherClusters,omitempty"`
	// Pod describes the injected containers.
	Pod inject.Config `json:"pod"`
}

// injectionSettings is a validated InjectionConfig.
type injectionSettings struct {
	listen, configuration string
	cluster               clusters.Config
	injector              *inject.Injector
	others                []clusters.Config
}

func parseInjection(c *InjectionConfig, known *clusters.Clusters) (*injectionSettings, error) {
	if c == nil {
		return nil, nil
	}
	in := &injectionSettings{listen: c.Listen, configuration: cmp.Or(c.Configuration, "chancery-inject")}
	if c.Listen == "" {
		return nil, errors.New("mesh.injection.listen is missing; set an address such as 0.0.0.0:9445")
	}
	if len(validation.IsDNS1123Subdomain(in.configuration)) > 0 {
		return nil, fmt.Errorf("mesh.injection.configuration: invalid name %.80q", c.Configuration)
	}
	cluster, err := known.WithServer("mesh.injection.cluster", c.Cluster)
	if err != nil {
		return nil, err
	}
	in.cluster = cluster
	in.others, err = known.Others("mesh.injection.otherClusters", c.OtherClusters, cluster)
	if err != nil {
		return nil, err
	}
	in.injector, err = inject.New(c.Pod)
	if err != nil {
		return nil, fmt.Errorf("mesh.injection.pod.%w", err)
	}
	return in, config.CheckAddress("mesh.injection.listen", c.Listen)
}

// open returns the webhook of the main cluster, with those of the other clusters in Others.
func (in *injectionSettings) open(env webhook.Env, pods podwatch.Shared) (*webhook.Server, error) {
	s, err := in.openFor(env, pods, in.cluster, inject.Path)
	if err != nil {
		return nil, fmt.Errorf("mesh.injection: %w", err)
	}
	s.Others = map[string]*webhook.Server{}
	for _, c := range in.others {
		ofCluster := env
		ofCluster.Logger = env.Logger.With("cluster", c.Name)
		s.Others[c.Name], err = in.openFor(ofCluster, pods, c, inject.Path+"/"+url.PathEscape(c.Name))
		if err != nil {
			return nil, fmt.Errorf("mesh.injection.otherClusters: %s: %w", c.Name, err)
		}
	}
	return s, nil
}

// openFor returns the webhook of one cluster, which fits pods to that cluster's LimitRanges and quotas.
func (in *injectionSettings) openFor(
	env webhook.Env, pods podwatch.Shared, cluster clusters.Config, path string,
) (*webhook.Server, error) {
	api, err := pods.API(cluster.Name, cluster.Kubeconfig)
	if err != nil {
		return nil, err
	}
	injector := *in.injector
	injector.ReadConstraints(api)
	bundle := webhook.NewBundle(api, webhook.Configuration{
		Kind: "MutatingWebhookConfiguration", Name: in.configuration,
		Manifest: "the chart's injection.yaml", RBAC: "the chart's rbac.yaml",
	})
	return &webhook.Server{
		Env: env, Name: "injection", Key: "mesh.injection.listen", Address: in.listen,
		Path: path, Handler: &injector, Bundle: bundle,
	}, nil
}
