package fetch

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestUseProxy(t *testing.T) {
	asked := make(chan string, 2)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked <- r.Host
		w.WriteHeader(http.StatusBadGateway)
	}))
	defer proxy.Close()
	for name, value := range map[string]string{"HTTPS_PROXY": proxy.URL, "NO_PROXY": "", "no_proxy": ""} {
		t.Setenv(name, value)
	}
	client := newClient(Config{UseProxy: true}).oidc.HTTP
	if _, err := client.Get("https://169.254.7.7/keys"); err == nil || len(asked) > 0 {
		t.Errorf("the proxy was asked for a link-local address: %v", err)
	}
	if _, err := client.Get("https://10.7.7.7/keys"); len(asked) != 1 || !strings.Contains(fmt.Sprint(err), proxy.URL) {
		t.Errorf("the proxy was asked %d times; the error is %v", len(asked), err)
	}
	<-asked

	client = newClient(Config{ProxyHosts: []string{"Login.example.test", "localhost"}}).oidc.HTTP
	if _, err := client.Get("https://login.example.test/keys"); len(asked) != 1 || <-asked != "login.example.test:443" {
		t.Errorf("the proxy was not asked for the listed name: %v", err)
	}
	for _, direct := range []string{"169.254.7.7", "localhost:1"} {
		if _, err := client.Get("https://" + direct); len(asked) > 0 || !strings.Contains(fmt.Sprint(err), "refusing") {
			t.Errorf("%s: the proxy was asked %d times; the error is %v", direct, len(asked), err)
		}
	}
}
