// Package kube connects to a Kubernetes API server and watches its objects.
//
// It uses client-go's REST client and reflector but not the clientset, which would add two thirds to the binary. The
// API server's certificate must be verified.
package kube

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/trust/hostname"
)

// Config loads the API server's address and credentials from a kubeconfig file or, if the path is empty, from the pod's
// service account. The file is trusted: it may name programs to run for credentials.
//
// The client has no rate limit. The API server's priority and fairness handles overload, and a client-side limit would
// only delay bursts. There is no timeout either, because it would close watches: each call should have a deadline.
func Config(path string) (*rest.Config, error) {
	cfg, err := load(path)
	if err != nil {
		return nil, err
	}
	cfg.UserAgent = "chancery"
	cfg.ContentType = "application/vnd.kubernetes.protobuf"
	cfg.AcceptContentTypes = "application/vnd.kubernetes.protobuf,application/json"
	cfg.Dial = network.DirectDialer(&net.Dialer{Timeout: 5 * time.Second, KeepAlive: 30 * time.Second})
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { return clockReader{depthLimiter{next}} })
	return cfg, nil
}

// Client is like Config, and also returns an HTTP client for all API groups to share. It sends no request.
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

// Group returns a REST client for one API group and version, whose types the scheme must know.
func Group(
	cfg *rest.Config, client *http.Client, scheme *runtime.Scheme, gv schema.GroupVersion,
) (*rest.RESTClient, error) {
	c := rest.CopyConfig(cfg)
	c.QPS = -1
	c.GroupVersion = &gv
	c.APIPath = "/apis"
	c.WarningHandler = rest.NoWarnings{} // they would bypass the logger and go to standard error
	if gv.Group == "" {
		c.APIPath = "/api"
	}
	c.NegotiatedSerializer = newCodecs(scheme)
	return rest.RESTClientForConfigAndClient(c, client)
}

// tolerated holds the paths that were passed to Tolerate.
var tolerated sync.Map

// Tolerate makes an invalid kubeconfig look like an unreachable API server to all clients in this process. Each of their
// requests fails with the reason.
func Tolerate(path string) { tolerated.Store(path, true) }

type failingTransport struct{ err error }

// RoundTrip implements http.RoundTripper.
func (t failingTransport) RoundTrip(*http.Request) (*http.Response, error) { return nil, t.err }

// load reads a config. If the path was passed to Tolerate and the config is invalid, it returns one whose requests all
// fail with the reason.
func load(path string) (*rest.Config, error) {
	cfg, err := read(path)
	_, tolerate := tolerated.Load(path)
	if err == nil && tolerate {
		_, err = rest.TLSConfigFor(cfg)
	}
	if err == nil || !tolerate {
		return cfg, err
	}
	failing := failingTransport{fmt.Errorf("%w; correct it, and restart the server", err)}
	return &rest.Config{
		Host: "https://kubeconfig.invalid", WrapTransport: func(http.RoundTripper) http.RoundTripper { return failing },
	}, nil
}

// read reads a kubeconfig, or the in-cluster config for an empty path. It refuses one that would not verify the server.
func read(path string) (*rest.Config, error) {
	if path == "" {
		cfg, err := rest.InClusterConfig()
		if err != nil {
			return nil, fmt.Errorf("loading the in-cluster configuration, because no kubeconfig is set: %w", err)
		}
		return cfg, nil
	}
	if err := CheckKubeconfig(path); err != nil {
		return nil, err
	}
	cfg, err := clientcmd.BuildConfigFromFlags("", path)
	if clientcmd.IsEmptyConfig(err) { // its message names an environment variable that is not used here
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
	if u, err := url.Parse(cfg.Host); err != nil || (u.Scheme != "https" && !hostname.IsLoopback(u.Hostname())) {
		return nil, fmt.Errorf("kubeconfig %q: the server must be an https URL", path)
	}
	return cfg, nil
}

// OwnIssuer returns the issuer of this pod's service-account token. The kubelet wrote the token, so it is not verified.
func OwnIssuer() (string, error) {
	cfg, err := load("")
	if err != nil {
		return "", err
	}
	var claims jwt.Claims
	token, err := jwt.ParseSigned(cfg.BearerToken,
		[]jose.SignatureAlgorithm{jose.RS256, jose.ES256, jose.ES384, jose.ES512})
	if err != nil || token.UnsafeClaimsWithoutVerification(&claims) != nil {
		return "", fmt.Errorf("%s is not a JWT", cfg.BearerTokenFile)
	}
	return claims.Issuer, nil
}
