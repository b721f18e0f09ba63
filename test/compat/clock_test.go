package compat

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/apiserver"
)

// This file gives the binary and the stores a clock with an offset. A server does not lead while its store disagrees.

var buildWithClock = sync.OnceValues(func() (string, error) {
	binary := filepath.Join(buildDir, "clock", "chancery")
	overlay := filepath.Join(buildDir, "overlay.json")
	data, _ := json.Marshal(map[string]any{
		"Replace": map[string]string{"../../cmd/chancery/clock_offset.go": "testdata/clock.go"},
	})
	if err := os.WriteFile(overlay, data, 0o600); err != nil {
		return "", err
	}
	out, err := exec.Command("go", "build", "-overlay", overlay, "-o", binary, "../../cmd/chancery").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("building chancery with a clock: %w\n%s", err, out)
	}
	return binary, nil
})

// withClock returns a site whose processes are this tree's, with a clock that is ahead by the offset.
func (s site) withClock(offset time.Duration) site {
	var err error
	s.Binary, err = buildWithClock()
	check(s.T, err)
	s.Env = []string{"COMPAT_CLOCK_OFFSET=" + offset.String()}
	return s
}

// postgresWithClock loads a dump into a new database, whose clock is ahead by the offset. It returns the URL.
func postgresWithClock(t *testing.T, dump string, offset time.Duration) string {
	cluster := pgtest.Shared(t)
	database := cluster.Database(t)
	cluster.Exec(t, database, dump,
		"ALTER FUNCTION pg_catalog.clock_timestamp RENAME TO true_timestamp",
		fmt.Sprintf(`CREATE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz LANGUAGE sql
			AS $$SELECT true_timestamp() + interval '%d seconds'$$`, offset/time.Second))
	return cluster.URL(database, pgtest.Admin)
}

// apiServerWithClock returns an API server behind a proxy, which adds the offset to its times.
func apiServerWithClock(t *testing.T, offset time.Duration) *apiserver.Server {
	api := *apiserver.Start(t, "")
	config, err := clientcmd.BuildConfigFromFlags("", api.AdminKubeconfig)
	check(t, err)
	config.NextProtos = []string{"http/1.1"} // for port forwarding
	target, err := url.Parse(api.URL)
	check(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = log.New(t.Output(), "", 0)
	proxy.Transport, err = rest.TransportFor(config)
	check(t, err)
	proxy.ModifyResponse = func(r *http.Response) error { return addOffset(r, offset) }
	front := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isSession(r) {
			r.Header.Set("Accept", "application/json")
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		front.CloseClientConnections()
		front.Close()
	})
	dir := t.TempDir()
	api.URL = front.URL
	api.CAFile = filepath.Join(dir, "ca.pem")
	api.AdminKubeconfig = filepath.Join(dir, "kubeconfig")
	write(t, api.CAFile, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})))
	check(t, api.WriteKubeconfig(api.AdminKubeconfig, &clientcmdapi.AuthInfo{Token: config.BearerToken}))
	return &api
}

func isSession(r *http.Request) bool {
	return strings.Contains(r.URL.Path, "/certificatesigningrequests/")
}

// addOffset changes a response's date. In an admin's session, it also changes the time of creation.
func addOffset(r *http.Response, offset time.Duration) error {
	if date, err := http.ParseTime(r.Header.Get("Date")); err == nil {
		r.Header.Set("Date", date.Add(offset).Format(http.TimeFormat))
	}
	if !isSession(r.Request) || r.StatusCode != http.StatusOK {
		return nil
	}
	defer r.Body.Close()
	var session certificatesv1.CertificateSigningRequest
	if err := json.NewDecoder(r.Body).Decode(&session); err != nil {
		return err
	}
	session.CreationTimestamp.Time = session.CreationTimestamp.Add(offset)
	data, err := json.Marshal(session)
	r.Body = io.NopCloser(bytes.NewReader(data))
	r.Header.Del("Content-Length")
	return err
}
