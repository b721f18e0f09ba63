package portforward

import (
	"fmt"
	"net/url"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Scheme starts the addresses that this package dials.
const Scheme = "kubernetes://"

// Address is kubernetes://[NAMESPACE][/POD][?context=NAME&kubeconfig=FILE].
type Address struct {
	Namespace  string // empty: that of the release
	Pod        string // empty: any server
	Kubeconfig string // empty: $KUBECONFIG, or ~/.kube/config
	Context    string // empty: the current one
}

// Parse reads an address.
func Parse(address string) (Address, error) {
	var a Address
	rest, ok := strings.CutPrefix(strings.TrimSpace(address), Scheme)
	path, rawQuery, _ := strings.Cut(rest, "?")
	a.Namespace, a.Pod, _ = strings.Cut(path, "/")
	query, err := url.ParseQuery(rawQuery)
	a.Kubeconfig = query.Get("kubeconfig")
	a.Context = query.Get("context")
	query.Del("kubeconfig")
	query.Del("context")
	if !ok || err != nil || len(query) > 0 ||
		(a.Namespace != "" && len(validation.IsDNS1123Label(a.Namespace)) > 0) ||
		(a.Pod != "" && len(validation.IsDNS1123Subdomain(a.Pod)) > 0) {
		return Address{}, fmt.Errorf(
			"invalid admin address %.200q: expected %s[NAMESPACE][/POD][?context=NAME&kubeconfig=FILE]", address, Scheme)
	}
	return a, nil
}

// String returns the form that Parse reads.
func (a Address) String() string {
	s := Scheme + a.Namespace
	if a.Pod != "" {
		s += "/" + a.Pod
	}
	query := url.Values{}
	if a.Kubeconfig != "" {
		query.Set("kubeconfig", a.Kubeconfig)
	}
	if a.Context != "" {
		query.Set("context", a.Context)
	}
	if len(query) > 0 {
		s += "?" + strings.ReplaceAll(query.Encode(), "%2F", "/")
	}
	return s
}
