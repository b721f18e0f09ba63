package main

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	namespaces = 20

	// The Service whose only pod becomes ready, that pod's address, and the port of its proxy.
	probeNamespace, probeName = "ns-0", "probe"
	probeIP, proxyPort        = "10.1.255.1", 8080
)

func namespaceOf(service int) string { return fmt.Sprint("ns-", service%namespaces) }

func address(network, n int) string { return fmt.Sprintf("10.%d.%d.%d", network, n/250, n%250+1) }

// newService returns a global Service that the account of the same name serves.
func newService(namespace, name string, n int) *corev1.Service {
	return &corev1.Service{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Service"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: name, Labels: map[string]string{"istio.io/global": "true"},
			Annotations: map[string]string{"alpha.istio.io/kubernetes-serviceaccounts": name},
		},
		Spec: corev1.ServiceSpec{ClusterIP: address(96, n+1), Ports: []corev1.ServicePort{{Name: "http", Port: 80}}},
	}
}

func newSlice(namespace, name string, ready bool, addresses ...string) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{
		TypeMeta: metav1.TypeMeta{APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice"},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{
			discoveryv1.LabelServiceName: name, "security.istio.io/tlsMode": "istio",
		}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(proxyPort))}},
	}
	for _, a := range addresses {
		s.Endpoints = append(s.Endpoints,
			discoveryv1.Endpoint{Addresses: []string{a}, Conditions: discoveryv1.EndpointConditions{Ready: &ready}})
	}
	return s
}

// objectsOf calls add with each Service of a cluster, and its endpoints. The probe has none.
func objectsOf(cluster int, add func(*corev1.Service, *discoveryv1.EndpointSlice)) {
	for i := range *services {
		var addresses []string
		for e := range *endpoints {
			addresses = append(addresses, address(cluster+1, i**endpoints+e))
		}
		namespace := namespaceOf(i)
		name := fmt.Sprint("service-", i)
		add(newService(namespace, name, i), newSlice(namespace, name, true, addresses...))
	}
	add(newService(probeNamespace, probeName, *services), newSlice(probeNamespace, probeName, false))
}

func manifests(cluster int) string {
	var text strings.Builder
	objectsOf(cluster, func(s *corev1.Service, slice *discoveryv1.EndpointSlice) {
		fmt.Fprintf(&text, "---\n%s\n---\n%s\n", parts.Must(json.Marshal(s)), parts.Must(json.Marshal(slice)))
	})
	return text.String()
}

// startAPIServer starts that of the first cluster, with its objects.
func (f *fleet) startAPIServer(ctx context.Context) {
	f.api = parts.Must(apiserver.Launch(apiserver.Config{
		Dir: filepath.Join(f.dir, "api"), APIServer: f.tools + "/kube-apiserver", Etcd: f.tools + "/etcd",
		Args: []string{"--service-cluster-ip-range=10.96.0.0/16"},
	}))
	f.stops = append(f.stops, f.api.Stop)
	core := f.api.Client.CoreV1()
	create := metav1.CreateOptions{}
	for i := range namespaces {
		parts.Must(core.Namespaces().Create(ctx,
			&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespaceOf(i)}}, create))
	}
	var writes errgroup.Group
	writes.SetLimit(4)
	objectsOf(0, func(s *corev1.Service, slice *discoveryv1.EndpointSlice) {
		writes.Go(func() error {
			_, err := core.Services(s.Namespace).Create(ctx, s, create)
			if err == nil {
				_, err = f.api.Client.DiscoveryV1().EndpointSlices(s.Namespace).Create(ctx, slice, create)
			}
			return err
		})
	})
	parts.Check(writes.Wait())
}

// podToken creates a pod in the first cluster, with an account of its name, and returns its token.
func (f *fleet) podToken(ctx context.Context, name string) string {
	p := apiserver.NewPod(name, name, "node-0")
	p.Namespace = probeNamespace
	return parts.Must(f.api.PodToken(ctx, parts.Must(f.api.CreatePod(ctx, p))))
}
