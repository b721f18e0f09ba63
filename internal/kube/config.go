// Package kube connects to a Kubernetes API server and watches its objects.
//
// It uses client-go's REST client and reflector but not the clientset, which would add two thirds to the binary. The
// API server's certificate must be verified.
package kube

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
)

// Config reads how to reach an API server from a kubeconfig file; an empty path means the service account of the pod that
// we run in. The file is trusted: it may name programs to run for credentials.
//
// The client has no rate limit of its own. The API server's priority and fairness is the one place that can tell who
// harms whom; a client's limit only makes bursts of requests wait for each other. There is no timeout either, since it
// would end watches: each call should have a deadline.
func Config(path string) (*rest.Config, error) {
	cfg, err := load(path)
	if err != nil {
		return nil, err
	}
	cfg.UserAgent = "chancery"
	cfg.ContentType = "application/vnd.kubernetes.protobuf"
	cfg.AcceptContentTypes = "application/vnd.kubernetes.protobuf,application/json"
	cfg.Dial = (&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second}).DialContext
	return cfg, nil
}

// Client is Config with the HTTP client that the groups of its API server share. It asks the API server nothing.
func Client(path string) (*rest.Config, *http.Client, error) {
	cfg, err := Config(path)
	if err != nil {
		return nil, nil, err
	}
	client, err := rest.HTTPClientFor(cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("creating a client from kubeconfig %q: %w", path, err)
	}
	return cfg, client, nil
}

// Group returns a client for the objects of one group and version, which the scheme knows. Groups of one API server share the HTTP client.
func Group(cfg *rest.Config, client *http.Client, scheme *runtime.Scheme, gv schema.GroupVersion) (*rest.RESTClient, error) {
	c := rest.CopyConfig(cfg)
	c.QPS, c.GroupVersion, c.APIPath = -1, &gv, "/apis"
	c.WarningHandler = rest.NoWarnings{} // they would go to standard error, past our log
	if gv.Group == "" {
		c.APIPath = "/api"
	}
	c.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	return rest.RESTClientForConfigAndClient(c, client)
}

func load(path string) (*rest.Config, error) {
	if path == "" {
		cfg, err := rest.InClusterConfig()
		if err != nil {
			return nil, fmt.Errorf("loading the in-cluster configuration, because no kubeconfig is set: %w", err)
		}
		return cfg, nil
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", path)
	if clientcmd.IsEmptyConfig(err) { // its own text names an environment variable that we do not read
		return nil, fmt.Errorf(
			"reading kubeconfig %q: no cluster is defined; expected a file like ~/.kube/config, with clusters, "+
				"users, contexts and current-context", path)
	} else if err != nil {
		return nil, fmt.Errorf("reading kubeconfig %q: %w", path, err)
	}
	if cfg.Insecure {
		return nil, fmt.Errorf(
			"kubeconfig %q sets insecure-skip-tls-verify, which lets anyone impersonate the API server; set "+
				"certificate-authority-data instead", path)
	}
	if u, err := url.Parse(cfg.Host); err != nil || u.Scheme != "https" && !loopback(u.Hostname()) {
		return nil, fmt.Errorf("kubeconfig %q: the server must be an https URL", path)
	}
	return cfg, nil
}

func loopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// OwnIssuer returns the issuer of this pod's service-account token. The kubelet wrote the token, so it is not verified.
func OwnIssuer() (string, error) {
	cfg, err := load("")
	if err != nil {
		return "", err
	}
	var claims jwt.Claims
	token, err := jwt.ParseSigned(cfg.BearerToken, []jose.SignatureAlgorithm{jose.RS256, jose.ES256, jose.ES384, jose.ES512})
	if err != nil || token.UnsafeClaimsWithoutVerification(&claims) != nil {
		return "", fmt.Errorf("%s is not a JWT", cfg.BearerTokenFile)
	}
	return claims.Issuer, nil
}
