package server

import (
	"context"
	"crypto"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// started starts a server with extra config lines and waits until it is ready. It runs until stop is called.
func started(t *testing.T, more string, extensions ...Extension) (srv *Server, stop func()) {
	t.Helper()
	return startedOn(t, "{sqlite: state.db}", more, extensions...)
}

// startedOn is like started, with the given state config.
func startedOn(t *testing.T, state, more string, extensions ...Extension) (srv *Server, stop func()) {
	t.Helper()
	srv = openedOn(t, state, more, extensions...)
	return srv, runUntilReady(t, srv)
}

// openedOn initializes a CA and opens its server, without starting any background work.
func openedOn(t *testing.T, state, more string, extensions ...Extension) (srv *Server) {
	t.Helper()
	dir := t.TempDir()
	text := strings.Replace(minimal, "{sqlite: state/state.db}", state, 1) + "listen: 127.0.0.1:0\nmetrics: 127.0.0.1:0\n" + more
	s, err := parseConfig([]byte(text), filepath.Join(dir, "server.yaml"), extensions)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "jwks.json"), []byte(keySet), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Init(t.Context(), s, t.Output()); err != nil {
		t.Fatal(err)
	}
	if srv, err = Open(t.Context(), s, discard); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(srv.Close)
	return srv
}

// runUntilReady returns once a server is ready; it runs on until it is stopped.
func runUntilReady(t *testing.T, srv *Server) (stop func()) {
	t.Helper()
	if _, _, err := srv.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ready := make(chan struct{})
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx, func() { close(ready) }) }()
	select {
	case <-ready:
	case err := <-done:
		t.Fatal(err)
	}
	return func() {
		cancel()
		if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
}

// A server is not ready if its issuer key cannot sign. The root key is needed only twice a week, so its failure shows
// in metrics and logs without affecting readiness.
func TestFailingKeyAndReadiness(t *testing.T) {
	srv, stop := started(t, "")
	stop()
	if len(srv.state.authority.Signing.Keys()) != 2 {
		t.Fatalf("%d keys are watched", len(srv.state.authority.Signing.Keys()))
	}
	failing := func(context.Context) (crypto.Signer, error) { return nil, errors.New("the token is gone") }
	for _, failed := range srv.state.authority.Signing.Keys() {
		ctx, cancel := context.WithCancel(t.Context())
		srv.readiness.keyHealth = keys.NewHealth(keys.HealthConfig{Logger: discard, Metrics: prometheus.NewRegistry(), Keys: func() []keys.Watched {
			list := srv.state.authority.Signing.Keys()
			for i := range list {
				if list[i].Name == failed.Name {
					list[i].Open = failing
				}
			}
			return list
		}})
		done := make(chan error)
		go func() { done <- srv.readiness.keyHealth.Run(ctx) }()
		for srv.readiness.keyHealth.Err(failed.Name) == nil {
			runtime.Gosched()
		}
		err := srv.readiness.ready()
		if isIssuer := failed.Name == srv.state.authority.Signing.KeyName(); (err != nil) != isIssuer || (isIssuer && !strings.Contains(err.Error(), "the token is gone")) {
			t.Errorf("with the key of %s failing: %v", failed.Name, err)
		}
		cancel()
		<-done
	}
}

// TestKeysConfig checks the behavior that the comments of sources.KeysConfig document.
func TestKeysConfig(t *testing.T) {
	for in, want := range map[string]string{
		"":                             "",
		"keys: {type: p384}":           "",
		"keys: {dir: k}":               "keys: dir and passphraseFile must be set together",
		"keys: {passphraseFile: k}":    "keys: dir and passphraseFile must be set together",
		"keys: {pkcs11: 'pkcs11:a=b'}": "keys.pkcs11: unknown or duplicate attribute \"a\"",
		"keys: {pkcs11: softhsm}":      "keys.pkcs11: expected a URI such as",
		"keys: {dir: k, pkcs11: x}":    "keys: more than one of dir, secrets, pkcs11 and kms",
		"keys: {type: dsa}":            "keys.type: unknown key type \"dsa\"",
		"keys: {dir: k, passphraseFile: p, type: rsa}":                                         "",
		"keys: {type: ed25519, pkcs11: 'pkcs11:module-path=/x.so;token=a?pin-source=/p'}":      "keys.type: pkcs11 and kms support only",
		"keys: {secrets: {namespace: ns, kubeconfig: f}}":                                      "",
		"keys: {secrets: {namespace: ns, inCluster: true}, type: mldsa65}":                     "",
		"keys: {secrets: {namespace: ns}}":                                                     "keys.secrets: set exactly one of",
		"keys: {secrets: {namespace: ns, kubeconfig: f, inCluster: true}}":                     "keys.secrets: set exactly one of",
		"keys: {secrets: {kubeconfig: f}}":                                                     "keys.secrets.namespace: \"\"",
		"keys: {secrets: {namespace: a/b, kubeconfig: f}}":                                     "keys.secrets.namespace: \"a/b\"",
		"keys: {secrets: {namespace: ns, colour: red}}":                                        "keys.secrets.colour",
		"keys: {secrets: {namespace: ns, inCluster: true}, dir: k}":                            "keys: more than one of",
		"keys: {kms: 'awskms:region=eu-central-1', type: p384}":                                "",
		"keys: {type: mldsa87, svidType: mldsa65}":                                             "",
		"keys: {type: p384, issuerType: p256, svidType: p384}":                                 "",
		"keys: {issuerType: ed25519}":                                                          `keys.issuerType: "ed25519" cannot be chosen`,
		"keys: {issuerType: p256, svidType: mldsa65}":                                          "remove keys.issuerType",
		"keys: {svidType: p384}\nprofile: {keyTypes: [p256]}":                                  "keys.svidType: the key type p384 is not in",
		"keys: {svidType: rsa}":                                                                `keys.svidType: "rsa" is unknown`,
		"keys: {type: p384, svidType: mldsa65}":                                                "needs an ML-DSA root",
		"keys: {kms: 'awskms:region=eu-central-1', svidType: mldsa87}":                         "pkcs11 and kms do not support",
		"keys: {kms: 'awskms:region=eu-central-1', type: mldsa65}":                             "keys.type: pkcs11 and kms support only",
		"keys: {kms: 'awskms:profile=a'}":                                                      "keys.kms: region is missing",
		"keys: {kms: 'vault:a=b'}":                                                             "keys.kms: expected a URI such as awskms:",
		"keys: {kms: 'awskms:region=eu-central-1', secrets: {namespace: ns, inCluster: true}}": "keys: more than one of",
	} {
		s, err := parseConfig([]byte(minimal+in+"\n"), "/etc/chancery/server.yaml", nil)
		if (want == "" && err != nil) || (want != "" && (err == nil || !strings.Contains(err.Error(), want))) {
			t.Errorf("%s: got %v, want %q", in, err, want)
		}
		if err == nil && s.Keys.Dir != "" && (s.Keys.Dir != "/etc/chancery/k" || s.Keys.PassphraseFile != "/etc/chancery/p") {
			t.Errorf("paths do not count from the file's folder: %+v", s.Keys)
		}
		if err == nil && s.Keys.Secrets != nil && s.Keys.Secrets.Kubeconfig != "" && s.Keys.Secrets.Kubeconfig != "/etc/chancery/f" {
			t.Errorf("the kubeconfig's path does not count from the file's folder: %+v", s.Keys.Secrets)
		}
	}
}

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func TestAServerIsNotReadyBeforeItsFirstSearch(t *testing.T) {
	srv, stop := started(t, "")
	stop()
	if err := srv.readiness.ready(); err != nil {
		t.Fatal(err)
	}
	srv.readiness.conditions = openedOn(t, "{sqlite: state.db}", "").readiness.conditions // its distributor has not run
	if err := srv.readiness.ready(); err == nil || !strings.Contains(err.Error(), "still preparing its CRLs") {
		t.Errorf("got %v", err)
	}
}
