package kube

import (
	"errors"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// UserClient selects a cluster as kubectl does, and returns a client for plain JSON. kubeconfig and contextName may be
// empty, and a timeout of 0 means none. It sends no request.
func UserClient(kubeconfig, contextName string, timeout time.Duration) (*rest.Config, *rest.RESTClient, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = kubeconfig
	rules.MigrationRules = nil
	for _, file := range rules.GetLoadingPrecedence() {
		if err := CheckKubeconfig(file); err != nil {
			return nil, nil, err
		}
	}
	config, err := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules,
		&clientcmd.ConfigOverrides{CurrentContext: contextName}).ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, nil, errors.New("no Kubernetes cluster is configured; set KUBECONFIG, or create ~/.kube/config")
	} else if err != nil {
		return nil, nil, fmt.Errorf("reading the kubeconfig: %w", err)
	}
	config.UserAgent = "chancery"
	config.Timeout = timeout
	httpClient, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, nil, fmt.Errorf("using the kubeconfig: %w", err)
	}
	scheme := runtime.NewScheme() // for error responses
	core := schema.GroupVersion{Version: "v1"}
	metav1.AddToGroupVersion(scheme, core)
	client, err := Group(config, httpClient, scheme, core)
	if err != nil {
		return nil, nil, fmt.Errorf("using the kubeconfig: %w", err)
	}
	return config, client, nil
}
