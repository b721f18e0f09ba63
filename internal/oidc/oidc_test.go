package oidc

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestKeysURL(t *testing.T) {
	documents := map[string]string{
		"good":     `{"issuer": "%s/good", "jwks_uri": "https://keys.example"}`,
		"other":    `{"issuer": "%s/good", "jwks_uri": "https://keys.example"}`,
		"keyless":  `{"issuer": "%s/keyless"}`,
		"html":     `<html>%s`,
		"oversize": `%s` + strings.Repeat(" ", MaxResponse),
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimSuffix(r.URL.Path[1:], "/.well-known/openid-configuration")
		if document, ok := documents[name]; ok {
			fmt.Fprintf(w, document, "http://"+r.Host)
		} else {
			http.NotFound(w, r)
		}
	}))
	defer server.Close()
	c := Client{HTTP: server.Client()}
	if got, err := c.KeysURL(t.Context(), server.URL+"/good"); err != nil || got != "https://keys.example" {
		t.Errorf("got %q, %v", got, err)
	}
	for name, want := range map[string]string{
		"other": "is for issuer", "keyless": "no jwks_uri", "html": "not a discovery document",
		"oversize": "sent more than", "missing": "HTTP status 404",
	} {
		if _, err := c.KeysURL(t.Context(), server.URL+"/"+name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}

func TestErrorsOmitCredentialsAndQueries(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	address := strings.Replace(server.URL, "://", "://user:secret@", 1) + "/keys?token=secret"
	noRequests := &http.Transport{Proxy: func(*http.Request) (*url.URL, error) { return nil, errors.New("refused") }}
	for name, client := range map[string]*http.Client{"status": server.Client(), "transport": {Transport: noRequests}} {
		_, err := Client{HTTP: client}.Get(t.Context(), address)
		if err == nil || strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), "/keys") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
